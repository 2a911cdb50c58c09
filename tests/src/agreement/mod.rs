//! Validates the simulator by comparing its rollouts with those of real agents on loopback.
//!
//! Both produce a [`Timeline`] and [`GossipStats`] for each rollout.
//!
//! | module | purpose |
//! |---|---|
//! | `real` | runs agents and extracts the measurements from their recordings |
//! | `simulated` | runs the same scenario over many seeds |
//! | `table` | formats the comparison |
//!
//! Recordings are aligned by the wall clock of the host that all agents share.

pub mod real;
pub mod simulated;
pub mod table;

use groundswell_protocol::trust::plan::{Plan, Rung};

use crate::trees;

/// The progress of one rollout, in milliseconds since the first node learned of it. Lists are sorted by time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// (time, open ranks) when any node first saw each opening.
    pub opened: Vec<(u64, u32)>,
    /// (time, ranks) when a leader first made each proposal.
    pub proposed: Vec<(u64, u32)>,
    /// When each node switched to the release.
    pub switched: Vec<u64>,
    /// When each node passed its trial.
    pub healthy: Vec<u64>,
    /// When the first node knew that it is done.
    pub done: Option<u64>,
}

/// A step in a rollout, with the number of ranks or nodes that have reached it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Milestone {
    Proposed(u32),
    Opened(u32),
    Switched(u32),
    Healthy(u32),
    Done,
}

impl Timeline {
    /// The milestones of the waves that end at `targets`, sorted by time, then by wave and variant.
    pub fn milestones(&self, targets: &[u32]) -> Vec<Milestone> {
        let mut timed = Vec::new();
        for target in targets {
            let of = |list: &[(u64, u32)]| list.iter().find(|(_, open)| open == target).map(|(at, _)| *at);
            let index = *target as usize - 1;
            let all = [
                (of(&self.proposed), Milestone::Proposed(*target)),
                (of(&self.opened), Milestone::Opened(*target)),
                (self.switched.get(index).copied(), Milestone::Switched(*target)),
                (self.healthy.get(index).copied(), Milestone::Healthy(*target)),
            ];
            timed.extend(all.into_iter().filter_map(|(at, what)| Some((at?, *target, what))));
        }
        timed.extend(self.done.map(|at| (at, u32::MAX, Milestone::Done)));
        timed.sort();
        timed.into_iter().map(|(_, _, what)| what).collect()
    }
}

/// Gossip counters summed over all nodes, for one rollout and the idle time around it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct GossipStats {
    /// Gossiped messages that a node got for the first time.
    pub first_copies: u64,
    /// Gossiped messages that a node had already.
    pub duplicates: u64,
    /// Messages that a node asked for after they were announced to it.
    pub requested: u64,
    /// First copies whose path is known.
    pub paths: u64,
    /// Total hops of those paths.
    pub hops: u64,
    pub hops_max: u64,
    /// First copies that came straight from their author.
    pub direct: u64,
    /// Mesh neighbours, summed over `mesh_nodes` nodes.
    pub mesh: u64,
    pub mesh_nodes: u64,
}

impl GossipStats {
    pub fn add(&mut self, other: &Self) {
        self.first_copies += other.first_copies;
        self.duplicates += other.duplicates;
        self.requested += other.requested;
        self.paths += other.paths;
        self.hops += other.hops;
        self.hops_max = self.hops_max.max(other.hops_max);
        self.direct += other.direct;
        self.mesh += other.mesh;
        self.mesh_nodes += other.mesh_nodes;
    }
}

/// Waves of 1, 4, half and all. Trials and bakes take seconds, so that CPU contention among thirty agents does not
/// dominate the measurement.
pub fn plan() -> Plan {
    let mut plan = Plan {
        ladder: vec![Rung::Nodes(1), Rung::Nodes(4), Rung::Permille(500), Rung::Permille(1_000)],
        bake_s: 2,
        trial_s: 4,
        hold_s: 120,
        beacon_ms: 1_000,
        ..trees::plan()
    };
    plan.probes.iter_mut().for_each(|probe| probe.period_ms = 1_000);
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn milestones_are_sorted_by_time() {
        let timeline = Timeline {
            opened: vec![(10, 1), (900, 2)],
            proposed: vec![(5, 1), (880, 2)],
            switched: vec![50, 950],
            healthy: vec![850, 1_700],
            done: Some(1_800),
        };
        use Milestone::{Done, Healthy, Opened, Proposed, Switched};
        assert_eq!(
            timeline.milestones(&[1, 2]),
            [
                Proposed(1),
                Opened(1),
                Switched(1),
                Healthy(1),
                Proposed(2),
                Opened(2),
                Switched(2),
                Healthy(2),
                Done
            ]
        );
    }
}
