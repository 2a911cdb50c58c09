//! The table of members in `swell status`, and the lines on those that are behind.

use std::collections::BTreeSet;
use std::fmt::Write;

use groundswell_api::messages::AgentStatus;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::silence::{SILENT_AFTER_MS, is_silent};
use groundswell_explain::behind::{by_machine, describe};
use groundswell_explain::health::attention::{Item, only_behind};
use groundswell_explain::member_health::MemberHealth;
use groundswell_explain::past::release_names;
use groundswell_explain::{Wording, devices};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{BehindStatus, MemberStatus, Status};
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::screen::{Screen, literal, table};
use groundswell_units::formatting::{count, span, truncated_list};

use super::MEMBERS_SHOWN;
use crate::members::Named;

/// Releases named in a member's row without --all.
const RUNS_SHOWN: usize = 4;
/// Rows without --all while the members are well, so that all fits one screen.
const WELL_SHOWN: usize = 6;

/// Whether a member runs a release that only the history can name, as a pinned one may.
pub(super) fn needs_history(status: &Status) -> bool {
    let names = release_names(status, &[]);
    status.members.iter().flat_map(|member| &member.installed).any(|one| !names.contains_key(&one.rollout))
}

/// `2 of 3 members heard, `. Devices have a line of their own, and hear nobody.
pub(super) fn heard(status: &Status) -> String {
    let all = status.members.iter().filter(|member| !member.enrolment.is_device());
    let heard = all
        .clone()
        .filter(|member| member.silent_ms.is_some() && !is_silent(status, member, SILENT_AFTER_MS))
        .count();
    if status.check_in.is_some() {
        String::new()
    } else {
        format!("{heard} of {} heard, ", count(all.count() as u64, "member"))
    }
}

/// Those that do not need attention yet, or are so on purpose.
pub(super) fn behind(
    status: &Status,
    attention: &[Item],
    wording: &Wording,
    most: usize,
    screen: Screen,
) -> String {
    let mut text = String::new();
    let all = only_behind(status, attention);
    for one in all.iter().take(most) {
        let name =
            if one.node == status.node { "this machine".to_owned() } else { wording.machine(&one.node) };
        let _ = writeln!(text, "behind  {}", screen.warn(&literal(&format!("{name} {}", describe(one)))));
    }
    let more = all.len().saturating_sub(most);
    if more > 0 {
        let _ = writeln!(text, "behind  {}", screen.faint(&format!("and {more} more: --all shows them")));
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

pub(super) fn render(
    agent: &AgentStatus,
    admitted: &Admitted,
    history: &[RolloutRecord],
    shows_all: bool,
    screen: Screen,
) -> String {
    let status = &agent.node;
    let swarm = &agent.swarm;
    let (most, most_runs) = if shows_all { (usize::MAX, usize::MAX) } else { (MEMBERS_SHOWN, RUNS_SHOWN) };
    let names = release_names(status, history);
    let behind = by_machine(status);
    let row = |member: &MemberStatus| {
        let me = member.enrolment.node == status.node;
        let answered =
            status.check_in.as_ref().filter(|own| own.hubs.first() == Some(&member.enrolment.node));
        let heard = match answered.and_then(|own| own.answered_ms_ago).or(member.silent_ms) {
            _ if me => "here".to_owned(),
            _ if agent.health.report_of(&member.enrolment.node).is_some() => "now".to_owned(),
            Some(ms) => format!("{} ago", span(ms)),
            None => "never".to_owned(),
        };
        let link = match swarm.routes.iter().find(|route| route.node == member.enrolment.node) {
            Some(route) => format!("up, {route}"),
            None if member.linked => "up".to_owned(),
            None => devices::describe_link(member).filter(|_| !me).unwrap_or("-").to_owned(),
        };
        let mut runs: Vec<(bool, String)> = member
            .installed
            .iter()
            .map(|installed| {
                let name = names.get(&installed.rollout).cloned();
                let name = name.unwrap_or_else(|| installed.rollout.0.short());
                match MemberHealth::of(status, member, installed) {
                    _ if agent.health.is_unanswered(&member.enrolment.node) => {
                        (false, format!("{name} (not known)"))
                    }
                    MemberHealth::Healthy => (true, name),
                    other => (false, format!("{name} ({})", other.describe())),
                }
            })
            .collect();
        if runs.len() > most_runs {
            runs.sort();
        }
        let runs: Vec<String> = runs.into_iter().map(|(_, name)| name).collect();
        let mut runs = truncated_list(&runs, most_runs);
        if let Some(lacking) = behind.get(&member.enrolment.node) {
            runs = with_lacking(&runs, lacking, most_runs);
        }
        [
            Named::of(member.enrolment.node, admitted).with_id(),
            member.enrolment.zone.clone(),
            member.enrolment.ring.clone(),
            heard,
            link,
            member.agent.map_or_else(|| "-".to_owned(), |agent| agent.to_string()),
            runs,
        ]
    };
    let mut members: Vec<&MemberStatus> = devices::known_members(status).collect();
    let troubled = agent
        .health
        .troubles
        .iter()
        .map(|one| one.node)
        .chain(agent.health.unanswered.iter().map(|one| one.node));
    let unwell: BTreeSet<NodeId> = troubled.chain(behind.keys().copied()).collect();
    let is_well = |one: &MemberStatus| {
        !unwell.contains(&one.enrolment.node) && !is_silent(status, one, SILENT_AFTER_MS)
    };
    members.sort_by_key(|one| (is_well(one), devices::unseen_order(one), admitted.name(&one.enrolment.node)));
    let most = if shows_all {
        most
    } else {
        members.iter().filter(|one| !is_well(one)).count().clamp(WELL_SHOWN, most)
    };
    let rows: Vec<[String; 7]> = members.iter().take(most).map(|member| row(member)).collect();
    let mut text = table(screen, ["MEMBER", "ZONE", "RING", "HEARD", "LINK", "AGENT", "RUNS"], &rows);
    let more = members.len().saturating_sub(most);
    if more > 0 {
        let _ = writeln!(text, "{}", screen.faint(&format!("and {more} more: --all shows them")));
    }
    text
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
    use groundswell_protocol::facts::BeaconInstalled;
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn a_release_that_is_no_longer_tracked_is_named_from_the_history() {
        let old = sample::rollout("db", 4);
        let mut status = sample::status(Vec::new());
        assert!(!needs_history(&status));
        status.members[0].installed = vec![BeaconInstalled { rollout: old.rollout, healthy: true }];
        assert!(needs_history(&status));
        assert_eq!(release_names(&status, &[RolloutRecord::of(&old)])[&old.rollout], "db 1.4.0");
    }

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
