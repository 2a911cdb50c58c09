//! The table of members in `swell status`.

use std::collections::BTreeMap;
use std::fmt::Write;

use groundswell_agent::control::api::SwarmView;
use groundswell_agent::telemetry::member_health::MemberHealth;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::{MemberStatus, Status};
use groundswell_release::joining::admitted::Admitted;

use super::MEMBERS_SHOWN;
use crate::cli::formatting::{span, truncated_list};
use crate::cli::members::Named;
use crate::cli::screen::{Screen, table};

/// Releases named in a member's row without --all.
const RUNS_SHOWN: usize = 4;

/// Display names by rollout id.
fn versions(status: &Status) -> BTreeMap<RolloutId, String> {
    let rollouts = status
        .rollouts
        .iter()
        .map(|rollout| (rollout.rollout, format!("{} {}", rollout.component, rollout.version)));
    let slots = status.components.iter().flat_map(|component| {
        let installed = &component.installed;
        [&installed.active, &installed.previous, &installed.anchor, &installed.trial]
            .into_iter()
            .flatten()
            .map(|slot| (slot.rollout, format!("{} {}", component.component, slot.version)))
    });
    slots.chain(rollouts).collect()
}

pub(super) fn render(
    status: &Status,
    swarm: &SwarmView,
    admitted: &Admitted,
    shows_all: bool,
    screen: Screen,
) -> String {
    let (most, most_runs) = if shows_all { (usize::MAX, usize::MAX) } else { (MEMBERS_SHOWN, RUNS_SHOWN) };
    let names = versions(status);
    let row = |member: &MemberStatus| {
        let me = member.enrolment.node == status.node;
        let heard = match member.silent_ms {
            _ if me => "here".to_owned(),
            Some(ms) => format!("{} ago", span(ms)),
            None => "never".to_owned(),
        };
        let link = match swarm.routes.iter().find(|route| route.node == member.enrolment.node) {
            Some(route) => format!("up, {route}"),
            None => if member.linked { "up" } else { "-" }.to_owned(),
        };
        let mut runs: Vec<(bool, String)> = member
            .installed
            .iter()
            .map(|installed| {
                let name = names.get(&installed.rollout).cloned();
                let name = name.unwrap_or_else(|| installed.rollout.0.short());
                match MemberHealth::of(status, member, installed) {
                    MemberHealth::Healthy => (true, name),
                    other => (false, format!("{name} ({})", other.describe())),
                }
            })
            .collect();
        if runs.len() > most_runs {
            runs.sort();
        }
        let runs: Vec<String> = runs.into_iter().map(|(_, name)| name).collect();
        [
            Named::of(member.enrolment.node, admitted).to_string(),
            member.enrolment.zone.clone(),
            member.enrolment.ring.clone(),
            heard,
            link,
            member.agent.map_or_else(|| "-".to_owned(), |agent| agent.to_string()),
            truncated_list(&runs, most_runs),
        ]
    };
    let rows: Vec<[String; 7]> = status.members.iter().take(most).map(row).collect();
    let mut text = table(screen, ["MEMBER", "ZONE", "RING", "HEARD", "LINK", "AGENT", "RUNS"], &rows);
    let more = status.members.len().saturating_sub(most);
    if more > 0 {
        let _ = writeln!(text, "{}", screen.faint(&format!("and {more} more: --all shows them")));
    }
    text
}
