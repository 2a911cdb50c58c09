//! Makes the writers of some state stand still, for a snapshot.
//!
//! It uses SIGSTOP, which needs neither root nor cgroups, and which an engine does not take for ill health as it does a
//! paused container. A parent stops before its children and goes on after them, so no shell or `su` finds one stopped.
//!
//! **Nothing stays frozen.** Each process is noted in a file before it is stopped. A guard, `swell exec-service --thaw`,
//! thaws those when the agent dies or overstays its time. If both are killed, the next agent does.

mod writers;

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

pub use self::writers::Writers;
use super::identity::{identity, is_alive};
use super::proc;
use super::shim::{SHIM_COMMAND, THAW_FLAG};
use crate::directory::readable_entries;

/// The file in a component's folder that has the identities of the frozen processes, parents first.
const NOTE: &str = "frozen";
const POLL_PAUSE: Duration = Duration::from_millis(1);

/// Freezes take turns, since two may share a writer.
static TURN: Mutex<()> = Mutex::new(());
static STOPWATCH: Mutex<Stopwatch> = Mutex::new(Stopwatch { before: Duration::ZERO, since: None });

struct Stopwatch {
    before: Duration,
    since: Option<Instant>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns how long this agent has kept anything frozen so far.
pub(crate) fn frozen_time() -> Duration {
    let stopwatch = lock(&STOPWATCH);
    stopwatch.before + stopwatch.since.map_or(Duration::ZERO, |since| since.elapsed())
}

/// Dropping it thaws the processes.
pub struct Freeze {
    note: PathBuf,
    stopped: Vec<String>,
    guard: Child,
    deadline: Instant,
    _turn: MutexGuard<'static, ()>,
}

impl Freeze {
    /// Blocks until all threads of the writers stand still. `folder` has the agent's files about the component.
    pub fn begin(writers: &Writers, folder: &Path, shim: &Path, limit: Duration) -> io::Result<Self> {
        let turn = lock(&TURN);
        let note = folder.join(NOTE);
        let mut file = File::create(&note)?;
        // The guard's time begins later, so it never thaws before this.
        let deadline = Instant::now() + limit;
        let guard = start_guard(shim, &note, limit)?;
        lock(&STOPWATCH).since = Some(Instant::now());

        let mut freeze = Self { note, stopped: Vec::new(), guard, deadline, _turn: turn };
        freeze.stop_all(writers, &mut file)?;
        Ok(freeze)
    }

    /// From then on the processes may run again.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Stops one generation after another, and looks again each time, since those that still run may fork.
    fn stop_all(&mut self, writers: &Writers, note: &mut File) -> io::Result<()> {
        loop {
            // A process that somebody else has stopped is not noted, and so stays stopped.
            let running: HashSet<Pid> =
                writers.processes().into_iter().filter(|pid| !stands_still(*pid)).collect();
            if running.is_empty() {
                return Ok(());
            }
            self.check_deadline()?;

            let is_eldest = |pid: &Pid| proc::parent(*pid).is_none_or(|parent| !running.contains(&parent));
            let eldest: Vec<Pid> = running.iter().copied().filter(is_eldest).collect();
            for process in eldest.iter().copied().filter_map(identity) {
                note.write_all(format!("{process}\n").as_bytes())?;
                send(&process, Signal::STOP)?;
                self.stopped.push(process);
            }
            while !eldest.iter().copied().all(stands_still) {
                self.check_deadline()?;
                std::thread::sleep(POLL_PAUSE);
            }
        }
    }

    fn check_deadline(&self) -> io::Result<()> {
        if Instant::now() >= self.deadline {
            return Err(io::Error::other(
                "one of its processes did not stop in time, and may be waiting for the disk",
            ));
        }
        Ok(())
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        let is_thawed = thaw(self.stopped.iter().map(String::as_str));
        if is_thawed {
            let _ = fs::remove_file(&self.note);
            let _ = self.guard.kill();
        }
        // This closes the guard's input, so one that still lives thaws the rest.
        let _ = self.guard.wait();

        let mut stopwatch = lock(&STOPWATCH);
        if let Some(since) = stopwatch.since.take() {
            stopwatch.before += since.elapsed();
        }
    }
}

/// Whether every thread is stopped or has ended. One that is in a write finishes that first.
fn stands_still(pid: Pid) -> bool {
    let threads = format!("/proc/{}/task", pid.as_raw_nonzero());
    readable_entries(threads).all(|thread| {
        let Ok(stat) = proc::read_bounded(&thread.path().join("stat")) else { return true };
        proc::ProcessStat::parse(&stat).is_some_and(|stat| stat.is_stopped || stat.zombie)
    })
}

/// Signals the process with this identity. Returns `false` if it has ended, or if /proc could not be read.
fn send(process: &str, signal: Signal) -> io::Result<bool> {
    let number = process.split_once('.').and_then(|(pid, _)| pid.parse::<i32>().ok());
    let Some(pid) = number.filter(|number| *number > 0).and_then(Pid::from_raw) else { return Ok(false) };
    // It is opened before the check, so that its pid cannot be used again in between.
    let held = match pidfd_open(pid, PidfdFlags::empty()) {
        Err(Errno::SRCH) => return Ok(false),
        opened => opened?,
    };
    if !is_alive(process) {
        return Ok(false);
    }
    match pidfd_send_signal(&held, signal) {
        Ok(()) => Ok(true),
        Err(Errno::SRCH) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Lets processes go on, the last one first. Returns whether all have got the signal.
fn thaw<'a>(processes: impl DoubleEndedIterator<Item = &'a str>) -> bool {
    let mut is_complete = true;
    for process in processes.rev() {
        is_complete &= send(process, Signal::CONT).unwrap_or(false);
    }
    is_complete
}

fn thaw_noted(note: &Path) {
    thaw(fs::read_to_string(note).unwrap_or_default().lines());
}

/// Thaws what an agent had frozen when it was killed together with its guard.
pub fn thaw_abandoned(folder: &Path) {
    let note = folder.join(NOTE);
    thaw_noted(&note);
    let _ = fs::remove_file(note);
}

fn start_guard(shim: &Path, note: &Path, limit: Duration) -> io::Result<Child> {
    let mut command = Command::new(shim);
    command.arg0("swell").args([SHIM_COMMAND, THAW_FLAG]).arg(note).arg((limit.as_millis() + 1).to_string());
    // A group of its own shields it from what a terminal sends to the agent.
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0).spawn()
}

/// Runs as the guard, until its input is closed. `words` are the note and the limit in milliseconds.
pub(super) fn run_guard(words: &[OsString]) -> io::Result<u8> {
    let [note, limit] = words else { return Err(io::ErrorKind::InvalidInput.into()) };
    let limit = limit.to_string_lossy().parse::<u64>().map_err(io::Error::other)?;
    let (closed, closing) = mpsc::channel();
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = closed.send(());
    });

    // An agent that is only slow may yet stop further processes.
    while closing.recv_timeout(Duration::from_millis(limit)) == Err(RecvTimeoutError::Timeout) {
        thaw_noted(Path::new(note));
    }
    thaw_noted(Path::new(note));
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_is_not_recognised_does_not_count_as_thawed() {
        let own = identity(rustix::process::getpid()).unwrap();
        let unrecognised = format!("{own}0");
        assert!(thaw(std::iter::once(own.as_str())));
        assert!(!thaw([own.as_str(), unrecognised.as_str()].into_iter()));
    }
}
