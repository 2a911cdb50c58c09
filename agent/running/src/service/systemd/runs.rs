//! Tells from a unit's successive states whether it runs, has exited, or was stopped on request.
//!
//! A *run* lasts from one start of the unit to its end. systemd calls it an invocation, and gives each an id.

use super::watch::UnitState;

/// How far the latest run has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The agent has asked for a run that has not begun.
    Requested,
    Starting,
    Running,
    /// It is ending by itself, and its exit status is not known yet.
    Failing,
    Exited,
    /// It is ending, or has ended, on request.
    Stopped,
}

/// How the end of a run became known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    /// The latest state shows how it ended.
    Seen,
    /// The next run began while there was no connection to systemd.
    Missed,
}

/// The state machine for one unit. It does no IO.
#[derive(Debug)]
pub(super) struct RunTracker {
    pub(super) phase: Phase,
    pub(super) last: UnitState,
    /// The id of the latest run.
    invocation: Vec<u8>,
}

impl RunTracker {
    /// Begins to track a unit whose start was just requested. The run that `before` shows is ignored.
    pub(super) fn requested(before: UnitState) -> Self {
        Self { phase: Phase::Requested, invocation: before.invocation.clone(), last: before }
    }

    /// Begins to track a unit that an earlier agent has started.
    pub(super) fn adopted(state: UnitState) -> Self {
        let phase = match state.active.as_str() {
            _ if state.is_up() => Phase::Running,
            _ if state.awaits_restart() => Phase::Exited,
            "activating" => Phase::Starting,
            "deactivating" if state.has_job => Phase::Stopped,
            "inactive" if !state.has_job => Phase::Stopped,
            _ => Phase::Exited,
        };
        Self { phase, ..Self::requested(state) }
    }

    /// Takes the unit's next state. Returns an exit if a run has ended that nobody asked systemd to stop.
    pub(super) fn observe(&mut self, state: UnitState) -> Option<Exit> {
        let mut exit = None;
        // systemd announces the id of a run before the state that goes with it.
        let is_queued = state.has_job && (state.is_down() || state.awaits_restart());
        let is_new_run = !state.invocation.is_empty() && state.invocation != self.invocation;
        if is_new_run && !is_queued {
            let was_alive = matches!(self.phase, Phase::Starting | Phase::Running | Phase::Failing);
            if was_alive && state.restarts > self.last.restarts {
                exit = Some(Exit::Missed);
            }
            self.invocation.clone_from(&state.invocation);
            self.phase = Phase::Starting;
        }

        let phase = self.next_phase(&state);
        if phase == Phase::Exited && self.phase != Phase::Exited {
            exit = Some(Exit::Seen);
        }
        self.phase = phase;
        self.last = state;
        exit
    }

    fn next_phase(&self, state: &UnitState) -> Phase {
        // A job that ends a unit in one step shows only in the state before.
        let has_job = state.has_job || (self.last.is_up() && self.last.has_job);
        match self.phase {
            Phase::Requested if state.is_confirmed && state.is_at_rest() => Phase::Exited,
            Phase::Requested | Phase::Exited => self.phase,
            _ if state.awaits_restart() => Phase::Exited,
            Phase::Stopped => Phase::Stopped,
            _ if state.is_up() => Phase::Running,
            _ if state.active == "activating" => Phase::Starting,
            Phase::Starting | Phase::Running if has_job && !state.has_failed() => Phase::Stopped,
            _ if state.pid == 0 => Phase::Exited,
            _ => Phase::Failing,
        }
    }
}
