//! The demo's progress output: one line per event, plus a live status line on a terminal. It all goes to standard
//! error, which leaves standard output to the report.

use std::io::{self, IsTerminal, Write};
use std::time::Instant;

/// Returns the cursor to the start of the line and erases the line.
const CLEAR: &str = "\r\u{1b}[2K";

#[derive(Debug)]
pub(super) struct Narrator {
    began: Instant,
    terminal: bool,
    live: bool,
}

impl Narrator {
    /// Starts the clock for timestamps.
    pub(super) fn new() -> Self {
        let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        Self { began: Instant::now(), terminal: io::stderr().is_terminal() && !dumb, live: false }
    }

    /// Elapsed time since `new`.
    pub(super) fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    pub(super) fn heading(&mut self, text: &str) {
        let bold = if self.terminal { format!("\u{1b}[1m{text}\u{1b}[0m") } else { text.to_owned() };
        self.print(&format!("\n{bold}\n"));
    }

    /// Prints a timestamped line.
    pub(super) fn line(&mut self, text: &str) {
        let seconds = self.seconds();
        self.print(&format!("{seconds:6.1} s  {text}\n"));
    }

    /// Shows a status line, which the next output replaces.
    pub(super) fn live(&mut self, text: &str) {
        if self.terminal {
            let seconds = self.seconds();
            self.print(&format!("{seconds:6.1} s  {text}"));
            self.live = true;
        }
    }

    pub(super) fn clear_live_line(&mut self) {
        self.print("");
    }

    fn print(&mut self, text: &str) {
        let clear = if std::mem::take(&mut self.live) { CLEAR } else { "" };
        let mut out = io::stderr().lock();
        // A closed standard error must not stop the demo.
        let _ = write!(out, "{clear}{text}").and_then(|()| out.flush());
    }
}

impl Drop for Narrator {
    fn drop(&mut self) {
        self.clear_live_line();
    }
}
