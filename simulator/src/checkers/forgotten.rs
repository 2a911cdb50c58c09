//! The exceptions to S10: a node may sign a lower beacon, or after a lost disk another vote, if no peer could have
//! reminded it of the earlier one.

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::{Fact, Statement};

use super::Checkers;
use super::release::ReleaseModel;
use crate::time::Moment;

/// Frames that are this young may be lost together with their machine.
const UNDER_WAY_MILLISECONDS: u64 = 250;

impl Checkers {
    /// Call when a machine's disk loses what was durable.
    pub fn on_disk_lost(&mut self, now: Moment, machine: u32) {
        // A machine that is off already lost its frames in flight when it went off.
        let at = self.off.get(&machine).copied().unwrap_or(now);
        self.lost_disks.insert(machine, at);
    }

    /// Whether a vote after a lost disk differs from an earlier one that may have reached too few peers.
    pub(super) fn is_forgotten_reading(&self, machine: u32, fact: &Fact) -> bool {
        let Statement::Vote(vote) = &fact.statement else { return false };
        if !self.lost_disks.contains_key(&machine) {
            return false;
        }
        let Some(highest) = self.shadow.rank(machine, &fact.key) else { return false };
        let opened_at = self.releases.get(&vote.rollout).and_then(ReleaseModel::first_opened_at);
        let is_unheard = opened_at
            .is_some_and(|at| self.links_faulty_until > at || self.have_enough_restarted(machine, at));
        // Votes with readings are signed all the time, so the newest may not have left when the disk was lost.
        highest == fact.rank || vote.readings.is_some() || is_unheard
    }

    /// Whether the peers asked during recovery may all have missed or lost the earlier beacon. Beacons are held only in
    /// memory, so a restart loses them.
    pub(super) fn is_forgotten_beacon(&self, machine: u32, fact: &Fact) -> bool {
        let Some(last) = self.beacons.get(&(machine, fact.needs)) else { return false };
        if !matches!(fact.statement, Statement::Beacon(_)) {
            return false;
        }
        // A sync delivers a beacon to a single peer, so the others may never have seen it.
        if !self.gossip || self.links_faulty_until > *last {
            return true;
        }
        let lost_at = self.lost_disks.get(&machine).filter(|at| *at >= last);
        let was_under_way = lost_at.is_some_and(|at| at.milliseconds_since(*last) < UNDER_WAY_MILLISECONDS);
        was_under_way || self.have_enough_restarted(machine, *last)
    }

    /// As many as a machine asks during its recovery.
    fn have_enough_restarted(&self, machine: u32, since: Moment) -> bool {
        let others = self.nodes.len().min(JURY_MAX).saturating_sub(1);
        let asked = (others / 3 + 1).min(others);
        self.started.iter().filter(|(other, at)| **other != machine && **at > since).count() >= asked
    }
}
