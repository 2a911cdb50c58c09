//! The keeper: the process between the agent and a service, which sees to it that everything that a version
//! started ends with it.
//!
//! It is the subreaper of the service. A process that leaves its group and its session (`setsid`, a daemon that
//! forks and exits) becomes the keeper's child when its parent ends, so nothing gets out of reach. The keeper ends
//! once no descendant is left, and not before: whoever waits for it knows that ports and locks are free.
//!
//! It also receives what the service says by sd_notify(3), for the whole life of the service, and holds its
//! sockets: an agent may end and another one may take its place meanwhile.

use super::output::bound_own;
use super::proc;
use super::readiness::{NotifySocket, says_ready};
use super::record::record_self;
use super::shim::{NOTIFY_VARIABLE, RECORDS_VARIABLE, SHIM_COMMAND, complain};
use rustix::process::{
    PTracer, Pid, PidfdFlags, Signal, WaitOptions, getpid, pidfd_open, pidfd_send_signal,
    set_child_subreaper, set_ptracer, wait,
};
use rustix::thread::set_name;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

/// How long processes that a service left behind have between SIGTERM and SIGKILL.
const LEFTOVERS_GRACE: Duration = Duration::from_secs(1);
/// How often the size of the service's output is looked at.
const LOOK_PERIOD: Duration = Duration::from_secs(2);
/// Pause between two rounds of SIGKILL: what forks while it is killed is met again.
const KILL_PAUSE: Duration = Duration::from_millis(20);
/// Asks a keeper to kill everything at once.
pub const KILL_NOW: Signal = Signal::QUIT;

/// What a keeper tells the agent that started it, a line each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    /// The service was started as this process.
    Started(u32),
    /// The service says that it is ready.
    Ready,
    /// The service ended with this wait status, and left so many processes behind.
    Ended { status: i32, left: usize },
}

impl Report {
    fn line(self) -> String {
        match self {
            Self::Started(pid) => format!("started {pid}\n"),
            Self::Ready => "ready\n".to_owned(),
            Self::Ended { status, left } => format!("ended {status} {left}\n"),
        }
    }

    /// Reads a line.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        match words.next()? {
            "started" => Some(Self::Started(words.next()?.parse().ok()?)),
            "ready" => Some(Self::Ready),
            "ended" => {
                Some(Self::Ended { status: words.next()?.parse().ok()?, left: words.next()?.parse().ok()? })
            }
            _ => None,
        }
    }
}

/// Starts the program as a service and keeps it: returns the exit code once it and all that it started are gone.
/// Standard input is the pipe on which the agent listens for reports.
pub(super) fn keep(program: &[OsString]) -> io::Result<u8> {
    // As `top` shows it; cosmetic, so a failure does not matter.
    let _ = set_name(c"swell-keeper");
    set_child_subreaper(Some(getpid()))?;
    // The next agent takes the sockets from here. Where Yama is not there, this fails and is not needed.
    let _ = set_ptracer(PTracer::Any);
    let reports = Reports(File::from(io::stdin().as_fd().try_clone_to_owned()?));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(watch_over(program, reports))
}

/// The pipe to the agent. One that has ended hears nothing, and that is no error.
struct Reports(File);

impl Reports {
    fn tell(&mut self, report: Report) {
        let _ = self.0.write_all(report.line().as_bytes());
    }
}

