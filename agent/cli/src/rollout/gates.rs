//! The part of `swell rollout show` about lane, bundle, canary, watch, windows, budget, pins and rings.

use std::fmt::Write;

use groundswell_api::rollouts::describe_ring;
use groundswell_explain::gates::{Gates, wrong_clocks};
use groundswell_explain::{Wording, canary, rings, watch};
use groundswell_protocol::node::status::gates::RingStatus;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::plan::Rung;
use groundswell_terminal::screen::{Screen, table};
use groundswell_units::formatting::{count, thousandths};

/// Returns a labelled line for each gate that applies, as at the top of `show`.
pub(super) fn lines(status: &Status, rollout: &RolloutStatus, wording: &Wording, screen: Screen) -> String {
    let gates = Gates { status, rollout, wording };
    let mut lines =
        vec![("lane", gates.lane()), ("bundle", gates.parts()), ("budget", describe_budget(rollout))];
    lines.push(("canary", canary::describe(rollout, wording)));
    lines.extend(
        watch::sentences(status, rollout, wording).into_iter().map(|sentence| ("watch", Some(sentence))),
    );
    lines.push(("pin", watch::kept_by_pins(status, rollout, wording).map(|kept| screen.warn(&kept))));
    if rollout.ending.is_none() {
        lines.push(("start", rollout.gates.start.map(|start| wording.time(start))));
        lines.push(("window", gates.schedule()));
        if rollout.gates.expires > 0 {
            lines.push(("expires", Some(wording.time(rollout.gates.expires))));
        }
        lines.push(("clocks", wrong_clocks(status, wording).map(|text| screen.warn(&text))));
    }
    for pin in gates.pins("") {
        lines.push(("pin", Some(screen.warn(&pin))));
    }

    let mut text = String::new();
    for (label, line) in lines {
        if let Some(line) = line {
            let _ = writeln!(text, "{label:8} {line}");
        }
    }
    text
}

fn describe_budget(rollout: &RolloutStatus) -> Option<String> {
    let budget = &rollout.gates.unavailable;
    let mut limits = Vec::new();
    if let Some(size) = budget.zone {
        limits.push(format!("{} of a zone", describe_size(size)));
    }
    if let Some(size) = budget.fleet {
        limits.push(format!("{} of the fleet", describe_size(size)));
    }
    if limits.is_empty() {
        return None;
    }
    Some(format!("unavailable at once: at most {}", limits.join(", ")))
}

fn describe_size(size: Rung) -> String {
    match size {
        Rung::Nodes(nodes) => count(nodes, "machine"),
        Rung::Permille(permille) => format!("{} %", thousandths(u64::from(permille) * 100)),
    }
}

/// Returns the table of rings, or nothing for a rollout without rings.
pub(super) fn table_of(rollout: &RolloutStatus, wording: &Wording, screen: Screen) -> String {
    if rollout.gates.rings.is_empty() {
        return String::new();
    }
    let rows: Vec<_> = rollout.gates.rings.iter().map(|ring| ring_row(ring, rollout, wording)).collect();
    format!("\n{}", table(screen, ["ENVIRONMENT", "RANKS", "STATE", "APPROVAL", "VOTES", "THEN"], &rows))
}

fn ring_row(ring: &RingStatus, rollout: &RolloutStatus, wording: &Wording) -> [String; 6] {
    let ranks =
        if ring.first < ring.end { format!("{}-{}", ring.first, ring.end - 1) } else { "-".to_owned() };
    let approval = if !ring.plan.approve {
        "-"
    } else if ring.approved {
        "given"
    } else {
        "not given"
    };
    let after: Vec<String> =
        rings::soak(ring, wording).into_iter().chain(rings::check(ring, wording)).collect();
    [
        ring.plan.name.clone(),
        ranks,
        describe_ring(ring).to_owned(),
        approval.to_owned(),
        rings::votes(rollout, ring),
        after.join("; "),
    ]
}
