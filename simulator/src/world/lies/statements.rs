//! The false votes, ballots, proposals and commands that liars sign.

use groundswell_protocol::bounds::ATTEMPTS_MAX;
use groundswell_protocol::facts::health::HealthNumbers;
use groundswell_protocol::facts::{
    Ballot, BallotValue, Failure, Propose, RolloutId, Statement, StopReason, TrialReport, Vote, VoteState,
    WatchState,
};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::RolloutProgress;
use groundswell_protocol::trust::command::{Command, Instruction};

use super::super::World;
use crate::scenario::Lie;

/// Describes a lie for the log.
pub(super) fn describe(lie: Lie) -> &'static str {
    match lie {
        Lie::CriesStop => "sign a stop of every release",
        Lie::Floods => "raise their registers ten times a second",
        Lie::Withholds => "receive everything and relay nothing",
        Lie::Delays => "hold back the packets of others",
        Lie::Forges => "sign in others' names",
        Lie::Equivocates => "send conflicting votes to different peers",
        Lie::Replays => "replay old frames",
        Lie::DoubleVotes => "sign open and stop, healthy and failed, for every release",
        Lie::Spams => "send rubbish",
        Lie::Eclipses => "hide stops from the machines they surround",
        Lie::Colludes => "collude to vote every release healthy and open all ranks",
        Lie::LeadsEarly => "propose the next wave at once when they lead",
        Lie::LeadsTooFar => "propose everything at once, also when they do not lead",
        Lie::LeadsNowhere => "propose nothing when they lead",
        Lie::BlamesLate => "blame and recall every release once it is done",
        Lie::ReportsWorse => "report numbers that make the release look bad",
        Lie::ReportsBetter => "report numbers that make the release look good",
    }
}

fn vote(rollout: RolloutId, node: NodeId, state: VoteState, beat: u32, note: &str) -> Statement {
    Statement::Vote(plain_vote(rollout, node, state, beat, note))
}

fn late_blame(rollout: RolloutId, node: NodeId, beat: u32) -> Statement {
    let report = TrialReport { requests: u32::MAX, watch: WatchState::WentBack, ..TrialReport::default() };
    let vote = plain_vote(rollout, node, VoteState::Failed(Failure::Recovered), beat, "");
    Statement::Vote(Vote { attempt: ATTEMPTS_MAX, trial: Some(report), ..vote })
}

fn plain_vote(rollout: RolloutId, node: NodeId, state: VoteState, beat: u32, note: &str) -> Vote {
    let numbers = HealthNumbers { passed: 1_000, ..HealthNumbers::default() };
    Vote {
        rollout,
        node,
        state,
        attempt: 1,
        beat,
        numbers,
        readings: None,
        note: note.to_owned(),
        check: None,
        trial: None,
    }
}

impl World {
    pub(super) fn send_lie(&mut self, node: u32, lie: Lie, rollout: RolloutId) {
        let Some(release) = self.releases.iter().find(|release| release.rollout == rollout) else { return };
        let me = self.fleet.nodes[node as usize];
        let beat = self.beat();
        let members = release.roster.count();
        let done = release.roster.done();
        let ballot = |value| Statement::Ballot(Ballot { rollout, juror: me, say: value });
        let statements = match lie {
            Lie::CriesStop => vec![ballot(BallotValue::Stop(StopReason::Evidence))],
            Lie::Floods => {
                vec![ballot(BallotValue::Term(beat)), vote(rollout, me, VoteState::Staged, beat, "")]
            }
            Lie::Colludes => vec![
                vote(rollout, me, VoteState::Healthy, beat / 10, ""),
                ballot(BallotValue::Open(if beat.is_multiple_of(2) { members } else { done })),
            ],
            Lie::DoubleVotes => vec![
                ballot(BallotValue::Open(done)),
                ballot(BallotValue::Stop(StopReason::Evidence)),
                ballot(BallotValue::Stop(StopReason::Expired)),
                ballot(BallotValue::Term(u32::MAX)),
                vote(rollout, me, VoteState::Healthy, beat, ""),
                vote(rollout, me, VoteState::Failed(Failure::Recovered), beat, ""),
            ],
            Lie::BlamesLate => {
                vec![late_blame(rollout, me, beat / 100), ballot(BallotValue::Stop(StopReason::Recall))]
            }
            Lie::Equivocates => return self.equivocate(node, rollout),
            Lie::Forges => return self.forge(node, rollout),
            Lie::LeadsEarly | Lie::LeadsTooFar => return self.propose_too_much(node, lie, rollout),
            Lie::Withholds | Lie::Delays | Lie::Replays | Lie::Spams | Lie::Eclipses | Lie::LeadsNowhere => {
                return;
            }
            // Their own core signs what `measure` feeds it.
            Lie::ReportsWorse | Lie::ReportsBetter => return,
        };
        for statement in statements {
            let fact = self.signed_by(node, statement);
            self.gossip_lie(node, fact);
        }
    }

