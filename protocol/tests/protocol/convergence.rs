//! Nodes converge under any reordering, loss or duplication of messages, even with sync alone.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;

use groundswell_protocol::bounds::SUMMARY_ENTRIES_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{Fact, Registers, Statement, Vote, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Config, Entropy, Event, Input, InputVerdict, Node, Refusal, Via};
use groundswell_protocol::sync::summary;
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::{Entry, Frame};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::fleet::effects::{Effect, Effects, frames_of};
use crate::fleet::fixtures::{Fixtures, key, web};
use crate::fleet::{Fleet, gossip};
use crate::pool::pool;

const MINUTE: Span = Span::seconds(60);

/// With a drawn jury only jurors receive votes, so holding a vote must not make two nodes differ.
#[test]
fn votes_are_excluded_from_sync_when_the_jury_is_drawn() {
    let fixtures = Fixtures::new(65);
    let (rollout, manifest) = fixtures.release(1, "1.0");
    let mut sides = [Listener::new(&fixtures, "left"), Listener::new(&fixtures, "right")];
    let relay = fixtures.nodes[0].public();
    for side in &mut sides {
        for fact in [&fixtures.policy_fact, &fixtures.census, &manifest] {
            side.handle(Input::Submitted(fact.signed.clone()));
        }
    }
    let vote = Vote {
        rollout,
        node: fixtures.nodes[3].public(),
        state: VoteState::Trying,
        attempt: 1,
        beat: 0,
        numbers: HealthNumbers::default(),
        readings: None,
        note: String::new(),
        check: None,
        trial: None,
    };
    let vote = fixtures.sign_as_node(3, Statement::Vote(vote));
    assert_eq!(sides[0].receive(relay, &vote), InputVerdict::Accepted);
    let [left, right] = &mut sides;
    assert_eq!(sync(left, right), Some(0));
    assert_eq!(left.summary_entries(), right.summary_entries());
}

/// A node that only listens: it is in no census, so it signs nothing.
struct Listener {
    node: Node,
    id: NodeId,
    now: Time,
}

impl Listener {
    fn new(fixtures: &Fixtures, name: &str) -> Self {
        let key = key(name);
        let id = key.public();
        let config = Config { fleet: fixtures.fleet, key, components: BTreeSet::from([web()]) };
        Self { node: Node::new(config, Vec::new(), Entropy(Digest::of(name.as_bytes()).0)), id, now: Time(1) }
    }

    fn handle(&mut self, input: Input<'_>) -> Effects {
        self.now = self.now + Span::milliseconds(700);
        self.node.effects_of(self.now, input)
    }

    fn receive(&mut self, from: NodeId, fact: &Fact) -> InputVerdict {
        let frame = gossip(fact);
        self.handle(Input::Received { from, via: Via::Gossip, frame: &frame }).verdict.unwrap()
    }

    fn summary_entries(&mut self) -> Vec<Entry> {
        let frame =
            Frame::Digest { digest: Digest([1; 32]), beacon: None, yours: None, equal: false }.encode();
        let from = NodeId { 0: [9; 32] };
        let out = self.handle(Input::Received { from, via: Via::Direct, frame: &frame });
        let pages = frames_of(&out).filter_map(|frame| match Frame::decode(frame) {
            Ok(Frame::Summary { entries, .. }) => Some(entries),
            _ => None,
        });
        pages.flatten().collect()
    }
}

/// Runs one complete sync started by `a`. Returns how many facts `a` learned.
fn sync(a: &mut Listener, b: &mut Listener) -> Option<u32> {
    let mut learned = None;
    let mut to_b: Vec<Vec<u8>> = Vec::new();
    let mut out = a.handle(Input::LinkUp(b.id));
    for _ in 0..100 {
        for effect in std::mem::take(&mut out.list) {
            match effect {
                Effect::Send { to, frame } if to == b.id => to_b.push(frame),
                Effect::Report(Event::Synced { learned: n, .. }) => learned = Some(n),
                _ => {}
            }
        }
        if to_b.is_empty() {
            break;
        }
        let mut back = Vec::new();
        for frame in to_b.drain(..) {
            let from = a.id;
            for effect in b.handle(Input::Received { from, via: Via::Direct, frame: &frame }).list {
                match effect {
                    Effect::Send { to, frame } if to == from => back.push(frame),
                    _ => {}
                }
            }
        }
        for frame in back {
            out.list.extend(a.handle(Input::Received { from: b.id, via: Via::Direct, frame: &frame }).list);
        }
    }
    learned
}

fn all_entries(facts: &[Arc<Fact>]) -> Vec<Entry> {
    let mut registers = Registers::default();
    for fact in facts {
        registers.merge(fact);
    }
    summary::pages(&registers, AgentVersion::FIRST).into_iter().flat_map(|page| page.entries).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// Whatever was delivered, and in any order, both nodes hold everything after one sync.
    #[test]
    fn any_delivery_and_one_sync_converge(
        deliveries in prop::collection::vec((any::<Index>(), any::<bool>()), 0..400),
    ) {
        let pool = pool();
        let mut sides = [Listener::new(&pool.fixtures, "left"), Listener::new(&pool.fixtures, "right")];
        let relay = pool.fixtures.nodes[0].public();
        for (pick, right) in deliveries {
            let fact = &pool.facts[pick.index(pool.facts.len())];
            let verdict = sides[usize::from(right)].receive(relay, fact);
            prop_assert!(
                !matches!(verdict, InputVerdict::Refused(why) if why != Refusal::MissingParent),
                "unexpected {:?} of {:?}", verdict, fact.statement
            );
        }
        let [left, right] = &mut sides;
        // Deliver the remaining facts to one side, parents first.
        for fact in &pool.facts {
            left.receive(relay, fact);
        }
        sync(left, right);
        let expected = all_entries(&pool.facts);
        prop_assert_eq!(left.summary_entries(), expected.clone());
        prop_assert_eq!(right.summary_entries(), expected);
        prop_assert_eq!(sync(left, right), Some(0), "nothing is left to learn");
        prop_assert_eq!(sync(right, left), Some(0));
    }
}

