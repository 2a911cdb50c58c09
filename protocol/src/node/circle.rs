//! Spreads votes and beacons among those who count them, in a fleet without a full mesh.
//!
//! They stand in a *circle*: a rollout's jury, or all members where all count. Each has four partners in it, and a few
//! times a second sends them what has risen, unless it came from there. So a fact crosses each pair of partners once,
//! in a frame with many others, and its author sends it to only two or three. In a large fleet, many facts at once are
//! only [offered](super::pulling), so that each reaches a juror from one partner alone.
//!
//! Facts are signed, so a partner can only withhold them. Beacons that are missed are asked for in [`super::inquiry`].
//! Votes come back by sync, or, where only the jury counts, when two jurors compare what they hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Node;
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{
    CIRCLE_EVERY, CIRCLE_FORMS_WITHIN, CIRCLE_OFFERS_FROM, COMPARE_VOTES_EVERY, DIRECT_FLEET_MAX,
    LIVE_LINGER, VOTE_MARKS_MAX,
};
use crate::facts::{Fact, Key, RolloutId, Statement};
use crate::identity::NodeId;
use crate::small_map::{SmallMap, SmallSet};
use crate::time::{Span, Time};
use crate::wire::frame::Frame;

/// The facts that have yet to be passed on.
#[derive(Debug, Default)]
pub(super) struct Circle {
    /// Each register, with the peers that have sent its fact.
    risen: BTreeMap<Key, SmallSet<NodeId>>,
    next_at: Time,
}

impl Circle {
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.risen.is_empty()).then_some(self.next_at)
    }

    pub(super) fn len(&self) -> usize {
        self.risen.len()
    }

    /// The peer has the fact that this register holds.
    pub(super) fn note_holder(&mut self, key: &Key, peer: NodeId) {
        if let Some(holders) = self.risen.get_mut(key) {
            holders.insert(peer);
        }
    }
}

/// A juror's comparisons of one rollout's votes.
#[derive(Debug, Default)]
pub(super) struct VoteComparison {
    next_at: Time,
    /// Where the next page begins.
    rank: u32,
    /// When each juror was last answered.
    answered: SmallMap<NodeId, Time>,
}

impl Rollout {
    /// Whether those who count its votes need the fact.
    fn depends_on(&self, fact: &Fact) -> bool {
        match &fact.statement {
            Statement::Vote(vote) => vote.rollout == self.id,
            Statement::Beacon(beacon) if self.only_jury_counts() => {
                self.roster.is_juror(&beacon.node) || self.roster.rank(&beacon.node).is_some()
            }
            Statement::Beacon(_) => true,
            _ => false,
        }
    }
}

impl Node {
    /// The circle of a rollout, if this node is in it.
    fn circle_of<'a>(&'a self, rollout: &'a Rollout) -> Option<&'a [NodeId]> {
        if rollout.only_jury_counts() {
            return rollout.is_juror.then_some(&rollout.roster.jury);
        }
        let members = self.members.always_on();
        // A rollout from before the fleet became large goes on by gossip.
        let has_circle = self.enrolled && self.is_routed() && members.len() <= DIRECT_FLEET_MAX;
        has_circle.then_some(members)
    }

    /// Whether this node's own fact goes to all members by a circle, and not by gossip.
    pub(super) fn circles_among_all(&self, now: Time, fact: &Fact) -> bool {
        // The others leave the circle soon after the end, while a latecomer is still at work.
        let is_recent = now < self.last_change + LIVE_LINGER.times(2);
        let has_circle = |rollout: &Rollout| {
            let is_attended =
                !rollout.ended() || is_recent && (rollout.is_juror || rollout.my_rank.is_some());
            is_attended && !rollout.only_jury_counts() && self.circle_of(rollout).is_some()
        };
        self.is_routed()
            && self.rollouts.live(now).any(|rollout| has_circle(rollout) && rollout.depends_on(fact))
    }

    /// Notes a fact that has just been merged.
    pub(super) fn pass_round(&mut self, now: Time, fact: &Fact) {
        // Peers hand a node its beacon of an earlier start, and not always the last. It must not repeat that (S10).
        if let Statement::Beacon(beacon) = &fact.statement
            && beacon.node == self.me
            && beacon.incarnation != self.signer.incarnation
        {
            return;
        }
        let is_needed = |rollout: &Rollout| self.circle_of(rollout).is_some() && rollout.depends_on(fact);
        if self.is_routed() && self.rollouts.live(now).any(is_needed) {
            // Only the first sets the time, or a steady stream of facts would put it off for ever.
            if self.circle.risen.is_empty() {
                self.circle.next_at = self.circle.next_at.max(now + Span(1));
            }
            self.circle.risen.insert(fact.key.clone(), SmallSet::default());
            self.schedule.mark_timers_changed();
        }
    }

    /// The peer has the fact, and need not be sent it.
    pub(super) fn note_holder(&mut self, peer: NodeId, fact: &Fact) {
        if let Some(holders) = self.circle.risen.get_mut(&fact.key)
            && self.registers.get(&fact.key).is_some_and(|held| held.id == fact.id)
        {
            holders.insert(peer);
        }
    }

