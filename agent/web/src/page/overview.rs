//! The first page: what needs attention, the components, the rollouts, and the fleet by zone and ring.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::maintenance::Resource;
use groundswell_explain::describe::gates::marks;
use groundswell_explain::describe::{describe_rollout_state, describe_waiting, needs_operator};
use groundswell_explain::devices::{machines_reached, own_lines, summary};
use groundswell_explain::health::attention::only_behind;
use groundswell_explain::health::components::{coverage, rows};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_explain::health::silences;
use groundswell_explain::past::release_names;
use groundswell_explain::{behind, clock_warning, explain_with, missing_lines, replicas};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{BehindStatus, RolloutStatus, Signing};
use groundswell_release::audiences;
use groundswell_units::formatting::{bytes, count, when};
use maud::{Markup, html};

use super::attention::{Health, buttons, items, row_table};
use super::machines::is_silent;
use super::parts::{ROWS, Tone, badge, cell, notice, sentence, table, titled};
use super::{Address, Mode, Sections, View, charts, history};

/// Further live rollouts are rows of a table.
const CARDS_MAX: usize = 6;
const RINGS_MAX: usize = 12;

pub(super) fn sections(view: &View<'_>, health: &Health<'_>) -> Sections {
    let agent = &view.snapshot.agent;
    let status = &view.snapshot.agent.node;
    let name = if status.fleet_name.is_empty() { "Not in a fleet yet" } else { &status.fleet_name };
    let heading = html! {
        h1 { (name) }
        p.soft {
            (count(status.members.len() as u64, "machine")) ", as " (view.machine_link(&status.node)) " sees them."
            @if status.policy > 0 { " The policy expires " (when(status.policy_expires, view.wording.now)) "." }
        }
    };
    let rows = rows(agent, health.installations);
    vec![
        ("heading", heading),
        ("attention", attention(view, health)),
        ("components", html! { @if !rows.is_empty() { h2 { "Components" } (row_table(view, rows.iter())) } }),
        ("rollouts", rollouts(view)),
        ("devices", devices(view)),
        ("fleet", fleet(view)),
        ("transfers", transfers(view)),
        ("receivers", receivers(view)),
        ("recent", history::entries(view, "Latest history", 5)),
    ]
}

fn devices(view: &View<'_>) -> Markup {
    let status = &view.snapshot.agent.node;
    let own = status.check_in.iter().flat_map(|own| own_lines(own, view.wording)).map(|line| (line, false));
    let lines: Vec<(String, bool)> = own.chain(summary(status, view.wording)).collect();
    html! {
        @if !lines.is_empty() {
            h2 { "Devices" }
            ul { @for (line, is_warning) in &lines { li { @if *is_warning { (badge(Tone::Warn, "look")) " " } (sentence(line)) } } }
        }
    }
}

fn attention(view: &View<'_>, health: &Health<'_>) -> Markup {
    let agent = &view.snapshot.agent;
    let status = &view.snapshot.agent.node;
    let mut bad = agent.output_warnings();
    bad.extend(
        status
            .conflict
            .then(|| "two policies or censuses of one version are signed: a key is misused".to_owned()),
    );
    bad.extend(
        (status.signing == Signing::Cloned).then(|| "another machine uses this machine's key".to_owned()),
    );
    let mut warnings: Vec<String> = agent
        .maintenance
        .warnings
        .iter()
        .filter(|one| one.of != Resource::Disk)
        .map(|one| format!("{}; {}", one.what, one.todo))
        .collect();
    warnings.extend(agent.swarm.notices.iter().map(|one| format!("{}; {}", one.what, one.todo)));
    warnings.extend(
        status
            .needs_agent
            .iter()
            .map(|newer| format!("{} needs agent {}: this one takes no part", newer.name, newer.needs)),
    );
    warnings.extend(clock_warning(status));
    let placement = &status.placement;
    let lacks =
        |one: &BehindStatus| format!("Machine {} {}", view.wording.machine(&one.node), behind::describe(one));
    let others = only_behind(status, &health.items).into_iter().take(CARDS_MAX).map(lacks);
    let pins = status
        .pins
        .iter()
        .filter(|one| one.in_force)
        .map(|one| format!("Pinned: {}", view.wording.pin(&one.pin)))
        .chain(
            replicas::drained(placement).map(|(node, _)| format!("Drained: {}", view.wording.machine(&node))),
        );
    let coverage = coverage(agent);
    let is_well = health.items.is_empty() && bad.is_empty() && warnings.is_empty();
    html! {
        @if is_well && coverage.is_none() && view.problem.is_none() { (notice(Tone::Good, "Nothing needs attention.")) }
        @else if is_well { (notice(Tone::Plain, "Nothing needs attention, as far as is known.")) }
        @else { h2 { "Needs attention" } }
        @for text in &bad { (notice(Tone::Bad, text)) }
        (items(view, health.items.iter()))
        @for text in warnings.iter().take(CARDS_MAX * 2) { (notice(Tone::Warn, text)) }
        @for text in coverage.into_iter().chain(others).chain(pins.take(CARDS_MAX * 2)) { (notice(Tone::Plain, &text)) }
        @for silence in silences::in_force(status, view.wording.now).iter().take(CARDS_MAX) {
            @let machine = silence.node.map_or_else(|| "all".to_owned(), |node| view.wording.names.argument(&node));
            (notice(Tone::Plain, &format!("Silenced: {}", silence.describe(view.wording))))
            (buttons(view, &[Operation::new(Verb::Unsilence).of(silence.component.map_or("", |name| name.as_str())).on(&machine)]))
        }
    }
}

