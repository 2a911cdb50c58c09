//! Starts the agent that the record names, watches it until it is confirmed, and otherwise starts the one before.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use groundswell_api::client::switch_mark;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::channel::{CONNECTED, Greeting, ISOLATED, STOPPING};
use super::record::{AgentRecord, Failure, Program};
use super::{LAUNCHED_FLAG, SWITCH_EXIT};
use crate::notify;
use crate::service::OWN_BINARY;

const CONFIG_BYTES_MAX: usize = 1 << 20;
const JOURNAL_LOCK_ATTEMPTS: u32 = 100;
const JOURNAL_LOCK_PAUSE: Duration = Duration::from_millis(20);
/// How long an agent may take to stop. It first finishes the hook that it is in.
const STOP_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Without these glibc keeps the memory that a large release needed, in up to eight heaps for each core. It reads them
/// when a program starts. `groundswell.service` sets the same, for agents that have no launcher.
const ALLOCATOR_DEFAULTS: [(&str, &str); 3] =
    [("MALLOC_ARENA_MAX", "2"), ("MALLOC_MMAP_THRESHOLD_", "524288"), ("MALLOC_TRIM_THRESHOLD_", "1048576")];

/// The parent process of an agent that updates itself.
pub struct Launcher {
    data: PathBuf,
    /// The agent's control socket. A mark beside it tells clients that a switch is under way.
    socket: PathBuf,
}

/// How an agent has ended.
enum Ending {
    /// It has asked for the next program in the record.
    Switch,
    /// The launcher ends with this code.
    Exit(u8),
    Failed {
        why: String,
        code: u8,
        /// It had sent at least one report.
        was_up: bool,
    },
}

/// The agent's process, and what it has reported.
struct Child {
    pid: Pid,
    channel: Option<UnixStream>,
    last_report: Option<(u8, Instant)>,
    /// The launcher was asked to end, and has passed the signal on.
    is_signalled: bool,
}

impl Launcher {
    /// Returns a launcher if `agent.toml` makes the agent a component. Reads only what it needs, since the file may be
    /// for a newer agent.
    pub fn for_config(path: &Path) -> Option<Self> {
        let bytes = groundswell_release::disk::read_bounded(path, CONFIG_BYTES_MAX).ok()?;
        let text = groundswell_units::text::decode(&bytes).ok()?;
        let file: toml::Table = text.parse().ok()?;
        let path = std::path::absolute(path).ok()?;
        let components = file.get("component")?.as_array()?;
        let updates_itself = components.iter().any(|component| component.get("agent") == Some(&true.into()));
        if !updates_itself {
            return None;
        }

        let path_setting = |key: &str| Some(path.parent()?.join(file.get(key)?.as_str()?));
        let data = path_setting("data")?;
        Some(Self { socket: path_setting("socket").unwrap_or_else(|| data.join("agent.sock")), data })
    }

    /// Runs one agent after another, until one ends for good. Returns the exit code. Agents get this process's
    /// arguments. Must run on the main thread, with which they end.
    pub async fn run(&self) -> io::Result<u8> {
        let code = self.start_agents(&mut signals()?).await;
        let _ = fs::remove_file(switch_mark(&self.socket));
        code
    }

    async fn start_agents(&self, signals: &mut mpsc::UnboundedReceiver<Signal>) -> io::Result<u8> {
        let mut failed: Vec<Failure> = Vec::new();
        loop {
            self.wait_for_journal().await;
            let record = AgentRecord::read(&self.data);
            let has_failed = |program: &Program| failed.iter().any(|failure| failure.tree == program.tree);
            // `None` stands for the installed program, which is the last resort.
            let mut program = record.current;
            if program.as_ref().is_some_and(has_failed) {
                program = record.previous.filter(|previous| !has_failed(previous));
            }
            let greeting =
                Greeting { program, failed: failed.iter().cloned().chain(record.failed).collect() };

            let ending = match self.start(&greeting) {
                Ok(child) => self.watch(child, greeting.program.as_ref(), signals).await,
                Err(error) if greeting.program.is_none() => return Err(error),
                Err(error) => {
                    Ending::Failed { why: format!("cannot be run ({error})"), code: 1, was_up: false }
                }
            };
            notify::notify(notify::WATCHDOG_OFF);

            match (ending, greeting.program) {
                (Ending::Switch, _) => failed.clear(),
                (Ending::Failed { why, was_up, .. }, Some(program))
                    if !was_up || self.trial_timeout(Some(&program)).is_some() =>
                {
                    let _ = fs::write(switch_mark(&self.socket), []);
                    failed.push(Failure { tree: program.tree, why: format!("the new agent {why}") });
                }
                // Restarting a confirmed agent is up to the service manager.
                (Ending::Exit(code) | Ending::Failed { code, .. }, _) => return Ok(code),
            }
        }
    }

    /// Spawns the agent that the greeting names, with the greeting on its standard input.
    fn start(&self, greeting: &Greeting) -> io::Result<Child> {
        let (mut ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        writeln!(ours, "{}", serde_json::to_string(greeting)?)?;
        ours.set_nonblocking(true)?;
        let channel = Some(UnixStream::from_std(ours)?);
        let path =
            greeting.program.as_ref().map_or(OWN_BINARY.into(), |program| self.data.join(&program.path));
        let allocator_settings =
            ALLOCATOR_DEFAULTS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none());
        let child = Command::new(path)
            .arg0("swell")
            .args(std::env::args_os().skip(1))
            .arg(LAUNCHED_FLAG)
            .env_remove("NOTIFY_SOCKET")
            .envs(allocator_settings)
            .stdin(OwnedFd::from(theirs))
            .spawn()?;
        Ok(Child { pid: Pid::from_child(&child), channel, last_report: None, is_signalled: false })
    }

