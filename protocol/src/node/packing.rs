//! Sends and receives a rollout's facts in [their short form](crate::wire::packed), in a fleet without a full mesh.

use std::sync::Arc;

use super::Node;
use super::event::{Event, Refusal};
use super::outbox::Outbox;
use super::rollout::Rollout;
use super::syncing::send_facts;
use crate::facts::{Fact, RolloutId, SignedFact};
use crate::identity::NodeId;
use crate::time::Time;
use crate::wire::frame::Frame;
use crate::wire::packed::Packer;

impl Node {
    fn packer<'a>(&self, rollout: &'a Rollout) -> Packer<'a> {
        Packer { fleet: self.fleet, rollout: rollout.id, roster: &rollout.roster }
    }

    /// Sends votes, beacons and ballots that matter to a rollout, packed unless all members are linked.
    pub(super) fn send_for(
        &self,
        rollout: &Rollout,
        to: NodeId,
        facts: &[Arc<Fact>],
        confirm: bool,
        out: &mut impl Outbox,
    ) {
        if !self.is_routed() {
            return send_facts(to, facts, confirm, false, out);
        }
        let packed = self.packer(rollout).pack(facts.iter().map(|fact| &fact.signed));
        for batch in packed.batches {
            out.send(to, Frame::PackedFacts { rollout: rollout.id, batch, confirm }.encode());
        }
        let others = facts.iter().filter(|fact| packed.others.contains(&&fact.signed));
        send_facts(to, &Vec::from_iter(others.cloned()), confirm, false, out);
    }

    /// Returns `None` if the batch cannot be read.
    pub(super) fn unpack(
        &mut self,
        now: Time,
        from: NodeId,
        rollout: RolloutId,
        batch: &[u8],
        out: &mut impl Outbox,
    ) -> Option<Vec<SignedFact>> {
        let Some(tracked) = self.rollouts.get(rollout) else {
            self.ask_for_rollout(now, from, rollout, out);
            return None;
        };
        let facts = self.packer(tracked).unpack(batch);
        if facts.is_none() {
            out.report(Event::Refused { from: Some(from), why: Refusal::BadFrame });
        }
        facts
    }

    /// A peer has spoken of a rollout that this node does not track.
    pub(super) fn ask_for_rollout(
        &mut self,
        now: Time,
        peer: NodeId,
        rollout: RolloutId,
        out: &mut impl Outbox,
    ) {
        if !self.tombstones.contains(rollout) && !self.versions.is_too_old_for(rollout) {
            self.begin_extra_sync(now, peer, out);
        }
    }
}
