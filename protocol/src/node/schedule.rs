//! Decides whether an input needs a pass over due work.
//!
//! Most inputs in a large fleet are duplicates or beacons, which make nothing due. When in doubt, mark a change: an
//! extra pass is harmless.

use crate::time::Time;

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
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            passes_left: PASSES_PER_CHANGE,
            stale: true,
            needs_refresh: false,
            deadline: None,
            until: Time(0),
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
