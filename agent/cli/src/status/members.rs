//! The table of members in `swell status`, and the lines on those that are behind.

use std::fmt::Write;

use groundswell_api::messages::AgentStatus;
use groundswell_explain::behind::describe;
use groundswell_explain::model::FleetModel;
use groundswell_explain::model::members::{LastHeard, MemberRow, Members};
use groundswell_operations::members::Machine;
use groundswell_protocol::node::status::{BehindStatus, Status};
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::{literal, span, truncated_list};

use super::layout::{ENVIRONMENT, MEMBERS_SHOWN, Table, Verbosity, more_line, paragraph, split_shown};

/// How many releases a member's row names without `--all`.
const RUNS_SHOWN: usize = 4;

/// Lists the machines that lack a release, but do not need attention yet or lack it on purpose.
pub(super) fn behind(fleet: &FleetModel<'_>, most: usize, screen: Screen) -> String {
    let machines = fleet.only_behind();
    let (shown, hidden) = split_shown(&machines, most);

    let mut text = String::new();
    for behind in shown {
        let name = if behind.node == fleet.agent.node.node {
            "this machine".to_owned()
        } else {
            fleet.wording.machine(&behind.node)
        };
        let line = literal(&format!("{name} {}", describe(behind)));
        let _ = writeln!(text, "behind  {}", screen.warn(&line));
    }
    text += &more_line("behind  ", hidden, screen);
    paragraph(&text)
}

pub(super) fn render(fleet: &FleetModel<'_>, verbosity: Verbosity, screen: Screen) -> String {
    let members = Members::new(fleet);
    let (unwell, well) = members.unwell_and_well();
    let most = verbosity.limit(MEMBERS_SHOWN);
    let sorted = [unwell, well].concat();
    let (shown, hidden) = split_shown(&sorted, most);

    let mut table = Table::new(["MEMBER", "ZONE", ENVIRONMENT, "HEARD", "LINK", "AGENT", "RUNS"]);
    for member in shown {
        table.push(cells(members.row(member), fleet, verbosity));
    }
    table.hide_unnamed_environment(&fleet.agent.node);
    let mut text = table.render(screen);
    text += &more_line("", hidden, screen);
    paragraph(&text)
}

fn cells(row: MemberRow<'_>, fleet: &FleetModel<'_>, verbosity: Verbosity) -> [String; 7] {
    let node = row.enrolment.node;
    let link = match fleet.agent.swarm.routes.iter().find(|route| route.node == node) {
        Some(route) => format!("up, {route}"),
        None => row.link.to_owned(),
    };
    [
        Machine::of(node, &fleet.wording.names).with_id(),
        row.enrolment.zone.clone(),
        row.enrolment.ring.clone(),
        heard_cell(&row, &fleet.agent.node),
        link,
        row.agent.clone(),
        runs_cell(row, fleet.agent, verbosity.limit(RUNS_SHOWN)),
    ]
}

fn heard_cell(row: &MemberRow<'_>, status: &Status) -> String {
    // On a device, its hub counts as heard when it last answered a check-in.
    let check_in =
        status.check_in.as_ref().filter(|check_in| check_in.hubs.first() == Some(&row.enrolment.node));
    let answered_ms_ago = check_in.and_then(|check_in| check_in.answered_ms_ago);
    match (row.heard, answered_ms_ago) {
        (LastHeard::Here, _) => "here".to_owned(),
        (LastHeard::Now, _) => "now".to_owned(),
        (_, Some(ms)) | (LastHeard::MsAgo(ms), None) => format!("{} ago", span(ms)),
        (LastHeard::Never, None) => "never".to_owned(),
    }
}

fn runs_cell(mut row: MemberRow<'_>, agent: &AgentStatus, most: usize) -> String {
    if agent.health.is_unanswered(&row.enrolment.node) {
        for release in &mut row.runs {
            release.health = None;
        }
    }
    if row.runs.len() > most {
        row.sort_runs();
    }
    let runs = row.describe_runs(most);
    if row.lacks.is_empty() { runs } else { with_lacking(&runs, row.lacks, most) }
}

/// Names what the machine lacks, so that the mark is not taken for that of the last component that it runs.
fn with_lacking(runs: &str, lacking: &[&BehindStatus], most: usize) -> String {
    let names: Vec<String> =
        lacking.iter().map(|rollout| format!("{} {}", rollout.component, rollout.version)).collect();
    let separator = if runs.is_empty() { "" } else { "; " };
    format!("{runs}{separator}BEHIND: lacks {}", truncated_list(&names, most))
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn the_mark_of_being_behind_names_its_component() {
        let lacked = sample::rollout("web", 2);
        let behind = BehindStatus {
            node: sample::status(Vec::new()).node,
            component: lacked.component,
            version: "2".to_owned(),
            rollout: lacked.rollout,
            reason: groundswell_protocol::facts::BehindReason::Pinned,
            note: String::new(),
            retry_in_ms: None,
        };
        assert_eq!(with_lacking("web 1, worker 1", &[&behind], 3), "web 1, worker 1; BEHIND: lacks web 2");
        assert_eq!(with_lacking("", &[&behind], 3), "BEHIND: lacks web 2");
    }
}
