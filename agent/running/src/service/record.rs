//! Pid files by which the next agent finds orphaned services.
//!
//! Each keeper has one, named after its pid and holding the boot id and its start time. The keeper writes it before
//! starting the service, so an agent crash cannot leave a service unrecorded. It is removed once the process is gone.

use super::handle::ProcessHandle;
use super::proc;
use rustix::process::Pid;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const FOLDER: &str = "processes";
/// How many records are read. It is enough for the most instances of several versions.
const RECORDS_MAX: usize = 1_024;

/// The directory of one component's records.
#[derive(Clone, Debug)]
pub(super) struct Records {
    directory: PathBuf,
}

impl Records {
    /// Creates the directory if it is missing.
    pub(super) fn open(state_directory: &Path) -> io::Result<Self> {
        let directory = state_directory.join(FOLDER);
        fs::create_dir_all(&directory)?;
        Ok(Self { directory })
    }

    /// Whether there is any record, even a stale one.
    pub(super) fn exist_in(state_directory: &Path) -> bool {
        fs::read_dir(state_directory.join(FOLDER)).is_ok_and(|mut entries| entries.next().is_some())
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Removes the record of an exited process. Failure is harmless: a stale record matches no process.
    pub(super) fn forget(&self, pid: u32) {
        let _ = fs::remove_file(self.directory.join(pid.to_string()));
        // It may have been killed while it wrote its record.
        let _ = fs::remove_file(self.directory.join(temporary_name(pid)));
    }

    /// The recorded processes that still run. Removes stale records.
    pub(super) fn living(&self) -> io::Result<Vec<ProcessHandle>> {
        let boot = proc::boot_id()?;
        let mut living = Vec::new();
        for entry in fs::read_dir(&self.directory)?.take(RECORDS_MAX) {
            let entry = entry?;
            let pid = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok());
            let pid = pid.filter(|pid| *pid > 0);
            let orphan =
                pid.and_then(Pid::from_raw).and_then(|pid| self.recognise(pid, &entry.path(), &boot));
            match orphan {
                Some(orphan) => living.push(orphan),
                None => accept_missing(fs::remove_file(entry.path()))?,
            }
        }
        Ok(living)
    }

    /// Opens the process if it is the one that wrote the record.
    fn recognise(&self, pid: Pid, path: &Path, boot: &str) -> Option<ProcessHandle> {
        let text = proc::read_bounded(path).ok()?;
        let (recorded_boot, recorded_start) = text.trim_end().split_once(' ')?;
        // Open the pidfd before checking, so that pid reuse cannot slip in between.
        let orphan = ProcessHandle::open(pid, self.clone()).ok()?;
        let stat = proc::stat(pid)?;
        let same = recorded_boot == boot && recorded_start.parse() == Ok(stat.started_ticks) && !stat.zombie;
        same.then_some(orphan)
    }
}

/// Returns the recorded processes that still run, and changes no record.
pub(super) fn keepers_in(state_directory: &Path) -> Vec<Pid> {
    let living = |entry: fs::DirEntry| {
        let number = entry.file_name().to_str()?.parse::<i32>().ok().filter(|number| *number > 0)?;
        let pid = Pid::from_raw(number)?;
        let present = format!("{} {}\n", proc::boot_id().ok()?, proc::stat(pid)?.started_ticks);
        (proc::read_bounded(&entry.path()).ok()? == present).then_some(pid)
    };
    crate::directory::readable_entries(state_directory.join(FOLDER)).filter_map(living).collect()
}

/// Records the calling process in a directory of records. Not synced: after a power cut there is no process.
pub(super) fn record_self(directory: &Path) -> io::Result<()> {
    let pid = rustix::process::getpid();
    let stat = proc::stat(pid).ok_or_else(|| io::Error::other("/proc shows no entry of this process"))?;
    let own = std::process::id();
    let temporary = directory.join(temporary_name(own));
    let mut file = fs::File::create(&temporary)?;
    writeln!(file, "{} {}", proc::boot_id()?, stat.started_ticks)?;
    fs::rename(&temporary, directory.join(own.to_string()))
}

fn temporary_name(pid: u32) -> String {
    format!("{pid}.new")
}

/// Treats the removal of a missing file as a success. A process that is just ending may have removed it too.
pub(super) fn accept_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn record_matches_only_the_process_that_wrote_it() {
        let state = tempfile::tempdir().expect("temporary directory");
        let records = Records::open(state.path()).expect("records");
        let own = std::process::id();
        record_self(records.directory()).expect("record");
        let living = records.living().expect("living");
        assert_eq!(living.iter().map(ProcessHandle::pid).collect::<Vec<_>>(), [own]);

        let path = records.directory().join(own.to_string());
        let text = fs::read_to_string(&path).expect("record");
        let (boot, start) = text.trim_end().split_once(' ').expect("two words");
        let later = start.parse::<u64>().expect("ticks") + 1;
        for strange in
            [format!("{boot} {later}"), format!("other-boot {start}"), String::new(), "x".repeat(99)]
        {
            fs::write(&path, strange).expect("write");
            assert!(records.living().expect("living").is_empty());
            assert!(!path.exists(), "a record of a stranger is removed");
        }
        fs::write(records.directory().join("-1"), &text).expect("write");
        fs::write(records.directory().join("0"), &text).expect("write");
        assert!(records.living().expect("living").is_empty());
    }
}
