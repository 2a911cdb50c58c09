//! Says why a rollout was stopped.

use groundswell_api::rollouts::RolloutRecord;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};
use groundswell_protocol::rollout::derived::Stop;

use crate::watch;

pub fn reason(rollout: &RolloutStatus) -> Option<&str> {
    Some(with_cause(rollout.stopped_why.as_deref()?, &rollout.votes))
}

pub fn recorded_reason(record: &RolloutRecord) -> Option<&str> {
    let why = record.stopped_why.as_deref()?;
    // A record keeps failures first, so its votes may lack the healthy ones.
    if record.counts.contains_key("healthy") {
        return Some(why);
    }
    Some(with_cause(why, &record.votes))
}

/// Says why a done release was rolled back. If no machine blames it, one has blamed another part of its bundle.
pub fn cause_of_recall(votes: &[VoteStatus]) -> &'static str {
    let has_votes = votes.iter().any(|vote| vote.state.is_some());
    if has_votes && watch::blames(votes).next().is_none() {
        return "another part of its bundle did worse than the version before";
    }
    "it did worse than the version before"
}

/// Words a stop to follow a release's name, as in `stopped: enough nodes failed`.
pub fn describe(rollout: &RolloutStatus) -> String {
    if rollout.is_recalled {
        return format!("{}: {}", watch::RECALLED, cause_of_recall(&rollout.votes));
    }
    format!("stopped: {}", reason(rollout).unwrap_or("no reason is known"))
}

/// A deployment aborts a release that runs nowhere with the operator's key, so the abort is not the cause. Released agents
/// and their records give the kind of a stop only as text.
fn with_cause<'a>(why: &'a str, votes: &[VoteStatus]) -> &'a str {
    let states: Vec<VoteState> = votes.iter().filter_map(|vote| vote.state).collect();
    if why != Stop::Operator.message() || states.is_empty() || states.contains(&VoteState::Healthy) {
        return why;
    }
    if states.iter().any(|state| matches!(state, VoteState::Failed(_))) {
        return "it failed, and was aborted";
    }
    if states.iter().all(|state| matches!(state, VoteState::Skip(_))) {
        return "no machine took it, and it was aborted";
    }
    why
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::Failure;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn an_abort_is_the_cause_unless_the_release_had_only_failed() {
        let mut rollout = sample::rollout("web", 1);
        rollout.stopped_why = Some(Stop::Operator.message().to_owned());
        assert_eq!(reason(&rollout), Some("an operator aborted it"));
        rollout.votes[0].state = Some(VoteState::Failed(Failure::Unknown));
        assert_eq!(reason(&rollout), Some("it failed, and was aborted"));
        assert_eq!(recorded_reason(&RolloutRecord::of(&rollout)), reason(&rollout));
        rollout.votes[1].state = Some(VoteState::Healthy);
        assert_eq!(reason(&rollout), Some("an operator aborted it"));
    }
}
