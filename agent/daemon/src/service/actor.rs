//! The supervisor's task: starts, switches, restarts and stops a component's processes, one event at a time.
//!
//! At any moment there is at most one serving process (or orphans that serve in its place), at most one
//! starting, and a few retiring.

use super::backoff::Backoff;
use super::error::ServiceError;
use super::handle::ProcessHandle;
use super::process::{Launcher, Process, ProcessExit};
use super::retiring::Retiring;
use super::settings::SwitchMode;
use super::status::{ServiceState, ServiceStatus};
use super::supervisor::Switched;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

type SwitchReply = oneshot::Sender<Result<Switched, ServiceError>>;

/// A request from the supervisor's handle. Slot paths are absolute.
#[derive(Debug)]
pub(super) enum ActorCommand {
    /// Switch to the version in the slot, if it starts.
    Switch { slot: PathBuf, reply: SwitchReply },
    /// Run the version in the slot, retrying until it starts. Replies with the outcome of the next attempt.
    KeepRunning { slot: PathBuf, reply: SwitchReply },
    /// Stop all processes, and reply when they are gone.
    Stop { reply: oneshot::Sender<()> },
}

enum ActorEvent {
    Command(Option<ActorCommand>),
    Ready,
    NotReady,
    StartEnded,
    ServingEnded,
    OrphanEnded(usize),
    RestartDue,
    RetiredOne,
}

/// A process that is not ready yet.
struct Starting {
    process: Process,
    /// `None` for a restart that no caller waits for.
    reply: Option<SwitchReply>,
}

pub(super) struct Actor {
    launcher: Launcher,
    serving: Option<Process>,
    orphans: Vec<ProcessHandle>,
    starting: Option<Starting>,
    retiring: Retiring,
    /// The slot to keep running.
    desired: Option<PathBuf>,
    /// The caller that waits for the scheduled restart.
    restart_reply: Option<SwitchReply>,
    restart_at: Option<Instant>,
    backoff: Backoff,
    status: watch::Sender<ServiceStatus>,
    // Held for as long as the component is supervised.
    _lock: File,
}

impl Actor {
    pub(super) fn new(
        launcher: Launcher,
        serving: Option<Process>,
        orphans: Vec<ProcessHandle>,
        lock: File,
    ) -> (Self, watch::Receiver<ServiceStatus>) {
        let (status, receiver) = watch::channel(ServiceStatus::default());
        let actor = Self {
            launcher,
            serving,
            orphans,
            starting: None,
            retiring: Retiring::default(),
            desired: None,
            restart_reply: None,
            restart_at: None,
            backoff: Backoff::new(),
            status,
            _lock: lock,
        };
        actor.publish_status();
        (actor, receiver)
    }

