//! CSV that spreadsheets open as text.

use std::io::{self, Write};

use groundswell_explain::describe::gates::utc;
use groundswell_history::audit::Entry;

use super::log::Log;

pub(crate) struct Sheet<W: Write>(::csv::Writer<W>);

impl<W: Write> Sheet<W> {
    /// Without a byte order mark Excel would not read UTF-8.
    pub(crate) fn new(mut out: W, headings: &[&str]) -> io::Result<Self> {
        out.write_all("\u{feff}".as_bytes())?;
        let mut sheet =
            Self(::csv::WriterBuilder::new().terminator(::csv::Terminator::CRLF).from_writer(out));
        sheet.row(headings)?;
        Ok(sheet)
    }

    pub(crate) fn row(&mut self, cells: &[impl AsRef<str>]) -> io::Result<()> {
        self.0.write_record(cells.iter().map(|cell| as_text(cell.as_ref()))).map_err(|error| {
            match error.into_kind() {
                ::csv::ErrorKind::Io(error) => error,
                other => io::Error::other(format!("{other:?}")),
            }
        })
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Puts an apostrophe before what would be a formula, also after a semicolon, where some countries' programs split.
fn as_text(cell: &str) -> String {
    let guard = |part: &str| match part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']) {
        true => format!("'{part}"),
        false => part.to_owned(),
    };
    cell.replace(char::is_control, " ").split(';').map(guard).collect::<Vec<_>>().join(";")
}

pub(crate) fn write_entries(
    log: &mut Log,
    is_wanted: impl Fn(&Entry) -> bool,
    out: impl Write,
) -> io::Result<()> {
    let mut sheet = Sheet::new(
        out,
        &[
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
        ],
    )?;
    log.each(|entry, _| {
        let signers: Vec<String> =
            entry.signed_by.iter().map(|one| format!("{} ({})", one.key, one.role)).collect();
        let cells = [
            entry.number.to_string(),
            utc(entry.unix_ms / 1000).replace(" UTC", ""),
            entry.kind.as_str().to_owned(),
            entry.component.as_ref().map(ToString::to_string).unwrap_or_default(),
            entry.version.clone().unwrap_or_default(),
            entry.what.clone(),
            signers.join(", "),
            entry.rollout.map(|id| id.to_string()).unwrap_or_default(),
            entry.node.map(|node| node.to_string()).unwrap_or_default(),
            entry.late.to_string(),
        ];
        if is_wanted(&entry) { sheet.row(&cells) } else { Ok(()) }
    })?;
    sheet.finish()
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
