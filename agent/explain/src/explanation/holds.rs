//! Says what keeps this juror from opening more machines. [`crate::gates`] has the waits that a plan or a pin asks for.

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status, VoteStatus};
use groundswell_release::audiences;
use groundswell_units::formatting::{count, seconds, span, truncated_list};

use crate::describe::gates::current_ring;
use crate::describe::name_with_sequence;
use crate::describe::{self, open_count};
use crate::{NODES_SHOWN, Wording, measured};

pub(super) fn explain_hold(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    let tally = &rollout.tally;
    match rollout.hold {
        Hold::None => format!(
            "Nothing holds it: this machine allows {}.",
            describe_allowed(rollout)
        ),
        Hold::WaitingForHealth => format!(
            "It waits for health: {} open, {} good ({}), {} needed to go on.{}",
            open_count(rollout),
            tally.good,
            match rollout.plan.bake_s {
                0 => "healthy and heard from".to_owned(),
                _ if rollout.votes.iter().any(describe::is_brief) => "healthy for their bake and heard from".to_owned(),
                bake => format!("healthy for the bake of {} and heard from", seconds(bake)),
            },
            good_needed(status, rollout),
            match tally.erring {
                0 => String::new(),
                erring => format!(" It does not finish while trials are finding errors, now on {}.", count(erring, "machine")),
            }
        ),
        Hold::TooFewJurors => format!(
            "It is held because only {} of {} voters can be heard and {} must agree: all timers are paused until \
             more come back (silent: {}).",
            tally.fresh_jurors,
            rollout.quorum.jurors,
            rollout.quorum.quorum,
            silent_jurors(rollout, wording)
        ),
        Hold::Failures => format!(
            "It is held by failures: {} bad and {} doubtful of {} open machines, and {} hold it ({} bad ones stop it).{}",
            tally.bad,
            tally.doubt,
            open_count(rollout),
            tally.hold_at,
            tally.stop_at,
            describe_zone_outage(rollout)
        ),
        Hold::Unrefuted => describe_unrefuted(rollout, wording),
        Hold::Paused => {
            "An operator paused it: running trials continue, nothing more is opened, and the timer that stops a rollout without progress is paused.".to_owned()
        }
        Hold::Superseded => format!("It is held because {} is here; should that one stop, this one continues.", superseding_name(status, rollout)),
        Hold::Bound => format!(
            "This machine opened another release of {} with sequence {} before and opens no second one of that sequence.",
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
            "Version {} of the member list has been here for more than {}, and the release pins an older one: this \
             machine no longer begins it.",
            status.census,
            seconds(rollout.plan.hold_s)
        ),
        Hold::Expired => "It has expired on this machine's clock, so this machine opens no more machines.".to_owned(),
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
        Hold::Ended => "It has finished.".to_owned(),
        // `Gates::reason` explains these, unless what held it has only just ended.
        Hold::Window | Hold::Pinned | Hold::Approval | Hold::Soak | Hold::Check | Hold::CheckFailed
        | Hold::NoGoodMachine | Hold::Bundle | Hold::Devices | Hold::DevicesMissing | Hold::DevicesFailed => {
            format!("At the last review: {}.", describe::describe_hold(rollout.hold))
        }
    }
}

fn describe_unrefuted(rollout: &RolloutStatus, wording: &Wording) -> String {
    let failed = rollout.votes.iter().filter(|vote| matches!(vote.state, Some(VoteState::Failed(_))));
    let failed: Vec<_> = failed.map(|vote| vote.node).collect();
    let machines = if failed.is_empty() { "a machine".to_owned() } else { wording.machines(&failed) };
    let others = match rollout.tally.requests {
        0 => "no other machine has served a request with it".to_owned(),
        served => format!("the others have served only {} with it", count(served, "request")),
    };
    format!("It is held because it failed on {machines}, which has clients, and {others}.")
}

/// Returns how many good nodes this juror requires before it opens more.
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
    let is_drawn = electors > JURY_MAX && rollout.quorum.jurors as usize >= JURY_MAX;
    let is_juror = |vote: &VoteStatus| rollout.ballots.iter().any(|ballot| ballot.juror == vote.node);
    let all_electors_are_jurors = !is_drawn && rollout.votes.iter().all(is_juror);
    let by_step =
        if all_electors_are_jurors { (open + 1).saturating_sub(lost).saturating_sub(spare) } else { 0 };
    by_target.max(by_step)
}

fn describe_allowed(rollout: &RolloutStatus) -> String {
    if rollout.allowed > rollout.members {
        "it to be done".to_owned()
    } else {
        format!("{} open", count(rollout.allowed, "machine"))
    }
}

fn describe_leader_wait(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    let silent = status
        .members
        .iter()
        .find(|member| member.enrolment.node == rollout.leader)
        .and_then(|member| member.silent_ms);
    let heard = match silent {
        _ if rollout.leader == status.node => "is this machine".to_owned(),
        Some(ms) => format!("was heard {} ago", span(ms)),
        None => "has not been heard".to_owned(),
    };
    let proposed = match rollout.proposed {
        Some(number) => format!("has proposed {number}"),
        None => "has proposed nothing".to_owned(),
    };
    format!(
        "It waits for its leader: this machine allows {}, and {}, who leads term {}, {heard} and {proposed}; a leader that stays silent is replaced.",
        describe_allowed(rollout),
        wording.machine(&rollout.leader),
        rollout.term
    )
}

/// Names the release that supersedes this one, if it is known here.
fn superseding_name(status: &Status, rollout: &RolloutStatus) -> String {
    status
        .rollouts
        .iter()
        .filter(|other| audiences::follows(other, rollout))
        .filter(|other| other.ending != Some(Ending::Stopped))
        .max_by_key(|other| other.order)
        .map_or_else(|| "a later release".to_owned(), name_with_sequence)
}

fn describe_zone_outage(rollout: &RolloutStatus) -> String {
    match rollout.tally.zone_out {
        0 => String::new(),
        silent => format!(
            " {silent} of the doubtful fell silent together with most of their zone, which looks like an outage \
             and stops nothing: it continues when they are back."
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
