//! Decides whether an input needs a pass over due work.
//!
//! Most inputs in a large fleet are duplicates or beacons, which make nothing due. When in doubt, mark a change: an
//! extra pass is harmless.

use crate::time::Time;

/// The first pass after a change may create work for a second.
const LOOKS: u8 = 2;

#[derive(Debug)]
pub(super) struct Rest {
    looks: u8,
    /// The deadlines must be recomputed.
    stale: bool,
    /// A rollout must be re-derived.
    unread: bool,
    deadline: Option<Time>,
    /// The earliest timer, including those that do not wake the node.
    until: Time,
}

impl Default for Rest {
    fn default() -> Self {
        Self { looks: LOOKS, stale: true, unread: false, deadline: None, until: Time(0) }
    }
}

impl Rest {
    pub(super) fn stir(&mut self) {
        self.looks = LOOKS;
        self.stale = true;
    }

    pub(super) fn retime(&mut self) {
        self.stale = true;
    }

    pub(super) fn unread(&mut self) {
        self.unread = true;
    }

    pub(super) fn take_unread(&mut self) -> bool {
        std::mem::take(&mut self.unread)
    }

    /// Whether to run a pass now.
    pub(super) fn is_over(&mut self, now: Time) -> bool {
        if self.looks > 0 {
            self.looks -= 1;
            return true;
        }
        let due = now >= self.until;
        self.looks = u8::from(due);
        due
    }

    pub(super) fn is_stale(&self) -> bool {
        self.stale
    }

    pub(super) fn until(&mut self, deadline: Option<Time>, look: Time) {
        self.stale = false;
        self.deadline = deadline;
        self.until = deadline.map_or(look, |deadline| deadline.min(look));
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadline
    }
}
