//! The exceptions to S10: a node may sign a lower beacon, or other numbers in the same vote, if no peer could have
//! reminded it of the earlier one.

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::{Fact, Statement, Vote, VoteState};

use super::Checkers;

impl Checkers {
    /// Call when a machine's disk loses what was durable.
    pub fn on_disk_lost(&mut self, machine: u32) {
        self.lost_disks.insert(machine);
    }

    /// Whether a vote repeats the attempt and state of the last one, with other numbers. Such votes are signed all the
    /// time, so the newest may have reached too few peers when the disk was lost. `Staged` contradicts no later vote, and
    /// without numbers it would be the very same fact.
    pub(super) fn is_forgotten_reading(&self, machine: u32, fact: &Fact) -> bool {
        let Statement::Vote(vote) = &fact.statement else { return false };
        let last_of_state = Vote::rank_of(vote.attempt, vote.state, u32::MAX);
        self.lost_disks.contains(&machine)
            && vote.readings.is_some()
            && (vote.state == VoteState::Staged
                || self.shadow.rank(machine, &fact.key).is_some_and(|rank| rank <= last_of_state))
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
        let others = self.nodes.len().min(JURY_MAX).saturating_sub(1);
        let asked = (others / 3 + 1).min(others);
        let forgot = self.started.iter().filter(|(other, at)| **other != machine && *at > last).count();
        forgot >= asked
    }
}
