//! Decides which values of a service may stand in its definition, which every member reads.
//!
//! Only what the Compose file spells out may, and of that no password. All else is sealed for the service's machines.

use std::collections::BTreeMap;

use super::written::Written;

const PASSWORD_WORDS: [&str; 11] =
    ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "AUTH", "DSN", "PRIVATE", "SALT", "COOKIE"];
const COMMON_BYTES_MAX: usize = 24;
const NAME_BYTES_MAX: usize = 48;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    pub value: Vec<u8>,
    /// Masking `production` or `8080` would make output unreadable.
    pub is_unmasked: bool,
}

pub(super) struct Sealing<'a> {
    written: &'a Written,
    /// By the name of the secret.
    pub(super) values: BTreeMap<String, Sealed>,
}

fn is_password(key: &str, value: &str) -> bool {
    let key = key.to_uppercase();
    let is_in_url = value
        .split_once("://")
        .is_some_and(|(_, rest)| rest.split('/').next().is_some_and(|host| host.contains('@')));
    is_in_url || !key.ends_with("_FILE") && PASSWORD_WORDS.iter().any(|word| key.contains(word))
}

fn is_common(value: &str) -> bool {
    let is_made_of =
        |is_own: fn(&u8) -> bool| value.bytes().all(|byte| is_own(&byte) || b"-_./".contains(&byte));
    value.len() <= COMMON_BYTES_MAX
        && (is_made_of(u8::is_ascii_lowercase) || value.len() <= 5 && is_made_of(u8::is_ascii_digit))
}

impl<'a> Sealing<'a> {
    pub(super) fn new(written: &'a Written) -> Self {
        Self { written, values: BTreeMap::new() }
    }

    /// Returns the secret's name.
    pub(super) fn add(&mut self, kind: &str, key: &str, sealed: Sealed) -> String {
        let key = key.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_', "-");
        let first = format!("{kind}-{key:.NAME_BYTES_MAX$}");
        let is_free = |name: &String| self.values.get(name).is_none_or(|other| *other == sealed);
        let name = std::iter::once(first.clone())
            .chain((2..).map(|number| format!("{first}.{number}")))
            .find(is_free)
            .unwrap_or(first);
        self.values.insert(name.clone(), sealed);
        name
    }

    fn placeholder(&mut self, (kind, key): (&str, &str), value: &str, is_unmasked: bool) -> String {
        format!("${{secret:{}}}", self.add(kind, key, Sealed { value: value.into(), is_unmasked }))
    }

    /// The value of a variable or a label, or what stands for it.
    pub(super) fn pair(&mut self, kind: &str, key: &str, value: &str) -> String {
        let is_password = is_password(key, value);
        // In a definition, `${` may have a meaning.
        match value.is_empty() || !is_password && !value.contains("${") && self.written.has_pair(key, value) {
            true => value.to_owned(),
            false => self.placeholder((kind, key), value, !is_password && is_common(value)),
        }
    }

    /// The words of a command, or what stands for them.
    pub(super) fn words(&mut self, kind: &str, words: &[String]) -> Vec<String> {
        let mut all = Vec::new();
        for (index, word) in words.iter().enumerate() {
            let before =
                words[..index].last().filter(|before| before.starts_with('-') && !before.contains('='));
            let (key, value) = word.split_once('=').unwrap_or((before.map_or("", String::as_str), word));
            let is_password = !value.starts_with(['-', '/']) && is_password(key, value);
            // A rollback keeps the newest value of each name, so the name must not depend on the word's position.
            let option = if key.starts_with('-') && self.written.has_text(key) {
                key.trim_start_matches('-')
            } else {
                "word"
            };
            all.push(
                match word.is_empty() || !is_password && !word.contains("${") && self.written.has_text(word) {
                    true => word.clone(),
                    false => self.placeholder((kind, option), word, false),
                },
            );
        }
        all
    }
}