pub(super) fn state_badges(rollout: &RolloutStatus) -> Markup {
    let state = describe_rollout_state(rollout);
    html! {
        (badge(if needs_operator(rollout) { Tone::Warn } else { Tone::of_state(state) }, state))
        @for mark in marks(rollout) { " " (badge(Tone::Plain, &mark)) }
    }
}

fn rollouts(view: &View<'_>) -> Markup {
    let status = &view.snapshot.agent.node;
    let mut all: Vec<&RolloutStatus> = status.rollouts.iter().collect();
    let is_unanswered_stop = |one: &RolloutStatus| {
        one.ending == Some(Ending::Stopped)
            && !status.rollouts.iter().any(|later| audiences::follows(later, one))
    };
    all.sort_by_key(|one| {
        (one.ending.is_some(), !needs_operator(one), &one.component, std::cmp::Reverse(one.order))
    });
    // The history has those that have ended.
    all.retain(|one| one.ending.is_none() || view.mode == Mode::File || is_unanswered_stop(one));
    let (cards, others) = all.split_at(all.iter().take(CARDS_MAX).filter(|one| one.ending.is_none()).count());
    let name =
        |one: &RolloutStatus| view.rollout_link(one.rollout, format!("{} {}", one.component, one.version));
    let row = |one: &&RolloutStatus| {
        let why = if one.ending.is_none() {
            describe_waiting(one)
        } else {
            one.stopped_why.as_deref().unwrap_or_default()
        };
        [
            name(one),
            state_badges(one),
            cell(format!("{} of {}", machines_reached(one), one.members)),
            cell(why),
        ]
    };
    html! {
        h2 { "Rollouts" }
        @if cards.is_empty() { p.soft { "None is in progress." } }
        @for one in cards {
            @let explanation = explain_with(status, one, view.wording);
            article.card {
                h3 { (name(one)) " " (state_badges(one)) }
                (charts::progress(one))
                @if view.mode == Mode::File {
                    @for line in explanation.lines() { p { (sentence(line)) } }
                } @else {
                    p { (explanation.lines().next().unwrap_or_default()) " Now: " (describe_waiting(one)) "." }
                }
            }
        }
        @if !others.is_empty() { (table("Other rollouts", &["Release", "State", "Open", "Why"], others.iter().take(ROWS).map(row))) }
    }
}

fn or<'a>(name: &'a str, none: &'a str) -> &'a str {
    if name.is_empty() { none } else { name }
}

fn fleet(view: &View<'_>) -> Markup {
    let agent = &view.snapshot.agent;
    let mut zones = BTreeMap::<&str, BTreeMap<&str, (usize, usize)>>::new();
    let mut rings = BTreeSet::new();
    for member in &agent.node.members {
        let (all, silent) =
            zones.entry(&member.enrolment.zone).or_default().entry(&member.enrolment.ring).or_default();
        *all += 1;
        *silent += usize::from(is_silent(agent, member) == Some(true));
        rings.insert(member.enrolment.ring.as_str());
    }
    if zones.len() <= 1 && rings.len() <= 1 {
        return html! {};
    }
    let is_cut = rings.len() > RINGS_MAX || zones.len() > ROWS;
    let rings: Vec<&str> = rings.into_iter().take(RINGS_MAX).collect();
    let headings: Vec<&str> =
        ["Zone"].into_iter().chain(rings.iter().map(|ring| or(ring, "no ring"))).collect();
    let rows = zones.iter().take(ROWS).map(|(zone, counts)| {
        let cells = rings.iter().map(|ring| {
            let address = Address {
                zone: Some((*zone).to_owned()),
                ring: Some((*ring).to_owned()),
                ..Address::default()
            };
            html! {
                @if let Some((all, silent)) = counts.get(ring) {
                    (view.link(&address.href("machines"), count(*all as u64, "machine")))
                    @if *silent > 0 { " " (badge(Tone::Bad, &format!("{silent} silent"))) }
                }
            }
        });
        [cell(or(zone, "no zone"))].into_iter().chain(cells).collect::<Vec<_>>()
    });
    html! {
        (titled("Zones and rings", &headings, rows))
        @if is_cut { p.soft { "There are more zones or rings; the page of machines finds them." } }
    }
}

fn transfers(view: &View<'_>) -> Markup {
    let agent = &view.snapshot.agent;
    let names = release_names(&agent.node, &[]);
    let rows = agent.transfers.iter().take(ROWS).map(|one| {
        let name = names.get(&one.rollout).cloned().unwrap_or_else(|| one.rollout.0.short());
        [
            cell(name),
            cell(format!("{} of {}", bytes(one.done_bytes), bytes(one.bytes))),
            cell(one.peers),
            cell(missing_lines(one).join("; ")),
        ]
    });
    titled("Transfers of this machine", &["Release", "Fetched", "Peers", "Missing"], rows)
}

fn receivers(view: &View<'_>) -> Markup {
    let rows = view.snapshot.agent.receivers.iter().map(|one| {
        let waiting = html! {
            @if one.problem.is_some() { (badge(Tone::Bad, "failing")) " " }
            (one.waiting)
            @for message in one.messages.iter().take(3) { br; (message.title) span.soft { ", waits for " (message.why) } }
        };
        [cell(&one.name), cell(&one.rules), cell(one.sent), cell(one.sent_by_others), cell(one.dropped), waiting]
    });
    titled("Notifications", &["Receiver", "Gets", "Sent", "By others", "Given up", "Waiting"], rows)
}
