//! Streams what a component's programs print, from the agent's output files or from systemd's journal.

mod files;
mod journal;

use std::io;
use std::path::PathBuf;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use serde::{Deserialize, Serialize};

pub const LINES_DEFAULT: u32 = 100;
pub const LINES_MAX: u32 = 100_000;
/// Longer lines are split, so that each fits a line of the control API even if every byte is escaped.
const LINE_BYTES_MAX: usize = 8 * 1024;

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

/// Where a component's output goes. Both are set while its runner is not known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSources {
    pub folder: Option<PathBuf>,
    /// Matches for `journalctl`.
    pub journal: Option<Vec<String>>,
}

/// Batches of lines. Dropping it ends all reading.
pub type LogStream = BoxStream<'static, io::Result<Vec<LogLine>>>;

#[must_use]
pub fn read(sources: LogSources, request: LogRequest) -> LogStream {
    let request = LogRequest { lines: request.lines.min(LINES_MAX), ..request };
    let files = sources.folder.map(|folder| files::read(folder, request));
    let journal = sources.journal.map(|matches| journal::read(&matches, request));
    stream::select_all(files.into_iter().chain(journal)).boxed()
}

/// Splits output into lines of bounded length.
fn split(bytes: &[u8], source: &str, unix_ms: Option<u64>) -> Vec<LogLine> {
    let mut lines = Vec::new();
    for mut rest in String::from_utf8_lossy(bytes).lines() {
        loop {
            let text;
            (text, rest) = rest.split_at(rest.floor_char_boundary(LINE_BYTES_MAX));
            lines.push(LogLine { source: source.to_owned(), unix_ms, text: text.to_owned() });
            if rest.is_empty() {
                break;
            }
        }
    }
    lines
}
