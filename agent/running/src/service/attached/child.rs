//! The processes of an operator's command: starts them on a terminal or on pipes, signals them, and ends them all.

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use groundswell_api::access::WindowSize;
use rustix::process::{Pid, Signal, getpid, ioctl_tiocsctty, kill_process, set_child_subreaper, setsid};
use rustix::termios::{InputModes, OptionalActions, Winsize, tcgetattr, tcsetattr, tcsetwinsize};
use tokio::process::{ChildStdin, ChildStdout};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, timeout, timeout_at};

use super::Assignment;
use crate::service::keeper::{exit_code, reap, signal_descendants};
use crate::service::shim::{LEAD_FLAG, SHIM_COMMAND};
use crate::service::{OWN_BINARY, proc};

/// How long the processes get to end after SIGHUP, and again after SIGKILL.
const GRACE: Duration = Duration::from_secs(2);
const KILL_EVERY: Duration = Duration::from_millis(50);

/// Our ends of the command's standard streams. These types take pipes and terminals alike.
pub(super) struct Streams {
    pub(super) input: Option<ChildStdin>,
    pub(super) output: Option<ChildStdout>,
    pub(super) errors: Option<ChildStdout>,
}

impl Streams {
    fn new(input: OwnedFd, output: OwnedFd, errors: Option<OwnedFd>) -> io::Result<Self> {
        Ok(Self {
            input: Some(ChildStdin::from_std(input.into())?),
            output: Some(ChildStdout::from_std(output.into())?),
            errors: errors.map(|errors| ChildStdout::from_std(errors.into())).transpose()?,
        })
    }
}

pub(super) struct Child {
    main: Pid,
    status: Option<i32>,
    are_all_gone: bool,
    exits: unix::Signal,
    terminal: Option<OwnedFd>,
    mark: Option<String>,
}

impl Child {
    pub(super) fn start(assignment: Assignment) -> io::Result<(Self, Streams)> {
        let Assignment { invocation, mark } = assignment;
        set_child_subreaper(Some(getpid()))?;
        let exits = unix::signal(SignalKind::child())?;
        // The command would inherit that an agent under nohup ignores these. A handler is not inherited.
        for kind in [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit()] {
            drop(unix::signal(kind)?);
        }

        let mut command = Command::new(OWN_BINARY);
        command.arg0("swell").args([SHIM_COMMAND, LEAD_FLAG, "--"]).args(&invocation.words);
        let mut terminal = None;
        if let Some(wanted) = &invocation.terminal {
            command.env("TERM", &wanted.name);
            terminal = Some(attach_terminal(&mut command, wanted.size)?);
        }
        let streams = match &terminal {
            Some(terminal) => Streams::new(terminal.try_clone()?, terminal.try_clone()?, None)?,
            None => attach_pipes(&mut command)?,
        };
        let main = Pid::from_child(&command.spawn()?);
        Ok((Self { main, status: None, are_all_gone: false, exits, terminal, mark }, streams))
    }

    pub(super) fn has_terminal(&self) -> bool {
        self.terminal.is_some()
    }

    /// Returns `None` while the first process runs.
    pub(super) fn exit_code(&self) -> Option<u8> {
        self.status.map(|status| exit_code(Some(status)))
    }

    /// Waits until any process has ended. Cancel-safe.
    pub(super) async fn reap_next(&mut self) {
        self.exits.recv().await;
        let reaped = reap(self.main);
        self.status = self.status.or(reaped.main);
        self.are_all_gone = reaped.childless;
    }

    pub(super) fn resize(&self, size: WindowSize) {
        if let Some(terminal) = &self.terminal {
            // It fails only if the terminal has no user left.
            let _ = set_size(terminal, size);
        }
    }

    /// Signals all of the command's processes. An engine's client is spared, since it passes no signal on.
    pub(super) fn signal(&self, signal: Signal) {
        let Some(mark) = &self.mark else {
            signal_descendants(signal);
            return;
        };
        for pid in marked_processes(mark) {
            // It may have ended meanwhile.
            let _ = kill_process(pid, signal);
        }
    }

    /// Tells the processes that their operator has gone, and gives them a moment.
    pub(super) async fn hang_up(&mut self) {
        self.signal(Signal::HUP);
        let deadline = Instant::now() + GRACE;
        while !self.are_all_gone && timeout_at(deadline, self.reap_next()).await.is_ok() {}
    }

    pub(super) async fn kill_all(&mut self) {
        // Those in a container go first, since the end of the engine's client closes their input.
        self.signal(Signal::KILL);
        let deadline = Instant::now() + GRACE;
        while !self.are_all_gone && Instant::now() < deadline {
            signal_descendants(Signal::KILL);
            let _ = timeout(KILL_EVERY, self.reap_next()).await;
        }
    }
}

/// Returns the processes that have this variable, and their descendants, which may have dropped it.
fn marked_processes(mark: &str) -> Vec<Pid> {
    let mut found = Vec::new();
    for pid in proc::all_processes() {
        let variables = std::fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero())).unwrap_or_default();
        if variables.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes()) {
            found.push(pid);
            found.extend(proc::descendants(pid).into_iter().map(|(descendant, _)| descendant));
        }
    }
    found.sort_by_key(|pid| pid.as_raw_nonzero());
    found.dedup();
    found
}

/// Gives the command a new terminal, and returns our end of it.
fn attach_terminal(command: &mut Command, size: WindowSize) -> io::Result<OwnedFd> {
    let pair = nix::pty::openpty(None, None)?;
    set_size(&pair.master, size)?;
    let mut modes = tcgetattr(&pair.slave)?;
    modes.input_modes.insert(InputModes::IUTF8);
    tcsetattr(&pair.slave, OptionalActions::Now, &modes)?;
    // Unlike the originals, the copies are closed on exec.
    command.stdin(pair.slave.try_clone()?).stdout(pair.slave.try_clone()?).stderr(pair.slave.try_clone()?);
    pair.master.try_clone()
}

fn attach_pipes(command: &mut Command) -> io::Result<Streams> {
    let (its_input, input) = io::pipe()?;
    let (output, its_output) = io::pipe()?;
    let (errors, its_errors) = io::pipe()?;
    command.stdin(its_input).stdout(its_output).stderr(its_errors);
    Streams::new(input.into(), output.into(), Some(errors.into()))
}

fn set_size(terminal: &OwnedFd, size: WindowSize) -> io::Result<()> {
    let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    Ok(tcsetwinsize(terminal, size)?)
}

/// `swell exec-service --lead`: takes control of the terminal, if there is one, and execs the program.
pub(crate) fn lead(program: &OsStr, arguments: &[OsString]) -> io::Result<!> {
    setsid()?;
    if io::stdin().is_terminal() {
        ioctl_tiocsctty(io::stdin())?;
    }
    let error = Command::new(program).args(arguments).exec();
    Err(io::Error::new(error.kind(), format!("cannot run {}: {error}", program.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_found_by_its_whole_mark() {
        let value = format!("test-{}-", std::process::id());
        let mut sleeper = Command::new("sleep").arg("60").env("SWELL_RUN", &value).spawn().unwrap();
        let mark = format!("SWELL_RUN={value}");
        // The kernel shows the variables a moment after `spawn` has returned.
        while marked_processes(&mark).is_empty() && sleeper.try_wait().unwrap().is_none() {}
        let by_whole = marked_processes(&mark);
        let by_part = marked_processes(mark.trim_end_matches('-'));
        sleeper.kill().unwrap();
        sleeper.wait().unwrap();
        assert_eq!(by_whole, [Pid::from_child(&sleeper)]);
        assert!(by_part.is_empty());
    }
}
