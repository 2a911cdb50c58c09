//! Spreads the ballots that open a wave, in a large fleet.
//!
//! Gossip would bring every machine 64 messages a wave, each several times. So a juror hands its ballot to the leader. Once
//! a node holds a quorum, it [offers](super::pulling) those ballots to its neighbours, who fetch them in one frame.
//!
//! The leader gains no power by this. A juror whose wave has not opened after [`BALLOT_PATIENCE`] gossips its ballot.
//! Ballots that stop a rollout or elect a leader always go by gossip.

use std::sync::Arc;

use super::Node;
use super::outbox::Outbox;
use super::rollout::Rollout;
use super::rollouts::Position;
use crate::bounds::{BALLOT_PATIENCE, LATE_BALLOTS_WAIT};
use crate::facts::{BallotKind, Fact, Key};
use crate::identity::NodeId;
use crate::small_map::{SmallMap, SmallSet};
use crate::time::Time;

#[derive(Debug, Default)]
pub(super) struct Openings {
    /// The jurors whose ballots have come in another way than by gossip, and have yet to be offered.
    unoffered: SmallSet<NodeId>,
    /// How many ranks were open at the last offer.
    offered_open: u32,
    /// When to offer ballots that came after their wave had opened.
    offer_at: Option<Time>,
    /// The highest ballot that each neighbour has offered since this node's last offer.
    offerers: SmallMap<NodeId, u64>,
    /// When this juror gossips its ballot, unless the wave opens first.
    gossip_at: Option<Time>,
}

impl Openings {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.offer_at.into_iter().chain(self.gossip_at).min()
    }

    pub(super) fn note_offer(&mut self, peer: NodeId, open: u64) {
        let highest = self.offerers.get_or_insert_with(&peer, || open);
        *highest = open.max(*highest);
    }
}

impl Node {
    /// Returns the rollout of a ballot that opens ranks in a large fleet.
    fn large_rollout_opened_by(&self, fact: &Fact) -> Option<Position> {
        let Key::Ballot(rollout, _, BallotKind::Open) = fact.key else { return None };
        let position = self.rollouts.position(rollout)?;
        let is_large = self.rollouts.at(position).roster.is_large && self.is_routed();
        is_large.then_some(position)
    }

    /// Hands this node's new fact to the leader if it is such a ballot. Returns false if it must be gossiped.
    pub(super) fn hand_in_ballot(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) -> bool {
        let Some(position) = self.large_rollout_opened_by(fact) else { return false };
        let rollout = self.rollouts.at(position);
        let Some(leader) = rollout.roster.leader(rollout.derived.term) else { return false };
        if leader == self.me {
            self.note_ballot(now, self.me, fact);
        } else {
            self.send_for(rollout, leader, std::slice::from_ref(fact), false, out);
        }
        self.rollouts.at_mut(position).openings.gossip_at = Some(now + BALLOT_PATIENCE);
        true
    }

    /// Notes a new fact that gossip has not brought.
    pub(super) fn note_ballot(&mut self, now: Time, from: NodeId, fact: &Fact) {
        let Some(position) = self.large_rollout_opened_by(fact) else { return };
        let rollout = self.rollouts.at_mut(position);
        let Some(juror) = fact.statement.author() else { return };
        if !rollout.is_live(now) {
            return;
        }
        let openings = &mut rollout.openings;
        openings.unoffered.insert(juror);
        if fact.rank <= u64::from(rollout.derived.open) {
            // Such a ballot decides nothing, but syncs would differ without it. The leader waits for the other latecomers.
            let at = if from == juror { now + LATE_BALLOTS_WAIT } else { now };
            openings.offer_at = Some(openings.offer_at.map_or(at, |planned| planned.min(at)));
            self.schedule.mark_timers_changed();
        }
    }

    pub(super) fn spread_ballots_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        for position in self.rollouts.positions() {
            self.offer_ballots_if_due(position, now, out);
            self.gossip_ballot_if_due(position, now, out);
        }
    }

    fn offer_ballots_if_due(&mut self, position: Position, now: Time, out: &mut impl Outbox) {
        let rollout = self.rollouts.at_mut(position);
        let open = rollout.derived.open;
        let openings = &mut rollout.openings;
        if open == openings.offered_open && openings.offer_at.is_none_or(|at| now < at) {
            return;
        }
        openings.offered_open = open;
        openings.offer_at = None;
        let offerers = std::mem::take(&mut openings.offerers);
        let mut ballots = Vec::new();
        for juror in std::mem::take(&mut openings.unoffered).iter() {
            match self.registers.get(&Key::Ballot(rollout.id, *juror, BallotKind::Open)) {
                Some(ballot) if ballot.rank >= u64::from(open) => ballots.push(Arc::clone(ballot)),
                _ => {}
            }
        }
        if ballots.is_empty() {
            return;
        }
        let rollout = self.rollouts.at(position);
        for peer in self.links.iter().filter(|peer| self.takes_ballots(peer, rollout)) {
            if offerers.get(peer).is_none_or(|highest| *highest < u64::from(open)) {
                self.offer_for(rollout, *peer, &ballots, out);
            }
        }
    }

    fn takes_ballots(&self, peer: &NodeId, rollout: &Rollout) -> bool {
        self.versions.shared_with(peer) >= rollout.needs && !self.members.is_device(peer)
    }

    fn gossip_ballot_if_due(&mut self, position: Position, now: Time, out: &mut impl Outbox) {
        let rollout = self.rollouts.at_mut(position);
        let Some(gossip_at) = rollout.openings.gossip_at else { return };
        let own = self.registers.get(&Key::Ballot(rollout.id, self.me, BallotKind::Open));
        let Some(unanswered) = own.filter(|own| own.rank > u64::from(rollout.derived.open)) else {
            rollout.openings.gossip_at = None;
            return;
        };
        if now >= gossip_at {
            rollout.openings.gossip_at = None;
            let ballot = Arc::clone(unanswered);
            self.publish(&ballot, out);
        }
    }
}
