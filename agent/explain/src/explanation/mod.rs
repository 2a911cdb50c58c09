//! Explains a rollout's state in sentences, as a pure function of the node's status.
//!
//! The order is fixed: progress, this node's part, what it waits for, ballots, measurements and votes, what would stop
//! it, and what an operator can do.

mod advice;
mod causes;
mod holds;
mod votes;

use groundswell_api::jury;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status, WaitReason};
use groundswell_release::audiences;
use groundswell_release::rollback::is_rollback_note;
use groundswell_units::formatting::{count, seconds, span, truncated_list};

use self::holds::explain_hold;
use self::votes::{describe_ballots, describe_votes};
use crate::describe::gates::current_ring;
use crate::describe::{
    describe_stage, has_brief_trial, is_planned_wait, name_with_sequence, open_count, release_name,
};
use crate::gates::{Gates, Reason};
use crate::stops;
use crate::{Wording, describe_error, measured, watch};

/// Explains `rollout` as this node sees it, one topic per line.
pub fn explain(status: &Status, rollout: &RolloutStatus) -> String {
    explain_with(status, rollout, &Wording::of(status))
}

/// Does the same as [`explain`], with the caller's names of machines and time zone.
pub fn explain_with(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    compose(status, rollout, wording, Some(describe_this_node(status, rollout)))
}

/// Does the same as [`explain`], without the line on this node's rank and stage.
pub fn explain_without_own_stage(status: &Status, rollout: &RolloutStatus) -> String {
    compose(status, rollout, &Wording::of(status), None)
}

fn compose(status: &Status, rollout: &RolloutStatus, wording: &Wording, own_stage: Option<String>) -> String {
    let gates = Gates { status, rollout, wording };
    let is_device = status.check_in.is_some();
    let is_live = rollout.ending.is_none();

    let mut lines = vec![headline(status, rollout)];
    if is_device && is_live {
        lines.extend(local_lines(&gates, own_stage));
        return lines.join("\n");
    }
    lines.extend(describe_audience(status, rollout));
    lines.extend(local_lines(&gates, own_stage));
    if is_live && jury::lacks_votes(status, rollout) {
        lines.push(describe_missing_votes(rollout, wording));
        return lines.join("\n");
    }

    let reason = if is_live { gates.reason() } else { None };
    if is_live {
        lines.push(explain_wait(&gates, reason.as_ref()));
    }
    lines.extend(gates.device_lines());
    lines.extend(gates.background(reason.as_ref()));
    lines.extend(causes::requirements(status, rollout));

    lines.extend(measured::findings(rollout, wording));
    // A device gets no votes of others.
    if !is_device {
        lines.extend(describe_votes(rollout, wording));
    }
    lines.extend(measured::unwatched(rollout));
    lines.extend(watch::sentences(status, rollout, wording));

    match rollout.ending {
        None => lines.extend(outlook(&gates, reason.as_ref())),
        Some(ending) => lines.push(advice::after_ending(status, rollout, ending, wording)),
    }
    lines.join("\n")
}

/// Says in two sentences what holds a live rollout, and what an operator can do about it.
pub fn explain_hold_with_advice(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    format!("{} {}", explain_hold(status, rollout, wording), Gates { status, rollout, wording }.advice(None))
}

/// Returns the first line of the explanation: how far the rollout has got, or how it ended.
pub fn headline(status: &Status, rollout: &RolloutStatus) -> String {
    if rollout.ending.is_some() {
        describe_ending(rollout)
    } else if status.check_in.is_some() {
        format!("{} is under way; only an always-on member knows how far.", name_with_sequence(rollout))
    } else {
        describe_progress(rollout)
    }
}

fn describe_missing_votes(rollout: &RolloutStatus, wording: &Wording) -> String {
    let jurors: Vec<_> = rollout.ballots.iter().map(|ballot| ballot.juror).collect();
    format!(
        "Only its voters know its votes and what it waits for, and none has told this machine. Try again, or ask one \
         with --agent: {}.",
        wording.machines(&jurors)
    )
}

/// Describes this node's part in the rollout.
fn local_lines(gates: &Gates<'_>, own_stage: Option<String>) -> Vec<String> {
    let mut lines = Vec::from_iter(own_stage);
    lines.extend(gates.own_wait());
    if let Some(error) = &gates.rollout.local_error {
        lines.push(format!("It {}", describe_error(error)));
    }
    lines
}

/// Says what a live rollout waits for, and where the jury stands.
fn explain_wait(gates: &Gates<'_>, reason: Option<&Reason>) -> String {
    let Gates { status, rollout, wording } = gates;
    let ballots = describe_ballots(rollout, wording);
    let has_stop_ballot = rollout.ballots.iter().any(|ballot| ballot.stop.is_some());
    match reason {
        Some(reason) if has_stop_ballot => format!("{} {ballots}", reason.sentence),
        Some(reason) => reason.sentence.clone(),
        None => format!("{} {ballots}", explain_hold(status, rollout, wording)),
    }
}

/// Says what else delays a live rollout, what would stop it, and what an operator can do.
fn outlook(gates: &Gates<'_>, reason: Option<&Reason>) -> Vec<String> {
    let Gates { status, rollout, wording } = gates;
    let mut lines = Vec::new();
    if rollout.awaits_migration() {
        let line = "No machine switches before its migration has finished; `swell component list` shows it on the \
            one that runs it.";
        lines.push(line.to_owned());
    }
    if reason.is_none() {
        lines.extend(causes::not_begun(status, rollout, wording));
    }
    lines.extend(causes::doubt(rollout));
    lines.extend(causes::describe_shutdowns(rollout));
    lines.push(describe_stop_conditions(rollout));
    lines.push(gates.advice(reason));
    lines
}

