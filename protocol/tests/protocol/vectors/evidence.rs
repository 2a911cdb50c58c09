//! The facts of brief trials, the watch and the canary's gate: one for each extension.

use groundswell_protocol::facts::{
    Ballot, BallotValue, Fact, Statement, StopReason, TrialReport, Vote, WatchState,
};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::{JUDGE_BY_OLD, Later, Watch};
use groundswell_protocol::trust::rings::{CanaryGate, Check};
use groundswell_protocol::version::AgentVersion;

use crate::fleet::fixtures::Fixtures;
use crate::fleet::labelled::MONDAY;

/// `vote` has no extensions yet.
pub(super) fn statements(fixtures: &Fixtures, vote: &Vote) -> Vec<(&'static str, Fact)> {
    let manifest = |change: fn(&mut Manifest)| {
        let mut manifest = fixtures.manifest(7, "2.4.1");
        manifest.plan.judge = JUDGE_BY_OLD;
        change(&mut manifest);
        fixtures.sign(manifest).1
    };
    let report =
        TrialReport { requests: 300, is_brief: true, passed_at: Some(MONDAY), watch: WatchState::WentBack };
    let with_trial = Vote { trial: Some(report), ..vote.clone() };
    let recall =
        Ballot { rollout: vote.rollout, juror: vote.node, say: BallotValue::Stop(StopReason::Recall) };
    vec![
        ("manifest-later", manifest(|manifest| manifest.plan.later = Some(Later { trial_s: 2, bake_s: 1 }))),
        ("manifest-watch", manifest(|manifest| manifest.plan.watch = Some(Watch::default()))),
        ("manifest-canary", manifest(|manifest| manifest.plan.canary = gate())),
        ("manifest-with-clients", manifest(|manifest| manifest.with_clients = [0, 2].into_iter().collect())),
        ("vote-trial", fixtures.sign_as_node(0, Statement::Vote(with_trial))),
        ("ballot-stop-recall", fixtures.sign_as_node(0, Statement::Ballot(recall))),
    ]
}

fn gate() -> CanaryGate {
    CanaryGate { check: Some(Check { command: vec!["./smoke".into()], timeout_s: 30 }), approve: true }
}

#[test]
fn they_need_agent_0_6() {
    let fixtures = Fixtures::new(3);
    let all = super::statements(&fixtures);
    let (_, plain) = all.iter().find(|(name, _)| *name == "vote").unwrap();
    let Statement::Vote(vote) = &plain.statement else { unreachable!() };
    for (name, fact) in statements(&fixtures, vote) {
        // A ballot has no extensions. It reaches only the agents that understand its release.
        if matches!(fact.statement, Statement::Ballot(_)) {
            continue;
        }
        assert_eq!(fact.statement.needs(), AgentVersion::new(0, 6, 0), "{name}");
    }
}
