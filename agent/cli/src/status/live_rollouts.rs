//! The live rollouts in `swell status`: those that need an operator first, and a summary of the rest.

use std::fmt::Write;

use groundswell_explain::describe::gates::describe_wait;
use groundswell_explain::describe::release_name;
use groundswell_explain::model::rollouts::{ThenBy, by_urgency};
use groundswell_explain::{Wording, conflicts, watch};
use groundswell_protocol::node::status::Status;
use groundswell_release::audiences;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::{roughly, truncated_list};

use super::layout::{more_line, paragraph, split_shown};
use super::rollouts::{by_hold, outlook, rollout_line};

pub(super) fn render(status: &Status, wording: &Wording, most: usize, screen: Screen) -> String {
    let mut text = live_lines(status, wording, most, screen);
    text += &local_waits(status, most, screen);
    text += &warnings(status, screen);
    paragraph(&text)
}

fn live_lines(status: &Status, wording: &Wording, most: usize, screen: Screen) -> String {
    let mut live = by_urgency(status, ThenBy::Lane);
    live.retain(|rollout| rollout.ending.is_none());
    let (shown, hidden) = split_shown(&live, most);

    let mut text = String::new();
    for rollout in shown {
        let _ = writeln!(text, "{}{}", rollout_line(rollout, screen), outlook(status, rollout, wording));
    }
    if !hidden.is_empty() {
        let line =
            format!("and {} more ({}): --all shows them", hidden.len(), by_hold(hidden.iter().copied()));
        let _ = writeln!(text, "{}", screen.faint(&line));
    }
    text
}

/// Lists the rollouts that are done, and still kept from this machine.
fn local_waits(status: &Status, most: usize, screen: Screen) -> String {
    let mut lines = Vec::new();
    for rollout in &status.rollouts {
        if rollout.ending.is_some()
            && let Some(wait) = &rollout.gates.my_wait
        {
            let name = release_name(rollout);
            lines.push(format!("behind  {name} is done in the fleet; here: {}\n", describe_wait(wait)));
        }
    }
    let (shown, hidden) = split_shown(&lines, most);
    shown.concat() + &more_line("behind  ", hidden, screen)
}

/// Names all releases under watch in one line. What a watch has found needs attention, or shows as being behind.
pub(super) fn watch_line(status: &Status, most: usize, screen: Screen) -> String {
    let mut releases = Vec::new();
    for rollout in &status.rollouts {
        if watch::findings(rollout).any(|(_, finding)| finding == watch::Finding::SecondTrial) {
            releases.insert(0, format!("{} (second trial, after going back)", release_name(rollout)));
        } else if let Some(left) = watch::seconds_left(rollout) {
            releases.push(format!("{} (up to {} more)", release_name(rollout), roughly(left)));
        }
    }
    if releases.is_empty() {
        return String::new();
    }
    format!("watch   {}\n", screen.faint(&truncated_list(&releases, most)))
}

fn warnings(status: &Status, screen: Screen) -> String {
    let mut text = String::new();
    for rollout in conflicts::unresolved(status) {
        let name = release_name(rollout);
        let line = format!("{name} is stopped, since another release has its sequence: release again");
        let _ = writeln!(text, "alarm   {}", screen.bad(&line));
    }
    for (component, slot) in audiences::kept_from_other_labels(status) {
        let line = format!(
            "{component} {} was released for other labels than this machine has now; it stays until a later release is for it",
            slot.version
        );
        let _ = writeln!(text, "keeps   {}", screen.warn(&line));
    }
    text
}
