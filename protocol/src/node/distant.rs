//! Syncs with members that are no neighbours, in a fleet without a full mesh.
//!
//! Most syncs there are with neighbours, which costs no relay anything. But neighbours could all lie, or be cut off
//! together. So now and then the partner is drawn from the whole census, and again and again while that fails.

use crate::bounds::SYNC_DISTANT_EVERY;
use crate::identity::NodeId;
use crate::time::Time;

/// Of the last 16 draws, at least so many must have answered: about a third.
pub(super) const ANSWERS_NEEDED: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct DistantSyncs {
    awaited: Option<NodeId>,
    next_at: Time,
    /// A bit for each of the last draws, which is set if it has not answered.
    failures: u16,
}

impl DistantSyncs {
    pub(super) fn is_due(&self, now: Time) -> bool {
        now >= self.next_at
    }

    pub(super) fn note_draw(&mut self, partner: NodeId) {
        self.awaited = Some(partner);
        self.failures = self.failures << 1 | 1;
    }

    /// Gives up on the last draw, and returns whether it was still awaited.
    pub(super) fn take_unanswered(&mut self) -> bool {
        self.awaited.take().is_some()
    }

    pub(super) fn note_completed(&mut self, now: Time, partner: NodeId) {
        if self.awaited.take_if(|awaited| *awaited == partner).is_none() {
            return;
        }
        self.failures &= !1;
        if self.answers() >= 2 * ANSWERS_NEEDED {
            self.next_at = now + SYNC_DISTANT_EVERY;
        }
    }

    pub(super) fn answers(&self) -> u32 {
        self.failures.count_zeros()
    }
}
