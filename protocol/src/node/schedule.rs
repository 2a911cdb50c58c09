//! Decides whether an input needs a pass over due work.
//!
//! Most inputs in a large fleet are duplicates or beacons, which make nothing due. When in doubt, mark a change: an
//! extra pass is harmless.

use crate::bounds::{FEW_ROLLOUTS_MAX, PASS_PAUSE_MAX, ROLLOUTS_PER_PAUSE_MS};
use crate::time::{Span, Time};

/// The first pass after a change may create work for a second.
const PASSES_PER_CHANGE: u8 = 2;

#[derive(Debug)]
pub(super) struct Schedule {
    passes_left: u8,
    /// The deadlines must be recomputed.
    stale: bool,
    /// A rollout must be re-derived.
    needs_refresh: bool,
    deadline: Option<Time>,
    /// The earliest timer, including those that do not wake the node.
    until: Time,
    /// No pass runs before this.
    rests_until: Time,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            passes_left: PASSES_PER_CHANGE,
            stale: true,
            needs_refresh: false,
            deadline: None,
            until: Time(0),
            rests_until: Time(0),
        }
    }
}

impl Schedule {
    pub(super) fn mark_changed(&mut self) {
        self.passes_left = PASSES_PER_CHANGE;
        self.stale = true;
    }

    pub(super) fn mark_timers_changed(&mut self) {
        self.stale = true;
    }

    pub(super) fn request_refresh(&mut self) {
        self.needs_refresh = true;
    }

    pub(super) fn take_refresh(&mut self) -> bool {
        std::mem::take(&mut self.needs_refresh)
    }

    /// Call after a pass. Otherwise the work would grow with the square of the rollouts, since each causes inputs.
    pub(super) fn rest(&mut self, now: Time, rollouts: usize) {
        if rollouts > FEW_ROLLOUTS_MAX {
            self.rests_until = now + Span(rollouts as u64 / ROLLOUTS_PER_PAUSE_MS).min(PASS_PAUSE_MAX);
        }
    }

    /// If so, the node wakes when the rest is over.
    pub(super) fn is_resting(&mut self, now: Time) -> bool {
        let rests = now < self.rests_until;
        if rests {
            self.deadline = Some(self.rests_until);
        }
        // That deadline stands in for the real one, which must be found again.
        self.stale |= rests;
        rests
    }

    /// Whether to run a pass now.
    pub(super) fn take_pass(&mut self, now: Time) -> bool {
        if self.passes_left > 0 {
            self.passes_left -= 1;
            return true;
        }
        let due = now >= self.until;
        self.passes_left = u8::from(due);
        due
    }

    pub(super) fn has_passes_left(&self) -> bool {
        self.passes_left == PASSES_PER_CHANGE
    }

    pub(super) fn is_stale(&self) -> bool {
        self.stale
    }

    pub(super) fn set_deadlines(&mut self, deadline: Option<Time>, passive: Time) {
        self.stale = false;
        self.deadline = deadline;
        self.until = deadline.map_or(passive, |deadline| deadline.min(passive));
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes in a second with a change every millisecond.
    fn passes(rollouts: usize) -> usize {
        let mut schedule = Schedule::default();
        let runs_pass = |now: &Time| {
            schedule.mark_changed();
            if schedule.is_resting(*now) {
                assert!(schedule.deadline().is_some_and(|at| at > *now && at <= *now + PASS_PAUSE_MAX));
                return false;
            }
            schedule.rest(*now, rollouts);
            schedule.take_pass(*now)
        };
        (0..1_000).map(Time).filter(runs_pass).count()
    }

    #[test]
    fn with_many_rollouts_changes_share_a_pass_that_comes_soon() {
        assert_eq!([FEW_ROLLOUTS_MAX, 100, 200, 10_000].map(passes), [1_000, 20, 10, 5]);
    }
}
