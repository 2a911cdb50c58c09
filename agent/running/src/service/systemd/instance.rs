//! The task behind an [`Instance`]: reports what systemd does with its unit, and carries out commands.
//!
//! systemd restarts the agent's own units. An existing unit of the machine may have no `Restart=`, and knows nothing
//! of `restarts_max`, so this task restarts it and counts its exits.

use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::backoff::Backoff;
use rustix::process::Signal;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::manager::CallError;
use super::runs::{Exit, Phase, RunTracker};
use super::units::Units;
use super::watch::{UnitState, UnitWatch};
use super::{existing, exit, journal, restarts};
use crate::service::backoff::{RESTARTS, STABLE_UPTIME};
use crate::service::batches::Batches;
use crate::service::runner::{Instance, InstanceCommand, InstanceState, InstanceStatus, Program};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A unit that was started or adopted, with what is needed to follow its state.
pub(super) struct WatchedUnit {
    pub(super) name: String,
    /// Delivers the unit's states.
    pub(super) watch: UnitWatch,
    /// Turns those states into starts and exits.
    pub(super) runs: RunTracker,
    /// When the output of the latest run begins in the journal.
    pub(super) output_since_unix_us: u64,
}

/// What to do when the task's one timer expires.
#[derive(Clone, Copy)]
enum Alarm {
    /// The run has lasted long enough to reset the backoff.
    Stable,
    /// The grace period after SIGTERM is over.
    Kill,
    /// The pause before an existing unit's restart is over.
    Restart,
}

struct Task {
    units: Arc<Units>,
    program: Program,
    watched: WatchedUnit,
    status: watch::Sender<InstanceStatus>,
    alarm: Option<(Instant, Alarm)>,
    /// Why the agent is ending this run.
    failure: Option<String>,
    /// systemd has confirmed that the unit is down with no start pending, and no later state says otherwise.
    is_at_rest: bool,
    /// Counted only for an existing unit.
    backoff: Backoff,
    batches: Batches,
    /// When the latest run became ready, unless it has ended.
    running_since: Option<Instant>,
    /// The last run that ended was a batch.
    has_ended_batch: bool,
}

/// Spawns the task for a unit, and returns the handle to it.
pub(super) fn spawn(units: Arc<Units>, program: Program, unit: WatchedUnit) -> Instance {
    let id = program.unit.clone().unwrap_or_else(|| unit.name.clone());
    let (status, status_receiver) = watch::channel(InstanceStatus::default());
    let (commands, received) = mpsc::unbounded_channel();
    let is_at_rest = unit.runs.phase != Phase::Requested && unit.runs.last.is_at_rest();
    let batches = Batches::default();
    let mut task = Task {
        units,
        program,
        watched: unit,
        status,
        alarm: None,
        failure: None,
        is_at_rest,
        backoff: RESTARTS,
        batches: batches.clone(),
        running_since: None,
        has_ended_batch: false,
    };
    task.enter_phase();
    task.publish();
    tokio::spawn(task.run(received));
    Instance { id, status: status_receiver, commands, batches }
}

