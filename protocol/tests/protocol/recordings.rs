//! Replaying a recording reproduces a node's effects without its key. Also covers damaged recordings.

use std::assert_matches;
use std::collections::BTreeSet;

use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
use groundswell_protocol::node::{Config, Entropy, Event, Input, Node, Record, Via};
use groundswell_protocol::recording::format::{append, opening};
use groundswell_protocol::recording::{
    Block, Closing, Difference, Effect, Effects, Head, Recording, Replayed, Unreadable, replay,
};
use groundswell_protocol::time::{Span, Time};

use crate::fleet::fixtures::{Fixtures, web};

/// A single node with a synchronous driver that records its inputs and effects.
struct RecordedNode {
    node: Node,
    now: Time,
    bytes: Vec<u8>,
    done: bool,
}

impl RecordedNode {
    fn new(fixtures: &Fixtures) -> Self {
        let key = fixtures.nodes[0].clone();
        let components = BTreeSet::from([web()]);
        let restored: Vec<Record> =
            [&fixtures.policy_fact, &fixtures.census].map(|fact| Record::Fact(fact.signed.clone())).into();
        let head = Head {
            fleet: fixtures.fleet,
            node: key.public(),
            components: components.iter().cloned().collect(),
            program: "test".to_owned(),
            origin_unix_ms: 1,
            entropy: [5; 32],
            restored: restored.clone(),
        };
        let config = Config { fleet: fixtures.fleet, key, components };
        let node = Node::new(config, restored, Entropy([5; 32]));
        Self { node, now: Time(1), bytes: opening(head), done: false }
    }

    fn handle(&mut self, input: Input<'_>) {
        append(&mut self.bytes, &Block::Input { now: self.now, input: input.clone() });
        let effects = self.node.effects_of(self.now, input);
        append(&mut self.bytes, &Block::Effects(effects.clone()));
        self.now = self.now + Span::milliseconds(1);
        for effect in effects.list {
            match effect {
                Effect::Persist { id, .. } => self.handle(Input::Persisted(id)),
                Effect::Fetch { work, .. } => {
                    self.handle(Input::Stored { rollout: work.rollout, outcome: Ok(()) });
                }
                Effect::Stage(work) => self.handle(Input::Staged { rollout: work.rollout, outcome: Ok(()) }),
                Effect::Activate { component, tree } => {
                    self.handle(Input::Activated { component, tree: Some(tree), outcome: Ok(()) });
                }
                Effect::Probe { component, tree, .. } => {
                    let numbers = HealthNumbers::default();
                    let report = HealthReport { health: Health::Healthy, numbers, note: String::new() };
                    self.handle(Input::Probed { component, tree, report });
                }
                Effect::Report(Event::Done { .. }) => self.done = true,
                _ => {}
            }
        }
    }

    /// Records one complete rollout.
    fn release(fixtures: &Fixtures) -> Vec<u8> {
        let mut recorded = Self::new(fixtures);
        recorded.handle(Input::WallClock(1_000_000));
        recorded.handle(Input::Received {
            from: fixtures.nodes[0].public(),
            via: Via::Gossip,
            frame: &[7; 40],
        });
        recorded.handle(Input::Submitted(fixtures.release(1, "1.0").1.signed));
        for _ in 0..1_000 {
            if recorded.done {
                break;
            }
            recorded.now = recorded.node.next_deadline().unwrap_or(recorded.now).max(recorded.now);
            recorded.handle(Input::Wake);
        }
        assert!(recorded.done, "the release is done");
        append(&mut recorded.bytes, &Block::Closing(Closing::Ended));
        recorded.bytes
    }
}

fn replay_ok(bytes: &[u8]) -> Replayed {
    replay(bytes, |_, _, _| {}).expect("a recording")
}

fn block_offsets(bytes: &[u8]) -> Vec<usize> {
    let mut recording = Recording::open(bytes).expect("a recording");
    let mut begins = vec![bytes.len() - recording.unread_bytes()];
    while recording.next_block().expect("known blocks").is_some() {
        begins.push(bytes.len() - recording.unread_bytes());
    }
    begins
}

