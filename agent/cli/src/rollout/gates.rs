//! The part of `swell rollout show` about lane, bundle, windows, budget, pins and rings.

use std::fmt::Write;

use groundswell_api::rollouts::describe_ring;
use groundswell_explain::gates::{Gates, wrong_clocks};
use groundswell_explain::{Wording, rings};
use groundswell_protocol::node::status::gates::RingStatus;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::plan::Rung;
use groundswell_terminal::screen::{Screen, table};
use groundswell_units::formatting::{count, thousandths};

/// Lines with a label, as at the top of `show`.
pub(super) fn lines(status: &Status, rollout: &RolloutStatus, wording: &Wording, screen: Screen) -> String {
    let gates = Gates { status, rollout, wording };
    let is_live = rollout.ending.is_none();
    let budget = &rollout.gates.unavailable;
    let limits = [(budget.zone, "of a zone"), (budget.fleet, "of the fleet")];
    let limits: Vec<String> =
        limits.iter().filter_map(|(size, of)| Some(format!("{} {of}", describe_size((*size)?)))).collect();
    let mut lines = vec![
        ("lane", gates.lane()),
        ("bundle", gates.parts()),
        (
            "budget",
            (!limits.is_empty()).then(|| format!("unavailable at once: at most {}", limits.join(", "))),
        ),
    ];
    if is_live {
        lines.extend([
            ("start", rollout.gates.start.map(|start| wording.time(start))),
            ("window", gates.schedule()),
            ("expires", (rollout.gates.expires > 0).then(|| wording.time(rollout.gates.expires))),
            ("clocks", wrong_clocks(status, wording).map(|text| screen.warn(&text))),
        ]);
    }
    lines.extend(
        gates.pins().iter().map(|line| ("pin", Some(screen.warn(line.trim_start_matches("Pinned: "))))),
    );
    let mut text = String::new();
    for (label, line) in lines {
        if let Some(line) = line {
            let _ = writeln!(text, "{label:8} {line}");
        }
    }
    text
}

fn describe_size(size: Rung) -> String {
    match size {
        Rung::Nodes(nodes) => count(nodes, "machine"),
        Rung::Permille(permille) => format!("{} %", thousandths(u64::from(permille) * 100)),
    }
}

/// Empty without rings.
pub(super) fn table_of(rollout: &RolloutStatus, wording: &Wording, screen: Screen) -> String {
    if rollout.gates.rings.is_empty() {
        return String::new();
    }
    let row = |ring: &RingStatus| {
        let approval = match (ring.plan.approve, ring.approved) {
            (false, _) => "-",
            (true, true) => "given",
            (true, false) => "not given",
        };
        let after: Vec<String> =
            rings::soak(ring, wording).into_iter().chain(rings::check(ring, wording)).collect();
        [
            ring.plan.name.clone(),
            if ring.first < ring.end { format!("{}-{}", ring.first, ring.end - 1) } else { "-".to_owned() },
            describe_ring(ring).to_owned(),
            approval.to_owned(),
            rings::votes(rollout, ring),
            after.join("; "),
        ]
    };
    let rows: Vec<[String; 6]> = rollout.gates.rings.iter().map(row).collect();
    format!("\n{}", table(screen, ["RING", "RANKS", "STATE", "APPROVAL", "VOTES", "THEN"], &rows))
}
