//! An audit log as a file, which is read line by line whatever its size.

use std::fs::File;
use std::io::{self, BufReader, Seek, Write};
use std::path::{Path, PathBuf};

use groundswell_history::audit::line::{self, Line};
use groundswell_history::audit::{self, Entry};
use groundswell_release::disk::open_regular;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::Screen;

use crate::daemon::Daemon;

pub struct Log {
    file: File,
    /// What errors call the log.
    name: PathBuf,
    screen: Screen,
    has_warned: bool,
}

impl Log {
    /// Opens a log's file, or the log in an agent's data folder.
    pub fn open(path: &Path, screen: Screen) -> Result<Self, Problem> {
        let name = if path.is_dir() { path.join(audit::FILE) } else { path.to_owned() };
        Ok(Self { file: open_regular(&name)?, name, screen, has_warned: false })
    }

    /// Downloads the agent's log into a temporary file.
    pub fn fetch(daemon: &Daemon, screen: Screen) -> Result<Self, Problem> {
        let mut file =
            tempfile::tempfile().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
        daemon.request(async |client| client.copy_audit_log(&mut file).await)?;
        if let Some(warning) = daemon.status()?.history.warning() {
            let _ = writeln!(io::stderr(), "note: {warning}");
        }
        Ok(Self { file, name: "the agent's history".into(), screen, has_warned: false })
    }

    /// Explains an error in reading this log.
    pub fn unreadable(&self, error: &io::Error) -> Problem {
        match error.kind() {
            io::ErrorKind::InvalidData => {
                let todo =
                    "name the file audit.jsonl of an agent, or what `swell history export --json` wrote";
                Problem::bad_input(format!("cannot read {}", self.name.display()), error.to_string(), todo)
            }
            _ => Problem::reading(&self.name, error),
        }
    }

    /// Visits every line, from the start. `label` is for the progress bar.
    pub fn try_for_each_line(
        &mut self,
        label: &str,
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.file.rewind()?;
        let progress = ProgressDisplay::new(self.screen);
        let bytes = self.file.metadata()?.len();
        let mut reader = BufReader::new(&self.file);
        let mut text = Vec::new();
        let mut done = 0;
        while line::next(&mut reader, &mut text)? {
            visit(&text)?;
            done += text.len() as u64;
            progress.set_bytes(label, done, Some(bytes));
        }
        Ok(())
    }

    /// Visits each entry as people may see it, and its line. Verifies nothing, and warns once of lines that it skips.
    pub fn try_for_each_entry(
        &mut self,
        mut visit: impl FnMut(Entry, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut last_number = None;
        let mut first_error = None;
        let mut has_gaps = false;
        self.try_for_each_line("reading", |text| match Line::read(text) {
            Ok(line) => {
                has_gaps |= line.entry.number != last_number.unwrap_or(0) + 1;
                last_number = Some(line.entry.number);
                visit(line.entry.for_display(), text)
            }
            Err(why) => {
                first_error.get_or_insert(why);
                Ok(())
            }
        })?;

        // A file in which no line is an entry is not a damaged log, but something else.
        if last_number.is_none()
            && let Some(why) = first_error
        {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("line 1: {why}")));
        }
        let is_damaged = first_error.is_some() || has_gaps;
        if is_damaged && !self.has_warned {
            self.has_warned = true;
            let _ = writeln!(
                io::stderr(),
                "note: entries are missing or damaged; `swell history verify` finds the first"
            );
        }
        Ok(())
    }

    pub fn for_each_entry(&mut self, mut visit: impl FnMut(Entry)) -> Result<(), Problem> {
        let read = self.try_for_each_entry(|entry, _| {
            visit(entry);
            Ok(())
        });
        read.map_err(|error| self.unreadable(&error))
    }
}