#[test]
fn a_recording_replays_identically_and_contains_no_secret_key() {
    let fixtures = Fixtures::new(1);
    let bytes = RecordedNode::release(&fixtures);
    let replayed = replay_ok(&bytes);
    assert_eq!(replayed.difference, None);
    assert_eq!(
        (replayed.closing, replayed.cut_short, replayed.unread_bytes),
        (Some(Closing::Ended), false, 0)
    );
    assert!(replayed.inputs > 20 && replayed.effects > 20 && replayed.signatures > 5, "{replayed:?}");
    let seed = fixtures.nodes[0].seed();
    assert!(!bytes.windows(seed.len()).any(|window| window == seed), "the secret key is in no recording");
}

#[test]
fn a_truncated_recording_replays_up_to_its_last_complete_block() {
    let bytes = RecordedNode::release(&Fixtures::new(1));
    let begins = block_offsets(&bytes);
    let whole = begins.len();
    for (position, begin) in
        begins.into_iter().enumerate().filter(|(position, _)| position % 7 == 0 || position + 9 > whole)
    {
        for torn in [0, 1, 11, 12, 20] {
            let Some(part) = bytes.get(..begin + torn) else { continue };
            let replayed = replay_ok(part);
            assert_eq!(replayed.difference, None, "{position}, {torn}");
        }
    }
    for length in 0..200 {
        assert!(replay(&bytes[..length], |_, _, _| {}).is_err(), "{length} bytes have no complete header");
    }
}

#[test]
fn replay_stops_before_a_corrupted_block() {
    let bytes = RecordedNode::release(&Fixtures::new(1));
    for position in (10..bytes.len()).step_by(97) {
        let mut damaged = bytes.clone();
        damaged[position] ^= 0x20;
        match replay(&damaged, |_, _, _| {}) {
            Ok(replayed) => {
                assert!(
                    replayed.unread_bytes > 0 && replayed.difference.is_none(),
                    "{position}: {replayed:?}"
                );
            }
            Err(error) => assert_eq!(error, Unreadable::NoHead, "{position}"),
        }
    }
}

#[test]
fn replay_reports_the_first_diverging_input_with_both_effects() {
    let fixtures = Fixtures::new(1);
    let bytes = RecordedNode::release(&fixtures);
    let mut recording = Recording::open(&bytes).expect("a recording");
    let mut changed = opening(recording.head().clone());
    let mut inputs = 0;
    let mut expected = None;
    while let Some(block) = recording.next_block().expect("known blocks") {
        let block = match block {
            Block::Effects(mut effects)
                if expected.is_none() && inputs > 5 && !effects.signatures.is_empty() =>
            {
                effects.signatures[0].0[3] ^= 1;
                expected = Some(inputs);
                Block::Effects(effects)
            }
            Block::Input { now, input } => {
                inputs += 1;
                Block::Input { now, input }
            }
            block => block,
        };
        append(&mut changed, &block);
    }
    let Difference { input, recorded, replayed, .. } = replay_ok(&changed).difference.expect("it differs");
    assert_eq!(Some(input), expected, "an invalid recorded signature is rejected");
    assert_ne!(recorded, replayed);
}

/// `agent-80d997b.rec` was recorded at that commit, in a fleet of three during one rollout. Today's core answers
/// differently from its first sync on.
#[test]
fn a_recording_of_the_first_released_agent_opens_whole() {
    let recording = include_bytes!("../released/agent-80d997b.rec");
    let first = replay_ok(recording).difference.expect("syncs name a version now");
    assert_eq!(first.input, 1);
    let mut blocks = Recording::open(recording).expect("a recording");
    let mut inputs = 0;
    while let Some(block) = blocks.next_block().expect("known blocks") {
        inputs += usize::from(matches!(block, Block::Input { .. }));
    }
    assert_eq!(inputs, 96);
}

#[test]
fn invalid_recordings_are_refused_with_a_specific_error() {
    let error = |bytes: &[u8]| replay(bytes, |_, _, _| {}).expect_err("no recording");
    assert_eq!(error(b"title = \"a scenario\""), Unreadable::NoRecording);
    assert_eq!(error(b"swell-rec"), Unreadable::NoHead);
    assert_eq!(error(b"swell-rec\x03"), Unreadable::Version(3));
    let mut bytes =
        opening(Recording::open(&RecordedNode::release(&Fixtures::new(1))).expect("one").head().clone());
    let at = bytes.len();
    append(&mut bytes, &Block::Effects(Effects::default()));
    assert_matches!(error(&bytes), Unreadable::Strange { at: found } if found >= at);
}
