//! Runs rollouts on real agents and extracts measurements from their recordings.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use groundswell_api::messages::Counters;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::{Event, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::{Input, Via};
use groundswell_protocol::recording::{Block, Effect, Recording};

use super::{GossipStats, Timeline, plan};
use crate::rollouts::drafts::begin;
use crate::support::Fleet;
use crate::support::recordings;

/// Long, because polling takes CPU time from the agents.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after each rollout. Beacons slow down only ten seconds after its end, and they count towards its cost.
const COOLDOWN: Duration = Duration::from_secs(15);
const COOLDOWN_MS: u64 = 15_000;
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(240);

pub(super) struct Measurements {
    pub(super) rollouts: Vec<(Timeline, GossipStats)>,
    /// The sizes of the waves.
    pub(super) targets: Vec<u32>,
    pub(super) tree_bytes: u64,
    pub(super) delta_bytes: u64,
    /// Sorted gossip latencies from author to receiver in milliseconds, for one hop and for two.
    pub(super) latencies: [Vec<u64>; 2],
    /// Processor time of all agents for each second of the rollouts, in milliseconds.
    pub(super) cpu_ms_per_second: u64,
}

impl Measurements {
    /// Placeholder values for simulator-only runs.
    pub(super) fn placeholder(nodes: u32) -> Self {
        Self {
            rollouts: Vec::new(),
            targets: plan().targets(nodes),
            tree_bytes: 262_149,
            delta_bytes: 66_000,
            latencies: Default::default(),
            cpu_ms_per_second: 0,
        }
    }
}

/// Measures `rollouts` releases on `nodes` agents, after one unmeasured initial release.
///
/// # Panics
/// If an agent misbehaves or a recording replays differently.
pub(super) fn measure(nodes: usize, rollouts: usize, mut progress: impl FnMut(&str)) -> Measurements {
    let mut fleet = begin(nodes);
    progress(&format!("{nodes} agents run and sign"));
    let first = fleet.publish_tree("1.0", 1, &[], plan());
    wait_done(&fleet, first.rollout());
    let mut before = first;
    let mut windows = Vec::new();
    let mut cpu_ms = 0;
    let mut lasted_ms = 0;
    let mut tree_bytes = 0;
    let mut delta_bytes = 0;
    sleep(COOLDOWN);
    for number in 1..=rollouts {
        let sequence = number as u64 + 1;
        let start = counters(&fleet);
        let begun = Instant::now();
        let release = fleet.publish_tree(&format!("{sequence}.0"), sequence, &[&before], plan());
        wait_done(&fleet, release.rollout());
        let lasted = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        sleep(COOLDOWN);
        let end = counters(&fleet);
        progress(&format!("rollout {number} of {rollouts} is done"));
        cpu_ms += sum(&end, |counters| counters.cpu_ms) - sum(&start, |counters| counters.cpu_ms);
        lasted_ms += lasted;
        let manifest = release.manifest();
        tree_bytes = manifest.bytes;
        delta_bytes = manifest.deltas.first().map_or(0, |delta| delta.bytes);
        windows.push((release.rollout(), start, end));
        before = release;
    }
    fleet.shut_down();
    let logs: Vec<AgentLog> = fleet
        .machines()
        .iter()
        .flat_map(|machine| recordings::list(machine).into_iter().map(|path| (machine.node(), path)))
        .map(|(node, path)| AgentLog::read(node, &path))
        .collect();
    let targets = plan().targets(u32::try_from(nodes).unwrap_or(u32::MAX));
    let mut latencies = [Vec::new(), Vec::new()];
    let rollouts = windows.iter().map(|(rollout, start, end)| {
        let (times, from, until) = timeline(&logs, *rollout);
        let received = sum(end, |c| c.gossip_received) - sum(start, |c| c.gossip_received);
        let copies = sum(end, |c| c.gossip_copies) - sum(start, |c| c.gossip_copies);
        let mut gossip = GossipStats {
            first_copies: received,
            duplicates: copies.saturating_sub(received),
            requested: sum(end, |c| c.gossip_asked) - sum(start, |c| c.gossip_asked),
            mesh: sum(end, |c| c.gossip_mesh),
            mesh_nodes: end.len() as u64,
            ..GossipStats::default()
        };
        trace_gossip_paths(&logs, (from, until + COOLDOWN_MS), &mut gossip, &mut latencies);
        (times, gossip)
    });
    let rollouts = rollouts.collect();
    latencies.iter_mut().for_each(|of| of.sort_unstable());
    let cpu_ms_per_second = cpu_ms * 1_000 / lasted_ms.max(1);
    Measurements { rollouts, targets, tree_bytes, delta_bytes, latencies, cpu_ms_per_second }
}

/// Waits until every agent knows that a rollout is done.
fn wait_done(fleet: &Fleet, rollout: RolloutId) {
    let deadline = Instant::now() + ROLLOUT_TIMEOUT;
    for index in fleet.all() {
        while !fleet.rollout(index, rollout).is_some_and(|known| known.ending == Some(Ending::Done)) {
            assert!(Instant::now() < deadline, "agent {index} did not report the rollout as done");
            sleep(POLL_INTERVAL);
        }
    }
}

fn counters(fleet: &Fleet) -> Vec<Counters> {
    let mut all = Vec::new();
    for index in fleet.all() {
        all.push(fleet.status(index).counters);
    }
    all
}

fn sum(all: &[Counters], of: impl Fn(&Counters) -> u64) -> u64 {
    all.iter().map(of).sum()
}

