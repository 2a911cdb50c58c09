//! Writes notes and errors to standard error: as text, or with their kind for a `swell` that has started this one.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};

/// The private environment variable by which a parent asks for each [`TaggedLine`] as JSON.
pub const TAGGED_VARIABLE: &str = "SWELL_INTERNAL_TAGGED_STDERR";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LineKind {
    /// The first line of an error.
    Error,
    /// People see it after the label `note:`.
    Note,
    /// It points to `--help`, which is of use only on a command line.
    HelpPointer,
}

/// A line of standard error whose kind matters to a parent. All others stay plain text.
#[derive(Debug, Serialize, Deserialize)]
pub struct TaggedLine {
    pub kind: LineKind,
    pub text: String,
}

impl TaggedLine {
    /// Returns the line as people see it.
    pub fn render(&self) -> String {
        match self.kind {
            LineKind::Note => format!("note: {}", self.text),
            LineKind::Error | LineKind::HelpPointer => self.text.clone(),
        }
    }
}

/// Whether a parent has asked for tagged lines.
pub fn is_tagged() -> bool {
    std::env::var_os(TAGGED_VARIABLE).is_some()
}

/// Prints `text`, whose first line is of this kind. It must be safe for a terminal. Write errors are ignored.
pub fn print(kind: LineKind, text: &str) {
    let (first, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));
    let line = TaggedLine { kind, text: first.to_owned() };
    let first = if is_tagged() {
        serde_json::to_string(&line).expect("BUG: text must serialise to JSON")
    } else {
        line.render()
    };
    let _ = writeln!(io::stderr(), "{first}{rest}");
}
