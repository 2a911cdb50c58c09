//! One rollout: why it is where it is, its waves and rings, charts, numbers and votes.

use groundswell_api::rollouts::next_unapproved;
use groundswell_api::rollouts::{RolloutRecord, describe_ring};
use groundswell_api::timeline::Step;
use groundswell_explain::describe::{
    describe_ending, describe_health_numbers, describe_signers, describe_stop_reason, describe_vote,
};
use groundswell_explain::{explain_with, past, rings, rules};
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};
use groundswell_units::formatting::{bytes, seconds};
use maud::{Markup, html};

use super::overview::state_badges;
use super::parts::{ROWS, Tone, badge, cell, figures, pager, sentence, shown, titled};
use super::{Address, Mode, Sections, View, charts, history};
use crate::signing::Order;

/// With its title. `None` if the agent knows nothing of it.
pub(super) fn sections(view: &View<'_>, address: &Address, steps: &[Step]) -> Option<(String, Sections)> {
    let snapshot = view.snapshot;
    let id = address.rollout(view.snapshot)?;
    let status = &snapshot.agent.node;
    let entries = snapshot.entries.iter().rev().filter(|entry| entry.rollout == Some(id));
    let entries = ("entries", history::entry_table(view, "Its latest history", entries));
    let Some(rollout) = status.rollouts.iter().find(|one| one.rollout == id) else {
        let record = snapshot.records.iter().find(|one| one.rollout == id)?;
        return Some((
            format!("{} {}", record.component, record.version),
            vec![("past", of_record(view, record)), entries],
        ));
    };
    let title = format!("{} {}", rollout.component, rollout.version);
    let heading = html! {
        h1 { (title) " " (state_badges(rollout)) }
        p.soft {
            "Rollout " (id.0.short()) ", sequence " (rollout.order.sequence) ", " (bytes(rollout.bytes))
            ", signed by " (describe_signers(&rollout.signed_by)) "."
            @if !rollout.note.is_empty() { " “" (rollout.note) "”" }
        }
        (charts::progress(rollout))
    };
    let explanation = html! {
        h2 { "Why it is where it is" }
        div.explanation { @for line in explain_with(status, rollout, view.wording).lines() { p { (sentence(line)) } } }
    };
    let rows = shown(address, rollout.votes.len());
    let ranks = if address.from.is_some() { rows.clone() } else { 0..rollout.votes.len() };
    let is_failed = |vote: &&VoteStatus| matches!(vote.state, Some(VoteState::Failed(_)));
    let failures =
        rollout.votes.iter().filter(is_failed).filter(|_| rollout.votes.len() > ROWS).take(ROWS / 4);
    let votes = html! {
        (votes(view, "First failures", failures, Some(rollout)))
        (votes(view, "Votes", rollout.votes[rows].iter(), Some(rollout)))
        (pager(view, address, "rollout", rollout.votes.len()))
    };
    let sections = vec![
        ("heading", heading),
        ("actions", actions(view, rollout)),
        ("explanation", explanation),
        ("waves", waves(view, rollout)),
        ("charts", charts::over_time(view, rollout, steps, ranks)),
        ("rules", measured(rollout)),
        ("votes", votes),
        ("jurors", jurors(view, rollout)),
        entries,
    ];
    Some((title, sections))
}

fn of_record(view: &View<'_>, record: &RolloutRecord) -> Markup {
    let state = record.ending.map_or("not known", describe_ending);
    html! {
        h1 { (record.component.as_str()) " " (record.version) " " (badge(Tone::of_state(state), state)) }
        p.soft { "Rollout " (record.rollout.0.short()) ", signed by " (describe_signers(&record.signed_by)) ". " (record.note) }
        div.explanation { @for line in past::explain(record, &view.wording.names).lines() { p { (sentence(line)) } } }
        (votes(view, "Votes that the history keeps", record.votes.iter(), None))
    }
}

fn actions(view: &View<'_>, rollout: &RolloutStatus) -> Markup {
    let flow = if rollout.paused { Order::Resume } else { Order::Pause };
    let orders = [
        Some(flow),
        next_unapproved(rollout).map(|_| Order::Approve),
        Some(Order::Promote),
        Some(Order::Abort),
    ];
    html! {
        @if rollout.ending.is_none() && view.mode >= Mode::Operator {
            nav.actions aria-label="Commands" {
                @for order in orders.into_iter().flatten() {
                    @let name = order.label().to_lowercase();
                    a.button.danger[order == Order::Abort] id=(name) href={ "sign?order=" (name) "&id=" (rollout.rollout.to_string()) } { (order.label()) "…" }
                }
            }
        } @else if rollout.ending.is_none() && view.mode == Mode::Reader {
            p.soft { "This page only shows. An operator can act on it with " code { "swell web" } "." }
        }
    }
}

