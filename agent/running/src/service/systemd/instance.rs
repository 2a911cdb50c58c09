//! The task behind an [`Instance`]: reports what systemd does with its unit, and carries out commands.
//!
//! An existing unit may have no `Restart=`, and knows nothing of `restarts_max`. This task makes up for both.

use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::manager::CallError;
use super::runs::{Exit, Phase, Runs};
use super::units::Units;
use super::watch::{UnitState, UnitWatch};
use super::{existing, exit, journal, restarts};
use crate::service::backoff::STABLE_UPTIME;
use crate::service::runner::{Instance, InstanceCommand, InstanceState, InstanceStatus, Program};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A unit that was just started or adopted.
pub(super) struct Followed {
    pub(super) unit: String,
    pub(super) watch: UnitWatch,
    pub(super) runs: Runs,
    /// Earlier output is not of the latest run.
    pub(super) since_unix_us: u64,
}

#[derive(Clone, Copy)]
enum Alarm {
    Stable,
    Kill,
    Restart,
}

struct Task {
    units: Arc<Units>,
    program: Program,
    followed: Followed,
    status: watch::Sender<InstanceStatus>,
    alarm: Option<(Instant, Alarm)>,
    /// Why the agent is ending this run.
    failure: Option<String>,
    /// A confirmed state was at rest, and all since.
    is_at_rest: bool,
    /// Of an existing unit.
    exits_in_a_row: u32,
}

pub(super) fn spawn(units: Arc<Units>, program: Program, followed: Followed) -> Instance {
    let id = program.unit.clone().unwrap_or_else(|| followed.unit.clone());
    let (status, watched) = watch::channel(InstanceStatus::default());
    let (commands, received) = mpsc::unbounded_channel();
    let is_at_rest = followed.runs.phase != Phase::Requested && followed.runs.last.is_at_rest();
    let mut task =
        Task { units, program, followed, status, alarm: None, failure: None, is_at_rest, exits_in_a_row: 0 };
    task.enter_phase();
    task.publish();
    tokio::spawn(task.run(received));
    Instance { id, status: watched, commands }
}