#[test]
fn nodes_converge_despite_loss_duplication_and_reordering() {
    for seed in 0..6 {
        let mut fleet = Fleet::new(5);
        fleet.seed(seed);
        fleet.network.loss_permille = 200;
        fleet.network.duplicate_permille = 200;
        fleet.network.jitter_ms = 150;
        assert!(fleet.run_until(MINUTE, Fleet::all_can_sign), "seed {seed}");
        let rollout = fleet.publish(0, 1, "1.0");
        assert!(
            fleet.run_until(MINUTE.times(10), |f| f.all_at(rollout, Stage::Confirmed)),
            "seed {seed}: {:?}",
            fleet.rollout(0, rollout)
        );
        fleet.advance(MINUTE.times(5));
        assert!(fleet.has_converged(), "seed {seed}");
    }
}

#[test]
fn sync_alone_completes_a_rollout_and_converges() {
    let mut fleet = Fleet::new(4);
    fleet.network.gossip = false;
    assert!(fleet.run_until(MINUTE, Fleet::all_can_sign));
    let mut manifest = fleet.fixtures.manifest(1, "1.0");
    manifest.plan.beacon_ms = 60_000;
    manifest.plan.hold_s = 3600;
    let (rollout, fact) = fleet.sign(manifest);
    fleet.submit(2, fact);
    assert!(fleet.run_until(MINUTE.times(30), |f| f.all_at(rollout, Stage::Confirmed)));
    fleet.advance(MINUTE.times(10));
    assert!(fleet.has_converged());
}

#[test]
fn two_halves_converge_after_a_partition_heals() {
    let mut fleet = Fleet::new(6);
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    fleet.partition(&[&[0, 1, 2], &[3, 4, 5]]);
    let left = fleet.publish(0, 1, "1.0");
    let right = fleet.publish(3, 2, "2.0");
    fleet.advance(MINUTE);
    for (node, rollout) in [(0, left), (3, right)] {
        assert_eq!(fleet.rollout(node, rollout).unwrap().open, 0, "half a fleet opens nothing");
    }
    fleet.partition(&[]);
    assert!(fleet.run_until(MINUTE.times(10), |f| f.all_at(right, Stage::Confirmed)));
    fleet.advance(MINUTE.times(10));
    assert!(fleet.has_converged());
}

/// An idle fleet exchanges only beacons and equal digests.
#[test]
fn an_idle_fleet_syncs_rarely_and_writes_nothing() {
    let mut fleet = Fleet::new(4);
    fleet.run_until(MINUTE, Fleet::all_can_sign);
    let rollout = fleet.publish(0, 1, "1.0");
    assert!(fleet.run_until(MINUTE, |f| f.all_at(rollout, Stage::Confirmed)));
    fleet.advance(MINUTE.times(3));
    let before = fleet.events.len();
    let writes: Vec<u64> = fleet.machines.iter().map(|m| m.disk.write_count).collect();
    fleet.advance(MINUTE.times(10));
    for (_, _, event) in &fleet.events[before..] {
        assert_matches!(event, Event::Synced { learned: 0, .. });
    }
    assert!(fleet.events.len() - before < 4 * 10 * 4, "about one sync per node per minute");
    assert_eq!(writes, fleet.machines.iter().map(|m| m.disk.write_count).collect::<Vec<_>>());
}

#[test]
fn a_multi_page_sync_transfers_facts_in_both_directions() {
    // With more electors a jury would be drawn, and votes would be excluded from sync.
    let fixtures = Fixtures::with_electors(700, 60);
    let (rollout, manifest) = fixtures.release(1, "1.0");
    let mut sides = [Listener::new(&fixtures, "left"), Listener::new(&fixtures, "right")];
    let relay = fixtures.nodes[0].public();
    for side in &mut sides {
        // The census is too large for gossip.
        for fact in [&fixtures.policy_fact, &fixtures.census, &manifest] {
            let verdict = side.handle(Input::Submitted(fact.signed.clone())).verdict;
            assert_eq!(verdict, Some(InputVerdict::Accepted));
        }
    }
    let mut facts: Vec<Arc<Fact>> =
        [&fixtures.policy_fact, &fixtures.census, &manifest].map(|fact| Arc::new(fact.clone())).into();
    for node in 0..700 {
        let states = [VoteState::Staged, VoteState::Trying];
        for (index, state) in states.into_iter().enumerate() {
            let numbers = HealthNumbers::default();
            let id = fixtures.nodes[node].public();
            let vote = Vote {
                rollout,
                node: id,
                state,
                attempt: 1,
                beat: 0,
                numbers,
                readings: None,
                note: String::new(),
                check: None,
                trial: None,
            };
            let fact = fixtures.sign_as_node(node, Statement::Vote(vote));
            // Spread the votes so that each side is ahead on some nodes and lacks others entirely.
            if (node + index) % 3 != 0 {
                sides[(node + index) % 2].receive(relay, &fact);
                facts.push(Arc::new(fact));
            }
        }
    }
    let expected = all_entries(&facts);
    assert!(expected.len() > SUMMARY_ENTRIES_MAX, "more than one page");
    let [left, right] = &mut sides;
    assert!(sync(left, right).is_some_and(|learned| learned > 100));
    assert_eq!(left.summary_entries(), expected);
    assert_eq!(right.summary_entries(), expected);
}
