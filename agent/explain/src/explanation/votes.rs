//! Sums up the jurors' ballots and the members' votes on a rollout.

use std::collections::BTreeMap;

use groundswell_protocol::facts::{Failure as VoteFailure, SkipReason, VoteState};
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};
use groundswell_units::formatting::truncated_list;

use crate::describe::{describe_stop_reason, describe_vote};
use crate::{NODES_SHOWN, Wording, measured};

/// Describes how close the jury is to opening more ranks, or to stopping.
pub(super) fn describe_ballots(rollout: &RolloutStatus, wording: &Wording) -> String {
    let next = rollout.proposed.into_iter().chain([rollout.allowed]).find(|number| *number > rollout.open);
    let quorum = rollout.quorum.quorum;
    let mut text = match next {
        None => format!("{quorum} of {} voters must agree to open more.", rollout.quorum.jurors),
        Some(next) => {
            let agree = rollout.ballots.iter().filter(|ballot| ballot.open >= next).count();
            let what = if next > rollout.members {
                "say that it is done".to_owned()
            } else {
                format!("have opened {next}")
            };
            format!("{agree} of the {quorum} voters needed {what}.")
        }
    };

    let mut stops = Vec::new();
    for ballot in &rollout.ballots {
        if let Some(reason) = ballot.stop {
            stops.push(format!("{} ({})", wording.machine(&ballot.juror), describe_stop_reason(reason)));
        }
    }
    if !stops.is_empty() {
        text.push_str(&format!(
            " {} of the {} needed say stop: {}.",
            stops.len(),
            rollout.quorum.faulty + 1,
            truncated_list(&stops, NODES_SHOWN)
        ));
    }
    text
}

/// Groups the open nodes by vote.
pub(super) fn describe_votes(rollout: &RolloutStatus, wording: &Wording) -> Option<String> {
    let mut groups: BTreeMap<(u8, &str), Vec<String>> = BTreeMap::new();
    for vote in rollout.votes.iter().filter(|vote| vote.rank < rollout.open) {
        let text = vote.state.map_or("without a vote", describe_vote);
        groups.entry((sort_key(vote.state), text)).or_default().push(voter(rollout, vote, wording));
    }
    if groups.is_empty() {
        return None;
    }
    let groups: Vec<String> = groups
        .into_iter()
        .map(|((_, text), nodes)| format!("{} {text}: {}", nodes.len(), truncated_list(&nodes, NODES_SHOWN)))
        .collect();
    Some(format!("Votes of the open machines: {}.", groups.join("; ")))
}

/// Sorts the most important votes first.
fn sort_key(state: Option<VoteState>) -> u8 {
    match state {
        Some(VoteState::Failed(VoteFailure::Recovered)) => 0,
        Some(VoteState::Failed(_)) => 1,
        Some(VoteState::Healthy) => 2,
        Some(VoteState::Trying) => 3,
        Some(VoteState::Staged) => 4,
        Some(VoteState::Skip(_)) => 5,
        None => 6,
    }
}

fn voter(rollout: &RolloutStatus, vote: &VoteStatus, wording: &Wording) -> String {
    let note = match vote.state {
        Some(VoteState::Failed(_) | VoteState::Skip(SkipReason::NoSpace)) => vote.note.clone(),
        _ => measured::concern_of(rollout, vote).unwrap_or_default(),
    };
    if note.is_empty() {
        wording.machine(&vote.node)
    } else {
        format!("{} ({note})", wording.machine(&vote.node))
    }
}