    /// Waits until the agent ends. Kills one on trial that is silent, or cut off from the fleet, for too long.
    async fn watch(
        &self,
        mut child: Child,
        program: Option<&Program>,
        signals: &mut mpsc::UnboundedReceiver<Signal>,
    ) -> Ending {
        let mut timeout = self.trial_timeout(program);
        let mut since = Instant::now();
        let mut kill_reason = None;
        loop {
            tokio::select! {
                biased;
                report = child.next_report() => {
                    if report == CONNECTED || child.last_report.is_none() {
                        since = Instant::now();
                    }
                    self.record_report(&mut child, report);
                    if report == STOPPING && timeout.is_some() {
                        timeout = Some(STOP_TIMEOUT);
                    }
                }
                Some(signal) = signals.recv() => if let Some(status) = child.handle_signal(signal) {
                    return child.ending(status, kill_reason);
                },
                () = sleep_until(since + timeout.unwrap_or_default()), if timeout.is_some() => {
                    timeout = None;
                    // It may have been confirmed meanwhile.
                    if let Some(time) = self.trial_timeout(program) {
                        kill_reason = Some(child.kill(time));
                    }
                }
            }
        }
    }

    /// Remembers the agent's report, and passes it on to the service manager.
    fn record_report(&self, child: &mut Child, report: u8) {
        let is_first = child.last_report.is_none();
        child.last_report = Some((report, Instant::now()));
        if is_first {
            notify::notify(notify::READY);
            notify::notify(notify::WATCHDOG_ON);
            let _ = fs::remove_file(switch_mark(&self.socket));
        }
        notify::notify(if report == STOPPING { notify::WATCHDOG_OFF } else { notify::ALIVE });
    }

    /// Returns how long the program may be silent or isolated, or `None` unless it is on trial.
    fn trial_timeout(&self, program: Option<&Program>) -> Option<Duration> {
        let record = AgentRecord::read(&self.data);
        if record.current.as_ref() != program {
            return None;
        }
        Some(Duration::from_millis(record.trial?.timeout_ms))
    }

    /// Waits briefly until the journal is unlocked. A killed agent, or a child that it had just forked, holds the lock
    /// a moment longer. That is no fault of the next.
    async fn wait_for_journal(&self) {
        for _ in 0..JOURNAL_LOCK_ATTEMPTS {
            let is_locked =
                File::open(self.data.join("journal")).is_ok_and(|journal| journal.try_lock_shared().is_err());
            if !is_locked {
                return;
            }
            sleep(JOURNAL_LOCK_PAUSE).await;
        }
    }
}

impl Child {
    /// Waits for the agent's next report. Never returns once the socket has closed.
    async fn next_report(&mut self) -> u8 {
        while let Some(channel) = &mut self.channel {
            match channel.read_u8().await {
                Ok(report @ (ISOLATED | CONNECTED | STOPPING)) => return report,
                Ok(_) => {}
                Err(_) => self.channel = None,
            }
        }
        std::future::pending().await
    }

    /// Passes a request to end on to the agent, and reaps all children that have ended. Returns how the agent ended, if
    /// it has.
    fn handle_signal(&mut self, signal: Signal) -> Option<ExitStatus> {
        if signal != Signal::CHILD {
            self.is_signalled = true;
            notify::notify(notify::STOPPING);
            let _ = kill_process(self.pid, signal);
        }
        // As the first process of a container, it also inherits the services of earlier agents.
        let mut agent_status = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == self.pid {
                agent_status = Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
        agent_status
    }

    /// Kills the agent for exceeding `timeout`, and returns the reason in words.
    fn kill(&self, timeout: Duration) -> String {
        let _ = kill_process(self.pid, Signal::KILL);
        let what = match self.last_report {
            None => "did not come up within",
            Some((ISOLATED, at)) if at.elapsed() < timeout / 2 => "could not talk to the fleet for",
            Some(_) => "hung for",
        };
        format!("{what} {} s", timeout.as_secs())
    }

    fn ending(&self, status: ExitStatus, kill_reason: Option<String>) -> Ending {
        let code = status
            .code()
            .or(status.signal().map(|signal| 128 + signal))
            .and_then(|code| u8::try_from(code).ok())
            .unwrap_or(1);
        let has_stopped = matches!(self.last_report, Some((STOPPING, _)));
        match code {
            _ if self.is_signalled => Ending::Exit(0),
            0 if has_stopped => Ending::Exit(0),
            SWITCH_EXIT if has_stopped => Ending::Switch,
            _ => Ending::Failed {
                why: kill_reason.unwrap_or_else(|| format!("ended ({status})")),
                code,
                was_up: self.last_report.is_some(),
            },
        }
    }
}

/// Returns a channel with the signals that the launcher handles.
fn signals() -> io::Result<mpsc::UnboundedReceiver<Signal>> {
    let (sender, receiver) = mpsc::unbounded_channel();
    for kind in [Signal::TERM, Signal::INT, Signal::HUP, Signal::CHILD] {
        let mut arrivals = signal(SignalKind::from_raw(kind.as_raw()))?;
        let sender = sender.clone();
        tokio::spawn(async move { while arrivals.recv().await.is_some() && sender.send(kind).is_ok() {} });
    }
    Ok(receiver)
}
