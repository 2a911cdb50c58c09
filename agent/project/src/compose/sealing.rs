//! Decides which values of a service may stand in its definition, which every member reads.
//!
//! Only what the Compose file spells out may, and of that no variable and no password. All else is sealed for the service's machines.

use std::collections::BTreeMap;

use super::passwords::is_password;
use super::source_files::SourceFiles;

const COMMON_BYTES_MAX: usize = 24;
const NAME_BYTES_MAX: usize = 48;

/// A value that only the service's machines may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    pub value: Vec<u8>,
    /// Whether it may show in output. Masking `production` or `8080` would make that unreadable.
    pub is_unmasked: bool,
    /// The Compose file spells it out, and it looks like no password. So a rollback takes it back.
    pub is_plain: bool,
}

impl Sealed {
    pub(super) fn masked(value: impl Into<Vec<u8>>) -> Self {
        Self { value: value.into(), is_unmasked: false, is_plain: false }
    }
}

/// Collects the sealed values of one service.
pub(super) struct Sealing<'a> {
    source_files: &'a SourceFiles,
    /// The values so far, by the name of their secret.
    pub(super) values: BTreeMap<String, Sealed>,
}

/// Returns whether a value is a short word or number, like `production` or `8080`.
fn is_common(value: &str) -> bool {
    let is_separator = |byte: u8| b"-_./".contains(&byte);
    let is_word = value.bytes().all(|byte| byte.is_ascii_lowercase() || is_separator(byte));
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit() || is_separator(byte));
    (is_word && value.len() <= COMMON_BYTES_MAX) || (is_number && value.len() <= 5)
}

/// Returns whether a definition might read part of `text` as a placeholder.
fn has_placeholder(text: &str) -> bool {
    text.contains("${")
}

impl<'a> Sealing<'a> {
    pub(super) fn new(source_files: &'a SourceFiles) -> Self {
        Self { source_files, values: BTreeMap::new() }
    }

    /// Adds a secret and returns its name, which is numbered if another value has that name already.
    pub(super) fn add(&mut self, kind: &str, key: &str, sealed: Sealed) -> String {
        let key = key.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_', "-");
        let base = format!("{kind}-{key:.NAME_BYTES_MAX$}");
        let mut name = base.clone();
        let mut number = 1;
        while self.values.get(&name).is_some_and(|other| *other != sealed) {
            number += 1;
            name = format!("{base}.{number}");
        }
        self.values.insert(name.clone(), sealed);
        name
    }

    /// Adds a secret, and returns what stands for it in a definition.
    fn add_placeholder(&mut self, kind: &str, key: &str, sealed: Sealed) -> String {
        format!("${{secret:{}}}", self.add(kind, key, sealed))
    }

    /// Returns the placeholder for a variable's value. Any of them may be a password, whatever it looks like.
    pub(super) fn seal_variable(&mut self, name: &str, value: &str) -> String {
        if value.is_empty() {
            return String::new();
        }
        self.add_placeholder("env", name, self.classify(name, value))
    }

    /// Returns the value of a label, or a placeholder if it must be sealed.
    pub(super) fn seal_label(&mut self, name: &str, value: &str) -> String {
        let sealed = self.classify(name, value);
        if value.is_empty() || (sealed.is_plain && !has_placeholder(value)) {
            return value.to_owned();
        }
        self.add_placeholder("label", name, sealed)
    }

    fn classify(&self, name: &str, value: &str) -> Sealed {
        if is_password(name, value) {
            return Sealed::masked(value);
        }
        let is_plain = self.source_files.has_pair(name, value);
        Sealed { value: value.into(), is_unmasked: is_plain || is_common(value), is_plain }
    }

    /// Returns the words of a command, with placeholders for those that must be sealed.
    pub(super) fn seal_command(&mut self, kind: &str, words: &[String]) -> Vec<String> {
        let mut command = Vec::new();
        let mut option_before = "";
        for word in words {
            command.push(self.seal_word(kind, option_before, word));
            let may_take_value = word.starts_with('-') && !word.contains('=');
            option_before = if may_take_value { word } else { "" };
        }
        command
    }

    fn seal_word(&mut self, kind: &str, option_before: &str, word: &str) -> String {
        let (key, value) = word.split_once('=').unwrap_or((option_before, word));
        let is_password = !value.starts_with(['-', '/']) && is_password(key, value);
        let is_public = !is_password && !has_placeholder(word) && self.source_files.has_text(word);
        if word.is_empty() || is_public {
            return word.to_owned();
        }

        // A rollback keeps the newest value of each name, so the name must not depend on the word's position.
        let option = if key.starts_with('-') && self.source_files.has_text(key) {
            key.trim_start_matches('-')
        } else {
            "word"
        };
        self.add_placeholder(kind, option, Sealed::masked(word))
    }
}
