//! The exception to S10: a node may sign a lower beacon if no peer could have reminded it of the earlier one.

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::{Fact, Statement};

use super::Checkers;

impl Checkers {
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
        let others = self.nodes.len().min(JURY_MAX).saturating_sub(1);
        let asked = (others / 3 + 1).min(others);
        let forgot = self.started.iter().filter(|(other, at)| **other != machine && *at > last).count();
        forgot >= asked
    }
}
