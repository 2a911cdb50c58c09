//! Explains a rollout's state in sentences, as a pure function of the node's status. The command line, the console,
//! the web page and notifications all take their words from here.
//!
//! The order is fixed: progress, this node's part, what it waits for, ballots, measurements and votes, what would stop
//! it, and what an operator can do.

mod advice;
mod approval;
pub mod behind;
mod causes;
pub mod commands;
pub mod describe;
pub mod devices;
pub mod gates;
pub mod health;
mod measured;
pub mod member_health;
pub mod past;
pub mod replicas;
pub mod rings;
pub mod rules;
mod wording;

use std::collections::BTreeMap;

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::{Failure as VoteFailure, SkipReason, VoteState};
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{LocalError, RolloutStatus, Status, VoteStatus, WaitReason};
use groundswell_release::audiences;

pub use approval::approval_question;
pub use approval::{evidence, remaining};
use gates::Gates;
pub use measured::lacks_comparison;
pub use wording::{Wording, unpin_command};

use groundswell_api::messages::{MissingView, TransferView};
use groundswell_units::formatting::{bytes, count, seconds, span, truncated_list};

use crate::describe::gates::{current_ring, pins_of};
use crate::describe::{describe_stage, describe_stop_reason, describe_vote, is_planned_wait};

/// Nodes named in one sentence.
const NODES_SHOWN: usize = 6;

/// Explains `rollout` as this node sees it, one topic per line.
pub fn explain(status: &Status, rollout: &RolloutStatus) -> String {
    explain_with(status, rollout, &Wording::of(status))
}

pub fn explain_with(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    let gates = Gates { status, rollout, wording };
    if status.check_in.is_some() && rollout.ending.is_none() {
        let start = format!("{} is under way; only an always-on member knows how far.", name(rollout));
        let errors = rollout.local_error.iter().map(|error| format!("It {}", describe_error(error)));
        return Vec::from_iter(
            [start, describe_this_node(status, rollout)].into_iter().chain(gates.own_wait()).chain(errors),
        )
        .join("\n");
    }
    let reason = gates.reason().filter(|_| rollout.ending.is_none());
    let mut lines =
        vec![if rollout.ending.is_some() { describe_ending(rollout) } else { describe_progress(rollout) }];
    lines.extend(describe_audience(status, rollout));
    lines.push(describe_this_node(status, rollout));
    lines.extend(gates.own_wait());
    lines.extend(rollout.local_error.iter().map(|error| format!("It {}", describe_error(error))));
    match &reason {
        Some(reason) if rollout.ballots.iter().all(|ballot| ballot.stop.is_none()) => {
            lines.push(reason.sentence.clone());
        }
        Some(reason) => lines.push(format!("{} {}", reason.sentence, describe_ballots(rollout, wording))),
        None if rollout.ending.is_some() => {}
        None => lines.push(format!(
            "{} {}",
            describe_hold(status, rollout, wording),
            describe_ballots(rollout, wording)
        )),
    }
    lines.extend(gates.device_lines());
    lines.extend(gates.background(reason.as_ref()));
    lines.extend(causes::requirements(status, rollout));
    lines.extend(measured::findings(rollout, wording));
    // A device gets no votes of others.
    lines.extend(describe_votes(rollout, wording).filter(|_| status.check_in.is_none()));
    lines.extend(measured::unwatched(rollout));
    if rollout.ending.is_some() {
        lines.push(advice_after_ending(status, rollout));
    } else {
        lines.extend(rollout.awaits_migration().then(|| {
            "No machine switches before its migration has ended; `swell component list` shows it on the one that runs it.".to_owned()
        }));
        lines.extend(causes::not_begun(status, rollout, wording).filter(|_| reason.is_none()));
        lines.extend(causes::doubt(rollout));
        lines.extend(causes::shut_down(rollout));
        lines.extend([describe_stop_conditions(rollout), gates.advice(reason.as_ref())]);
    }
    lines.join("\n")
}

