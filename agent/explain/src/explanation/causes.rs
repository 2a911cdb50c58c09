//! Explains delays that the tally does not show: unmet requirements, trials not yet started, doubtful failures.
//!
//! The *tally* counts the nodes' votes on a rollout. A node's *rank* is its place in the rollout's order. The node is
//! *open*, and may begin its trial, once its rank is below `rollout.open`. Its *anchor* is the version that it last confirmed.

use groundswell_api::silence::is_silent;
use groundswell_protocol::bounds::ATTEMPTS_MAX;
use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RequirementStatus, RolloutStatus, Status, VoteStatus};
use groundswell_units::formatting::{count, seconds, truncated_list};

use crate::describe::{describe_ending, describe_hold, name_with_sequence};
use crate::stops;
use crate::{NODES_SHOWN, Wording};

/// An open node sends beacons every few seconds.
const OFF_AFTER_MS: u64 = 15_000;

/// Returns a line for each requirement that is not met, in the fleet or on this node.
pub(super) fn requirements(status: &Status, rollout: &RolloutStatus) -> Vec<String> {
    let waits_here = rollout.my_stage == Stage::Staged && rollout.ending != Some(Ending::Stopped);
    let line = |required: &RequirementStatus| {
        let RequirementStatus { component, min_sequence, done } = required;
        let state = if !done {
            state_in_fleet(status, required)
        } else if waits_here && is_unconfirmed_here(status, required) {
            format!(
                "that is done, but not confirmed on this machine; see `swell rollout explain {component}`"
            )
        } else {
            return None;
        };
        Some(format!("It requires {component} with sequence {min_sequence} or higher: {state}."))
    };
    rollout.requires.iter().filter_map(line).collect()
}

fn is_unconfirmed_here(status: &Status, required: &RequirementStatus) -> bool {
    status.components.iter().filter(|here| here.component == required.component).any(|here| {
        here.installed.anchor.as_ref().is_none_or(|slot| slot.order.sequence < required.min_sequence)
    })
}

/// Describes the best release that could meet the requirement, preferring one in progress.
fn state_in_fleet(status: &Status, required: &RequirementStatus) -> String {
    let RequirementStatus { component, min_sequence, .. } = required;
    let rollout = status
        .rollouts
        .iter()
        .filter(|other| other.component == *component && other.order.sequence >= *min_sequence)
        .max_by_key(|other| (other.ending.is_none(), other.order));
    let past = status
        .ended
        .iter()
        .filter(|other| other.component == *component && other.order.sequence >= *min_sequence)
        .max_by_key(|other| other.order);
    let (release, ending, why) = match (rollout, past) {
        (Some(other), _) => match other.ending {
            None => {
                return format!(
                    "{} has not finished ({})",
                    name_with_sequence(other),
                    describe_hold(other.hold)
                );
            }
            Some(Ending::Done) if !other.select.is_everybody() => {
                let audience = groundswell_release::audiences::describe(&other.select);
                return format!(
                    "{} is done only for {audience}, so it must be released for these machines too",
                    name_with_sequence(other)
                );
            }
            Some(ending) => (name_with_sequence(other), ending, stops::reason(other)),
        },
        (None, Some(other)) => (format!("sequence {}", other.order.sequence), other.ending, None),
        (None, None) => return "no such release is known here".to_owned(),
    };
    let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
    format!("{release} was {}{why}, so a new release of {component} is needed", describe_ending(ending))
}

/// Names the other open nodes that have not begun. Their votes do not say why.
pub(super) fn not_begun(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> Option<String> {
    let waiting = rollout
        .votes
        .iter()
        .filter(|vote| vote.rank < rollout.open && vote.node != status.node)
        .filter(|vote| matches!(vote.state, None | Some(VoteState::Staged)));
    // Nodes that are deferred or pinned wait on purpose, and the tally shows them.
    let all_wait_on_purpose =
        waiting.clone().count() <= (rollout.tally.deferred + rollout.tally.pinned) as usize;
    if rollout.hold != Hold::WaitingForHealth || all_wait_on_purpose {
        return None;
    }
    let is_off = |vote: &&VoteStatus| {
        let member = status.members.iter().find(|member| member.enrolment.node == vote.node);
        member.is_some_and(|member| is_silent(status, member, OFF_AFTER_MS))
    };
    let (off, others): (Vec<_>, Vec<_>) = waiting.partition(is_off);
    let names = |votes: &[&VoteStatus]| {
        truncated_list(&votes.iter().map(|vote| wording.machine(&vote.node)).collect::<Vec<_>>(), NODES_SHOWN)
    };
    let id = rollout.rollout.0.short();

    let mut lines = Vec::new();
    if !off.is_empty() {
        let shortcut = if rollout.open < rollout.members {
            format!("`swell rollout promote {id}` opens the next wave now")
        } else {
            format!("`swell rollout promote {id} --to done` finishes it now, whatever the others' trials say")
        };
        lines.push(format!(
            "Open, and silent as if off: {}. It continues without such a machine at most {} after opening it; {shortcut}.",
            names(&off),
            seconds(rollout.plan.stage_s)
        ));
    }
    if !others.is_empty() {
        lines.push(format!(
            "No trial is known to have begun on {}: a machine may be off, still be fetching, measuring its old version, or \
             queued behind other trials (`trials_at_once`). Run `swell rollout explain {id}` on that machine.",
            names(&others)
        ));
    }
    Some(lines.join("\n"))
}

/// Says how many nodes were shut down while they tried the release, and what follows from that.
pub(super) fn describe_shutdowns(rollout: &RolloutStatus) -> Option<String> {
    let tally = &rollout.tally;
    if tally.left == 0 {
        return None;
    }
    let consequence = if tally.left > tally.good {
        "They are more than have proved it good, so it waits for them to come back if no others do."
    } else {
        "It continues without them."
    };
    let nodes = count(tally.left, "machine");
    Some(format!(
        "Shut down cleanly during the trial or bake, which does not count as a failure: {nodes}. {consequence}"
    ))
}

/// Explains why failures without a healthy old version do not stop the rollout.
pub(super) fn doubt(rollout: &RolloutStatus) -> Option<String> {
    if !rollout.votes.iter().any(|vote| vote.state == Some(VoteState::Failed(Failure::Doubt))) {
        return None;
    }
    Some(format!(
        "A failure is doubtful where there is no old version, as with a first release, or that fails too: \
         the machine may be the cause. Such a machine tries up to {ATTEMPTS_MAX} times and does not count as bad. \
         Where data may have changed, each try waits for `swell component start {} --machine NAME`. \
         If the release is at fault, run `swell rollout abort {}` and release a fix.",
        rollout.component,
        rollout.rollout.0.short()
    ))
}
