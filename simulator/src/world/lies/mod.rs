//! Byzantine members ("liars").
//!
//! A liar runs an honest core. On top of that it signs false statements with its own key (`statements`), replays and
//! spams (`noise`), drops outgoing frames (`suppress`), or mishandles the packets of others (`relays`). Active lying
//! ends a minute after it begins; suppression, mishandling and false measurements continue.

mod noise;
mod relays;
mod statements;
mod suppress;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use groundswell_protocol::facts::{Body, Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::reader::Reader as _;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::wire::frame::Frame;

use super::{SimEvent, World};
use crate::generator::Generator;
use crate::machine::message::{Message, Payload};
use crate::scenario::Lie;

/// Interval between a liar's rounds.
const LIE_MILLISECONDS: u64 = 100;
/// Rounds per liar. More than a minute's worth finds nothing new.
const LIES_MAX: u32 = 600;
/// Cached signatures, across all liars.
const SIGNED_MAX: usize = 4_096;
/// Frames that each liar keeps for replay.
const CAPTURED_MAX: usize = 64;

pub(super) struct LiarState {
    rng: Generator,
    rounds: BTreeMap<u32, u32>,
    /// Frames kept for replay, each with whether it was gossip.
    captured: BTreeMap<u32, VecDeque<(bool, Payload)>>,
    /// Liars that suppress frames.
    suppressors: BTreeSet<u32>,
    /// Liars that mishandle packets.
    relays: BTreeMap<u32, Lie>,
    /// The last news that each replaying juror has given.
    news: BTreeMap<u32, Payload>,
    /// A cache, since liars mostly repeat the same statements.
    signed: BTreeMap<(u32, Body), SignedFact>,
}

impl LiarState {
    pub(super) fn new(liars: &[(u32, Lie)], root: &Generator) -> Self {
        let holds_back =
            |lie: &Lie| matches!(lie, Lie::Withholds | Lie::Colludes | Lie::LeadsNowhere | Lie::Eclipses);
        let of = |which: &dyn Fn(&Lie) -> bool| {
            liars.iter().filter(|(_, lie)| which(lie)).map(|(node, _)| *node).collect::<BTreeSet<u32>>()
        };
        let repeats = of(&|lie| *lie == Lie::Replays);
        let is_of_relay = |(_, lie): &(u32, Lie)| matches!(lie, Lie::Withholds | Lie::Delays | Lie::Replays);
        Self {
            relays: liars.iter().copied().filter(is_of_relay).collect(),
            news: BTreeMap::new(),
            rng: root.split("lies", 0),
            rounds: BTreeMap::new(),
            captured: repeats.into_iter().map(|node| (node, VecDeque::new())).collect(),
            suppressors: of(&holds_back),
            signed: BTreeMap::new(),
        }
    }

    /// Keeps a received frame if the machine is a replaying liar.
    pub(super) fn capture(&mut self, node: u32, gossip: bool, frame: &Payload) {
        if let Some(captured) = self.captured.get_mut(&node) {
            if captured.len() >= CAPTURED_MAX {
                captured.pop_front();
            }
            captured.push_back((gossip, frame.clone()));
        }
    }
}

impl World {
    /// Logs the liars and schedules their first round.
    pub(super) fn begin_lies(&mut self) {
        let mut by_lie: BTreeMap<String, Vec<u32>> = BTreeMap::new();
        for (node, lie) in &self.liars {
            by_lie.entry(statements::describe(*lie).to_owned()).or_default().push(*node);
        }
        for (lie, nodes) in by_lie {
            let names: Vec<String> = nodes.iter().map(u32::to_string).collect();
            let who = if nodes.len() > 6 { format!("{} machines", nodes.len()) } else { names.join(", ") };
            self.narrator.log(self.now, &format!("liars ({who}): {lie}"));
        }
        let has_rounds =
            |(_, lie): &&(u32, Lie)| !matches!(lie, Lie::ReportsWorse | Lie::ReportsBetter | Lie::Delays);
        let liars: BTreeSet<u32> = self.liars.iter().filter(has_rounds).map(|(node, _)| *node).collect();
        for node in liars {
            self.push(super::Moment::seconds(2), node, SimEvent::Lie { node });
        }
    }

    pub(super) fn lie(&mut self, node: u32) {
        let lies: Vec<Lie> =
            self.liars.iter().filter(|(liar, _)| *liar == node).map(|(_, lie)| *lie).collect();
        let published = |rollout: &RolloutId| self.narrator.publisher(*rollout).is_some();
        let mut rollouts: Vec<RolloutId> =
            self.releases.iter().map(|r| r.rollout).filter(published).collect();
        if lies == [Lie::BlamesLate] {
            rollouts.retain(|rollout| self.endings.get(&(node, *rollout)) == Some(&Ending::Done));
        }
        if self.machines[node as usize].is_on() {
            for lie in lies {
                match lie {
                    Lie::Replays => self.replay_frames(node),
                    Lie::Spams => self.spam(node),
                    _ => rollouts.iter().for_each(|rollout| self.send_lie(node, lie, *rollout)),
                }
            }
        }
        let rounds = self.liar_state.rounds.entry(node).or_default();
        *rounds += u32::from(!rollouts.is_empty());
        if *rounds < LIES_MAX {
            self.push(self.now.after_milliseconds(LIE_MILLISECONDS), node, SimEvent::Lie { node });
        } else {
            self.narrator.log(self.now, &format!("liar {node} falls silent"));
        }
    }

    /// The current round number, used for increasing counters.
    fn beat(&self) -> u32 {
        u32::try_from(self.now.as_milliseconds() / LIE_MILLISECONDS).unwrap_or(u32::MAX)
    }

    fn signed_by(&mut self, node: u32, statement: Statement) -> SignedFact {
        if self.liar_state.signed.len() >= SIGNED_MAX {
            self.liar_state.signed.clear();
        }
        let fleet = self.fleet.id;
        let key = &self.fleet.keys[node as usize];
        let signed = self.liar_state.signed.entry((node, statement.body(fleet)));
        let sign = || {
            let fact = Arc::new(Fact::sign_as(fleet, statement, key.public(), |message| {
                self.reader.sign(key, message)
            }));
            // The signature is valid. A copy corrupted later has different bytes and misses the cache.
            self.reader.made(&fact);
            fact.signed.clone()
        };
        signed.or_insert_with(sign).clone()
    }

    fn gossip_lie(&mut self, node: u32, fact: SignedFact) {
        self.checkers.on_lie(self.now, node, &fact);
        let frame = Message::new(Frame::Gossip(fact).encode());
        if self.machines[node as usize].is_on() {
            self.broadcast(node, &frame);
        }
    }

    /// Sends unsolicited facts directly.
    fn push_facts(&mut self, node: u32, to: impl Iterator<Item = u32>, facts: Vec<SignedFact>) {
        facts.iter().for_each(|fact| self.checkers.on_lie(self.now, node, fact));
        let frame = Message::new(Frame::Facts { facts, confirm: false, last: true }.encode());
        to.for_each(|to| self.inject_frame(node, to, &frame));
    }

    /// Sends a frame that did not come from a core.
    fn inject_frame(&mut self, node: u32, to: u32, frame: &Payload) {
        if node != to && self.machines[node as usize].is_on() {
            self.transmit(node, to, frame, None, 0);
        }
    }
}
