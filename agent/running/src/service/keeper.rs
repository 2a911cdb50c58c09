//! The keeper: a process between the agent and a service that makes all of the service's descendants exit with it.
//!
//! It is a subreaper, so even a process that daemonises (`setsid`, fork and exit) stays its descendant. It exits only
//! when no descendant is left, so its exit means that ports and locks are free.
//!
//! It also writes the service's output, receives its sd_notify(3) messages, holds its sockets and secrets, and watches
//! its limits, so all of that survives agent restarts.

use super::account::Rights;
use super::output::{Relay, rotate_own_output};
use super::readiness::{NotifySocket, is_ready_message};
use super::record::record_self;
use super::sandbox::Confinement;
use super::sandbox::limits::Limits;
use super::sandbox::secrets::{self, PrivateFolder, Reader};
use super::shim::{KEEPER_NAME, NOTIFY_VARIABLE, RECORDS_VARIABLE, SHIM_COMMAND, block_on, print_error};
use super::{proc, tool};
use rustix::process::{
    PTracer, Pid, PidfdFlags, Signal, WaitOptions, getpid, kill_process, pidfd_open, pidfd_send_signal,
    set_child_subreaper, set_ptracer, wait,
};
use rustix::thread::set_name;
use std::ffi::{OsStr, OsString};
use std::fmt;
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
const OUTPUT_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between rounds of SIGKILL, which repeat to catch processes forked meanwhile.
const KILL_PAUSE: Duration = Duration::from_millis(20);
const CLEANUP_WAIT: Duration = Duration::from_secs(15);
/// Asks a keeper to kill everything at once.
pub const KILL_NOW: Signal = Signal::QUIT;

/// The limit for which a keeper killed its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KillReason {
    Watchdog,
    Memory,
}

impl fmt::Display for KillReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Watchdog => "it did not send WATCHDOG=1 within its watchdog time",
            Self::Memory => "it used more memory than its limit",
        })
    }
}

/// A one-line message from a keeper to the agent that started it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeeperReport {
    /// Carries the service's pid.
    Started(u32),
    Ready,
    /// Comes before `Ended`.
    Killed(KillReason),
    /// The service exited with this wait status, leaving `left` processes behind.
    Ended {
        status: i32,
        left: usize,
    },
}

impl KeeperReport {
    fn line(self) -> String {
        match self {
            Self::Started(pid) => format!("started {pid}\n"),
            Self::Ready => "ready\n".to_owned(),
            Self::Killed(KillReason::Watchdog) => "killed watchdog\n".to_owned(),
            Self::Killed(KillReason::Memory) => "killed memory\n".to_owned(),
            Self::Ended { status, left } => format!("ended {status} {left}\n"),
        }
    }

    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        match words.next()? {
            "started" => Some(Self::Started(words.next()?.parse().ok()?)),
            "ready" => Some(Self::Ready),
            "killed" => match words.next()? {
                "watchdog" => Some(Self::Killed(KillReason::Watchdog)),
                "memory" => Some(Self::Killed(KillReason::Memory)),
                _ => None,
            },
            "ended" => {
                Some(Self::Ended { status: words.next()?.parse().ok()?, left: words.next()?.parse().ok()? })
            }
            _ => None,
        }
    }
}

/// Runs the service, and returns its exit code once it and all descendants are gone. Standard input is the write end of
/// the report pipe.
pub(super) fn run_keeper(program: &[OsString]) -> io::Result<u8> {
    // The name matters only to a keeper without a record, so a failure does not stop the service.
    let _ = set_name(KEEPER_NAME);
    set_child_subreaper(Some(getpid()))?;
    // Lets the next agent duplicate our sockets. Without Yama this fails, and is not needed.
    let _ = set_ptracer(PTracer::Any);
    let reports = ReportPipe(File::from(io::stdin().as_fd().try_clone_to_owned()?));
    let confinement = Confinement::inherited()?;
    block_on(async {
        let code = supervise(program, &confinement, reports).await?;
        if let Some(cleanup) = confinement.cleanup.as_deref()
            && code != 0
        {
            clean_up(cleanup).await;
        }
        Ok(code)
    })
}