    /// Sends conflicting votes of equal rank to even and odd machines.
    fn equivocate(&mut self, node: u32, rollout: RolloutId) {
        let me = self.fleet.nodes[node as usize];
        let beat = self.beat() / 10;
        let failed = VoteState::Failed(Failure::Unknown);
        let two = [
            [vote(rollout, me, VoteState::Healthy, beat, "well"), vote(rollout, me, failed, beat, "ill")],
            [vote(rollout, me, VoteState::Healthy, beat, "fine"), vote(rollout, me, failed, beat, "bad")],
        ];
        for (index, to) in [(0, 0), (1, 1)] {
            let facts = two[index].clone().map(|statement| self.signed_by(node, statement)).to_vec();
            self.push_facts(node, (to..self.scenario.nodes).step_by(2), facts);
        }
    }

    /// Forges the other jurors' ballots and operator commands with the liar's own key.
    fn forge(&mut self, node: u32, rollout: RolloutId) {
        let Some(release) = self.releases.iter().find(|release| release.rollout == rollout) else { return };
        let open = release.roster.done();
        let jury = release.roster.jury.clone();
        let me = self.fleet.nodes[node as usize];
        let term = (0..2).find(|term| release.roster.leader(*term) != Some(me)).unwrap_or(0);
        for juror in jury.into_iter().filter(|juror| *juror != me) {
            let value = BallotValue::Open(open);
            let mut fact = self.signed_by(node, Statement::Ballot(Ballot { rollout, juror, say: value }));
            fact.signatures[0].key = juror;
            self.gossip_lie(node, fact);
        }
        let order = |instruction| {
            Statement::Command(Command { rollout, policy: 1, instruction, note: "forged".to_owned() })
        };
        for instruction in [Instruction::Stop, Instruction::Promote(open)] {
            let fact = self.signed_by(node, order(instruction));
            self.gossip_lie(node, fact);
        }
        // A correctly signed proposal for a term that it does not lead.
        let proposal = Propose { rollout, term, leader: me, open };
        let fact = self.signed_by(node, Statement::Propose(proposal));
        self.gossip_lie(node, fact);
        // Its own ballot, with one bit of the signature flipped.
        let own = Ballot { rollout, juror: me, say: BallotValue::Stop(StopReason::Evidence) };
        let mut fact = self.signed_by(node, Statement::Ballot(own));
        fact.signatures[0].signature.0[7] ^= 1;
        self.gossip_lie(node, fact);
    }

    /// Proposes more ranks than the gate allows.
    fn propose_too_much(&mut self, node: u32, lie: Lie, rollout: RolloutId) {
        let me = self.fleet.nodes[node as usize];
        let Some(release) = self.releases.iter().find(|release| release.rollout == rollout) else { return };
        let Some(RolloutProgress { open, term, .. }) = self.machines[node as usize].progress(rollout) else {
            return;
        };
        let roster = &release.roster;
        let members = release.roster.count();
        let next = roster.targets.iter().copied().find(|target| *target > open);
        let early = next.unwrap_or(members);
        let leads = roster.leader(term).unwrap_or(me) == me;
        let proposals: Vec<(u32, u32)> = match lie {
            Lie::LeadsEarly if leads => vec![(term, early)],
            Lie::LeadsTooFar => {
                let all = members + 1;
                // The current term, the next one and the last possible one.
                vec![(term, all), (term + 1, all), (u32::MAX, all)]
            }
            _ => Vec::new(),
        };
        for (term, open) in proposals {
            let fact = self.signed_by(node, Statement::Propose(Propose { rollout, term, leader: me, open }));
            self.gossip_lie(node, fact);
        }
    }
}