impl Task {
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<InstanceCommand>) {
        loop {
            let handled = tokio::select! {
                biased;
                command = commands.recv() => match command {
                    None => return,
                    Some(InstanceCommand::Stop(done)) => {
                        let _ = done.send(self.stop().await);
                        return;
                    }
                    Some(InstanceCommand::Fail(why)) => self.fail(why).await,
                },
                state = self.watched.watch.next() => match state {
                    Ok(state) => self.observe(state).await,
                    Err(error) => Err(error),
                },
                alarm = wait_for_alarm(self.alarm) => self.handle_alarm(alarm).await,
            };
            if let Err(error) = handled {
                tracing::warn!(unit = self.watched.name, %error, "a unit cannot be steered for now");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn is_existing(&self) -> bool {
        self.program.unit.is_some()
    }

    /// Returns whether the unit has used up its restarts.
    fn gave_up(&self) -> bool {
        if self.is_existing() {
            return self.program.restart_limit().is_some_and(|limit| self.backoff.failures() > limit);
        }
        restarts::gave_up(&self.watched.name)
    }

    fn set_alarm(&mut self, after: Duration, alarm: Alarm) {
        self.alarm = Instant::now().checked_add(after).map(|time| (time, alarm));
    }

    /// Handles a new state of the unit.
    async fn observe(&mut self, state: UnitState) -> Result<(), CallError> {
        let runs = &mut self.watched.runs;
        let phase_before = runs.phase;
        let last_change_unix_us = runs.last.changed_unix_us;

        // A signal may show a state that the unit only passes through, so systemd is asked to confirm it.
        self.is_at_rest = state.is_at_rest() && (state.is_confirmed || self.is_at_rest);
        if state.is_at_rest() && !self.is_at_rest && !self.watched.watch.awaits_answer() {
            self.watched.watch.request_state()?;
        }

        let exit = runs.observe(state);
        let was_down = matches!(phase_before, Phase::Exited | Phase::Stopped);
        if was_down && matches!(runs.phase, Phase::Starting | Phase::Running) {
            self.watched.output_since_unix_us = self.watched.output_since_unix_us.max(last_change_unix_us);
        }
        let phase = runs.phase;
        let batch = self.batch_time();
        if exit.is_some() || phase != phase_before {
            self.enter_phase();
        }
        if batch.is_some() && matches!(phase, Phase::Failing | Phase::Exited) {
            // An earlier failure must not be taken for the reason.
            self.status.send_modify(|status| status.last_exit = None);
        }
        match (exit, batch) {
            (Some(Exit::Seen), Some(uptime)) if self.has_exited_cleanly() => {
                self.has_ended_batch = true;
                self.batches.record(uptime);
                restarts::forget_exits(&self.units, &self.watched.name).await;
            }
            (Some(exit), _) => self.report_exit(exit).await?,
            (None, _) => {}
        }
        self.publish();
        Ok(())
    }

    /// Returns how long the run has lasted, if that is enough for a batch.
    fn batch_time(&self) -> Option<Duration> {
        let uptime = self.running_since?.elapsed();
        self.batches.is_long_enough(uptime).then_some(uptime)
    }

    fn has_exited_cleanly(&self) -> bool {
        let state = &self.watched.runs.last;
        self.failure.is_none() && !state.has_failed() && exit::code(state) == Some(0)
    }

    /// Sets the alarm for the phase that has just begun, and counts an existing unit's exit.
    fn enter_phase(&mut self) {
        match self.watched.runs.phase {
            Phase::Running => self.running_since = Some(Instant::now()),
            Phase::Failing => {}
            _ => self.running_since = None,
        }
        match self.watched.runs.phase {
            Phase::Exited if self.is_existing() => {
                let pause = self.backoff.next_pause();
                self.set_alarm(pause, Alarm::Restart);
            }
            Phase::Exited => self.alarm = None,
            Phase::Stopped => {
                self.alarm = None;
                self.failure = None;
            }
            Phase::Running if self.failure.is_none() => self.set_alarm(STABLE_UPTIME, Alarm::Stable),
            _ => {}
        }
    }

    /// Publishes an exit with its reason and last output. Stops an existing unit that has used up its restarts.
    async fn report_exit(&mut self, exit: Exit) -> Result<(), CallError> {
        self.has_ended_batch = false;
        // The journal takes a moment, during which the instance must not count as running.
        self.status.send_modify(|status| {
            status.state = InstanceState::Starting;
            status.pid = None;
        });
        let why = self.failure.take().unwrap_or_else(|| match exit {
            Exit::Seen => exit::describe(&self.watched.runs.last, &self.program),
            Exit::Missed => "it exited while systemd could not be reached".to_owned(),
        });

        let mut stopped = Ok(());
        if exit == Exit::Missed {
            self.set_alarm(STABLE_UPTIME, Alarm::Stable);
        } else if self.is_existing() && self.gave_up() {
            self.alarm = None;
            stopped = self.units.manager().queue("StopUnit", &self.watched.name).await;
        }

        let last_lines = self.last_lines(journal::SYNC_AFTER_FAILURE).await;
        let exits = self.status.borrow().exits.saturating_add(1);
        self.status.send_replace(InstanceStatus {
            state: InstanceState::Waiting,
            pid: None,
            exits,
            last_exit: Some(why),
            last_lines,
        });
        stopped
    }

    /// Publishes the instance's state and pid, if either has changed.
    fn publish(&self) {
        let runs = &self.watched.runs;
        let state = match runs.phase {
            Phase::Running if self.failure.is_none() => InstanceState::Running,
            Phase::Exited | Phase::Stopped if self.is_at_rest && self.gave_up() => InstanceState::GaveUp,
            Phase::Exited | Phase::Stopped if self.is_at_rest && self.alarm.is_none() => {
                InstanceState::Stopped
            }
            Phase::Exited if !self.has_ended_batch => InstanceState::Waiting,
            _ => InstanceState::Starting,
        };
        let pid = Some(runs.last.pid).filter(|pid| *pid != 0 && runs.phase != Phase::Requested);
        self.status.send_if_modified(|status| {
            let differs = (status.state, status.pid) != (state, pid);
            status.state = state;
            status.pid = pid;
            differs
        });
    }

    async fn handle_alarm(&mut self, alarm: Alarm) -> Result<(), CallError> {
        self.alarm = None;
        match alarm {
            Alarm::Stable if self.is_existing() => self.backoff.reset(),
            Alarm::Stable => restarts::reset_backoff(&self.units, &self.watched.name).await,
            Alarm::Kill => self.units.manager().kill(&self.watched.name, Signal::KILL).await,
            Alarm::Restart if self.watched.runs.phase == Phase::Exited => self.restart_existing().await?,
            Alarm::Restart => {}
        }
        Ok(())
    }

    /// Restarts an existing unit if it is down, and otherwise tries again later.
    async fn restart_existing(&mut self) -> Result<(), CallError> {
        self.set_alarm(RETRY_PAUSE, Alarm::Restart);
        // Otherwise it is still ending, or its own `Restart=` is at work.
        if self.is_at_rest {
            self.watched.output_since_unix_us = journal::now_unix_us();
            existing::restart(self.units.manager(), &self.watched.name).await?;
            self.watched.runs.phase = Phase::Requested;
            self.is_at_rest = false;
            self.watched.watch.request_state()?;
        }
        Ok(())
    }

    /// Ends the current run for this reason. Uses signals instead of a job, so that systemd counts an exit and pauses
    /// before the restart.
    async fn fail(&mut self, why: String) -> Result<(), CallError> {
        if self.failure.is_some() || !matches!(self.watched.runs.phase, Phase::Starting | Phase::Running) {
            return Ok(());
        }
        self.failure = Some(why);
        self.publish();
        if self.is_existing() && self.watched.runs.last.pid == 0 {
            // There is no main process whose exit would end it.
            self.watched.runs.phase = Phase::Exited;
            self.enter_phase();
            self.report_exit(Exit::Seen).await?;
            return self.units.manager().queue("StopUnit", &self.watched.name).await;
        }

        self.set_alarm(self.program.grace, Alarm::Kill);
        self.units.manager().kill(&self.watched.name, Signal::TERM).await;
        Ok(())
    }

    /// Stops the unit, removes it if it is the agent's own, and returns its last lines of output.
    async fn stop(&self) -> Vec<String> {
        let unit = &self.watched.name;
        if !self.is_existing() {
            self.units.remove(unit).await;
        } else if let Err(error) = existing::stop(self.units.manager(), unit, self.program.grace).await {
            tracing::warn!(unit, %error, "a unit could not be stopped");
        }
        self.last_lines(journal::SYNC_AFTER_STOP).await
    }

    async fn last_lines(&self, sync: Duration) -> Vec<String> {
        journal::last_lines(&self.units.names, &self.watched.name, self.watched.output_since_unix_us, sync)
            .await
    }
}

async fn wait_for_alarm(alarm: Option<(Instant, Alarm)>) -> Alarm {
    let Some((time, alarm)) = alarm else { return std::future::pending().await };
    sleep_until(time).await;
    alarm
}
