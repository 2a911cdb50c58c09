//! The task behind an [`Instance`]: watches its process, and restarts it with growing pauses.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::backoff::Backoff;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;

use super::child::{Launcher, Process, ProcessExit};
use super::record::InstanceRecord;
use crate::service::backoff::{PAUSE_MIN, RESTARTS, STABLE_UPTIME};
use crate::service::batches::Batches;
use crate::service::output::Origin;
use crate::service::runner::{Instance, InstanceCommand, InstanceState, InstanceStatus, Program, Socket};

/// The instance was stopped, or its handle was dropped, so its task ends.
struct Ended;

struct InstanceTask {
    id: String,
    launcher: Arc<Launcher>,
    program: Program,
    sockets: Vec<Arc<Socket>>,
    status: watch::Sender<InstanceStatus>,
    commands: mpsc::UnboundedReceiver<InstanceCommand>,
    batches: Batches,
}

/// Spawns the task for a process that was just started or adopted, and returns the handle to it.
pub(super) fn spawn(
    id: String,
    launcher: Arc<Launcher>,
    program: Program,
    sockets: Vec<Arc<Socket>>,
    process: Process,
    state: InstanceState,
) -> Instance {
    let (status, watched) =
        watch::channel(InstanceStatus { state, pid: process.pid(), ..InstanceStatus::default() });
    let (sender, commands) = mpsc::unbounded_channel();
    let batches = Batches::default();
    let task = InstanceTask {
        id: id.clone(),
        launcher,
        program,
        sockets,
        status,
        commands,
        batches: batches.clone(),
    };
    task.record(&process);
    tokio::spawn(task.run(process));
    Instance { id, status: watched, commands: sender, batches }
}

impl InstanceTask {
    /// Restarts the process after each exit, until the instance is stopped or dropped.
    async fn run(mut self, first: Process) -> Result<!, Ended> {
        let mut backoff = RESTARTS;
        let mut exit = self.watch(first).await?;
        loop {
            let pause = if exit.is_clean && self.batches.is_long_enough(exit.uptime) {
                self.batches.record(exit.uptime);
                backoff.reset();
                PAUSE_MIN
            } else {
                self.count_exit(exit, &mut backoff)
            };
            self.pause(pause).await?;
            exit = match self.launcher.start(&self.program, &self.sockets, Origin::Restart) {
                Ok(process) => {
                    self.record(&process);
                    self.status.send_modify(|status| status.state = InstanceState::Starting);
                    self.watch(process).await?
                }
                Err(error) => ProcessExit {
                    exit: error.to_string(),
                    code: None,
                    is_clean: false,
                    last_lines: Vec::new(),
                    uptime: Duration::ZERO,
                },
            };
        }
    }

    /// Publishes an unexpected exit, and returns the pause before the restart.
    fn count_exit(&self, exit: ProcessExit, backoff: &mut Backoff) -> Duration {
        if exit.uptime >= STABLE_UPTIME {
            backoff.reset();
        }
        let pause = backoff.next_pause();
        let gives_up = self.program.restart_limit().is_some_and(|limit| backoff.failures() > limit);
        self.status.send_modify(|status| {
            *status = InstanceStatus {
                state: if gives_up { InstanceState::GaveUp } else { InstanceState::Waiting },
                pid: None,
                exits: status.exits.saturating_add(1),
                last_exit: Some(exit.exit),
                last_lines: exit.last_lines,
            }
        });
        if gives_up { Duration::MAX } else { pause }
    }

    /// Waits until the process exits. Terminates it on command, or if it is not ready in time.
    async fn watch(&mut self, process: Process) -> Result<ProcessExit, Ended> {
        let Program { notify_within, grace, .. } = self.program;
        let within = notify_within.unwrap_or(Duration::MAX);
        let mut is_starting = true;
        let mut has_pid = false;
        let why = loop {
            tokio::select! {
                biased;
                command = self.commands.recv() => match command.ok_or(Ended)? {
                    InstanceCommand::Stop(done) => {
                        let exit = process.terminate(grace).await;
                        self.finish(done, exit.last_lines);
                        return Err(Ended);
                    }
                    InstanceCommand::Fail(why) => break why,
                },
                () = process.exited() => {
                    if self.batches.is_long_enough(process.uptime()) {
                        // An earlier failure must not be taken for the reason.
                        self.status.send_modify(|status| status.last_exit = None);
                    }
                    self.mark_not_running();
                    let exit = process.reap().await;
                    return Ok(ProcessExit { is_clean: exit.is_clean && !is_starting, ..exit });
                }
                () = process.running(notify_within.is_some()), if is_starting => {
                    is_starting = false;
                    self.status.send_modify(|status| {
                        status.state = InstanceState::Running;
                        status.pid = process.pid();
                    });
                }
                // A proxy waits for the firewall before it can be ready, and that finds it by this id.
                () = process.running(false), if is_starting && !has_pid => {
                    has_pid = true;
                    self.status.send_modify(|status| status.pid = process.pid());
                }
                () = sleep(within), if is_starting => {
                    break format!("it was not ready within {within:?}; if it needs longer, raise `within` in [ready]");
                }
            }
        };
        self.mark_not_running();
        Ok(ProcessExit { exit: why, is_clean: false, ..process.terminate(grace).await })
    }

    /// Stops counting the instance as running. The exit is published later, once all its processes are gone.
    fn mark_not_running(&self) {
        self.status.send_modify(|status| status.state = InstanceState::Starting);
    }

    /// Waits before a restart, unless the instance is stopped meanwhile.
    async fn pause(&mut self, time: Duration) -> Result<(), Ended> {
        let mut over = std::pin::pin!(sleep(time));
        loop {
            tokio::select! {
                () = &mut over => return Ok(()),
                command = self.commands.recv() => if let InstanceCommand::Stop(done) = command.ok_or(Ended)? {
                    let last_lines = self.status.borrow().last_lines.clone();
                    self.finish(done, last_lines);
                    return Err(Ended);
                },
            }
        }
    }

    /// Releases the instance's record and sockets, and answers the command to stop.
    fn finish(&mut self, done: oneshot::Sender<Vec<String>>, last_lines: Vec<String>) {
        InstanceRecord::remove(&self.launcher.directory, &self.id);
        self.sockets.clear();
        // The caller may have gone.
        let _ = done.send(last_lines);
    }

    /// Records the process's keeper, so that the next agent can adopt it.
    fn record(&self, process: &Process) {
        if let Err(error) = process.record().write(&self.launcher.directory, &self.id) {
            tracing::warn!(%error, "an agent that starts now would replace the service instead of taking it over");
        }
    }
}
