//! Valid facts for property tests: several statements of every type by every node about one rollout, and the documents
//! they depend on.

use std::sync::Arc;

use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{
    Ballot, BallotValue, Fact, Failure, Propose, RolloutId, SkipReason, Statement, StopReason, Vote,
    VoteState,
};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::trust::command::Instruction;

use crate::fleet::fixtures::Fixtures;

pub(crate) const NODES: usize = 7;

/// `facts` is in dependency order, so each can be accepted in turn.
pub(crate) struct FactPool {
    pub(crate) fixtures: Fixtures,
    pub(crate) rollout: RolloutId,
    pub(crate) roster: Roster,
    pub(crate) facts: Vec<Arc<Fact>>,
}

pub(crate) fn pool() -> FactPool {
    let fixtures = Fixtures::new(NODES);
    let manifest = fixtures.manifest(1, "1.0");
    let Statement::Census(census) = fixtures.census.statement.clone() else { unreachable!() };
    let (rollout, fact) = fixtures.sign(manifest.clone());
    let roster = Roster::draw(rollout, &manifest, &census);
    let members: Vec<_> = fixtures.nodes.iter().map(KeyPair::public).collect();
    let (policy, _) =
        fixtures.next_policy((&fixtures.policy_fact, &fixtures.policy), &[&fixtures.root], |_| {});
    let (newer, _) = fixtures.next_census(2, 1, &members[..5], &fixtures.enrol);
    let mut facts = vec![fixtures.policy_fact.clone(), policy, fixtures.census.clone(), newer, fact];
    facts.push(fixtures.release(2, "2.0").1);
    for (node, id) in members.iter().copied().enumerate() {
        let values = [
            BallotValue::Term(1),
            BallotValue::Term(3),
            BallotValue::Open(1),
            BallotValue::Open(5),
            BallotValue::Open(8),
            BallotValue::Stop(StopReason::Expired),
            BallotValue::Stop(StopReason::Evidence),
        ];
        for value in values {
            facts.push(
                fixtures.sign_as_node(node, Statement::Ballot(Ballot { rollout, juror: id, say: value })),
            );
        }
        let seat = u32::try_from(roster.jury.iter().position(|juror| *juror == id).unwrap()).unwrap();
        for (term, open) in [(seat, 1), (seat, 3), (seat + 7, 2)] {
            facts.push(
                fixtures.sign_as_node(node, Statement::Propose(Propose { rollout, term, leader: id, open })),
            );
        }
        let states = [
            VoteState::Staged,
            VoteState::Skip(SkipReason::NoSpace),
            VoteState::Skip(SkipReason::Newer),
            VoteState::Trying,
            VoteState::Healthy,
            VoteState::Failed(Failure::Unknown),
            VoteState::Failed(Failure::Recovered),
        ];
        for (state, attempt) in states.into_iter().zip([1, 1, 2, 2, 1, 3, 1]) {
            let numbers = HealthNumbers::default();
            let vote = Vote {
                rollout,
                node: id,
                state,
                attempt,
                beat: 0,
                numbers,
                readings: None,
                note: String::new(),
                check: None,
                trial: None,
            };
            facts.push(fixtures.sign_as_node(node, Statement::Vote(vote)));
        }
    }
    let flow = |counter, pause| Instruction::Flow { counter, pause };
    let orders = [flow(1, true), flow(1, false), flow(2, false), Instruction::Promote(4), Instruction::Stop];
    for order in orders {
        let signed = fixtures.command(rollout, order);
        facts.push(Fact::read(fixtures.fleet, signed).unwrap());
    }
    FactPool { rollout, roster, facts: facts.into_iter().map(Arc::new).collect(), fixtures }
}
