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

mod real;
mod simulated;
mod table;

use groundswell_protocol::trust::plan::{Plan, Rung};

use self::table::{Samples, quantile, table};
use super::trees;

/// The progress of one rollout, in milliseconds since the first node learned of it. Lists are sorted by time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Timeline {
    /// (time, open ranks) when any node first saw each opening.
    opened: Vec<(u64, u32)>,
    /// (time, ranks) when a leader first made each proposal.
    proposed: Vec<(u64, u32)>,
    /// When each node switched to the release.
    switched: Vec<u64>,
    /// When each node passed its trial.
    healthy: Vec<u64>,
    /// When the first node knew that it is done.
    done: Option<u64>,
}

/// A step in a rollout, with the number of ranks or nodes that have reached it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Milestone {
    Proposed(u32),
    Opened(u32),
    Switched(u32),
    Healthy(u32),
    Done,
}

impl Timeline {
    /// The milestones of the waves that end at `targets`, sorted by time, then by wave and variant.
    fn milestones(&self, targets: &[u32]) -> Vec<Milestone> {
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
struct GossipStats {
    /// Gossiped messages that a node got for the first time.
    first_copies: u64,
    /// Gossiped messages that a node had already.
    duplicates: u64,
    /// Messages that a node asked for after they were announced to it.
    requested: u64,
    /// First copies whose path is known.
    paths: u64,
    /// Total hops of those paths.
    hops: u64,
    hops_max: u64,
    /// First copies that came straight from their author.
    direct: u64,
    /// Mesh neighbours, summed over `mesh_nodes` nodes.
    mesh: u64,
    mesh_nodes: u64,
}

impl GossipStats {
    fn add(&mut self, other: &Self) {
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
fn plan() -> Plan {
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

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .map_or(default, |value| value.parse().unwrap_or_else(|_| panic!("{name} needs a number")))
}

/// Prints the table of docs/measured/fleets.md#the-simulator. `ROLLOUTS=0` runs only the simulator, to calibrate its parameters.
#[test]
#[ignore = "measurement"]
fn real_and_simulated_rollouts_are_compared() {
    let nodes = u32::try_from(setting("AGENTS", 30)).expect("a number of agents");
    let measured = match usize::try_from(setting("ROLLOUTS", 6)).expect("a number of rollouts") {
        0 => real::Measurements::placeholder(nodes),
        rollouts => real::measure(nodes as usize, rollouts, |line| println!("{line}")),
    };
    let mut scenario = simulated::scenario(nodes, measured.tree_bytes, measured.delta_bytes);
    let links = &mut scenario.links;
    links.latency_max_micros = setting("LATENCY_US", links.latency_max_micros);
    links.jitter_micros = setting("JITTER_US", links.jitter_micros);
    links.judging_micros = setting("JUDGING_US", links.judging_micros);
    let played = (1..=setting("SEEDS", 40)).map(|seed| simulated::run(&scenario, seed)).collect();
    println!("{}", table(&Samples::of(measured.rollouts), &Samples::of(played), &measured.targets));
    let [one_hop, two_hops] = &measured.latencies;
    println!(
        "real: a message takes {} ms in one hop, {} ms in two (medians; {} and {} ms in 95 of 100 cases); all agents take {} ms of processor time a second",
        quantile(one_hop, 500),
        quantile(two_hops, 500),
        quantile(one_hop, 950),
        quantile(two_hops, 950),
        measured.cpu_ms_per_second
    );
}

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