/// Runs the command that removes a container. It is confined like the service itself, since a release can imitate the
/// command line of a container.
async fn clean_up(words: &[String]) {
    if let Err(why) = tool::output(&mut shim_command(words).into(), CLEANUP_WAIT).await {
        print_error(&format_args!("a container may be left until the next start: {why}"));
    }
}

/// The pipe to the agent. Write errors are ignored, since the agent may have exited.
struct ReportPipe(File);

impl ReportPipe {
    fn send(&mut self, report: KeeperReport) {
        let _ = self.0.write_all(report.line().as_bytes());
    }
}

/// Starts the service, and handles its output, messages, limits and signals until no descendant is left.
async fn supervise(
    program: &[OsString],
    confinement: &Confinement,
    mut reports: ReportPipe,
) -> io::Result<u8> {
    // Install the handlers first, or an early signal would kill the keeper and orphan the service.
    let mut child_exits = signal(SignalKind::child())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut kill = signal(SignalKind::quit())?;
    write_process_record();

    let notify = std::env::var_os(NOTIFY_VARIABLE).map(PathBuf::from);
    let notify = notify.map(|directory| NotifySocket::open(&directory)).transpose()?;
    let mut command = shim_command(program);
    if let Some(socket) = &notify {
        command.env("NOTIFY_SOCKET", socket.path());
    }
    let _secrets = provide_secrets(confinement, &mut command)?;
    let mut relay = Relay::attach(&mut command)?;
    let (main, exec_pipe) = start_shim(command)?;
    let mut limits = Limits::new(confinement);
    let mut has_executed = false;

    let mut main_status: Option<i32> = None;
    let mut is_terminating = false;
    let mut reported_ready = false;
    let mut kill_at: Option<Instant> = None;
    let mut output_checks = tokio::time::interval(OUTPUT_CHECK_INTERVAL);
    output_checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = output_checks.tick() => rotate_own_output(),
            () = Relay::pass_on(&mut relay) => {}
            _ = child_exits.recv() => {
                let Reaped { main: status, childless } = reap(main);
                if let Some(relay) = &mut relay {
                    relay.flush();
                }
                if let Some(status) = status {
                    // After SIGTERM the remaining processes are already shutting down, unless only a proxy got it.
                    let all_were_signalled = is_terminating && !confinement.is_proxy;
                    let left = if all_were_signalled { 0 } else { proc::descendants(getpid()).len() };
                    reports.send(KeeperReport::Ended { status, left });
                    main_status = Some(status);
                    if left > 0 {
                        signal_descendants(Signal::TERM);
                        // In a shutdown they have the rest of the grace, which the agent times.
                        if !is_terminating {
                            kill_at.get_or_insert(Instant::now() + LEFTOVERS_GRACE);
                        }
                    }
                }
                if childless {
                    return Ok(exit_code(main_status));
                }
            }
            _ = exec_pipe.readable(), if !has_executed => {
                has_executed = true;
                reports.send(KeeperReport::Started(main.as_raw_nonzero().get().unsigned_abs()));
            }
            _ = terminate.recv() => {
                is_terminating = true;
                limits.stop_watchdog();
                if (confinement.cleanup.is_some() || confinement.is_proxy) && main_status.is_none() {
                    // Each process of an engine would pass it on, and many programs take a second one as "abort".
                    let _ = kill_process(main, Signal::TERM);
                } else {
                    signal_descendants(Signal::TERM);
                }
            }
            reason = limits.exceeded(), if has_executed && main_status.is_none() && kill_at.is_none() => {
                reports.send(KeeperReport::Killed(reason));
                print_error(&format_args!("the service is killed: {reason}"));
                is_terminating = true;
                kill_at = Some(Instant::now());
            }
            _ = kill.recv() => kill_at = Some(Instant::now()),
            () = sleep_until(kill_at.unwrap_or_else(Instant::now)), if kill_at.is_some() => {
                signal_descendants(Signal::KILL);
                kill_at = Some(Instant::now() + KILL_PAUSE);
            }
            message = next_notification(notify.as_ref()) => {
                limits.notified(&message);
                if !reported_ready && is_ready_message(&message) {
                    reported_ready = true;
                    reports.send(KeeperReport::Ready);
                }
            }
        }
    }
}

