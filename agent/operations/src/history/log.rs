//! An audit log as a file, which is read line by line whatever its size.

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::path::{Path, PathBuf};

use groundswell_history::audit::dora::{Dora, Figures};
use groundswell_history::audit::line::{self, Line};
use groundswell_history::audit::verify::{Verification, Verifier};
use groundswell_history::audit::{self, Entry};
use groundswell_protocol::digest::Digest;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::open_regular;
use groundswell_release::observer::SharedObserver;
use groundswell_release::problem::Problem;

use crate::context::Context;
use crate::daemon::Daemon;

pub struct Log {
    file: File,
    /// An agent's log has none.
    path: Option<PathBuf>,
    observer: SharedObserver,
    has_warned: bool,
}

impl Log {
    /// Opens a log's file, or the log in an agent's data folder.
    pub fn open(path: &Path, context: &Context) -> Result<Self, Problem> {
        let path = if path.is_dir() { path.join(audit::FILE) } else { path.to_owned() };
        Ok(Self {
            file: open_regular(&path)?,
            path: Some(path),
            observer: context.observer.clone(),
            has_warned: false,
        })
    }

    /// Downloads the agent's log into a temporary file.
    pub fn fetch(daemon: &Daemon, context: &Context) -> Result<Self, Problem> {
        let mut file =
            tempfile::tempfile().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
        daemon.request(async |client| client.copy_audit_log(&mut file).await)?;
        if let Some(warning) = daemon.status()?.history.warning() {
            context.observer.alert(&format!("note: {warning}"));
        }
        Ok(Self { file, path: None, observer: context.observer.clone(), has_warned: false })
    }

    pub(super) fn is_from_agent(&self) -> bool {
        self.path.is_none()
    }

    /// Explains an error in reading this log.
    fn unreadable(&self, error: &io::Error) -> Problem {
        let name = self.path.as_deref().unwrap_or(Path::new("the agent's history"));
        match error.kind() {
            io::ErrorKind::InvalidData => {
                let todo =
                    "name the file audit.jsonl of an agent, or what `swell history export --json` wrote";
                Problem::bad_input(format!("cannot read {}", name.display()), error.to_string(), todo)
            }
            _ => Problem::reading(name, error),
        }
    }

    /// Visits every line, from the start. `label` is for the progress bar.
    pub fn try_for_each_line(
        &mut self,
        label: &str,
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.file.rewind()?;
        let progress = self.observer.meter();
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
            self.observer
                .alert("note: entries are missing or damaged; `swell history verify` finds the first");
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

    /// `head` is a hash from an earlier verification, which must still be in the chain.
    pub fn verify(&mut self, bundle: &FleetBundle, head: Option<Digest>) -> Result<Verification, Problem> {
        let mut verifier = Verifier::new(bundle.clone(), head);
        let read = self.try_for_each_line("verifying", |line| {
            verifier.add(line);
            Ok(())
        });
        read.map_err(|error| self.unreadable(&error))?;
        Ok(verifier.finish())
    }

    /// Returns the figures of all months. A rollback can come months after its release, so all entries count.
    pub fn dora(&mut self) -> Result<Vec<Figures>, Problem> {
        let mut dora = Dora::default();
        self.for_each_entry(|entry| dora.add(&entry))?;
        Ok(dora.finish())
    }
}