async fn watch_over(program: &[OsString], mut reports: Reports) -> io::Result<u8> {
    // Before anything is started: a signal that came earlier would end this process and leave the service.
    let mut children = signal(SignalKind::child())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut kill = signal(SignalKind::quit())?;
    record();
    let notify = std::env::var_os(NOTIFY_VARIABLE).map(PathBuf::from);
    let notify = notify.map(|directory| NotifySocket::open(&directory)).transpose()?;
    let (main, begins) = start(program, notify.as_ref().map(NotifySocket::path))?;
    let mut begun = false;

    let mut ended: Option<i32> = None;
    let mut asked = false;
    let mut told_ready = false;
    let mut kill_at: Option<Instant> = None;
    let mut looks = tokio::time::interval(LOOK_PERIOD);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = looks.tick() => bound_own(),
            _ = children.recv() => {
                let Reaped { main: status, childless } = reap(main);
                if let Some(status) = status {
                    // Those that were asked to end are on their way.
                    let left = if asked { 0 } else { proc::descendants(getpid()).len() };
                    reports.tell(Report::Ended { status, left });
                    ended = Some(status);
                    if left > 0 {
                        signal_descendants(Signal::TERM);
                        kill_at = Some(Instant::now() + LEFTOVERS_GRACE);
                    }
                }
                if childless {
                    return Ok(exit_code(ended));
                }
            }
            _ = begins.readable(), if !begun => {
                begun = true;
                reports.tell(Report::Started(main.as_raw_nonzero().get().unsigned_abs()));
            }
            _ = terminate.recv() => {
                asked = true;
                signal_descendants(Signal::TERM);
            }
            _ = kill.recv() => kill_at = Some(Instant::now()),
            () = sleep_until(kill_at.unwrap_or_else(Instant::now)), if kill_at.is_some() => {
                signal_descendants(Signal::KILL);
                kill_at = Some(Instant::now() + KILL_PAUSE);
            }
            said = async {
                match &notify {
                    Some(socket) => socket.receive().await,
                    None => std::future::pending().await,
                }
            } => if !told_ready && says_ready(&said) {
                told_ready = true;
                reports.tell(Report::Ready);
            },
        }
    }
}

/// Serving on a full disk is worth more than being found by the next agent.
fn record() {
    if let Some(directory) = std::env::var_os(RECORDS_VARIABLE)
        && let Err(error) = record_self(Path::new(&directory))
    {
        let directory = Path::new(&directory).display();
        complain(&format_args!("this process could not be recorded in {directory}: {error}"));
    }
}

/// Starts the service in a process group of its own, by way of the shim. The pipe is closed at its other end when the
/// program itself begins.
fn start(program: &[OsString], notify: Option<&Path>) -> io::Result<(Pid, Receiver)> {
    let (reader, writer) = io::pipe()?;
    // The very program that runs here, even if its file was replaced since.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("swell").arg(SHIM_COMMAND).arg("--").args(program);
    command.env_remove(RECORDS_VARIABLE).env_remove(NOTIFY_VARIABLE).stdin(writer).process_group(0);
    if let Some(path) = notify {
        command.env("NOTIFY_SOCKET", path);
    }
    // Reaped below with all others.
    let main = Pid::from_child(&command.spawn()?);
    Ok((main, Receiver::from_owned_fd(OwnedFd::from(reader))?))
}

struct Reaped {
    /// How the service ended, if it was among them.
    main: Option<i32>,
    /// Whether no child is left.
    childless: bool,
}

/// Takes the status of every child that has ended.
fn reap(main: Pid) -> Reaped {
    let mut status = None;
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, ended))) if pid == main => status = Some(ended.as_raw()),
            Ok(Some(_)) | Err(rustix::io::Errno::INTR) => {}
            Ok(None) => return Reaped { main: status, childless: false },
            Err(_) => return Reaped { main: status, childless: true },
        }
    }
}

/// Sends a signal to everything below this process, and to nobody else.
fn signal_descendants(signal: Signal) {
    for (pid, seen) in proc::descendants(getpid()) {
        let Ok(held) = pidfd_open(pid, PidfdFlags::empty()) else { continue };
        // The number may have gone to another process between the listing and the opening.
        if proc::stat(pid).is_some_and(|now| now.started_ticks == seen.started_ticks) {
            let _ = pidfd_send_signal(&held, signal);
        }
    }
}

/// As a shell says it: 128 and the signal's number for a service that a signal ended.
fn exit_code(status: Option<i32>) -> u8 {
    let Some(status) = status else { return 1 };
    let code = match status & 0x7f {
        0 => status >> 8 & 0xff,
        signal => 128 + signal,
    };
    u8::try_from(code).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_as_it_was_written() {
        for report in [Report::Started(77), Report::Ready, Report::Ended { status: 256, left: 3 }] {
            assert_eq!(Report::parse(report.line().trim_end()), Some(report));
        }
        for other in ["", "started", "started x", "ended 1", "late"] {
            assert_eq!(Report::parse(other), None);
        }
    }

    #[test]
    fn an_exit_code_follows_the_service() {
        assert_eq!((exit_code(Some(0)), exit_code(Some(3 << 8)), exit_code(Some(9))), (0, 3, 137));
    }
}
