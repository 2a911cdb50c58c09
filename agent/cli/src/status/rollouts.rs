//! The live rollouts in `swell status`: those that need an operator first, and a summary of the rest.

use std::collections::BTreeMap;
use std::fmt::Write;

use groundswell_api::rollouts::next_unapproved;
use groundswell_explain::Wording;
use groundswell_explain::describe::gates::{current_ring, describe_wait, marks};
use groundswell_explain::describe::{describe_waiting, needs_operator};
use groundswell_explain::gates::Gates;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_release::audiences;
use groundswell_terminal::screen::Screen;

use super::rollout_line;

/// Empty if none is live.
pub(super) fn render(status: &Status, wording: &Wording, most: usize, screen: Screen) -> String {
    let mut live: Vec<&RolloutStatus> = status.rollouts.iter().filter(|one| one.ending.is_none()).collect();
    live.sort_by_key(|one| (!needs_operator(one), std::cmp::Reverse(one.gates.lane)));
    let (shown, rest) = live.split_at(live.len().min(most));
    let mut text = String::new();
    for rollout in shown {
        let _ = writeln!(text, "{}{}", rollout_line(rollout, screen), outlook(status, rollout, wording));
    }
    if !rest.is_empty() {
        let line = format!("and {} more ({}): --all shows them", rest.len(), by_hold(rest.iter().copied()));
        let _ = writeln!(text, "{}", screen.faint(&line));
    }
    // A rollout that is done may still be kept from this machine.
    let done = status.rollouts.iter().filter(|one| one.ending.is_some());
    let waits: Vec<_> = done.filter_map(|one| Some((one, one.gates.my_wait.as_ref()?))).collect();
    for (rollout, wait) in waits.iter().take(most) {
        let _ = writeln!(
            text,
            "behind  {} {} is done in the fleet; here: {}",
            rollout.component,
            rollout.version,
            describe_wait(wait)
        );
    }
    if waits.len() > most {
        let _ = writeln!(
            text,
            "behind  {}",
            screen.faint(&format!("and {} more: --all shows them", waits.len() - most))
        );
    }
    let is_in_conflict = |one: &RolloutStatus| one.stopped_why.as_deref() == Some(Stop::Conflict.message());
    let is_followed =
        |one: &RolloutStatus| status.rollouts.iter().any(|later| audiences::follows(later, one));
    for rollout in status.rollouts.iter().filter(|one| is_in_conflict(one) && !is_followed(one)) {
        let line = format!(
            "{} {} is stopped, since another release has its sequence: release again",
            rollout.component, rollout.version
        );
        let _ = writeln!(text, "alarm   {}", screen.bad(&line));
    }
    for (component, slot) in audiences::kept_from_other_labels(status) {
        let line = format!(
            "{component} {} was released for other labels than this machine has now; it stays until a later release is for it",
            slot.version
        );
        let _ = writeln!(text, "keeps   {}", screen.warn(&line));
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

/// Follows a rollout's hold: when it ends, or the ring that it is about.
pub(crate) fn outlook(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    if let Some(ring) = next_unapproved(rollout).filter(|_| rollout.hold == Hold::Approval) {
        return format!(" of ring {}", ring.plan.name);
    }
    let ends_at = Gates { status, rollout, wording }.reason().and_then(|reason| reason.ends_at);
    ends_at.map(|at| format!(" until {}", wording.time(at))).unwrap_or_default()
}

/// `60 × waits for its window; 3 × paused by an operator`, the commonest first.
pub(crate) fn by_hold<'a>(rollouts: impl Iterator<Item = &'a RolloutStatus>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for rollout in rollouts {
        *counts.entry(describe_waiting(rollout)).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts.iter().map(|(hold, count)| format!("{count} × {hold}")).collect::<Vec<_>>().join("; ")
}

/// ` (critical, part 1 of 2)`, or nothing.
pub(crate) fn marks_suffix(rollout: &RolloutStatus) -> String {
    let marks = marks(rollout);
    if marks.is_empty() { String::new() } else { format!(" ({})", marks.join(", ")) }
}

/// ` (staging)` for the ring that a rollout is in or was stopped in, or nothing.
pub(crate) fn ring_suffix(rollout: &RolloutStatus) -> String {
    let ring = current_ring(rollout).filter(|_| (1..=rollout.members).contains(&rollout.open));
    ring.map(|ring| format!(" ({})", ring.plan.name)).unwrap_or_default()
}