/// Whom it is for, and what the component's other audiences have, since its name alone finds only one of them.
fn describe_audience(status: &Status, rollout: &RolloutStatus) -> Option<String> {
    let all: Vec<_> = status.rollouts.iter().filter(|one| one.component == rollout.component).collect();
    let others = audiences::meant_by_component(&all).into_iter().filter(|one| one.select != rollout.select);
    let others: Vec<String> = others
        .map(|one| {
            format!(
                "{} {} ({}) for {}",
                one.component,
                one.version,
                one.rollout.0.short(),
                audiences::describe(&one.select)
            )
        })
        .collect();
    let own = format!("It is for {}.", audiences::describe(&rollout.select));
    match others.is_empty() {
        true => (!rollout.select.is_everybody()).then_some(own),
        false => Some(format!("{own} There is also {}.", truncated_list(&others, 4))),
    }
}

/// A sentence about wrong clocks, if there are any.
pub fn clock_warning(status: &Status) -> Option<String> {
    gates::wrong_clocks(status, &Wording::of(status)).map(|clocks| format!("Wrong clocks: {clocks}."))
}

/// Describes a local error and its retry. The caller prepends the subject.
pub fn describe_error(error: &LocalError) -> String {
    let next = match error.retry_in_ms {
        None => "not retried".to_owned(),
        Some(0) => "being retried now".to_owned(),
        Some(ms) => format!("retried in {}", span(ms)),
    };
    format!("could not be installed here: {}. It is {next}.", error.what.trim_end_matches('.'))
}

/// Lists the pieces that no reachable peer has, one line per blob.
pub fn missing_lines(transfer: &TransferView) -> Vec<String> {
    let line = |missing: &MissingView| {
        let shortage = &missing.shortage;
        format!(
            "blob {}: no peer that answers has the pieces {} ({} of {}, {}), for {}",
            missing.blob.short(),
            shortage.describe(),
            shortage.pieces,
            shortage.of,
            bytes(shortage.bytes),
            span(shortage.lasts_ms)
        )
    };
    let mut lines: Vec<String> = transfer.missing.iter().map(line).collect();
    let more = (transfer.missing_blobs as usize).saturating_sub(lines.len());
    if more > 0 {
        lines.push(format!("and of {more} more blobs"));
    }
    lines
}

fn name(rollout: &RolloutStatus) -> String {
    format!("{} {} (sequence {})", rollout.component, rollout.version, rollout.order.sequence)
}

/// Number of open ranks. `rollout.open` exceeds the member count once the rollout is done.
fn open_count(rollout: &RolloutStatus) -> u32 {
    rollout.open.min(rollout.members)
}

fn describe_ending(rollout: &RolloutStatus) -> String {
    let name = name(rollout);
    let members = count(rollout.members, "member");
    match rollout.ending {
        Some(Ending::Stopped) => format!(
            "{name} was stopped with {} of {members} open: {}.",
            open_count(rollout),
            rollout.stopped_why.as_deref().unwrap_or("the reason is not known on this node")
        ),
        Some(Ending::Superseded) => {
            format!(
                "{name} was superseded by a later release with {} of {members} open.",
                open_count(rollout)
            )
        }
        _ => {
            let left_out = match rollout.left_out.len() as u64 {
                0 => String::new(),
                others => format!(
                    " It leaves out {}, whose agents are older than {}.",
                    count(others, "other member"),
                    rollout.needs_agent
                ),
            };
            format!(
                "{name} is done: all of its {members} were opened, and nodes keep it as the version to go back to.{left_out}"
            )
        }
    }
}

/// The 1-based wave of a rank. Ranks beyond the last target belong to the last wave.
fn wave_of(rollout: &RolloutStatus, rank: u32) -> usize {
    let before = rollout.targets.iter().take_while(|target| **target <= rank).count();
    (before + 1).min(rollout.targets.len().max(1))
}

fn describe_progress(rollout: &RolloutStatus) -> String {
    let name = name(rollout);
    let waves = count(rollout.targets.len() as u64, "wave");
    let members = count(rollout.members, "member");
    match open_count(rollout).checked_sub(1) {
        None => format!("{name} has not begun: none of its {members} is open, and there will be {waves}."),
        Some(last) => format!(
            "{name} is in {}wave {} of {}: {} of {members} open.",
            current_ring(rollout).map(|ring| format!("ring {}, ", ring.plan.name)).unwrap_or_default(),
            wave_of(rollout, last),
            rollout.targets.len(),
            open_count(rollout)
        ),
    }
}

