//! What a component's programs print, as the control API streams it.

use std::sync::LazyLock;

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

pub const LINES_DEFAULT: u32 = 100;

pub const LINES_MAX: u32 = 100_000;

const PATTERN_BYTES_MAX: usize = 1_024;

/// Which lines of a component's output to send. It is signed in permits, so its fields never change.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(default)]
pub struct LogRequest {
    /// How many past lines, of those that match.
    pub lines: u32,
    pub follow: bool,
    /// Only lines of the last so many seconds.
    pub since_s: Option<u32>,
    /// Only lines that match this [`pattern`].
    pub grep: String,
}

impl Default for LogRequest {
    fn default() -> Self {
        Self::last(LINES_DEFAULT, false)
    }
}

impl LogRequest {
    pub fn last(lines: u32, follow: bool) -> Self {
        Self { lines, follow, since_s: None, grep: String::new() }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("a pattern has at most {PATTERN_BYTES_MAX} bytes")]
    TooLong,
    #[error("it is not a regular expression ({}); to match it literally, write {escaped}", reason(.error))]
    Malformed { error: regex::Error, escaped: String },
}

/// The library draws the pattern over several lines, and gives its reason in the last.
fn reason(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

/// Compiles a regular expression. As with `journalctl --grep`, case matters only if it has a capital letter.
pub fn pattern(text: &str) -> Result<Regex, PatternError> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(PatternError::TooLong);
    }
    RegexBuilder::new(text)
        .case_insensitive(!text.contains(char::is_uppercase))
        .build()
        .map_err(|error| PatternError::Malformed { error, escaped: regex::escape(text) })
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Tells processes apart: the number of the output file, or in the journal `NAME[PID]`.
    pub source: String,
    /// `None` for the lines of a process that an agent before 0.3.0 has started without systemd.
    pub unix_ms: Option<u64>,
    pub text: String,
}

impl LogLine {
    /// Whether the pattern matches the line as it is shown, without colours.
    pub fn matches(&self, pattern: &Regex) -> bool {
        static COLOURS: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"\x1b\[[0-?]*[ -/]*[@-~]").expect("BUG: it is a pattern"));
        pattern.is_match(&COLOURS.replace_all(&self.text, ""))
    }
}

/// A line of the response. An error is the last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum LogItem {
    Line(LogLine),
    Error { error: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_sees_no_colours() {
        let line =
            LogLine { source: String::new(), unix_ms: None, text: "\x1b[1;31mERROR\x1b[0m: red".to_owned() };
        assert_eq!(["^ERROR: red", "31m"].map(|text| line.matches(&pattern(text).unwrap())), [true, false]);
    }
}
