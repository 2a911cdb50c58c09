//! Validation of the names, labels and notes in facts.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::bounds::{NAME_MAX, NOTE_MAX};

const OS: &str = "swell.os";
/// The name of an application, followed by this, is the component that holds its variables.
pub const VARIABLES_SUFFIX: &str = ".variables";

/// The name of a component: 1 to `NAME_MAX` of `a-z 0-9 - _ .`, beginning with a letter or digit.
/// Safe as a file name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize)]
pub struct ComponentName(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("component names are 1 to 64 of a-z, 0-9, '-', '_', '.', and begin with a letter or digit")]
pub struct BadName;

impl ComponentName {
    pub fn new(text: &str) -> Result<Self, BadName> {
        let name = Self(text.to_owned());
        if name.is_valid() { Ok(name) } else { Err(BadName) }
    }

    /// Returns the component whose releases upgrade the distribution's packages.
    pub fn os() -> Self {
        Self(OS.to_owned())
    }

    pub fn is_os(&self) -> bool {
        self.0 == OS
    }

    /// Whether it is the component that holds the variables of `application`.
    pub fn holds_variables_of(&self, application: &Self) -> bool {
        self.0.strip_suffix(VARIABLES_SUFFIX) == Some(application.as_str())
    }

    /// Decoding from the wire does not validate, so call this afterwards.
    pub fn is_valid(&self) -> bool {
        let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        (1..=NAME_MAX).contains(&self.0.len())
            && self.0.bytes().next().is_some_and(plain)
            && self.0.bytes().all(|b| plain(b) || matches!(b, b'-' | b'_' | b'.'))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ComponentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for ComponentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for ComponentName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// Whether `text` is a label or version: 1 to `NAME_MAX` bytes, no control characters or spaces.
pub fn is_label(text: &str) -> bool {
    (1..=NAME_MAX).contains(&text.len()) && !text.chars().any(|c| c.is_control() || c.is_whitespace())
}

/// At most `NOTE_MAX` bytes and no control characters, so that no fact can inject terminal escapes.
pub fn is_note(text: &str) -> bool {
    text.len() <= NOTE_MAX && !text.chars().any(char::is_control)
}

/// Replaces control characters with spaces and truncates at a character boundary.
pub fn to_note(text: &str) -> String {
    let clean: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    let mut end = clean.len().min(NOTE_MAX);
    while !clean.is_char_boundary(end) {
        end -= 1;
    }
    clean[..end].to_owned()
}
