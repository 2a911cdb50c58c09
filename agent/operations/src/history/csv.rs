//! Writes CSV for spreadsheets, such that no cell is taken for a formula.

use std::io::{self, Write};

use groundswell_history::audit::Entry;

use super::entry_time;
use super::log::Log;

/// A CSV file that is being written.
pub struct Sheet<W: Write>(::csv::Writer<W>);

impl<W: Write> Sheet<W> {
    /// Writes the headings, after a byte order mark without which Excel would not read UTF-8.
    pub fn new(mut out: W, headings: &[&str]) -> io::Result<Self> {
        out.write_all("\u{feff}".as_bytes())?;
        let mut sheet =
            Self(::csv::WriterBuilder::new().terminator(::csv::Terminator::CRLF).from_writer(out));
        sheet.row(headings)?;
        Ok(sheet)
    }

    pub fn row(&mut self, cells: &[impl AsRef<str>]) -> io::Result<()> {
        let cells = cells.iter().map(|cell| as_text(cell.as_ref()));
        self.0.write_record(cells).map_err(|error| match error.into_kind() {
            ::csv::ErrorKind::Io(error) => error,
            other => io::Error::other(format!("{other:?}")),
        })
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Puts an apostrophe before what would be a formula, also after a semicolon, where some countries' programs split.
fn as_text(cell: &str) -> String {
    let single_line = cell.replace(char::is_control, " ");
    let parts: Vec<String> = single_line.split(';').map(escape_formula).collect();
    parts.join(";")
}

fn escape_formula(text: &str) -> String {
    let is_formula = text.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']);
    if is_formula { format!("'{text}") } else { text.to_owned() }
}

/// Writes a sheet with a row for each wanted entry of the log.
pub fn write_entries(log: &mut Log, is_wanted: impl Fn(&Entry) -> bool, out: impl Write) -> io::Result<()> {
    let headings = [
        "entry",
        "time_utc",
        "kind",
        "component",
        "version",
        "what",
        "signed_by",
        "rollout",
        "machine",
        "late",
    ];

    let mut sheet = Sheet::new(out, &headings)?;
    log.try_for_each_entry(|entry, _| {
        if is_wanted(&entry) {
            sheet.row(&entry_row(&entry))?;
        }
        Ok(())
    })?;
    sheet.finish()
}

fn entry_row(entry: &Entry) -> [String; 10] {
    let mut signers = Vec::new();
    for signer in &entry.signed_by {
        let name = signer.name.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        signers.push(format!("{} ({}){name}", signer.key, signer.role));
    }
    [
        entry.number.to_string(),
        entry_time(entry, ""),
        entry.kind.as_str().to_owned(),
        entry.component.as_ref().map(ToString::to_string).unwrap_or_default(),
        entry.version.clone().unwrap_or_default(),
        entry.what.clone(),
        signers.join(", "),
        entry.rollout.map(|id| id.to_string()).unwrap_or_default(),
        entry.node.map(|node| node.to_string()).unwrap_or_default(),
        entry.late.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_becomes_a_formula_or_a_new_row() {
        let mut out = Vec::new();
        let mut sheet = Sheet::new(&mut out, &["a", "b", "c", "d"]).unwrap();
        sheet.row(&["=1+1", "\t@x", "a;=1,\"b\"\n-2", "1.2-rc"]).unwrap();
        sheet.finish().unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "\u{feff}a,b,c,d\r\n'=1+1,' @x,\"a;'=1,\"\"b\"\" -2\",1.2-rc\r\n"
        );
    }
}