/// Gossip and events from one recording. Times are Unix milliseconds.
struct AgentLog {
    node: NodeId,
    /// Received gossip: (time, frame digest, neighbour).
    received: Vec<(u64, Digest, NodeId)>,
    /// Frames that the node gossiped itself.
    sent: Vec<(u64, Digest)>,
    events: Vec<(u64, Event)>,
}

impl AgentLog {
    fn read(node: NodeId, path: &Path) -> Self {
        let bytes = std::fs::read(path).expect("a recording that can be read");
        let mut recording = Recording::open(&bytes).expect("a recording");
        let origin = recording.head().origin_unix_ms;
        let mut log = Self { node, received: Vec::new(), sent: Vec::new(), events: Vec::new() };
        let mut at = origin;
        while let Some(block) = recording.next_block().expect("blocks of this version") {
            match block {
                Block::Input { now, input } => {
                    at = origin + now.0;
                    if let Input::Received { from, via: Via::Gossip, frame } = input {
                        log.received.push((at, Digest::of(frame), from));
                    }
                }
                Block::Effects(effects) => {
                    for effect in effects.list {
                        match effect {
                            Effect::Broadcast(frame) | Effect::BroadcastTo { frame, .. } => {
                                log.sent.push((at, Digest::of(&frame)));
                            }
                            Effect::Report(event) => log.events.push((at, event)),
                            _ => {}
                        }
                    }
                }
                Block::Head(_) | Block::Closing(_) => {}
            }
        }
        log
    }
}

/// A rollout's timeline, its start time, and when the last node saw it done.
fn timeline(logs: &[AgentLog], rollout: RolloutId) -> (Timeline, u64, u64) {
    let mut begun = u64::MAX;
    let mut opened = BTreeMap::<u32, u64>::new();
    let mut proposed = BTreeMap::<u32, u64>::new();
    let mut switched = Vec::new();
    let mut healthy = Vec::new();
    let mut done = None::<u64>;
    let mut last = 0;
    let earlier = |known: &mut u64, at: u64| *known = at.min(*known);
    for (at, event) in logs.iter().flat_map(|log| &log.events) {
        let at = *at;
        match event {
            Event::Rollout { rollout: of, .. } if *of == rollout => earlier(&mut begun, at),
            Event::Opened { rollout: of, to, .. } if *of == rollout => {
                earlier(opened.entry(*to).or_insert(at), at);
            }
            Event::Proposed { rollout: of, open, .. } if *of == rollout => {
                earlier(proposed.entry(*open).or_insert(at), at);
            }
            Event::Stage { rollout: of, from, to, .. } if *of == rollout => match to {
                Stage::Trial => switched.push(at),
                Stage::Healthy if *from == Stage::Trial => healthy.push(at),
                _ => {}
            },
            Event::Done { rollout: of } if *of == rollout => {
                done = Some(done.map_or(at, |known| known.min(at)));
                last = last.max(at);
            }
            _ => {}
        }
    }
    let since = |at: u64| at.saturating_sub(begun);
    let rising = |all: BTreeMap<u32, u64>| -> Vec<(u64, u32)> {
        all.into_iter().map(|(open, at)| (since(at), open)).collect()
    };
    let sorted = |mut all: Vec<u64>| -> Vec<u64> {
        all.sort_unstable();
        all.into_iter().map(since).collect()
    };
    let times = Timeline {
        opened: rising(opened),
        proposed: rising(proposed),
        switched: sorted(switched),
        healthy: sorted(healthy),
        done: done.map(since),
    };
    (times, begun, last)
}

/// Follows each message gossiped during `span` back to its author to count hops. Gossip deduplicates messages for a
/// minute, so only the first send counts.
fn trace_gossip_paths(
    logs: &[AgentLog],
    span: (u64, u64),
    gossip: &mut GossipStats,
    latencies: &mut [Vec<u64>; 2],
) {
    let within = |at: u64| (span.0..=span.1).contains(&at);
    let mut authors = BTreeMap::<Digest, (NodeId, u64)>::new();
    for log in logs {
        for (at, message) in log.sent.iter().filter(|(at, _)| within(*at)) {
            let first = authors.entry(*message).or_insert((log.node, *at));
            if *at < first.1 {
                *first = (log.node, *at);
            }
        }
    }
    let mut copies = BTreeMap::<Digest, BTreeMap<NodeId, (u64, NodeId)>>::new();
    for log in logs {
        for (at, message, from) in &log.received {
            if authors.contains_key(message) {
                copies.entry(*message).or_default().entry(log.node).or_insert((*at, *from));
            }
        }
    }
    for (message, copies) in &copies {
        let (author, sent_at) = authors[message];
        for (node, (at, _)) in copies.iter().filter(|(node, _)| **node != author) {
            let mut hops = 0;
            let mut current = *node;
            let mut visited = BTreeSet::new();
            while current != author && visited.insert(current) {
                let Some((_, from)) = copies.get(&current) else { break };
                hops += 1;
                current = *from;
            }
            if current == author {
                gossip.paths += 1;
                gossip.hops += hops;
                gossip.hops_max = gossip.hops_max.max(hops);
                gossip.direct += u64::from(hops == 1);
                match hops {
                    1 => latencies[0].push(at.saturating_sub(sent_at)),
                    2 => latencies[1].push(at.saturating_sub(sent_at)),
                    _ => {}
                }
            }
        }
    }
}
