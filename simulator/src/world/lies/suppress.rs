//! Liars that suppress frames: their own core's, or those they should relay.

use groundswell_protocol::facts::{BallotValue, Fact, SignedFact, Statement, VoteState};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::wire::frame::Frame;

use super::super::World;
use crate::machine::message::Payload;
use crate::scenario::Lie;

impl World {
    fn facts_of(&self, frame: &Payload) -> Vec<SignedFact> {
        match Frame::decode(frame.bytes()) {
            Ok(Frame::Gossip(fact)) => vec![fact],
            Ok(direct) => self.reader.facts_in(self.fleet.id, &direct).into_owned(),
            Err(_) => Vec::new(),
        }
    }

    fn has_lie(&self, node: u32, lie: Lie) -> bool {
        self.liars.contains(&(node, lie))
    }

    /// Whether a machine refuses to relay frames and serve data.
    pub(in crate::world) fn withholds(&self, node: u32) -> bool {
        !self.liar_state.suppressors.is_empty() && self.has_lie(node, Lie::Withholds)
    }

    /// Whether a machine suppresses a frame from its own core. `to` is `None` for gossip.
    pub(in crate::world) fn suppresses_frame(&self, node: u32, to: Option<u32>, frame: &Payload) -> bool {
        if !self.liar_state.suppressors.contains(&node) {
            return false;
        }
        (to.is_some() && self.has_lie(node, Lie::Withholds))
            || self.facts_of(frame).iter().any(|fact| self.suppresses_fact(node, fact))
    }

    fn suppresses_fact(&self, node: u32, fact: &SignedFact) -> bool {
        let Ok((_, statement)) = Fact::read_body(&fact.body, Some(self.fleet.id)) else { return false };
        let me = self.fleet.nodes[node as usize];
        match statement {
            Statement::Propose(propose) => propose.leader == me && self.has_lie(node, Lie::LeadsNowhere),
            Statement::Ballot(ballot) => {
                let stop = matches!(ballot.say, BallotValue::Stop(_));
                stop && ballot.juror == me && self.has_lie(node, Lie::Colludes)
            }
            Statement::Vote(vote) => {
                let failed = matches!(vote.state, VoteState::Failed(_));
                failed && vote.node == me && self.has_lie(node, Lie::Colludes)
            }
            _ => false,
        }
    }

    /// False if an eclipsing liar drops this frame to hide a stop from its victim.
    pub(in crate::world) fn passes_eclipse(&self, from: u32, to: u32, frame: &Payload) -> bool {
        if !self.liar_state.suppressors.contains(&from)
            || !self.has_lie(from, Lie::Eclipses)
            || !self.is_eclipsed(to)
        {
            return true;
        }
        let stops = |fact: &SignedFact| match Fact::read_body(&fact.body, Some(self.fleet.id)) {
            Ok((_, Statement::Ballot(ballot))) => matches!(ballot.say, BallotValue::Stop(_)),
            Ok((_, Statement::Command(command))) => command.instruction == Instruction::Stop,
            Ok((_, Statement::Beacon(beacon))) => beacon.active.iter().any(|active| active.stop),
            _ => false,
        };
        !self.facts_of(frame).iter().any(stops)
    }
}