    pub(super) fn circulate_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        if self.circle.deadline().is_none_or(|at| now < at) {
            return;
        }
        let risen = std::mem::take(&mut self.circle.risen);
        let mut pause = CIRCLE_EVERY;
        let mut rollouts_of: BTreeMap<NodeId, Vec<&Rollout>> = BTreeMap::new();
        for rollout in self.rollouts.live(now) {
            // A beacon takes up to six steps, and must arrive within its period.
            pause = pause.min(Span(rollout.manifest.plan.beacon_period().0 / 6));
            for partner in self.partners_in_circle(rollout, now) {
                rollouts_of.entry(partner).or_default().push(rollout);
            }
        }
        for (partner, rollouts) in rollouts_of {
            let version = self.versions.shared_with(&partner);
            let lacking = risen.iter().filter(|(_, holders)| !holders.contains(&partner));
            let held = lacking.filter_map(|(key, _)| self.registers.get(key));
            let facts = held.filter(|fact| self.registers.needs(fact) <= version).cloned().collect();
            self.pass_to_partner(partner, &rollouts, facts, out);
        }
        // Partners that send at the same moment would send each other the same.
        self.circle.next_at = now + pause - Span(self.generator.below(pause.0 / 4));
    }

    /// Sends or offers each fact under the first of these rollouts that depends on it.
    fn pass_to_partner(
        &self,
        partner: NodeId,
        rollouts: &[&Rollout],
        mut facts: Vec<Arc<Fact>>,
        out: &mut impl Outbox,
    ) {
        for rollout in rollouts {
            let its_own = Vec::from_iter(facts.extract_if(.., |fact| rollout.depends_on(fact)));
            if rollout.roster.is_large && its_own.len() >= CIRCLE_OFFERS_FROM {
                self.offer_for(rollout, partner, &its_own, out);
            } else {
                self.send_for(rollout, partner, &its_own, false, out);
            }
        }
    }

    /// The next one on each side, and one that is a stride away. Beside a silent one, the next that is heard stands in.
    fn partners_in_circle(&self, rollout: &Rollout, now: Time) -> Vec<NodeId> {
        let circle = self.circle_of(rollout).unwrap_or_default();
        let Some(own) = circle.iter().position(|node| *node == self.me) else { return Vec::new() };
        let size = circle.len();
        let stride = (2 * size).isqrt();
        let period = rollout.roster.juror_period(&rollout.manifest.plan);
        // At first few are heard, and each stand-in would cost a tunnel.
        let has_listened = !rollout.roster.is_large || now >= rollout.timers.since + CIRCLE_FORMS_WITHIN;
        let mut partners = Vec::new();
        for direction in [1, size - 1] {
            let at = |steps: usize| circle[(own + direction * steps) % size];
            for steps in [1, stride] {
                partners.push(at(steps));
                if has_listened {
                    let is_heard = |node: &NodeId| self.freshness.is_fresh(node, now, period);
                    partners.extend((steps..size).map(at).find(is_heard));
                }
            }
        }
        partners.sort_unstable();
        partners.dedup();
        partners.retain(|node| *node != self.me);
        partners
    }

    /// Shows another juror which votes this one holds, a page of the open ranks at a time.
    pub(super) fn compare_votes_if_due(&mut self, rollout: &mut Rollout, now: Time, out: &mut impl Outbox) {
        let open = rollout.derived.open.min(rollout.roster.count());
        if !rollout.only_jury_counts() || !self.is_routed() || open == 0 || now < rollout.comparison.next_at {
            return;
        }
        let first = if rollout.comparison.rank < open { rollout.comparison.rank } else { 0 };
        let end = open.min(first.saturating_add(VOTE_MARKS_MAX));
        rollout.comparison.rank = end;
        rollout.comparison.next_at = now + COMPARE_VOTES_EVERY;
        let marks =
            (first..end).map(|rank| self.vote_at(rollout, rank).map_or(0, |vote| mark_of(vote))).collect();
        let missed = self.jurors_missed(rollout, now);
        if let Some(juror) = self.choose_juror(rollout, missed) {
            out.send(juror, Frame::VotesHeld { rollout: rollout.id, first, marks }.encode());
        }
    }

    /// Sends a juror the votes that differ from its own.
    pub(super) fn answer_votes_held(
        &mut self,
        now: Time,
        juror: NodeId,
        rollout: RolloutId,
        first: u32,
        marks: &[u16],
        out: &mut impl Outbox,
    ) {
        let Some(tracked) = self.rollouts.get_mut(rollout) else { return };
        // An answer may be much larger than its question.
        let pause = Span(COMPARE_VOTES_EVERY.0 / 2);
        let is_too_soon = tracked.comparison.answered.get(&juror).is_some_and(|at| now < *at + pause);
        if is_too_soon || !tracked.roster.is_juror(&juror) {
            return;
        }
        tracked.comparison.answered.insert(juror, now);
        let Some(tracked) = self.rollouts.get(rollout) else { return };
        let differs =
            |(rank, mark): (u32, &u16)| self.vote_at(tracked, rank).filter(|vote| mark_of(vote) != *mark);
        let votes: Vec<_> = (first..tracked.roster.count()).zip(marks).filter_map(differs).cloned().collect();
        self.send_for(tracked, juror, &votes, false, out);
    }

    fn vote_at(&self, rollout: &Rollout, rank: u32) -> Option<&Arc<Fact>> {
        let member = rollout.roster.members.get(rank as usize)?;
        self.registers.get(&Key::Vote(rollout.id, *member))
    }
}

/// Tells a vote from its author's others: three bits each of attempt and state, the bit for a bake with numbers, and the
/// lowest of the beat. It is never 0, since attempts count from 1.
fn mark_of(vote: &Fact) -> u16 {
    let [low_beat, _, _, high_beat, state, attempt, ..] = vote.rank.to_le_bytes().map(u16::from);
    (attempt & 7) << 13 | (state & 7) << 10 | (high_beat >> 6) << 8 | low_beat
}