fn waves(view: &View<'_>, rollout: &RolloutStatus) -> Markup {
    let tally = &rollout.tally;
    let plan = &rollout.plan;
    let starts = [0].into_iter().chain(rollout.targets.iter().copied());
    let waves = (1..).zip(starts.zip(&rollout.targets)).map(|(number, (first, end))| {
        let votes = rollout.votes.get(first as usize..*end as usize).unwrap_or_default();
        let with =
            |is: fn(VoteState) -> bool| cell(votes.iter().filter(|vote| vote.state.is_some_and(is)).count());
        [
            cell(format!("Wave {number}")),
            cell(format!(
                "{} of {}",
                rollout.open.min(*end).saturating_sub(first),
                end.saturating_sub(first)
            )),
            with(|state| state == VoteState::Trying),
            with(|state| state == VoteState::Healthy),
            with(|state| matches!(state, VoteState::Failed(_))),
        ]
    });
    let rings = rollout.gates.rings.iter().map(|ring| {
        let gate: Vec<String> =
            rings::soak(ring, view.wording).into_iter().chain(rings::check(ring, view.wording)).collect();
        let approval = if ring.approved {
            "approved"
        } else if ring.plan.approve {
            "needed"
        } else {
            "-"
        };
        [
            cell(&ring.plan.name),
            cell(describe_ring(ring)),
            cell(rings::votes(rollout, ring)),
            cell(approval),
            sentence(&gate.join("; ")),
        ]
    });
    let time = |time: u32| if time == 0 { "none".to_owned() } else { seconds(time) };
    html! {
        h2 { "Gate" }
        (figures([
            ("Good machines", tally.good.to_string()),
            ("Bad machines", format!("{} (stops at {})", tally.bad, tally.stop_at)),
            ("Jurors heard", format!("{} (needs {})", tally.fresh_jurors, rollout.quorum.quorum)),
            ("Trial, then bake", format!("{}, {}", time(plan.trial_s), time(plan.bake_s))),
        ]))
        (titled("Waves", &["Wave", "Open", "On trial", "Healthy", "Failed"], waves))
        (titled("Rings", &["Ring", "State", "Machines", "Approval", "Soak and check"], rings))
    }
}

fn measured(rollout: &RolloutStatus) -> Markup {
    let summary = rollout.measured.as_ref().filter(|summary| summary.is_counted_here);
    let rows = summary.into_iter().flat_map(|summary| &summary.rules).map(|one| {
        let group = |group| rules::group(group, one.rule.metric.unit());
        [
            one.rule.to_string(),
            one.rule.then.to_string(),
            group(&one.canaries),
            group(&one.controls),
            rules::state(one),
        ]
        .map(cell)
    });
    titled("Rules", &["Rule", "Then", "Canaries", "Controls", "State"], rows)
}

fn votes<'a>(
    view: &View<'_>,
    title: &str,
    votes: impl Iterator<Item = &'a VoteStatus>,
    rollout: Option<&RolloutStatus>,
) -> Markup {
    let rules =
        rollout.and_then(|rollout| rollout.measured.as_ref()).map_or(&[][..], |summary| &summary.rules);
    let row = |vote: &VoteStatus| {
        let tone = match vote.state {
            Some(VoteState::Healthy) => Tone::Good,
            Some(VoteState::Failed(_)) => Tone::Bad,
            Some(VoteState::Trying) => Tone::Warn,
            _ => Tone::Plain,
        };
        let mut numbers = vec![describe_health_numbers(&vote.numbers)];
        for one in rules {
            let value = one
                .canaries
                .machines
                .iter()
                .chain(&one.controls.machines)
                .find(|(rank, _)| *rank == vote.rank);
            let value = value
                .map(|(_, value)| format!("{} {}", one.rule.metric, amount(*value, one.rule.metric.unit())));
            numbers.extend(value.filter(|value| !numbers.contains(value)));
        }
        numbers.retain(|text| !text.is_empty());
        [
            cell(view.wording.machine(&vote.node)),
            html! { (vote.rank) @if rollout.is_some_and(|rollout| vote.rank < rollout.open) { ", open" } },
            html! { @if let Some(state) = vote.state { (badge(tone, describe_vote(state))) } @else { "-" } },
            cell(numbers.join("; ")),
            cell(&vote.note),
        ]
    };
    titled(title, &["Machine", "Rank", "Vote", "Numbers", "Note"], votes.map(row))
}

fn jurors(view: &View<'_>, rollout: &RolloutStatus) -> Markup {
    let rows = rollout.ballots.iter().map(|ballot| {
        [
            html! { (view.wording.machine(&ballot.juror)) @if ballot.juror == rollout.leader { " " (badge(Tone::Plain, "leads")) } },
            cell(if ballot.fresh { "fresh" } else { "silent" }),
            cell(ballot.open.min(rollout.members)),
            cell(ballot.stop.map_or("-", describe_stop_reason)),
        ]
    });
    titled("Jurors", &["Juror", "Heard", "Opens", "Says stop"], rows)
}
