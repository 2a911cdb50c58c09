//! Replaces the secrets that this agent has opened, wherever a program's output is quoted.

use std::borrow::Cow;
use std::sync::{PoisonError, RwLock};

const MASK: &str = "[secret]";
/// Shorter text would be found everywhere.
const BYTES_MIN: usize = 4;
/// A line of a longer secret must be less likely by itself.
const LINE_BYTES_MIN: usize = 12;
const KNOWN_MAX: usize = 4_096;

/// The oldest first.
static KNOWN: RwLock<Vec<String>> = RwLock::new(Vec::new());

pub(crate) fn learn(secret: &[u8]) {
    let text = String::from_utf8_lossy(secret);
    let least = if text.trim().contains('\n') { LINE_BYTES_MIN } else { BYTES_MIN };
    let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
    for line in text.lines().map(str::trim).filter(|line| line.len() >= least).take(KNOWN_MAX / 16) {
        // Programs also print it as JSON, or print a `.env` that holds it.
        let escaped = serde_json::Value::from(line).to_string();
        let in_env = ["\\", "\"", "$", "`"]
            .iter()
            .fold(line.to_owned(), |text, one| text.replace(one, &format!("\\{one}")));
        for form in [line, &escaped[1..escaped.len() - 1], &in_env] {
            known.retain(|other| other != form);
            known.push(form.to_owned());
        }
    }
    let surplus = known.len().saturating_sub(KNOWN_MAX);
    known.drain(..surplus);
}

pub(crate) fn mask(text: &str) -> Cow<'_, str> {
    let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
    let mut found: Vec<&String> = known.iter().filter(|secret| text.contains(*secret)).collect();
    // One may be a part of another.
    found.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    found.into_iter().fold(Cow::Borrowed(text), |text, secret| text.replace(secret, MASK).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_whole_escaped_and_line_by_line() {
        for secret in ["tr0ub", "tr0ub4\"dor\n", "{\nfirst-line-of-a-key\n}"] {
            learn(secret.as_bytes());
        }
        learn(b"it's $ecret");
        assert_eq!(mask(r"it's \$ecret"), MASK);
        assert_eq!(
            mask(r#"{ tr0ub4"dor "tr0ub4\"dor" first-line-of-a-key"#),
            r#"{ [secret] "[secret]" [secret]"#
        );
    }
}