fn describe_this_node(status: &Status, rollout: &RolloutStatus) -> String {
    let rank = describe_own_rank(status, rollout);
    let Some(wait) = &rollout.trial_wait else { return rank };
    let others = status.rollouts.iter().filter(|other| wait.rollouts.contains(&other.rollout));
    let others: Vec<String> = others.map(|other| format!("{} {}", other.component, other.version)).collect();
    let why = match wait.reason {
        WaitReason::SameComponent => "it is of the same component",
        WaitReason::Dependency => "one of the two requires the other",
        WaitReason::Kernel => "a kernel is tried alone",
        WaitReason::Agent => "an agent is tried alone",
        WaitReason::Limit => "`trials_at_once` in agent.toml allows no more",
    };
    format!("{rank} It waits here for the trial of {}: {why}.", others.join(" or "))
}

fn describe_own_rank(status: &Status, rollout: &RolloutStatus) -> String {
    let Some(rank) = rollout.my_rank else {
        if rollout.left_out.contains(&status.node) {
            return "It leaves this node out, whose agent was too old when it was built: the node takes it once it is done."
                .to_owned();
        }
        if rollout.ending == Some(Ending::Done) && rollout.my_stage != Stage::NotMine {
            let stage = describe_stage(rollout.my_stage);
            return format!("This node was enrolled later, and takes it outside the waves: {stage}.");
        }
        return "This node is not among its members.".to_owned();
    };
    if status.check_in.is_some() {
        let waits = matches!(rollout.my_stage, Stage::Known | Stage::Staged)
            && rollout.ending != Some(Ending::Stopped);
        let turn = if waits { "; it begins when its hub has room" } else { "" };
        return format!("On this device: {}{turn}.", describe_stage(rollout.my_stage));
    }
    let wave = wave_of(rollout, rank);
    let target = wave.checked_sub(1).and_then(|index| rollout.targets.get(index)).copied();
    let target = target.unwrap_or(rollout.members);
    let stage = describe_stage(rollout.my_stage);
    let left = match (rollout.my_stage, rollout.trial_left_ms) {
        (Stage::Trial, Some(ms)) => format!(", {} left", span(ms)),
        _ => String::new(),
    };
    let turn = match rollout.ending {
        _ if rank < rollout.open => "open",
        None => "not open yet",
        Some(_) => "never opened",
    };
    let reach = count(target, "node");
    format!("This node has rank {rank} in wave {wave} ({reach} open by then): {turn}, {stage}{left}.")
}

/// Good nodes that this juror requires before it opens more.
fn good_needed(status: &Status, rollout: &RolloutStatus) -> u32 {
    let open = open_count(rollout);
    let lost = rollout.tally.lost;
    let end = current_ring(rollout).map_or(rollout.members, |ring| ring.end);
    if open >= end {
        return end.saturating_sub(lost).max(rollout.tally.earlier_good + 1);
    }
    // Those lost in earlier rings are not replaced.
    let skipped = rollout.tally.earlier_lost;
    let next =
        rollout.targets.iter().position(|target| target.saturating_sub(skipped).saturating_add(lost) > open);
    let by_target = match next {
        Some(index) if index > 0 => rollout.targets[index - 1].saturating_sub(skipped),
        _ => 0,
    };
    // While members are jurors, a step never puts more of them on trial than the quorum can spare.
    let spare = rollout.quorum.jurors.saturating_sub(rollout.quorum.quorum).max(1);
    let electors = status.members.iter().filter(|member| member.enrolment.elector).count();
    let is_juror = |vote: &VoteStatus| rollout.ballots.iter().any(|ballot| ballot.juror == vote.node);
    let all_electors_are_jurors = electors <= JURY_MAX && rollout.votes.iter().all(is_juror);
    let by_step =
        if all_electors_are_jurors { (open + 1).saturating_sub(lost).saturating_sub(spare) } else { 0 };
    by_target.max(by_step)
}

