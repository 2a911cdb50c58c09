//! One rollout in a line.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use groundswell_api::rollouts::next_unapproved;
use groundswell_explain::describe::gates::{current_ring, marks};
use groundswell_explain::describe::{describe_waiting, nonzero_counts, release_name};
use groundswell_explain::devices::machines_reached;
use groundswell_explain::gates::Gates;
use groundswell_explain::{Wording, stops};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::bar;

const BAR_WIDTH: u32 = 20;

/// Returns the words that follow a rollout's hold: when it ends, or the ring that it is about.
pub(crate) fn outlook(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    if let Some(ring) = next_unapproved(rollout)
        && rollout.hold == Hold::Approval
    {
        return format!(" of environment {}", ring.plan.name);
    }
    let ends_at = Gates { status, rollout, wording }.reason().and_then(|reason| reason.ends_at);
    ends_at.map(|at| format!(" until {}", wording.time(at))).unwrap_or_default()
}

/// Counts rollouts by their hold, the commonest first: `60 × waits for its window; 3 × paused by an operator`.
pub(crate) fn by_hold<'a>(rollouts: impl Iterator<Item = &'a RolloutStatus>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for rollout in rollouts {
        *counts.entry(describe_waiting(rollout)).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.iter().map(|(hold, count)| format!("{count} × {hold}")).collect::<Vec<_>>().join("; ")
}

/// Returns a rollout's marks, as in ` (critical, part 1 of 2)`, or nothing.
pub(crate) fn marks_suffix(rollout: &RolloutStatus) -> String {
    let marks = marks(rollout);
    if marks.is_empty() { String::new() } else { format!(" ({})", marks.join(", ")) }
}

/// Names the ring that a rollout is in or was stopped in, as in ` (staging)`, or returns nothing.
pub(crate) fn ring_suffix(rollout: &RolloutStatus) -> String {
    if rollout.open == 0 || rollout.open > rollout.members {
        return String::new();
    }
    current_ring(rollout).map(|ring| format!(" ({})", ring.plan.name)).unwrap_or_default()
}

/// Sums a rollout up in one line, with a progress bar.
pub(crate) fn rollout_line(rollout: &RolloutStatus, screen: Screen) -> String {
    let open = machines_reached(rollout);
    let name = release_name(rollout);
    let state = match rollout.ending {
        Some(Ending::Done) => screen.good("done"),
        Some(Ending::Stopped) => screen.bad(&stops::describe(rollout)),
        Some(Ending::Superseded) => screen.faint("superseded"),
        None => describe_waiting(rollout).to_owned(),
    };
    let others = nonzero_counts(&[
        (rollout.tally.doubt, "doubtful"),
        (rollout.tally.blocked, "unable to install"),
        (rollout.tally.pinned, "pinned"),
    ]);
    format!(
        "{}  {}{}  {} {open}/{} open{}, {} good, {} bad{others}  {state}",
        rollout.rollout.0.short(),
        screen.strong(&name),
        marks_suffix(rollout),
        bar(open, rollout.members, BAR_WIDTH),
        rollout.members,
        ring_suffix(rollout),
        rollout.tally.good,
        rollout.tally.bad,
    )
}