impl Task {
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<InstanceCommand>) {
        loop {
            let handled = tokio::select! {
                biased;
                command = commands.recv() => match command {
                    None => return,
                    Some(InstanceCommand::Stop(done)) => return drop(done.send(self.stop().await)),
                    Some(InstanceCommand::Fail(why)) => self.fail(why).await,
                },
                state = self.followed.watch.next() => match state {
                    Ok(state) => self.observe(state).await,
                    Err(error) => Err(error),
                },
                alarm = ring(self.alarm) => self.act(alarm).await,
            };
            if let Err(error) = handled {
                tracing::warn!(unit = self.followed.unit, %error, "a unit cannot be steered for now");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn is_existing(&self) -> bool {
        self.program.unit.is_some()
    }

    fn gave_up(&self) -> bool {
        if self.is_existing() {
            return self.program.restart_limit().is_some_and(|most| self.exits_in_a_row > most);
        }
        restarts::gave_up(&self.followed.unit)
    }

    fn set_alarm(&mut self, after: Duration, alarm: Alarm) {
        self.alarm = Instant::now().checked_add(after).map(|time| (time, alarm));
    }

    async fn observe(&mut self, state: UnitState) -> Result<(), CallError> {
        let runs = &mut self.followed.runs;
        let phase = runs.phase;
        let changed = runs.last.changed_unix_us;
        self.is_at_rest = state.is_at_rest() && (state.is_confirmed || self.is_at_rest);
        if state.is_at_rest() && !self.is_at_rest && !self.followed.watch.awaits_answer() {
            self.followed.watch.ask()?;
        }
        let exit = runs.observe(state);
        if matches!(phase, Phase::Exited | Phase::Stopped)
            && matches!(runs.phase, Phase::Starting | Phase::Running)
        {
            self.followed.since_unix_us = self.followed.since_unix_us.max(changed);
        }
        if exit.is_some() || runs.phase != phase {
            self.enter_phase();
        }
        if let Some(exit) = exit {
            self.report(exit).await?;
        }
        self.publish();
        Ok(())
    }

    fn enter_phase(&mut self) {
        match self.followed.runs.phase {
            Phase::Exited if self.is_existing() => {
                self.exits_in_a_row = self.exits_in_a_row.saturating_add(1);
                self.set_alarm(restarts::pause_after(self.exits_in_a_row), Alarm::Restart);
            }
            Phase::Exited => self.alarm = None,
            Phase::Stopped => (self.alarm, self.failure) = (None, None),
            Phase::Running if self.failure.is_none() => self.set_alarm(STABLE_UPTIME, Alarm::Stable),
            _ => {}
        }
    }

    async fn report(&mut self, exit: Exit) -> Result<(), CallError> {
        // The journal takes a moment, during which the instance must not count as running.
        self.status.send_modify(|status| (status.state, status.pid) = (InstanceState::Starting, None));
        let why = self.failure.take().unwrap_or_else(|| match exit {
            Exit::Seen => exit::describe(&self.followed.runs.last, &self.program),
            Exit::Missed => "it ended while systemd could not be reached".to_owned(),
        });
        let mut stopped = Ok(());
        if exit == Exit::Missed {
            self.set_alarm(STABLE_UPTIME, Alarm::Stable);
        } else if self.is_existing() && self.gave_up() {
            self.alarm = None;
            stopped = self.units.manager().queue("StopUnit", &self.followed.unit).await;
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

    fn publish(&self) {
        let runs = &self.followed.runs;
        let state = match runs.phase {
            Phase::Running if self.failure.is_none() => InstanceState::Running,
            Phase::Exited | Phase::Stopped if self.is_at_rest && self.gave_up() => InstanceState::GaveUp,
            Phase::Exited | Phase::Stopped if self.is_at_rest && self.alarm.is_none() => {
                InstanceState::Stopped
            }
            Phase::Exited => InstanceState::Waiting,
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

    async fn act(&mut self, alarm: Alarm) -> Result<(), CallError> {
        self.alarm = None;
        match alarm {
            Alarm::Stable if self.is_existing() => self.exits_in_a_row = 0,
            Alarm::Stable => restarts::forget(&self.units, &self.followed.unit).await,
            Alarm::Kill => self.units.manager().kill(&self.followed.unit, Signal::KILL).await,
            Alarm::Restart if self.followed.runs.phase == Phase::Exited => self.restart_existing().await?,
            Alarm::Restart => {}
        }
        Ok(())
    }

    async fn restart_existing(&mut self) -> Result<(), CallError> {
        self.set_alarm(RETRY_PAUSE, Alarm::Restart);
        // Otherwise it is still ending, or its own `Restart=` is at work.
        if self.is_at_rest {
            self.followed.since_unix_us = journal::now_unix_us();
            existing::restart(self.units.manager(), &self.followed.unit).await?;
            self.followed.runs.phase = Phase::Requested;
            self.is_at_rest = false;
            self.followed.watch.ask()?;
        }
        Ok(())
    }

    /// Uses signals instead of a job, so that systemd counts an exit and pauses before the restart.
    async fn fail(&mut self, why: String) -> Result<(), CallError> {
        if self.failure.is_some() || !matches!(self.followed.runs.phase, Phase::Starting | Phase::Running) {
            return Ok(());
        }
        self.failure = Some(why);
        self.publish();
        if self.is_existing() && self.followed.runs.last.pid == 0 {
            // There is no main process whose exit would end it.
            self.followed.runs.phase = Phase::Exited;
            self.enter_phase();
            self.report(Exit::Seen).await?;
            return self.units.manager().queue("StopUnit", &self.followed.unit).await;
        }
        self.set_alarm(self.program.grace, Alarm::Kill);
        self.units.manager().kill(&self.followed.unit, Signal::TERM).await;
        Ok(())
    }

    async fn stop(&self) -> Vec<String> {
        let unit = &self.followed.unit;
        if !self.is_existing() {
            self.units.remove(unit).await;
        } else if let Err(error) = existing::stop(self.units.manager(), unit, self.program.grace).await {
            tracing::warn!(unit, %error, "a unit could not be stopped");
        }
        self.last_lines(journal::SYNC_AFTER_STOP).await
    }

    async fn last_lines(&self, sync: Duration) -> Vec<String> {
        journal::last_lines(&self.units.names, &self.followed.unit, self.followed.since_unix_us, sync).await
    }
}

async fn ring(alarm: Option<(Instant, Alarm)>) -> Alarm {
    let Some((time, alarm)) = alarm else { return std::future::pending().await };
    sleep_until(time).await;
    alarm
}