fn describe_hold(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    let tally = &rollout.tally;
    match rollout.hold {
        Hold::None => format!(
            "Nothing holds it: this juror allows {}.",
            describe_allowed(rollout)
        ),
        Hold::WaitingForHealth => format!(
            "It waits for health: {} open, {} good ({}), {} needed to go on.",
            open_count(rollout),
            tally.good,
            match rollout.plan.bake_s {
                0 => "healthy and heard from".to_owned(),
                bake => format!("healthy for the bake of {} and heard from", seconds(bake)),
            },
            good_needed(status, rollout)
        ),
        Hold::TooFewJurors => format!(
            "It is held because only {} of {} jurors can be heard and {} must agree: all timers are paused until more come back (silent: {}).",
            tally.fresh_jurors,
            rollout.quorum.jurors,
            rollout.quorum.quorum,
            silent_jurors(rollout, wording)
        ),
        Hold::Failures => format!(
            "It is held by failures: {} bad and {} doubtful of {} open nodes, and {} hold it ({} bad ones stop it).{}",
            tally.bad,
            tally.doubt,
            open_count(rollout),
            tally.hold_at,
            tally.stop_at,
            describe_zone_outage(rollout)
        ),
        Hold::Paused => {
            "An operator paused it: running trials continue, nothing more is opened, and the timer that stops a rollout without progress is paused.".to_owned()
        }
        Hold::Superseded => format!("It is held because {} is here; should that one stop, this one goes on.", superseding_name(status, rollout)),
        Hold::Bound => format!(
            "This juror opened another release of {} with sequence {} before and opens no second one of that sequence.",
            rollout.component, rollout.order.sequence
        ),
        Hold::Conflict => format!(
            "Two signed releases of {} have sequence {}: neither may go on, and a release key is misused or a release was built twice.",
            rollout.component, rollout.order.sequence
        ),
        Hold::SignersRevoked => format!(
            "Policy {}, the newest, no longer accepts enough of those who signed it.",
            status.policy
        ),
        Hold::OutsideLimits => format!(
            "Policy {}, the newest, limits what a release may do: {}.",
            status.policy,
            rollout.outside_limits.as_deref().unwrap_or("this one is outside")
        ),
        Hold::CensusOutdated => format!(
            "Census {} has been here for more than {}, and the release pins an older one: this juror no longer begins it.",
            status.census,
            seconds(rollout.plan.hold_s)
        ),
        Hold::Expired => "It has expired on this juror's clock, so this juror opens no more nodes.".to_owned(),
        Hold::SequenceTooFar => format!(
            "Its sequence {} is too far above the newest one that was done: a mistake, or a stolen release key.",
            rollout.order.sequence
        ),
        Hold::RequirementNotDone => {
            "It requires another component's release that is not done in this fleet yet.".to_owned()
        }
        Hold::Rule => measured::held_by_rule(rollout),
        Hold::Comparison => measured::held_by_comparison(rollout),
        Hold::NotKnown => measured::held_by_missing_values(rollout),
        Hold::BudgetUsedUp => measured::held_by_budget(rollout),
        Hold::WaitingForLeader => describe_leader_wait(status, rollout, wording),
        Hold::Ended => "It has ended.".to_owned(),
        // `Gates::reason` explains these, unless what held it has only just ended.
        Hold::Window | Hold::Pinned | Hold::Approval | Hold::Soak | Hold::Check | Hold::CheckFailed | Hold::NoGoodMachine | Hold::Bundle | Hold::Devices | Hold::DevicesMissing | Hold::DevicesFailed => {
            format!("At the last review: {}.", describe::describe_hold(rollout.hold))
        }
    }
}

fn describe_allowed(rollout: &RolloutStatus) -> String {
    if rollout.allowed > rollout.members {
        "it to be done".to_owned()
    } else {
        format!("{} open", count(rollout.allowed, "node"))
    }
}

fn describe_leader_wait(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    let silent = status
        .members
        .iter()
        .find(|member| member.enrolment.node == rollout.leader)
        .and_then(|member| member.silent_ms);
    let heard = match silent {
        _ if rollout.leader == status.node => "is this node".to_owned(),
        Some(ms) => format!("was heard {} ago", span(ms)),
        None => "has not been heard".to_owned(),
    };
    let proposed = match rollout.proposed {
        Some(number) => format!("has proposed {number}"),
        None => "has proposed nothing".to_owned(),
    };
    format!(
        "It waits for its leader: this juror allows {}, and {}, who leads term {}, {heard} and {proposed}; a leader that stays silent is replaced.",
        describe_allowed(rollout),
        wording.machine(&rollout.leader),
        rollout.term
    )
}

/// The release that supersedes this one, by name if it is known here.
fn superseding_name(status: &Status, rollout: &RolloutStatus) -> String {
    status
        .rollouts
        .iter()
        .filter(|other| audiences::follows(other, rollout))
        .filter(|other| other.ending != Some(Ending::Stopped))
        .max_by_key(|other| other.order)
        .map_or_else(|| "a later release".to_owned(), name)
}

