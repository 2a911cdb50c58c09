//! An audit log as a file, which is read line by line whatever its size.

use std::fs::File;
use std::io::{self, BufReader, Seek, Write};
use std::path::{Path, PathBuf};

use groundswell_api::client::ClientErrorKind;
use groundswell_history::audit::line::{self, Line};
use groundswell_history::audit::{self, Entry};
use groundswell_release::disk::open_regular;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::Screen;

use crate::daemon::Daemon;

pub(crate) struct Log {
    file: File,
    name: PathBuf,
    screen: Screen,
    has_warned: bool,
}

impl Log {
    /// Also takes an agent's data folder.
    pub(crate) fn open(path: &Path, screen: Screen) -> Result<Self, Problem> {
        let name = if path.is_dir() { path.join(audit::FILE) } else { path.to_owned() };
        Ok(Self { file: open_regular(&name)?, name, screen, has_warned: false })
    }

    pub(crate) fn fetch(daemon: &Daemon, screen: Screen) -> Result<Self, CliError> {
        let mut file =
            tempfile::tempfile().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
        daemon.run(async |client| client.copy_audit_log(&mut file).await).map_err(|error| {
            match error.kind {
                ClientErrorKind::NotFound => CliError::new(
                    Code::NotFound,
                    "this agent keeps no such history",
                    "it is too old",
                    "update it, or see `swell rollout list --all`",
                ),
                _ => error.into(),
            }
        })?;
        if let Some(warning) = daemon.status()?.history.warning() {
            let _ = writeln!(io::stderr(), "note: {warning}");
        }
        Ok(Self { file, name: "the agent's history".into(), screen, has_warned: false })
    }

    pub(crate) fn unreadable(&self, error: &io::Error) -> Problem {
        match error.kind() {
            io::ErrorKind::InvalidData => {
                let todo =
                    "name the file audit.jsonl of an agent, or what `swell history export --json` wrote";
                Problem::bad_input(format!("cannot read {}", self.name.display()), error.to_string(), todo)
            }
            _ => Problem::reading(&self.name, error),
        }
    }

    /// From the start. `label` is for the progress bar.
    pub(crate) fn lines(
        &mut self,
        label: &str,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.file.rewind()?;
        let progress = ProgressDisplay::new(self.screen);
        let bytes = self.file.metadata()?.len();
        let mut from = BufReader::new(&self.file);
        let mut text = Vec::new();
        let mut done = 0;
        while line::next(&mut from, &mut text)? {
            take(&text)?;
            done += text.len() as u64;
            progress.set_bytes(label, done, Some(bytes));
        }
        Ok(())
    }

    /// Each entry without its document, and its line. Verifies nothing, and warns of lines that it skips.
    pub(crate) fn each(&mut self, mut take: impl FnMut(Entry, &[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut has_entries = false;
        let mut skipped = 0_u64;
        let mut why = "";
        let mut number = 0;
        let mut has_gaps = false;
        self.lines("reading", |text| match Line::read(text) {
            Ok(line) => {
                has_entries = true;
                has_gaps |= line.entry.number != std::mem::replace(&mut number, line.entry.number) + 1;
                take(Entry { document: None, ..line.entry }, text)
            }
            Err(found) => {
                skipped += 1;
                why = if why.is_empty() { found } else { why };
                Ok(())
            }
        })?;
        if skipped > 0 && !has_entries {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("line 1: {why}")));
        }
        if (skipped > 0 || has_gaps) && !std::mem::replace(&mut self.has_warned, true) {
            let _ = writeln!(
                io::stderr(),
                "note: entries are missing or damaged; `swell history verify` finds the first"
            );
        }
        Ok(())
    }

    pub(crate) fn entries(&mut self, mut take: impl FnMut(Entry)) -> Result<(), Problem> {
        let read = self.each(|entry, _| {
            take(entry);
            Ok(())
        });
        read.map_err(|error| self.unreadable(&error))
    }
}
