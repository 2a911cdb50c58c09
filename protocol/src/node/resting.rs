//! Slow beacons while a rollout only waits.
//!
//! Nodes need not agree on when that is. A beacon says that the next will be late, and until then its author counts as
//! heard. So a machine that dies while all wait is noticed later, by up to [`BEACON_RESTING`].

use super::Node;
use super::rollout::Rollout;
use crate::bounds::BEACON_RESTING;
use crate::facts::Beacon;
use crate::time::Time;
use crate::version::AgentVersion;

impl Node {
    /// Whether it waits for a time, an operator or devices, and this machine has no part in it meanwhile.
    pub(super) fn only_waits(&self, rollout: &Rollout, now: Time) -> bool {
        // Without open ranks, an agent that takes the pause for silence has nobody to blame.
        let is_understood =
            || {
                rollout.needs >= AgentVersion::DEVICES
                    || rollout.derived.open == 0
                    || self.members.always_on().iter().all(|node| {
                        *node == self.me || self.versions.shared_with(node) >= AgentVersion::DEVICES
                    })
            };
        rollout.timers.hold.is_planned()
            && self.versions.own() >= AgentVersion::DEVICES
            && !rollout.ended()
            && !rollout.only_jury_counts()
            && !rollout.needs.is_first()
            && !rollout.install.is_on_trial(&rollout.manifest.plan, rollout.timers.since, now)
            && is_understood()
    }

    /// Whether that is so for every live rollout, and there is one.
    pub(super) fn is_resting(&self, now: Time) -> bool {
        self.rollouts.live(now).next().is_some()
            && self.rollouts.live(now).all(|one| self.only_waits(one, now))
    }

    /// Until when a beacon that arrives now vouches for its author. One for the first agents cannot say that it rests.
    pub(super) fn heard_until(&self, beacon: &Beacon, now: Time) -> Time {
        match self.versions.own() >= AgentVersion::DEVICES {
            true if beacon.rests => now + BEACON_RESTING,
            true if beacon.needs_agent.is_first() => {
                self.freshness.last(&beacon.node).map_or(now, |at| at.max(now))
            }
            _ => now,
        }
    }
}