/// Waits for the service's next sd_notify(3) message. Without a socket it never returns.
async fn next_notification(socket: Option<&NotifySocket>) -> Vec<u8> {
    match socket {
        Some(socket) => socket.receive().await,
        None => std::future::pending().await,
    }
}

/// Writes the keeper's pid file. Only warns on failure: the service must start on a full disk too, and the next agent
/// then finds this keeper in /proc.
fn write_process_record() {
    if let Some(directory) = std::env::var_os(RECORDS_VARIABLE)
        && let Err(error) = record_self(Path::new(&directory))
    {
        let directory = Path::new(&directory).display();
        print_error(&format_args!("this process could not be recorded in {directory}: {error}"));
    }
}

fn shim_command(program: &[impl AsRef<OsStr>]) -> Command {
    // Works even if the binary was replaced on disk.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("swell").arg(SHIM_COMMAND).arg("--").args(program);
    command.env_remove(RECORDS_VARIABLE).env_remove(NOTIFY_VARIABLE);
    command
}

/// Copies the service's secrets to a folder that its user can read. They stay until the result is dropped.
fn provide_secrets(confinement: &Confinement, command: &mut Command) -> io::Result<Option<PrivateFolder>> {
    if confinement.secrets.is_empty() {
        return Ok(None);
    }
    let reader = Rights::inherited()?.map_or(Reader::Nobody, |rights| Reader::User(rights.user()));
    let folder = PrivateFolder::create()?;
    command.env(secrets::VARIABLE, folder.copy_secrets(&confinement.secrets, reader)?);
    Ok(Some(folder))
}

/// Starts the shim in its own process group. The returned pipe closes when it execs the service.
fn start_shim(mut command: Command) -> io::Result<(Pid, Receiver)> {
    let (reader, writer) = io::pipe()?;
    command.stdin(writer).process_group(0);
    // Reaped below with all others.
    let main = Pid::from_child(&command.spawn()?);
    Ok((main, Receiver::from_owned_fd(OwnedFd::from(reader))?))
}

pub(super) struct Reaped {
    /// The service's wait status, if it was reaped.
    pub(super) main: Option<i32>,
    /// No child is left.
    pub(super) childless: bool,
}

/// Reaps every child that has exited.
pub(super) fn reap(main: Pid) -> Reaped {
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

pub(super) fn signal_descendants(signal: Signal) {
    for (pid, seen) in proc::descendants(getpid()) {
        let Ok(held) = pidfd_open(pid, PidfdFlags::empty()) else { continue };
        // The pid may have been reused since it was listed.
        if proc::stat(pid).is_some_and(|now| now.started_ticks == seen.started_ticks) {
            let _ = pidfd_send_signal(&held, signal);
        }
    }
}

/// Turns a wait status into an exit code. Follows the shell's convention: 128 plus the signal number for a killed
/// process.
pub(super) fn exit_code(status: Option<i32>) -> u8 {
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
    fn reports_round_trip_through_text() {
        for report in [
            KeeperReport::Started(77),
            KeeperReport::Ready,
            KeeperReport::Killed(KillReason::Watchdog),
            KeeperReport::Killed(KillReason::Memory),
            KeeperReport::Ended { status: 256, left: 3 },
        ] {
            assert_eq!(KeeperReport::parse(report.line().trim_end()), Some(report));
        }
        for other in ["", "started", "started x", "ended 1", "late"] {
            assert_eq!(KeeperReport::parse(other), None);
        }
    }

    #[test]
    fn exit_code_mirrors_the_wait_status_of_the_service() {
        assert_eq!((exit_code(Some(0)), exit_code(Some(3 << 8)), exit_code(Some(9))), (0, 3, 137));
    }
}
