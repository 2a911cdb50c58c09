//! The table of machines.

use std::collections::BTreeSet;

use groundswell_api::messages::AgentStatus;
use groundswell_api::silence::{SILENT_AFTER_MS, silent_for_ms};
use groundswell_explain::behind::{by_machine, describe};
use groundswell_explain::devices::{describe_link, known_members, unseen_order, why_behind};
use groundswell_explain::member_health::MemberHealth;
use groundswell_explain::past::release_names;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_units::formatting::{count, span, truncated_list};
use maud::html;

use super::attention::Health;
use super::parts::{Tone, badge, cell, pager, sentence, shown, table};
use super::{Address, Sections, View};

const RUNS_SHOWN: usize = 6;

/// Whether it does not answer, or has no link and missed two beacons. `None` with a drawn jury, where no machine hears all others.
pub(super) fn is_silent(agent: &AgentStatus, member: &MemberStatus) -> Option<bool> {
    if agent.health.is_unanswered(&member.enrolment.node) {
        return Some(true);
    }
    let running_ms = agent.now_unix_ms.saturating_sub(agent.started_unix_ms);
    silent_for_ms(&agent.node, member, running_ms).map(|ms| ms > SILENT_AFTER_MS)
}

pub(super) fn sections(view: &View<'_>, address: &Address, health: &Health<'_>) -> Sections {
    let agent = &view.snapshot.agent;
    let status = &view.snapshot.agent.node;
    let search = address.search.trim().to_lowercase();
    let is_wanted = |member: &&MemberStatus| {
        let one = &member.enrolment;
        let mut texts =
            [view.wording.names.name(&one.node).unwrap_or_default(), &one.zone, &one.ring, &one.class]
                .into_iter();
        address.zone.as_ref().is_none_or(|zone| *zone == one.zone)
            && address.ring.as_ref().is_none_or(|ring| *ring == one.ring)
            && (search.is_empty()
                || texts.any(|text| text.to_lowercase().contains(&search))
                || one.node.to_string().starts_with(&search))
    };
    let mut members: Vec<&MemberStatus> = known_members(status).filter(is_wanted).collect();
    let behind = by_machine(status);
    let troubled: BTreeSet<_> = health.items.iter().flat_map(|item| &item.machines).collect();
    members.sort_by_cached_key(|member| {
        let is_behind = behind.contains_key(&member.enrolment.node) || why_behind(member, None).is_some();
        let is_well = is_silent(agent, member) != Some(true) && !troubled.contains(&member.enrolment.node);
        (is_well, !is_behind, unseen_order(member), view.wording.names.name(&member.enrolment.node))
    });
    let names = release_names(status, &view.snapshot.records);
    let row = |member: &&MemberStatus| {
        let mut runs: Vec<(bool, String)> = Vec::new();
        for installed in &member.installed {
            let name = names.get(&installed.rollout).cloned().unwrap_or_else(|| installed.rollout.0.short());
            runs.push(match MemberHealth::of(status, member, installed) {
                MemberHealth::Healthy => (true, name),
                other => (false, format!("{name} ({})", other.describe())),
            });
        }
        runs.sort();
        let heard = match member.silent_ms {
            _ if member.enrolment.node == status.node => "here".to_owned(),
            _ if agent.health.report_of(&member.enrolment.node).is_some() => "just now".to_owned(),
            Some(..10_000) => "just now".to_owned(),
            Some(ms) => format!("{} ago", span(ms / 10_000 * 10_000)),
            None => "-".to_owned(),
        };
        [
            html! { (view.machine_link(&member.enrolment.node)) @if troubled.contains(&member.enrolment.node) { " " (badge(Tone::Warn, "needs attention")) } },
            cell(&member.enrolment.zone),
            cell(&member.enrolment.ring),
            html! { (heard) @if is_silent(agent, member) == Some(true) { " " (badge(Tone::Bad, "silent")) } },
            cell(match describe_link(member).filter(|_| member.enrolment.node != status.node) {
                Some(link) => link,
                None if member.linked => "up",
                None => "-",
            }),
            cell(member.agent.map_or_else(|| "-".to_owned(), |agent| agent.to_string())),
            html! {
                (truncated_list(&runs.into_iter().map(|(_, name)| name).collect::<Vec<_>>(), RUNS_SHOWN))
                @for one in behind.get(&member.enrolment.node).into_iter().flatten().take(RUNS_SHOWN) {
                    div { (badge(Tone::Warn, "behind")) " " (sentence(&format!("It {}", describe(one)))) }
                }
                @if let Some(why) = why_behind(member, None) { div { (badge(Tone::Warn, "behind")) " " (why) } }
            },
        ]
    };
    let heading = html! {
        h1 { "Machines" }
        form role="search" action="machines" {
            label for="search" { "Name, id, zone, ring or class" }
            input #search name="search" type="search" value=(address.search);
            button { "Find" }
        }
    };
    let list = html! {
        p.soft {
            (count(members.len() as u64, "machine"))
            @if let Some(zone) = &address.zone { ", zone “" (zone) "”" }
            @if let Some(ring) = &address.ring { ", ring “" (ring) "”" }
            "."
        }
        (table("Machines", &["Machine", "Zone", "Ring", "Heard", "Link", "Agent", "Runs"], members[shown(address, members.len())].iter().map(row)))
        (pager(view, address, "machines", members.len()))
    };
    vec![("heading", heading), ("machines", list)]
}
