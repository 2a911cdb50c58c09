//! Lets a member find the machine that a release was published through, in a fleet without a full mesh.
//!
//! That machine tells the first few jurors, and a member whose neighbours lack the files asks one of those. A juror
//! answers only a few members a second, so the fleet never dials the publisher all at once. All this is hints: files are
//! verified wherever they come from.

use super::Node;
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{
    PUBLISHER_ANSWERS_PER_SECOND, PUBLISHER_KEEPERS, PUBLISHERS_MAX, SOURCE_PAUSE_MAX, SOURCE_PAUSE_MIN,
};
use crate::facts::{RolloutId, SignedFact, Statement};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::wire::frame::Frame;

#[derive(Debug, Default)]
pub(super) struct Publishers {
    /// On the publisher: when it next says so.
    tells_at: Option<Time>,
    pause: Span,
    /// On a juror: those who have said so, the latest last.
    known: Vec<NodeId>,
    /// When the current second of answers ends, and how many it has had.
    counts_until: Time,
    answers: u8,
}

impl Publishers {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.tells_at
    }

    pub(super) fn known(&self) -> &[NodeId] {
        &self.known
    }

    /// A false claim displaces the true one only until that is repeated.
    fn note(&mut self, node: NodeId) {
        self.known.retain(|known| *known != node);
        if self.known.len() >= PUBLISHERS_MAX {
            self.known.remove(0);
        }
        self.known.push(node);
    }

    fn take_answer(&mut self, now: Time) -> bool {
        if now >= self.counts_until {
            self.counts_until = now + Span::seconds(1);
            self.answers = 0;
        }
        self.answers = self.answers.saturating_add(1);
        self.answers <= PUBLISHER_ANSWERS_PER_SECOND
    }
}

impl Node {
    /// The jurors that are told who has published it.
    pub(super) fn keepers_of(&self, rollout: &Rollout) -> Vec<NodeId> {
        rollout
            .roster
            .jury
            .iter()
            .copied()
            .filter(|juror| self.is_member(juror))
            .take(PUBLISHER_KEEPERS)
            .collect()
    }

    /// If the submitted fact is a release, its files are here. That holds for a known one too, which is published again.
    pub(super) fn note_published(&mut self, now: Time, signed: &SignedFact) {
        if !self.is_routed() || self.is_device() {
            return;
        }
        if let Ok(fact) = self.reader.fact(self.fleet, signed)
            && matches!(fact.statement, Statement::Manifest(_))
            && let Some(rollout) = self.rollouts.get_mut(RolloutId(fact.id))
        {
            rollout.publishers.note(self.me);
            // The manifest must get there first.
            rollout.publishers.pause = Span(SOURCE_PAUSE_MIN.0 / 2);
            rollout.publishers.tells_at = Some(now + rollout.publishers.pause);
        }
    }

    pub(super) fn tell_keepers_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        for position in self.rollouts.positions() {
            let rollout = self.rollouts.at_mut(position);
            if rollout.publishers.tells_at.take_if(|at| *at <= now).is_none() {
                continue;
            }
            if !rollout.ended() {
                rollout.publishers.pause = rollout.publishers.pause.times(2).min(SOURCE_PAUSE_MAX);
                rollout.publishers.tells_at = Some(now + rollout.publishers.pause);
            }
            if self.is_routed() {
                let rollout = self.rollouts.at(position);
                let others = self.keepers_of(rollout).into_iter().filter(|keeper| *keeper != self.me);
                out.send_all(others, Frame::Published { rollout: rollout.id }.encode());
            }
        }
    }

    pub(super) fn handle_published(&mut self, from: NodeId, rollout: RolloutId) {
        if let Some(tracked) = self.rollouts.get_mut(rollout).filter(|tracked| tracked.is_juror) {
            tracked.publishers.note(from);
        }
    }

    pub(super) fn answer_publisher_request(
        &mut self,
        now: Time,
        from: NodeId,
        rollout: RolloutId,
        out: &mut impl Outbox,
    ) {
        let Some(tracked) = self.rollouts.get_mut(rollout) else { return };
        if !tracked.publishers.known.is_empty() && tracked.publishers.take_answer(now) {
            out.send(from, Frame::Publishers { rollout, nodes: tracked.publishers.known.clone() }.encode());
        }
    }
}
