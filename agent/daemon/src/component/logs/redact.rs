//! Takes secrets out of a program's output: the values that this machine gave it, and what looks like one.

use std::sync::LazyLock;

use regex::{Regex, RegexBuilder};

pub const MARK: &str = "[removed]";
/// Shorter values would match ordinary text.
const KNOWN_MIN: usize = 6;
const NAME: &str = r"pass(?:word|wd|phrase)?|pwd|secret|token|credentials?|(?:api|access|private|secret|routing|account|license)[_-]?key|signature|session(?:[_-]?id)?|dsn";

/// The first group of each stays.
static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let value = r#"(?:\\"(?:[^"\\]|\\[^"])*\\"|"(?:[^"\\]|\\.)*"|'[^']*'|[^\s&"']+)"#;
    let patterns = [
        r#"((?:authorization|cookie)\\?["']?\s*[:=]\s*).+"#.to_owned(),
        r"(\b(?:bearer|basic)\s+)[\w.~+/=-]{12,}".to_owned(),
        r"(://[^\s/:@]*:)[^\s]+@".to_owned(),
        format!(r#"((?:{NAME})(?:[_-][\w-]*)?\\?["']?\s*(?:=>|[:=])\s*){value}"#),
        format!(r"(--[\w-]*(?:{NAME})\s+){value}"),
        r"()\beyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*".to_owned(),
        r"()\b(?:(?-i:A[KS]IA[0-9A-Z]{16})|(?:gh[pousr]_|github_pat_|glpat-|xox[abeprs]-|[sr]k[_-]|swell1_)[\w-]{16,})".to_owned(),
        r"(hooks\.slack\.com/)\S+".to_owned(),
        r"(-----BEGIN [A-Z ]*PRIVATE KEY-----).+".to_owned(),
        // A key's lines, also where the output begins in their middle.
        r"(^\s*|\s)[A-Z0-9+/]{64}(?:[A-Z0-9+/]{6}|[A-Z0-9+/]{12})?$".to_owned(),
    ];
    let compile = |pattern: &String| {
        RegexBuilder::new(pattern).case_insensitive(true).build().expect("BUG: a valid pattern")
    };
    patterns.iter().map(compile).collect()
});

static SECRET_NAME: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(&format!("(?i){NAME}|key$")).expect("BUG: a valid pattern"));

/// Takes the lines of one stream in their order.
#[derive(Default)]
pub struct Redactor {
    /// The longest first.
    known: Vec<String>,
    is_in_key: bool,
}

impl Redactor {
    /// A secret file may hold one value, or lines such as `NAME=value`.
    pub fn add_secret(&mut self, text: &str) {
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with("-----")) {
            let value =
                line.split_once(['=', ':']).map(|(_, value)| value.trim_matches([' ', '"', '\'', ',']));
            self.known.extend(
                [Some(line), value]
                    .into_iter()
                    .flatten()
                    .filter(|one| one.len() >= KNOWN_MIN)
                    .map(str::to_owned),
            );
        }
        self.known.sort_by_key(|one| std::cmp::Reverse(one.len()));
    }

    pub fn add_variable(&mut self, name: &str, value: &str) {
        if SECRET_NAME.is_match(name) {
            self.add_secret(value);
        }
    }

    pub fn line(&mut self, line: &str) -> String {
        let is_mark = |word: &str| line.contains(word) && line.contains("PRIVATE KEY");
        let is_key_text = line.split_whitespace().last().is_some_and(|word| {
            word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
        });
        if self.is_in_key && is_key_text {
            return MARK.to_owned();
        }
        self.is_in_key =
            !is_mark("-----END") && (is_mark("-----BEGIN") || self.is_in_key && line.trim().is_empty());
        let mut text = self.known.iter().fold(line.to_owned(), |text, secret| text.replace(secret, MARK));
        for pattern in PATTERNS.iter() {
            let end = if pattern.as_str().ends_with('@') { "@" } else { "" };
            text = pattern.replace_all(&text, format!("${{1}}{MARK}{end}")).into_owned();
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_go_and_the_rest_stays() {
        let mut redactor = Redactor::default();
        redactor.add_secret("DB_LOGIN=sesame-of-file\n");
        redactor.add_variable("STRIPE_KEY", "sesame-of-variable");
        redactor.add_variable("REGION", "eu-west-1");
        for line in [
            "login with sesame-of-file failed",
            "using sesame-of-variable",
            "postgres://app:ses@me-sesame@db/shop",
            "GET /a?access_token=sesame&b=1",
            r#"{"level":"info","dbPassword": "open sesame"}"#,
            r#"body="{\"password\":\"open sesame\"}""#,
            "Authorization: Bearer sesame",
            "AWS_SECRET_ACCESS_KEY=sesame/1",
            "started with --password sesame",
            "-----BEGIN RSA PRIVATE KEY-----",
            "MIIsesame+/",
            "sesame==",
        ] {
            let clean = redactor.line(line);
            assert!(!clean.contains("sesame"), "{clean}");
        }
        for line in [
            "-----END RSA PRIVATE KEY-----",
            "listening",
            "3 passed, 1 failed in eu-west-1: http://db:5432/a",
            "tokens: 12",
        ] {
            assert_eq!(redactor.line(line), line);
        }
    }
}
