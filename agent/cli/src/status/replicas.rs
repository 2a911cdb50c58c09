//! The lines of `swell status` about replicas and drained machines.

use groundswell_explain::Wording;
use groundswell_explain::replicas::{describe_machines, describe_number, drained, name, problems};
use groundswell_protocol::placement::status::{GroupStatus, PlacementStatus};
use groundswell_terminal::screen::{Screen, literal, table};

/// Without `shows_all`, only the groups that are not settled.
pub(super) fn render(status: &PlacementStatus, wording: &Wording, shows_all: bool, screen: Screen) -> String {
    let most = if shows_all { usize::MAX } else { super::ITEMS_SHOWN };
    let (mut shown, settled): (Vec<_>, Vec<_>) = status.groups.iter().partition(|group| !group.is_settled());
    shown.extend(settled.into_iter().filter(|_| shows_all));
    shown.sort_by_key(|group| (&group.component, group.order));
    let row = |group: &&GroupStatus| {
        let ready = if status.told_by.is_some() { group.ready().to_string() } else { "?".to_owned() };
        let ready = format!("{ready} of {}", group.wanted);
        let ready = if group.ready() < usize::from(group.wanted) { screen.warn(&ready) } else { ready };
        let dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
        [
            name(group),
            group.version.clone(),
            ready,
            dash(describe_number(group)),
            dash(describe_machines(group, wording)),
        ]
    };
    let mut text = String::new();
    if !shown.is_empty() {
        let rows: Vec<_> = shown.iter().map(row).collect();
        text += &table(screen, ["REPLICAS OF", "VERSION", "READY", "NUMBER", "ON"], &rows);
    }
    for problem in problems(status, shown.iter().copied(), wording).into_iter().take(most) {
        text += &format!("replica {}\n", screen.warn(&problem));
    }
    for (node, directive) in drained(status).take(most) {
        let reason = if directive.reason.is_empty() {
            String::new()
        } else {
            format!(": {}", literal(&directive.reason))
        };
        text += &format!("drained {}{reason}\n", wording.machine(&node));
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}
