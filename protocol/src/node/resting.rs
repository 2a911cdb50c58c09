//! Slow beacons while a rollout only waits.
//!
//! Nodes need not agree on when that is. A beacon says that the next will be late, and until then its author counts as
//! heard. So a machine that dies while all wait is noticed later, by up to [`BEACON_RESTING`].

use super::Node;
use super::rollout::Rollout;
use crate::bounds::BEACON_RESTING;
use crate::facts::Beacon;
use crate::time::Time;

impl Node {
    /// Whether it waits for a time, an operator or devices, and this machine has no part in it meanwhile.
    pub(super) fn only_waits(&self, rollout: &Rollout, now: Time) -> bool {
        rollout.timers.hold.is_planned()
            && !rollout.ended()
            && !rollout.only_jury_counts()
            && !rollout.needs.is_first()
            && !rollout.install.is_on_trial(&rollout.manifest.plan, rollout.timers.since, now)
    }

    /// Whether that is so for every live rollout, and there is one.
    pub(super) fn is_resting(&self, now: Time) -> bool {
        self.rollouts.live(now).next().is_some()
            && self.rollouts.live(now).all(|one| self.only_waits(one, now))
    }

    /// Until when a beacon that arrives now vouches for its author. One that states no version cannot say that it rests.
    pub(super) fn heard_until(&self, beacon: &Beacon, now: Time) -> Time {
        if beacon.rests {
            return now + BEACON_RESTING;
        }
        if beacon.needs_agent.is_first() {
            return self.freshness.last(&beacon.node).map_or(now, |at| at.max(now));
        }
        now
    }
}
