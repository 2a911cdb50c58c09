//! The table of machines.

use groundswell_explain::Severity;
use groundswell_explain::behind::describe;
use groundswell_explain::devices::why_behind;
use groundswell_explain::model::FleetModel;
use groundswell_explain::model::members::{LastHeard, MemberRow, Members, is_lost};
use groundswell_explain::{environments, updates};
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_units::formatting::{count, span};
use maud::{Html, html};

use super::parts::{badge, cell, pager, sentence, shown, table};
use super::{Address, Sections, View};

const RUNS_SHOWN: usize = 6;

pub(super) fn sections(view: &View<'_>, address: &Address, fleet: &FleetModel<'_>) -> Sections {
    let members = Members::new(fleet);
    let mut found = members.by_urgency();
    found.retain(|member| matches_query(view, address, &member.enrolment));
    let has_environments = environments::are_named(&fleet.agent.node);
    let mut headings = vec!["Machine", "Zone"];
    if has_environments {
        headings.push("Environment");
    }
    headings.extend(["Heard", "Link", "Agent", "Runs"]);
    let rows = found[shown(address, found.len())]
        .iter()
        .map(|member| cells(view, member, members.row(member), has_environments));

    let heading = html! {
        h1 { "Machines" }
        form role="search" action="machines" {
            label for="search" { "Name, id, zone, environment or class" }
            input #search name="search" type="search" value=(address.search);
            button { "Find" }
        }
    };
    let list = html! {
        p.soft {
            (count(found.len() as u64, "machine"))
            @if let Some(zone) = &address.zone { ", zone “" (zone) "”" }
            @if let Some(ring) = &address.ring { ", environment “" (ring) "”" }
            "."
        }
        (table("Machines", &headings, rows))
        (pager(view, address, "machines", found.len()))
    };
    vec![("heading", heading), ("machines", list)]
}

fn matches_query(view: &View<'_>, address: &Address, member: &Enrolment) -> bool {
    let is_in_zone = address.zone.as_ref().is_none_or(|zone| *zone == member.zone);
    let is_in_ring = address.ring.as_ref().is_none_or(|ring| *ring == member.ring);
    if !is_in_zone || !is_in_ring {
        return false;
    }
    let search = address.search.trim().to_lowercase();
    if search.is_empty() {
        return true;
    }

    let name = view.wording.names.name(&member.node).unwrap_or_default();
    let texts = [name, &member.zone, &member.ring, &member.class];
    texts.iter().any(|text| text.to_lowercase().contains(&search))
        || member.node.to_string().starts_with(&search)
}

fn cells(
    view: &View<'_>,
    member: &MemberStatus,
    mut row: MemberRow<'_>,
    has_environments: bool,
) -> Vec<Html> {
    row.sort_runs();
    let name = html! {
        (view.machine_link(&row.enrolment.node))
        @if row.needs_attention { " " (badge(Severity::Warn, "needs attention")) }
    };
    let heard = html! {
        (describe_heard(row.heard))
        @if is_lost(&view.snapshot.agent, member) { " " (badge(Severity::Bad, "silent")) }
    };
    let report = view.snapshot.agent.health.report_of(&member.enrolment.node);
    let pending = report.and_then(|report| updates::describe(report.updates.as_ref()?));
    let runs = html! {
        (row.describe_runs(RUNS_SHOWN))
        @if let Some(text) = pending { div { (badge(Severity::Warn, "updates")) " " (text) } }
        @for release in row.lacks.iter().take(RUNS_SHOWN) {
            div { (badge(Severity::Warn, "behind")) " " (sentence(&format!("It {}", describe(release)))) }
        }
        @if let Some(why) = why_behind(member, None) { div { (badge(Severity::Warn, "behind")) " " (why) } }
    };
    let mut cells = vec![name, cell(&row.enrolment.zone)];
    if has_environments {
        cells.push(cell(&row.enrolment.ring));
    }
    cells.extend([heard, cell(row.link), cell(row.agent), runs]);
    cells
}

fn describe_heard(heard: LastHeard) -> String {
    match heard {
        LastHeard::Here => "here".to_owned(),
        LastHeard::Now | LastHeard::MsAgo(..10_000) => "just now".to_owned(),
        LastHeard::MsAgo(ms) => format!("{} ago", span(ms / 10_000 * 10_000)),
        LastHeard::Never => "-".to_owned(),
    }
}