    /// Handles commands until the handle is dropped, then waits for retiring processes. The serving process keeps
    /// running.
    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<ActorCommand>) {
        loop {
            match self.next_event(&mut commands).await {
                ActorEvent::Command(None) => break,
                ActorEvent::Command(Some(ActorCommand::Switch { slot, reply })) => {
                    self.switch(&slot, reply).await;
                }
                ActorEvent::Command(Some(ActorCommand::KeepRunning { slot, reply })) => {
                    self.keep_running(slot, reply).await;
                }
                ActorEvent::Command(Some(ActorCommand::Stop { reply })) => self.stop(reply).await,
                ActorEvent::Ready => self.take_over(),
                ActorEvent::NotReady => self.start_timed_out(),
                ActorEvent::StartEnded => self.start_ended().await,
                ActorEvent::ServingEnded => self.serving_ended().await,
                ActorEvent::OrphanEnded(index) => self.orphan_ended(index),
                ActorEvent::RestartDue => self.restart(),
                ActorEvent::RetiredOne => {}
            }
            self.publish_status();
            if self.desired.is_none()
                && !self.is_serving()
                && self.starting.is_none()
                && self.retiring.is_empty()
            {
                self.launcher.sockets.stop_listening();
            }
        }
        self.abandon_start();
        self.retiring.all_ended().await;
    }

    async fn next_event(&mut self, commands: &mut mpsc::Receiver<ActorCommand>) -> ActorEvent {
        let Self { serving, orphans, starting, retiring, restart_at, launcher, .. } = self;
        let readiness = launcher.settings.ready;
        let starting = starting.as_ref();
        let orphan_ended = async {
            let ends = orphans.iter().map(|orphan| Box::pin(orphan.exited()));
            futures::future::select_all(ends).await.1
        };
        tokio::select! {
            biased;
            command = commands.recv() => ActorEvent::Command(command),
            () = async { exited(starting.map(|starting| &starting.process)).await } => ActorEvent::StartEnded,
            () = async { exited(serving.as_ref()).await } => ActorEvent::ServingEnded,
            ready = async {
                match starting {
                    Some(starting) => starting.process.ready(readiness).await,
                    None => std::future::pending().await,
                }
            } => if ready { ActorEvent::Ready } else { ActorEvent::NotReady },
            index = orphan_ended, if !orphans.is_empty() => ActorEvent::OrphanEnded(index),
            () = tokio::time::sleep_until(restart_at.unwrap_or_else(Instant::now)), if restart_at.is_some() => {
                ActorEvent::RestartDue
            }
            () = retiring.one_ended(), if !retiring.is_empty() => ActorEvent::RetiredOne,
        }
    }

    async fn switch(&mut self, slot: &Path, reply: SwitchReply) {
        self.abandon_start();
        self.restart_at = None;
        if self.launcher.settings.switch_mode == SwitchMode::InTurn {
            self.retire_serving();
            self.publish_status();
            self.retiring.all_ended().await;
        }
        self.start_process(slot, Some(reply), false);
    }

    /// Makes `slot` the desired version, however often it fails to start.
    async fn keep_running(&mut self, slot: PathBuf, reply: SwitchReply) {
        if let Some(process) = self.serving.as_ref().filter(|process| process.slot() == slot) {
            let switched = Switched { pid: process.pid(), ready_after: Duration::ZERO };
            self.abandon_start();
            self.desired = Some(slot);
            self.restart_at = None;
            return self.answer(Some(reply), Ok(switched));
        }
        let wanted_before = self.desired.as_ref() == Some(&slot);
        match &mut self.starting {
            Some(starting) if wanted_before && starting.process.slot() == slot => {
                let overtaken = starting.reply.replace(reply);
                self.reply_superseded(overtaken, slot);
            }
            None if wanted_before && self.restart_at.is_some() => {
                let overtaken = self.restart_reply.replace(reply);
                self.reply_superseded(overtaken, slot);
            }
            _ => {
                self.desired = Some(slot.clone());
                self.switch(&slot, reply).await;
            }
        }
    }

    fn reply_superseded(&self, reply: Option<SwitchReply>, slot: PathBuf) {
        self.answer(reply, Err(ServiceError::Superseded { name: self.name().to_owned(), slot }));
    }

    fn retire_serving(&mut self) {
        let grace = self.launcher.settings.grace;
        if let Some(process) = self.serving.take() {
            self.retiring.retire(process, grace);
        }
        for orphan in self.orphans.drain(..) {
            self.retiring.retire_orphan(orphan, grace);
        }
    }

    fn restart(&mut self) {
        self.restart_at = None;
        let Some(slot) = self.desired.clone() else { return };
        tracing::info!(component = self.name(), slot = %slot.display(), "starting the service again");
        let asking = self.restart_reply.take();
        self.start_process(&slot, asking, true);
    }

    /// Starts a process alongside the serving one.
    fn start_process(&mut self, slot: &Path, reply: Option<SwitchReply>, is_restart: bool) {
        let serving_output = self.serving.as_ref().map(|process| process.output_path().to_owned());
        match self.launcher.start(slot, serving_output.as_deref(), is_restart) {
            Ok(process) => {
                tracing::debug!(
                    component = self.name(),
                    keeper = process.keeper_pid(),
                    "a service process was started"
                );
                self.starting = Some(Starting { process, reply });
            }
            Err(error) => {
                let ending =
                    ProcessExit { exit: error.to_string(), last_lines: Vec::new(), uptime: Duration::ZERO };
                self.start_failed(slot, reply, error, ending);
            }
        }
    }

    /// The starting process is ready: it becomes the serving one, all others retire.
    fn take_over(&mut self) {
        let Some(Starting { process, reply, .. }) = self.starting.take() else { return };
        self.retire_serving();
        let switched = Switched { pid: process.pid(), ready_after: process.started().elapsed() };
        self.desired = Some(process.slot().to_owned());
        self.launcher.record_serving(&process);
        self.serving = Some(process);
        if reply.is_some() {
            self.backoff = Backoff::new();
            self.status.send_modify(|status| {
                status.restarts = 0;
                status.last_exit = None;
                status.last_lines.clear();
            });
        }
        self.answer(reply, Ok(switched));
    }

    fn start_timed_out(&mut self) {
        let Some(Starting { process, reply, .. }) = self.starting.take() else { return };
        let (slot, within) = (process.slot().to_owned(), self.launcher.settings.ready.wait_max());
        let ending = ProcessExit {
            exit: format!("it was not ready within {within:?}"),
            last_lines: process.last_lines(),
            uptime: process.started().elapsed(),
        };
        let error = ServiceError::NotReady {
            name: self.name().to_owned(),
            slot: slot.clone(),
            within,
            last_lines: ending.last_lines.clone(),
            still_serving: self.is_serving(),
        };
        // It may have accepted connections already: let it finish them.
        self.retiring.retire(process, self.launcher.settings.grace);
        self.start_failed(&slot, reply, error, ending);
    }

    /// The starting process ended by itself.
    async fn start_ended(&mut self) {
        let Some(Starting { process, reply, .. }) = self.starting.take() else { return };
        let slot = process.slot().to_owned();
        let ending = process.reap().await;
        let error = ServiceError::EndedEarly {
            name: self.name().to_owned(),
            slot: slot.clone(),
            exit: ending.exit.clone(),
            last_lines: ending.last_lines.clone(),
            still_serving: self.is_serving(),
        };
        self.start_failed(&slot, reply, error, ending);
    }

    fn start_failed(
        &mut self,
        slot: &Path,
        reply: Option<SwitchReply>,
        error: ServiceError,
        ending: ProcessExit,
    ) {
        tracing::warn!(component = self.name(), %error, "a service process did not come up");
        if self.desired.as_deref() == Some(slot) && !self.serves_desired() {
            self.record_exit(ending);
        }
        self.answer(reply, Err(error));
        self.update_restart_timer();
    }

    /// Handles an unexpected exit: restarts after a backoff, unless a switch is in progress.
    async fn serving_ended(&mut self) {
        let Some(process) = self.serving.take() else { return };
        let pid = process.pid();
        let ending = process.reap().await;
        tracing::warn!(component = self.name(), pid, exit = ending.exit, "the service ended by itself");
        self.record_exit(ending);
        self.update_restart_timer();
    }

    fn orphan_ended(&mut self, index: usize) {
        let orphan = self.orphans.swap_remove(index);
        let pid = orphan.pid();
        // Its descendants are gone with it.
        tokio::spawn(async move { orphan.reap().await });
        tracing::warn!(component = self.name(), pid, "the service of an earlier agent ended by itself");
    }

    fn record_exit(&mut self, ending: ProcessExit) {
        self.restart_at = Some(Instant::now() + self.backoff.next_pause(ending.uptime));
        self.status.send_modify(|status| {
            status.restarts = status.restarts.saturating_add(1);
            status.last_exit = Some(ending.exit);
            status.last_lines = ending.last_lines;
        });
    }

    /// Schedules a restart if the desired version is neither serving nor starting; cancels it otherwise.
    fn update_restart_timer(&mut self) {
        let wanted = self.desired.is_some() && !self.serves_desired() && self.starting.is_none();
        if wanted {
            self.restart_at.get_or_insert_with(Instant::now);
        } else {
            self.restart_at = None;
        }
    }

    fn serves_desired(&self) -> bool {
        self.serving.as_ref().is_some_and(|process| self.desired.as_deref() == Some(process.slot()))
    }

    /// Cancels a start that a later command has superseded.
    fn abandon_start(&mut self) {
        if let (Some(reply), Some(slot)) = (self.restart_reply.take(), self.desired.clone()) {
            self.reply_superseded(Some(reply), slot);
        }
        let Some(Starting { process, reply, .. }) = self.starting.take() else { return };
        let error =
            ServiceError::Superseded { name: self.name().to_owned(), slot: process.slot().to_owned() };
        self.retiring.retire(process, self.launcher.settings.grace);
        self.answer(reply, Err(error));
    }

    async fn stop(&mut self, reply: oneshot::Sender<()>) {
        self.abandon_start();
        self.desired = None;
        self.restart_at = None;
        self.retire_serving();
        self.publish_status();
        self.retiring.all_ended().await;
        // The caller may have gone.
        let _ = reply.send(());
    }

    /// Publishes the status first, so that the caller sees one that agrees with the reply.
    fn answer(&self, reply: Option<SwitchReply>, outcome: Result<Switched, ServiceError>) {
        self.publish_status();
        if let Some(reply) = reply {
            let _ = reply.send(outcome);
        }
    }

    fn publish_status(&self) {
        let pid = self
            .serving
            .as_ref()
            .map(Process::pid)
            .or_else(|| self.orphans.first().map(ProcessHandle::service_pid));
        let slot = self.serving.as_ref().map(|process| process.slot().to_owned());
        let state = if pid.is_some() {
            ServiceState::Running
        } else if self.starting.is_some() {
            ServiceState::Starting
        } else if self.desired.is_some() {
            ServiceState::Waiting
        } else {
            ServiceState::Stopped
        };
        self.status.send_if_modified(|status| {
            let changed = (status.state, status.pid, &status.slot) != (state, pid, &slot);
            (status.state, status.pid) = (state, pid);
            status.slot = slot;
            changed
        });
    }

    fn is_serving(&self) -> bool {
        self.serving.is_some() || !self.orphans.is_empty()
    }

    fn name(&self) -> &str {
        &self.launcher.settings.name
    }
}

async fn exited(process: Option<&Process>) {
    match process {
        Some(process) => process.exited().await,
        None => std::future::pending().await,
    }
}
