//! The first page: what needs attention, rollouts, the fleet by zone and ring, and this machine.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_explain::describe::gates::marks;
use groundswell_explain::describe::{
    describe_health, describe_rollout_state, describe_waiting, needs_operator,
};
use groundswell_explain::devices::machines_reached;
use groundswell_explain::member_health::MemberHealth;
use groundswell_explain::past::release_names;
use groundswell_explain::rules::unwatched_here;
use groundswell_explain::{behind, replicas};
use groundswell_explain::{clock_warning, explain_with, missing_lines};
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::node::status::{BehindStatus, ComponentStatus, RolloutStatus, Signing};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_units::formatting::{bytes, count, when};
use maud::{Markup, html};

use super::machines::is_silent;
use super::parts::{ROWS, Tone, badge, cell, figures, notice, sentence, table, titled};
use super::{Address, Mode, Sections, View, charts, history};
use groundswell_explain::devices::{own_lines, summary};

/// Further live rollouts are rows of a table.
const CARDS_MAX: usize = 6;
const RINGS_MAX: usize = 12;

pub(super) fn sections(view: &View<'_>) -> Sections {
    let (agent, status) = (&view.snapshot.agent, &view.snapshot.agent.node);
    let name = if status.fleet_name.is_empty() { "Not in a fleet yet" } else { &status.fleet_name };
    let live = status.rollouts.iter().filter(|one| one.ending.is_none()).count();
    let silent = status
        .members
        .iter()
        .map(|member| is_silent(agent, member))
        .try_fold(0, |sum, one| Some(sum + usize::from(one?)));
    let heading = html! {
        h1 { (name) }
        p.soft { "As " (view.wording.machine(&status.node)) " sees it, with agent " (agent.version) "." }
        (figures([
            ("Machines", status.members.len().to_string()),
            ("Silent", silent.map_or_else(|| "not known".to_owned(), |silent| silent.to_string())),
            ("Rollouts in progress", live.to_string()),
            ("Policy expires", if status.policy == 0 { "-".to_owned() } else { when(status.policy_expires, view.wording.now) }),
        ]))
    };
    vec![
        ("heading", heading),
        ("attention", attention(view)),
        ("devices", devices(view)),
        ("rollouts", rollouts(view)),
        ("replicas", replicas_table(view)),
        ("fleet", fleet(view)),
        ("versions", versions(view)),
        ("components", components(view)),
        ("transfers", transfers(view)),
        ("receivers", receivers(view)),
        ("recent", history::entries(view, "Latest history", 8)),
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

fn attention(view: &View<'_>) -> Markup {
    let (agent, status) = (&view.snapshot.agent, &view.snapshot.agent.node);
    let mut bad = agent.output_warnings();
    bad.extend(
        status
            .conflict
            .then(|| "two policies or censuses of one version are signed: a key is misused".to_owned()),
    );
    bad.extend(
        (status.signing == Signing::Cloned).then(|| "another machine uses this machine's key".to_owned()),
    );
    let mut warnings: Vec<String> =
        agent.maintenance.warnings.iter().map(|one| format!("{}; {}", one.what, one.todo)).collect();
    warnings.extend(agent.swarm.notices.iter().map(|one| format!("{}; {}", one.what, one.todo)));
    warnings.extend(
        status
            .needs_agent
            .iter()
            .map(|newer| format!("{} needs agent {}: this one takes no part", newer.name, newer.needs)),
    );
    warnings.extend(clock_warning(status));
    let placement = &status.placement;
    warnings.extend(replicas::problems(placement, &placement.groups, view.wording));
    let lacks =
        |one: &BehindStatus| format!("Machine {} {}", view.wording.machine(&one.node), behind::describe(one));
    warnings.extend(behind::by_urgency(status).into_iter().take(CARDS_MAX).map(lacks));
    let pins = status
        .pins
        .iter()
        .filter(|one| one.in_force)
        .map(|one| format!("Pinned: {}", view.wording.pin(&one.pin)))
        .chain(
            replicas::drained(placement).map(|(node, _)| format!("Drained: {}", view.wording.machine(&node))),
        );
    html! {
        @for text in &bad { (notice(Tone::Bad, text)) }
        @for text in warnings.iter().take(CARDS_MAX * 2) { (notice(Tone::Warn, text)) }
        @for text in pins.take(CARDS_MAX * 2) { (notice(Tone::Plain, &text)) }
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
    all.sort_by_key(|one| {
        (one.ending.is_some(), !needs_operator(one), &one.component, std::cmp::Reverse(one.order))
    });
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
    let (mut zones, mut rings) = (BTreeMap::<&str, BTreeMap<&str, (usize, usize)>>::new(), BTreeSet::new());
    for member in &agent.node.members {
        let (all, silent) =
            zones.entry(&member.enrolment.zone).or_default().entry(&member.enrolment.ring).or_default();
        (*all, *silent) = (*all + 1, *silent + usize::from(is_silent(agent, member) == Some(true)));
        rings.insert(member.enrolment.ring.as_str());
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

fn versions(view: &View<'_>) -> Markup {
    let status = &view.snapshot.agent.node;
    let mut counts = BTreeMap::<_, (usize, usize)>::new();
    for (member, installed) in
        status.members.iter().flat_map(|member| member.installed.iter().map(move |one| (member, one)))
    {
        let (all, healthy) = counts.entry(installed.rollout).or_default();
        // Only its own can be known to be worse than its beacon says.
        let is_healthy =
            installed.healthy && MemberHealth::of(status, member, installed) == MemberHealth::Healthy;
        (*all, *healthy) = (*all + 1, *healthy + usize::from(is_healthy));
    }
    let names = release_names(status, &view.snapshot.records);
    let mut rows: Vec<_> = counts
        .into_iter()
        .map(|(id, counts)| (names.get(&id).cloned().unwrap_or_else(|| id.0.short()), counts))
        .collect();
    rows.sort();
    let rows =
        rows.into_iter().take(ROWS * 2).map(|(name, (all, healthy))| [cell(name), cell(all), cell(healthy)]);
    titled("Versions in the fleet", &["Release", "Machines that report it", "Healthy"], rows)
}

fn replicas_table(view: &View<'_>) -> Markup {
    let placement = &view.snapshot.agent.node.placement;
    let mut groups: Vec<&GroupStatus> = placement.groups.iter().collect();
    groups.sort_by_key(|group| group.is_settled());
    let row = |group: &&GroupStatus| {
        let tone = if group.ready() < usize::from(group.wanted) { Tone::Warn } else { Tone::Good };
        let ready = placement.told_by.map_or("?".to_owned(), |_| group.ready().to_string());
        [
            cell(replicas::name(group)),
            cell(&group.version),
            badge(tone, &format!("{ready} of {}", group.wanted)),
            cell(replicas::describe_number(group)),
            cell(replicas::describe_machines(group, view.wording)),
        ]
    };
    titled("Replicas", &["Component", "Version", "Ready", "Number", "On"], groups.iter().take(ROWS).map(row))
}

fn components(view: &View<'_>) -> Markup {
    let agent = &view.snapshot.agent;
    let row = |one: &ComponentStatus| {
        let running = one.installed.trial.as_ref().or(one.installed.active.as_ref());
        let shown = agent.components.iter().find(|shown| shown.component == one.component);
        let tone = |health| match health {
            Health::Healthy => Tone::Good,
            Health::Unhealthy => Tone::Bad,
            Health::Unknown => Tone::Plain,
        };
        let unwatched =
            one.condition.as_ref().and_then(unwatched_here).map(|what| format!("not watched: {what}"));
        let notes = shown
            .and_then(|shown| shown.note.as_deref())
            .into_iter()
            .chain(one.health.as_ref().map(|report| &*report.note))
            .chain(unwatched.as_deref());
        [
            cell(one.component.as_str()),
            html! { (running.map_or("-", |slot| &slot.version)) @if one.installed.trial.is_some() { " " (badge(Tone::Plain, "on trial")) } },
            cell(shown.map(|shown| format!("{:?}", shown.state).to_lowercase()).unwrap_or_default()),
            html! { @if let Some(report) = &one.health { (badge(tone(report.health), describe_health(report.health))) } },
            cell(notes.filter(|note| !note.is_empty()).collect::<Vec<_>>().join("; ")),
        ]
    };
    titled(
        "Components on this machine",
        &["Component", "Version", "State", "Health", "Note"],
        agent.node.components.iter().map(row),
    )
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
    html! {
        h2 { "Transfers of this machine" }
        p.soft {
            "Since its agent started: " (bytes(agent.counters.downloaded_bytes)) " of releases received, "
            (bytes(agent.counters.uploaded_bytes)) " sent. It has " (count(agent.counters.links, "link")) "."
        }
        @if !agent.transfers.is_empty() { (table("Transfers", &["Release", "Fetched", "Peers", "Missing"], rows)) }
    }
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