/// Says whom it is for, and what the component's other audiences have, since its name alone finds only one of them.
fn describe_audience(status: &Status, rollout: &RolloutStatus) -> Option<String> {
    let same_component: Vec<_> =
        status.rollouts.iter().filter(|other| other.component == rollout.component).collect();
    let mut others = Vec::new();
    for other in audiences::meant_by_component(&same_component) {
        if other.select != rollout.select {
            let audience = audiences::describe(&other.select);
            others.push(format!("{} ({}) for {audience}", release_name(other), other.rollout.0.short()));
        }
    }
    if others.is_empty() && audiences::as_named(status, &rollout.select).is_everybody() {
        return None;
    }

    let mut text = format!("It is for {}.", audiences::describe(&rollout.select));
    if !others.is_empty() {
        text += &format!(" There is also {}.", truncated_list(&others, 4));
    }
    Some(text)
}

fn describe_ending(rollout: &RolloutStatus) -> String {
    let name = name_with_sequence(rollout);
    let members = count(rollout.members, "member");
    match rollout.ending {
        Some(Ending::Stopped) if rollout.is_recalled => {
            format!("{name} was {}: {}.", watch::RECALLED, stops::cause_of_recall(&rollout.votes))
        }
        Some(Ending::Stopped) => format!(
            "{name} was stopped with {} of {members} open: {}.",
            open_count(rollout),
            stops::reason(rollout).unwrap_or("the reason is not known on this machine")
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
            if rollout.component.is_os() {
                return format!("{name} is done: all of its {members} were opened.{left_out}");
            }
            format!(
                "{name} is done: all of its {members} were opened, and machines keep it as the version to roll back \
                 to.{left_out}"
            )
        }
    }
}

/// Returns the wave of a rank, counted from 1. Ranks beyond the last target belong to the last wave.
fn wave_of(rollout: &RolloutStatus, rank: u32) -> usize {
    let before = rollout.targets.iter().take_while(|target| **target <= rank).count();
    (before + 1).min(rollout.targets.len().max(1))
}

fn describe_progress(rollout: &RolloutStatus) -> String {
    let name = name_with_sequence(rollout);
    let waves = count(rollout.targets.len() as u64, "wave");
    let members = count(rollout.members, "member");
    match open_count(rollout).checked_sub(1) {
        None => format!("{name} has not begun: none of its {members} is open, and there will be {waves}."),
        Some(last) => format!(
            "{name} is in {}wave {} of {}: {} of {members} open.",
            current_ring(rollout).map(|ring| format!("environment {}, ", ring.plan.name)).unwrap_or_default(),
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
    let others: Vec<String> = others.map(release_name).collect();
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
            return "It leaves this machine out, whose agent was too old when it was built: the machine takes it once it is done."
                .to_owned();
        }
        if rollout.ending == Some(Ending::Done) && rollout.my_stage != Stage::NotMine {
            let stage = describe_own_stage(rollout);
            return format!("This machine was enrolled later, and takes it outside the waves: {stage}.");
        }
        return "This machine is not among its members.".to_owned();
    };
    if status.check_in.is_some() {
        let waits = matches!(rollout.my_stage, Stage::Known | Stage::Staged)
            && rollout.ending != Some(Ending::Stopped);
        let turn = if waits { "; it begins when its hub has room" } else { "" };
        return format!("On this device: {}{turn}.", describe_own_stage(rollout));
    }
    let wave = wave_of(rollout, rank);
    let target = wave.checked_sub(1).and_then(|index| rollout.targets.get(index)).copied();
    let target = target.unwrap_or(rollout.members);
    let stage = describe_own_stage(rollout);
    let left = match (rollout.my_stage, rollout.trial_left_ms) {
        _ if has_brief_trial(rollout) => ", a brief one after the canary's".to_owned(),
        (Stage::Trial, Some(ms)) => format!(", {} left", span(ms)),
        _ => String::new(),
    };
    let turn = match rollout.ending {
        _ if rank < rollout.open => "open",
        None => "not open yet",
        Some(_) => "never opened",
    };
    let reach = count(target, "machine");
    format!("This machine has rank {rank} in wave {wave} ({reach} open by then): {turn}, {stage}{left}.")
}

fn describe_stop_conditions(rollout: &RolloutStatus) -> String {
    if is_rollback_note(&rollout.note) {
        return "It is a rollback: no timer stops it, and once a machine has gone back, only an operator can.".to_owned();
    }
    let tally = &rollout.tally;
    let hold_text = match rollout.hold_left_ms {
        Some(ms) if !rollout.paused && rollout.hold != Hold::BudgetUsedUp && !is_planned_wait(rollout) => {
            format!("no progress for {} more", span(ms))
        }
        _ => format!("no progress for {} (this timer is paused)", seconds(rollout.plan.hold_s)),
    };
    format!(
        "It would be stopped by {} ({} now), {}by {hold_text}, by {} saying so, or by an operator.",
        count(tally.stop_at, "bad machine"),
        tally.bad,
        measured::stop_condition(rollout),
        count(rollout.quorum.faulty + 1, "voter")
    )
}

fn describe_own_stage(rollout: &RolloutStatus) -> &'static str {
    let has_given_up = matches!(rollout.my_stage, Stage::Reverting | Stage::Reverted | Stage::Stuck);
    if has_given_up && rollout.component.is_os() {
        return "stopped, with what it has installed";
    }
    describe_stage(rollout.my_stage)
}
