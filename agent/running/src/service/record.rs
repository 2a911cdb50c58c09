//! Pid files by which the next agent finds orphaned services.
//!
//! Each keeper has one, named after its pid and holding the boot id and its start time. The keeper writes it before
//! starting the service, so an agent crash cannot leave a service unrecorded. It is removed once the process is gone.
//!
//! On a full disk a keeper starts its service without a record. It is then found in /proc, by the directory that its
//! environment names.

use super::handle::ProcessHandle;
use super::proc;
use super::shim::{KEEPER_NAME, RECORDS_VARIABLE};
use rustix::process::Pid;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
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

    /// Whether there is any record, even a stale one, or a keeper that could not write its own.
    pub(super) fn exist_in(state_directory: &Path) -> bool {
        let directory = state_directory.join(FOLDER);
        let has_record = fs::read_dir(&directory).is_ok_and(|mut entries| entries.next().is_some());
        has_record || !unrecorded_keepers(&directory, &[]).is_empty()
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

    /// The component's keepers that still run, and the recorded services without one. Removes stale records.
    pub(super) fn living(&self) -> io::Result<Vec<ProcessHandle>> {
        let boot = proc::boot_id()?;
        let mut living = Vec::new();
        let mut recorded = Vec::new();
        for entry in fs::read_dir(&self.directory)?.take(RECORDS_MAX) {
            let entry = entry?;
            let pid = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok());
            let pid = pid.filter(|pid| *pid > 0);
            let orphan =
                pid.and_then(Pid::from_raw).and_then(|pid| self.recognise(pid, &entry.path(), &boot));
            match orphan {
                Some(orphan) => {
                    recorded.extend(pid.and_then(Pid::from_raw));
                    living.push(orphan);
                }
                None => accept_missing(fs::remove_file(entry.path()))?,
            }
        }

        for pid in unrecorded_keepers(&self.directory, &recorded) {
            // Check again with the pidfd open, so that pid reuse cannot slip in between.
            if let Ok(orphan) = ProcessHandle::open(pid, self.clone())
                && is_keeper_for(pid, &self.directory)
            {
                living.push(orphan);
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

/// Returns the processes that [`Records::living`] would, and changes no record.
pub(super) fn keepers_in(state_directory: &Path) -> Vec<Pid> {
    let living = |entry: fs::DirEntry| {
        let number = entry.file_name().to_str()?.parse::<i32>().ok().filter(|number| *number > 0)?;
        let pid = Pid::from_raw(number)?;
        let present = format!("{} {}\n", proc::boot_id().ok()?, proc::stat(pid)?.started_ticks);
        (proc::read_bounded(&entry.path()).ok()? == present).then_some(pid)
    };
    let directory = state_directory.join(FOLDER);
    let recorded: Vec<Pid> = crate::directory::readable_entries(&directory).filter_map(living).collect();
    let unrecorded = unrecorded_keepers(&directory, &recorded);
    [recorded, unrecorded].concat()
}

/// Returns the keepers that should have a record in this directory, but are not among the `recorded`.
fn unrecorded_keepers(directory: &Path, recorded: &[Pid]) -> Vec<Pid> {
    let others = proc::all_processes().filter(|pid| !recorded.contains(pid));
    let keepers = others.filter(|pid| is_keeper_for(*pid, directory));
    // Between fork and exec, a keeper's child looks like the keeper.
    keepers.filter(|pid| !proc::parent(*pid).is_some_and(|parent| is_keeper_for(parent, directory))).collect()
}

/// Whether the process is a keeper of this user that was told to record itself in this directory.
fn is_keeper_for(pid: Pid, directory: &Path) -> bool {
    if proc::command_name(pid).is_none_or(|name| name.as_bytes() != KEEPER_NAME.to_bytes()) {
        return false;
    }
    if proc::user_of(pid) != Some(rustix::process::getuid().as_raw()) {
        return false;
    }
    let Some(told) = proc::variable(pid, RECORDS_VARIABLE) else { return false };

    // For an agent in a container, the same path leads to another directory.
    let mut seen_by_keeper = OsString::from(format!("/proc/{}/root", pid.as_raw_nonzero()));
    seen_by_keeper.push(told);
    match (fs::metadata(seen_by_keeper), fs::metadata(directory)) {
        (Ok(theirs), Ok(ours)) => theirs.dev() == ours.dev() && theirs.ino() == ours.ino(),
        _ => false,
    }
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
    use std::io::Read;
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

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

    #[tokio::test]
    async fn a_keeper_without_a_record_is_found_for_its_own_folder_alone() {
        let state = tempfile::tempdir().expect("temporary directory");
        let other = tempfile::tempdir().expect("temporary directory");
        let records = Records::open(state.path()).expect("records");
        Records::open(other.path()).expect("records");
        // A process is named after the link through which it was started.
        let program = state.path().join(KEEPER_NAME.to_str().expect("text"));
        std::os::unix::fs::symlink("/bin/sh", &program).expect("link");
        let mut command = Command::new(program);
        command.arg0("sh").args(["-c", "echo started; read line"]).env(RECORDS_VARIABLE, records.directory());
        let mut keeper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("started");
        keeper.stdout.as_mut().expect("pipe").read_exact(&mut [0]).expect("output");

        assert_eq!(keepers_in(state.path()), [Pid::from_child(&keeper)], "a snapshot must pause it");
        let living = records.living().expect("living");
        assert_eq!(living.iter().map(ProcessHandle::pid).collect::<Vec<_>>(), [keeper.id()]);
        assert!(keepers_in(other.path()).is_empty());

        // Waiting closes its input, which ends it.
        keeper.wait().expect("ended");
        assert!(!Records::exist_in(state.path()));
    }
}