fn describe_zone_outage(rollout: &RolloutStatus) -> String {
    match rollout.tally.zone_out {
        0 => String::new(),
        silent => format!(
            " {silent} of the doubtful fell silent together with most of their zone, which looks like an outage and stops nothing: it goes on when they are back."
        ),
    }
}

fn silent_jurors(rollout: &RolloutStatus, wording: &Wording) -> String {
    let silent: Vec<String> = rollout
        .ballots
        .iter()
        .filter(|ballot| !ballot.fresh)
        .map(|ballot| wording.machine(&ballot.juror))
        .collect();
    if silent.is_empty() { "none".to_owned() } else { truncated_list(&silent, NODES_SHOWN) }
}

/// Describes how close the jury is to opening more ranks, or to stopping.
fn describe_ballots(rollout: &RolloutStatus, wording: &Wording) -> String {
    let next = rollout.proposed.into_iter().chain([rollout.allowed]).find(|number| *number > rollout.open);
    let quorum = rollout.quorum.quorum;
    let mut text = match next {
        None => format!("{quorum} of {} jurors must agree to open more.", rollout.quorum.jurors),
        Some(next) => {
            let agree = rollout.ballots.iter().filter(|ballot| ballot.open >= next).count();
            let what = if next > rollout.members {
                "say that it is done".to_owned()
            } else {
                format!("have opened {next}")
            };
            format!("{agree} of the {quorum} jurors needed {what}.")
        }
    };
    let stops: Vec<String> = rollout
        .ballots
        .iter()
        .filter_map(|ballot| {
            ballot.stop.map(|reason| {
                format!("{} ({})", wording.machine(&ballot.juror), describe_stop_reason(reason))
            })
        })
        .collect();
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
fn describe_votes(rollout: &RolloutStatus, wording: &Wording) -> Option<String> {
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
    Some(format!("Votes of the open nodes: {}.", groups.join("; ")))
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

fn describe_stop_conditions(rollout: &RolloutStatus) -> String {
    let tally = &rollout.tally;
    let hold_text = match rollout.hold_left_ms {
        Some(ms) if !rollout.paused && rollout.hold != Hold::BudgetUsedUp && !is_planned_wait(rollout) => {
            format!("no progress for {} more", span(ms))
        }
        _ => format!("no progress for {} (this timer is paused)", seconds(rollout.plan.hold_s)),
    };
    format!(
        "It would be stopped by {} ({} now), {}by {hold_text}, by {} saying so, or by an operator.",
        count(tally.stop_at, "bad node"),
        tally.bad,
        measured::stop_condition(rollout),
        count(rollout.quorum.faulty + 1, "juror")
    )
}

fn advice_after_ending(status: &Status, rollout: &RolloutStatus) -> String {
    match rollout.ending {
        Some(Ending::Stopped) if rollout.my_stage == Stage::Stuck => {
            "This node keeps running it, since it has no version to go back to: release a fix with a higher sequence."
        }
        Some(Ending::Stopped) => {
            "Nodes on it go back to the version before, the failing ones at once; a fixed release with a higher sequence may follow."
        }
        Some(Ending::Superseded) => "Nodes go on to the later release.",
        _ if groundswell_api::promotion::are_devices_held(rollout) => "Devices that have it keep it.",
        _ if rollout.gates.my_wait.is_some() => "It is done in the fleet, and this node takes it when its wait ends.",
        _ if rollout.gates.lacks_news => {
            "This node takes it once silent nodes are back, or those that are gone are removed with `swell fleet retire`."
        }
        _ if !pins_of(status, rollout).is_empty() => "Pinned machines take it when their pins end.",
        _ if rollout.local_error.is_some() => {
            "This node does not run it yet: remove the cause of the error, and the next try installs it."
        }
        _ if !matches!(rollout.my_stage, Stage::NotMine | Stage::Skipped | Stage::Healthy | Stage::Confirmed) => {
            "It is done in the fleet, but has not passed a trial on this node: `swell status` shows what runs here."
        }
        _ => {
            return format!("Nothing is left to do; `swell rollback {}{}` goes back to an older version.", rollout.component, audiences::options(&rollout.select));
        }
    }
    .to_owned()
}

#[cfg(test)]
mod gate_tests;
#[cfg(test)]
mod tests;
