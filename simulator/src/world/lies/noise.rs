//! Liars that replay old frames or send spam.

use groundswell_protocol::bounds::{FRAME_MAX, SUMMARY_ENTRIES_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Ballot, BallotValue, RolloutId, Statement};
use groundswell_protocol::wire::frame::Frame;

use super::super::World;
use crate::machine::message::Message;

const REPLAYS_PER_ROUND: usize = 4;

impl World {
    fn random_machine(&mut self) -> u32 {
        u32::try_from(self.liar_state.rng.below(u64::from(self.scenario.nodes))).unwrap_or(0)
    }

    /// Replays captured frames, including to machines they were not meant for.
    pub(super) fn replay_frames(&mut self, node: u32) {
        for _ in 0..REPLAYS_PER_ROUND {
            let to = self.random_machine();
            let count = self.liar_state.captured.get(&node).map_or(0, std::collections::VecDeque::len);
            let index = self.liar_state.rng.index(count);
            let Some((gossip, frame)) =
                self.liar_state.captured.get(&node).and_then(|captured| captured.get(index)).cloned()
            else {
                return;
            };
            if !gossip {
                self.inject_frame(node, to, &frame);
                continue;
            }
            self.broadcast(node, &frame);
            if let Ok(Frame::Gossip(fact)) = Frame::decode(frame.bytes()) {
                self.push_facts(node, std::iter::once(to), vec![fact]);
            }
        }
    }

    /// Sends random bytes, requests for everything, ballots for unknown rollouts and oversized frames.
    pub(super) fn spam(&mut self, node: u32) {
        let to = self.random_machine();
        let rng = &mut self.liar_state.rng;
        let length = rng.index(2_000);
        let mut rubbish: Vec<u8> = (0..length).map(|_| rng.draw().to_le_bytes()[0]).collect();
        if rng.chance(500) && !rubbish.is_empty() {
            // Get past the version check.
            rubbish[0] = 1;
        }
        let mut keys: Vec<u64> = (0..SUMMARY_ENTRIES_MAX).map(|_| rng.draw()).collect();
        keys.sort_unstable();
        keys.dedup();
        let unknown = RolloutId(Digest(rng.bytes32()));
        let digest = Digest(rng.bytes32());
        let all = Frame::Summary { first: 0, last: u64::MAX, entries: Vec::new(), beacon: None, yours: None };
        let frames = [
            rubbish,
            Frame::Want { keys }.encode(),
            Frame::Digest { digest, beacon: None, yours: None, equal: false }.encode(),
            all.encode(),
        ];
        for frame in frames {
            self.inject_frame(node, to, &Message::new(frame));
        }
        let juror = self.fleet.nodes[node as usize];
        let ballot = Ballot { rollout: unknown, juror, say: BallotValue::Open(1) };
        let fact = self.signed_by(node, Statement::Ballot(ballot));
        self.gossip_lie(node, fact);
        if self.beat().is_multiple_of(10) {
            let too_large = vec![1; FRAME_MAX + 1];
            self.broadcast(node, &Message::new(too_large));
        }
    }
}
