//! Ends an exclusive service, or one with failover, when its lease does, with or without the agent.
//!
//! The agent keeps the lease's end in a file. `swell exec-service --leased` starts a guard that watches the file, and then
//! becomes the service under the same pid, so sockets and notifications work as they do without it.
//!
//! An exclusive service may run only while its machine holds a lease from the fleet. The file has one line: the boot id
//! and the [`Deadline`].

use std::ffi::OsString;
use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::proc;
use super::shim::{GUARD_FLAG, LEASED_FLAG, SHIM_COMMAND, print_error};
use super::watcher::Deadline;

const SEAT_FILE: &str = "lease";
const FAILOVER_FILE: &str = "failover-lease";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const READ_ATTEMPTS: u32 = 3;
const ENDED: &str = "its lease has expired, so another machine may take over";

/// The file that has the end of one component's lease.
pub struct LeaseFile(PathBuf);

impl LeaseFile {
    pub fn of_seat(data: &Path, component: &str) -> Self {
        Self::named(data, component, SEAT_FILE)
    }

    pub fn of_failover(data: &Path, component: &str) -> Self {
        Self::named(data, component, FAILOVER_FILE)
    }

    fn named(data: &Path, component: &str, name: &str) -> Self {
        let path = data.join("services").join(component).join(name);
        // Fails only for an empty path.
        Self(std::path::absolute(&path).unwrap_or(path))
    }

    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Moves the lease's end to `until`. Overwrites the file in place, so a full disk does not matter. It need not survive
    /// a reboot.
    pub fn write(&self, until: Deadline) -> io::Result<()> {
        if let Some(folder) = self.0.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.0)?;
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all_at(format!("{} {:020}\n", proc::boot_id()?, until.milliseconds()).as_bytes(), 0)
    }

    /// Like [`Self::write`], but the file still exists after a power cut, and shows that a lease is needed.
    pub fn write_durably(&self, until: Deadline) -> io::Result<()> {
        let is_new = !self.exists();
        self.write(until)?;
        if is_new {
            for path in self.0.ancestors().take(3) {
                File::open(path)?.sync_all()?;
            }
        }
        Ok(())
    }

    /// Lets a guard that has the file open go on for ever.
    pub fn remove(&self) -> io::Result<()> {
        if !self.exists() {
            return Ok(());
        }
        self.write(Deadline::NEVER)?;
        std::fs::remove_file(&self.0)
    }

    /// Returns `None` unless it was written since the boot.
    pub fn deadline(&self) -> Option<Deadline> {
        settled_deadline(&File::open(&self.0).ok()?, &proc::boot_id().ok()?)
    }

    /// Returns the words to put before a command so that it ends with its lease. `swell` must be a copy that its user may
    /// run.
    pub fn words(&self, swell: &Path) -> [String; 4] {
        [&swell.display().to_string(), SHIM_COMMAND, LEASED_FLAG, &self.0.display().to_string()]
            .map(str::to_owned)
    }
}

pub(super) fn is_lease_file(path: &Path) -> bool {
    path.ends_with(SEAT_FILE) || path.ends_with(FAILOVER_FILE)
}

/// Whether the command runs under the guard of a failover's lease.
pub fn is_fenced(command: &[String]) -> bool {
    matches!(command, [_, _, flag, file, ..] if flag == LEASED_FLAG && Path::new(file).ends_with(FAILOVER_FILE))
}

/// Returns whether the file holds a deadline of this boot that has not passed.
fn is_in_force(file: &File, boot: &str) -> bool {
    settled_deadline(file, boot).is_some_and(|deadline| !deadline.has_passed())
}

fn settled_deadline(file: &File, boot: &str) -> Option<Deadline> {
    for _ in 0..READ_ATTEMPTS {
        // A read may fall into a write, so two must agree.
        if let Some(deadline) = read_deadline(file, boot)
            && read_deadline(file, boot) == Some(deadline)
        {
            return Some(deadline);
        }
    }
    None
}

fn read_deadline(file: &File, boot: &str) -> Option<Deadline> {
    let mut bytes = [0; 128];
    let length = file.read_at(&mut bytes, 0).ok()?;
    let line = str::from_utf8(&bytes[..length]).ok()?;
    let milliseconds = line.strip_prefix(boot)?.trim().parse().ok()?;
    Some(Deadline::at(milliseconds))
}

/// Starts the guard, and execs the service. `words` are the file and the command. Returns only on failure.
pub(super) fn run_leased(words: &[OsString]) -> io::Error {
    let [file, program, arguments @ ..] = words else { return io::ErrorKind::InvalidInput.into() };
    if let Err(error) = start_guard(file) {
        return error;
    }
    Command::new(program).args(arguments).exec()
}

/// Starts a guard for this process. Fails if the lease in `file` has already ended.
fn start_guard(file: &OsString) -> io::Result<()> {
    if !is_in_force(&File::open(file)?, &proc::boot_id()?) {
        return Err(io::Error::other(ENDED));
    }
    let started =
        guard_command([file.clone(), std::process::id().to_string().into(), "detach".into()]).status()?;
    if started.success() { Ok(()) } else { Err(io::Error::other("the guard of its lease did not start")) }
}

fn guard_command(words: impl IntoIterator<Item = OsString>) -> Command {
    let mut command = Command::new(super::OWN_BINARY);
    command.arg0("swell").args([SHIM_COMMAND, GUARD_FLAG]).args(words).stdin(Stdio::null());
    command
}

/// Runs as long as the service does, and kills it when the lease ends.
///
/// `words` are the file and the service's pid. With a third word it starts itself again and returns, so that the
/// service has no child that it does not know.
pub(super) async fn run_guard(words: &[OsString]) -> io::Result<u8> {
    let [file, pid, rest @ ..] = words else { return Err(io::ErrorKind::InvalidInput.into()) };
    if !rest.is_empty() {
        return guard_command([file.clone(), pid.clone()]).spawn().map(|_| 0);
    }

    // A runner may send it to all of a service's processes, and the service may take long to end.
    let _ignored = signal(SignalKind::terminate())?;
    let pid =
        pid.to_str().and_then(|pid| Pid::from_raw(pid.parse().ok()?)).ok_or(io::ErrorKind::InvalidInput)?;
    let lease = File::open(file).ok();
    let boot = proc::boot_id()?;
    let began = proc::stat(pid).map(|stat| stat.started_ticks);

    while proc::stat(pid).is_some_and(|stat| !stat.zombie && Some(stat.started_ticks) == began) {
        if !lease.as_ref().is_some_and(|lease| is_in_force(lease, &boot)) {
            // Its runner then removes what else is left, such as its container.
            let _ = kill_process(pid, Signal::STOP);
            for (child, _) in proc::descendants(pid) {
                let _ = kill_process(child, Signal::KILL);
            }
            let _ = kill_process(pid, Signal::KILL);
            print_error(&format_args!("it was killed: {ENDED}"));
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_holds_until_its_end_and_only_in_this_boot() {
        let data = tempfile::tempdir().unwrap();
        let lease = LeaseFile::of_seat(data.path(), "db");
        let boot = proc::boot_id().unwrap();
        lease.write(Deadline::after(Duration::from_secs(600))).unwrap();
        let file = File::open(&lease.0).unwrap();
        assert!(is_in_force(&file, &boot) && !is_in_force(&file, "another"));
        lease.write(Deadline::at(1)).unwrap();
        assert!(!is_in_force(&file, &boot));
    }
}
