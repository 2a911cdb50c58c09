//! The lines of `swell status` about replicas and drained machines.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::replicas::{
    current_placement, describe_number, describe_reported_machines, describe_standbys, drained_members,
    lacks_replicas, name, problems,
};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_terminal::screen::{Screen, table};
use groundswell_units::formatting::literal;

use super::layout::{ITEMS_SHOWN, Verbosity, paragraph};

/// Shows the groups that are not settled, or with `--all` each of them.
pub(super) fn render(agent: &AgentStatus, wording: &Wording, verbosity: Verbosity, screen: Screen) -> String {
    let node = &agent.node;
    let status = &current_placement(node);
    let most = verbosity.limit(ITEMS_SHOWN);
    let (mut shown, settled): (Vec<_>, Vec<_>) = status.groups.iter().partition(|group| !group.is_settled());
    if verbosity == Verbosity::All {
        shown.extend(settled);
    }
    shown.sort_by_key(|group| (&group.component, group.order));

    let mut text = String::new();
    if !shown.is_empty() {
        let rows: Vec<_> = shown.iter().map(|group| cells(group, agent, wording, screen)).collect();
        text += &table(screen, ["REPLICAS OF", "VERSION", "READY", "NUMBER", "ON"], &rows);
    }
    for problem in problems(status, shown.iter().copied(), wording).into_iter().take(most) {
        text += &format!("replica {}\n", screen.warn(&problem));
    }
    for standbys in status.groups.iter().filter_map(|group| describe_standbys(group, wording)).take(most) {
        text += &format!("standby for {standbys}\n");
    }
    for (node, directive) in drained_members(node).take(most) {
        let reason = if directive.reason.is_empty() {
            String::new()
        } else {
            format!(": {}", literal(&directive.reason))
        };
        text += &format!("drained {}{reason}\n", wording.machine(&node));
    }
    paragraph(&text)
}

fn cells(group: &GroupStatus, agent: &AgentStatus, wording: &Wording, screen: Screen) -> [String; 5] {
    let number = if agent.node.placement.knows(group) { group.ready().to_string() } else { "?".to_owned() };
    let mut ready = format!("{number} of {}", group.wanted);
    if lacks_replicas(group) {
        ready = screen.warn(&ready);
    }
    [
        name(group),
        group.version.clone(),
        ready,
        or_dash(describe_number(group)),
        or_dash(describe_reported_machines(group, &agent.health, wording)),
    ]
}

fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}
