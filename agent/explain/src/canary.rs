//! Describes the gate after the canary: its check, its approval, and the machines to look at.

use groundswell_api::rollouts::{canary_ahead, canary_lacks_approval, canary_ranks};
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::status::gates::CanaryStatus;

use crate::Wording;
use crate::check::describe_check;

/// What is approved at this gate.
pub const AFTER_CANARY: &str = "the machines after the canary";

/// Returns the machines of the last ring that have passed. At the gate, those are its canaries.
fn passed(rollout: &RolloutStatus) -> Vec<NodeId> {
    let first = canary_ranks(rollout).start;
    let votes =
        rollout.votes.iter().filter(|vote| vote.rank >= first && vote.state == Some(VoteState::Healthy));
    votes.map(|vote| vote.node).collect()
}

/// Names the machines to look at.
pub(crate) fn machines(rollout: &RolloutStatus, wording: &Wording) -> String {
    let passed = passed(rollout);
    if passed.is_empty() { "its first machine".to_owned() } else { wording.machines(&passed) }
}

pub(crate) fn check(canary: &CanaryStatus, wording: &Wording) -> Option<String> {
    let check = canary.plan.check.as_ref()?;
    Some(describe_check(check, canary.checked_by, canary.check.as_ref(), canary.is_reached, wording))
}

/// Says how the gate stands, if the plan has one.
pub fn describe(rollout: &RolloutStatus, wording: &Wording) -> Option<String> {
    let canary = rollout.gates.canary.as_ref()?;
    let mut parts = Vec::from_iter(check(canary, wording));
    if canary.plan.approve {
        parts.push(if canary.approved { "approval given" } else { "approval not given" }.to_owned());
    }
    Some(parts.join("; "))
}

/// Lists what jurors would wait for at this gate before they open this many ranks.
pub(crate) fn gates_before(rollout: &RolloutStatus, open: u32) -> Vec<String> {
    let Some(canary) = canary_ahead(rollout).filter(|_| open > canary_ranks(rollout).end) else {
        return Vec::new();
    };
    let mut gates = Vec::new();
    match &canary.check {
        Some(result) if !result.passed => gates.push("the failed check of the canary".to_owned()),
        None if canary.plan.check.is_some() => gates.push("the check of the canary".to_owned()),
        _ => {}
    }
    if canary_lacks_approval(canary) {
        gates.push("the approval after the canary".to_owned());
    }
    gates
}
