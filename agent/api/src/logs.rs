//! What a component's programs print, as the control API streams it.

use serde::{Deserialize, Serialize};

pub const LINES_DEFAULT: u32 = 100;

pub const LINES_MAX: u32 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct LogRequest {
    /// How many past lines.
    pub lines: u32,
    pub follow: bool,
}

impl Default for LogRequest {
    fn default() -> Self {
        Self { lines: LINES_DEFAULT, follow: false }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Tells processes apart: the number of the output file, or in the journal `NAME[PID]`.
    pub source: String,
    /// Only the journal has times.
    pub unix_ms: Option<u64>,
    pub text: String,
}

/// A line of the response. An error is the last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum LogItem {
    Line(LogLine),
    Error { error: String },
}
