//! Prints command output as text or JSON, with helpers for colour, tables and untrusted text.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_units::formatting::sanitise;
use ratatui::text::Span;
use serde::Serialize;
use serde_json::Value;

use crate::failure::{self, exit_code};

/// How a command prints: as text or JSON, with or without colour.
#[derive(Clone, Copy, Debug)]
pub struct Screen {
    pub json: bool,
    pub colour: bool,
}

/// A command's result, as both text and JSON.
#[derive(Debug)]
pub struct CommandOutput {
    human: String,
    json: Value,
    failure: Option<ProblemKind>,
}

impl Screen {
    /// Uses colour only on a terminal that is not dumb, and only if `NO_COLOR` is unset (no-color.org).
    pub fn new(json: bool) -> Self {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        Self { json, colour: !json && io::stdout().is_terminal() && !is_set("NO_COLOR") && !dumb }
    }

    /// Whether progress may be shown on standard error.
    pub(crate) fn shows_progress(self) -> bool {
        !self.json && io::stderr().is_terminal()
    }

    fn wrap(self, code: &str, text: &str) -> String {
        if self.colour { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
    }

    /// Makes text bold, for names and headings.
    pub fn strong(self, text: &str) -> String {
        self.wrap("1", text)
    }

    pub fn faint(self, text: &str) -> String {
        self.wrap("2", text)
    }

    pub fn good(self, text: &str) -> String {
        self.wrap("32", text)
    }

    pub fn warn(self, text: &str) -> String {
        self.wrap("33", text)
    }

    pub fn bad(self, text: &str) -> String {
        self.wrap("31", text)
    }

    /// Prints to standard error, as text or one line of JSON, and returns the error's exit code.
    pub fn print_error(self, error: &Problem) -> ExitCode {
        let text = if self.json { failure::to_json(error) } else { sanitise(&failure::to_text(error)) };
        let _ = writeln!(io::stderr(), "{text}");
        ExitCode::from(exit_code(error.kind))
    }

    /// Prints a result to standard output, and returns its exit code.
    pub fn print(self, answer: &CommandOutput) -> Result<ExitCode, Problem> {
        self.show(answer)?;
        Ok(answer.failure.map_or(ExitCode::SUCCESS, |kind| ExitCode::from(exit_code(kind))))
    }

    /// Prints to standard output what does not decide the exit code. A closed pipe is not an error.
    pub fn show(self, answer: &CommandOutput) -> Result<(), Problem> {
        let text = if self.json { format!("{:#}\n", answer.json) } else { sanitise(&answer.human) };
        let mut out = io::stdout().lock();
        let written = out.write_all(text.as_bytes()).and_then(|()| out.flush());
        if let Err(error) = written
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            return Err(Problem::local(
                "cannot print the output",
                error.to_string(),
                "check where the output goes; the command itself has completed",
            ));
        }
        Ok(())
    }
}

impl CommandOutput {
    pub fn new(human: String, json: &impl Serialize) -> Self {
        let json = serde_json::to_value(json).expect("BUG: output must serialise to JSON");
        Self { human, json, failure: None }
    }

    /// Adds a field to the JSON, if that is an object.
    pub fn with_field(mut self, name: &str, value: &impl Serialize) -> Self {
        if let Value::Object(fields) = &mut self.json {
            fields.insert(name.to_owned(), serde_json::json!(value));
        }
        self
    }

    /// Chooses between exit codes 0 and 1.
    pub fn with_success(self, success: bool) -> Self {
        self.with_failure(if success { None } else { Some(ProblemKind::Failed) })
    }

    /// Sets the exit code; `None` is 0.
    pub fn with_failure(mut self, failure: Option<ProblemKind>) -> Self {
        self.failure = failure;
        self
    }
}

fn display_width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Puts each warning on a line of its own.
pub fn render_warnings(warnings: &[String], screen: Screen) -> String {
    warnings.iter().map(|warning| format!("{}\n", screen.warn(&format!("warning: {warning}")))).collect()
}

/// Lays out rows under a heading, in columns as wide as their content. Cells must hold no escape codes.
pub fn table<const COLUMNS: usize>(
    screen: Screen,
    heading: [&str; COLUMNS],
    rows: &[[String; COLUMNS]],
) -> String {
    table_of_slices(screen, &heading, rows)
}

/// Like [`table`], for columns that are chosen at run time.
pub fn table_of_slices(screen: Screen, heading: &[impl AsRef<str>], rows: &[impl AsRef<[String]>]) -> String {
    let mut widths: Vec<usize> = heading.iter().map(|cell| display_width(cell.as_ref())).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row.as_ref()) {
            *width = display_width(cell).max(*width);
        }
    }

    let mut text = format!("{}\n", screen.faint(&table_line(heading, &widths)));
    for row in rows {
        text.push_str(&table_line(row.as_ref(), &widths));
        text.push('\n');
    }
    text
}

fn table_line(cells: &[impl AsRef<str>], widths: &[usize]) -> String {
    let mut line = String::new();
    for (cell, width) in cells.iter().zip(widths) {
        let cell = cell.as_ref();
        let padding = width.saturating_sub(display_width(cell)) + 2;
        let _ = write!(line, "{cell}{:padding$}", "");
    }
    line.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_content() {
        let screen = Screen { json: false, colour: false };
        let rows = [["web".to_owned(), "1.2.0".to_owned()], ["database".to_owned(), String::new()]];
        assert_eq!(
            table(screen, ["NAME", "VERSION"], &rows),
            "NAME      VERSION\nweb       1.2.0\ndatabase\n"
        );
    }

    #[test]
    fn wide_letters_take_two_columns() {
        let screen = Screen { json: false, colour: false };
        let rows = [["東京".to_owned(), "1".to_owned()], ["rack".to_owned(), "2".to_owned()]];
        assert_eq!(table(screen, ["ZONE", "N"], &rows), "ZONE  N\n東京  1\nrack  2\n");
    }

    #[test]
    fn control_characters_in_untrusted_text_are_replaced() {
        let own = Screen { json: false, colour: true }.bad("x");
        assert_eq!(sanitise(&own), own);
        let hostile = "a\u{1b}[2Jb\u{1b}]0;title\u{7}\u{9b}31m\u{202e}c\r\n";
        assert_eq!(sanitise(hostile), "a\u{fffd}[2Jb\u{fffd}]0;title\u{fffd}\u{fffd}31m\u{fffd}c\u{fffd}\n");
    }

    #[test]
    fn no_escape_codes_without_colour() {
        let plain = Screen { json: false, colour: false };
        assert_eq!(plain.bad("x"), "x");
        assert_eq!(Screen { colour: true, ..plain }.bad("x"), "\u{1b}[31mx\u{1b}[0m");
    }
}
