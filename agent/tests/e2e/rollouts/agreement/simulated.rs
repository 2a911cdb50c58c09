//! The simulated side of the comparison.

use groundswell_simulator::report::trace::{HEALTHY, RolloutHistory, Trace};
use groundswell_simulator::scenario::catalogue::release;
use groundswell_simulator::scenario::links::LinkSpec;
use groundswell_simulator::scenario::notation::Selector;
use groundswell_simulator::scenario::releases::ReleaseSpec;
use groundswell_simulator::scenario::{Act, Goal, Scenario, Step, When};
use groundswell_simulator::time::Moment;
use groundswell_simulator::world::World;

use super::{GossipStats, Timeline, plan};

/// Late enough for all nodes to be linked and able to sign.
const PUBLISHED_MILLISECONDS: u64 = 20_000;

/// `nodes` machines on loopback that update from one release to the next by a delta.
pub(super) fn scenario(nodes: u32, tree_bytes: u64, delta_bytes: u64) -> Scenario {
    let release = |version: &str, sequence, delta_bytes| ReleaseSpec {
        bytes: tree_bytes,
        delta_bytes,
        ..release(version, sequence)
    };
    Scenario {
        name: "agreement".to_owned(),
        about: "a good release on a fleet on loopback".to_owned(),
        nodes,
        nodes_min: 1,
        trials_at_once: 1,
        calendar: Default::default(),
        emergency: None,
        seed: None,
        limit_seconds: 600,
        goal: Goal::Completes(1),
        back_to: 0,
        installed: true,
        gossip: true,
        own_voters: false,
        links: loopback(),
        load: Default::default(),
        classes: Vec::new(),
        plan: plan(),
        groups: Vec::new(),
        releases: vec![release("1.0", 1, None), release("2.0", 2, Some(delta_bytes))],
        liars: Vec::new(),
        steps: vec![Step {
            when: When::At(PUBLISHED_MILLISECONDS),
            act: Act::Publish { release: 1, on: Selector::Node(0) },
        }],
    }
}

/// Loopback shared by thirty agents: delays come from waiting for a CPU before sending and validating. Jitter and
/// validation time are calibrated to match real hop and duplicate counts.
fn loopback() -> LinkSpec {
    LinkSpec {
        latency_min_micros: 300,
        latency_max_micros: 600,
        jitter_micros: 6_000,
        judging_micros: 5_000,
        duplicate_permille: 0,
        up_bytes: 100_000_000,
        down_bytes: 100_000_000,
        ..LinkSpec::default()
    }
}

/// Runs the scenario with one seed. Panics on an invariant violation.
pub(super) fn run(scenario: &Scenario, seed: u64) -> (Timeline, GossipStats) {
    let (outcome, trace) = World::play_recorded(scenario.clone(), seed, Box::new(|_| {}));
    assert!(outcome.violations.is_empty(), "seed {seed}: {:?}", outcome.violations);
    let trace = trace.expect("a run that was recorded has its trace");
    let counters = outcome.counters;
    let gossip = GossipStats {
        first_copies: counters.first_copies,
        duplicates: counters.duplicates,
        requested: counters.asked_for,
        paths: counters.first_copies,
        hops: counters.hops,
        hops_max: counters.hops_max,
        direct: counters.straight,
        mesh: counters.mesh_neighbours,
        mesh_nodes: u64::from(outcome.nodes),
    };
    (timeline(&trace, &trace.rollouts[1]), gossip)
}

fn timeline(trace: &Trace, journey: &RolloutHistory) -> Timeline {
    let Some((begun, _)) = journey.published else { return Timeline::default() };
    let since = |at: Moment| at.milliseconds_since(begun);
    let mut opened: Vec<(u64, u32)> = Vec::new();
    for gate in &journey.gates {
        if opened.iter().all(|(_, open)| *open < gate.open) {
            opened.push((since(gate.at), gate.open));
        }
    }
    let mut proposed: Vec<(u64, u32)> = Vec::new();
    for proposal in &journey.proposals {
        if proposed.iter().all(|(_, open)| *open < proposal.open) {
            proposed.push((since(proposal.at), proposal.open));
        }
    }
    // Use a bucket's midpoint as the time of its events.
    let middle = |bucket: u32| since(trace.clock.begins(bucket).after_micros(trace.clock.width_micros() / 2));
    let mut switched = Vec::new();
    for point in journey.running.points() {
        while (switched.len() as u64) < point.high {
            switched.push(middle(point.bucket));
        }
    }
    let mut healthy = Vec::new();
    for (bucket, sums) in (0..).zip(journey.trial_results.buckets()) {
        healthy.extend((0..sums[HEALTHY]).map(|_| middle(bucket)));
    }
    let done = journey.end.as_ref().filter(|end| end.stopped.is_none()).map(|end| since(end.at));
    Timeline { opened, proposed, switched, healthy, done }
}
