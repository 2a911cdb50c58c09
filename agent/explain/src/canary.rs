//! Describes the gate after the canary: its check, its approval, and the machines to look at.

use groundswell_api::rollouts::{canary_ahead, canary_lacks_approval, canary_ranks};
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::status::gates::CanaryStatus;

use crate::gates::{Gates, Reason};
use crate::{Wording, rings};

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
    Some(rings::describe_check(check, canary.checked_by, canary.check.as_ref(), canary.is_reached, wording))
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

impl Gates<'_> {
    /// Explains a hold for the check or the approval of this gate.
    pub(crate) fn at_canary(&self, canary: &CanaryStatus) -> Reason {
        let check = check(canary, self.wording);
        let promote = self.promote_after(canary_lacks_approval(canary));
        let (sentence, advice) = match (self.rollout.hold, check) {
            (Hold::CheckFailed, Some(check)) => (
                format!(
                    "It is held after its canary, whose {check}. A check is not repeated{}.",
                    self.stall()
                ),
                format!("`{}` and release a fix, or continue anyway with `{promote}`", self.command("abort")),
            ),
            (Hold::Check, Some(check)) => (
                format!("It waits after its canary, whose {check}. It continues when that has passed."),
                format!("wait, abort it, or continue without the check with `{promote}`"),
            ),
            (_, check) => {
                let machines = machines(self.rollout, self.wording);
                let check = check.map(|check| format!(", and its {check}")).unwrap_or_default();
                (
                    format!(
                        "It waits until an operator approves {AFTER_CANARY}. It has passed on {machines}{check}."
                    ),
                    format!(
                        "look at {machines}, and then approve it with `{}`, or abort it",
                        self.command("approve")
                    ),
                )
            }
        };
        Reason { sentence, advice, ends_at: None }
    }
}
