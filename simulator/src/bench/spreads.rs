//! Benchmarks the production transfer code against the physical limit in large fleets.
//!
//! Blobs are sized so that a run ends within minutes. The smaller the blob, the more fixed costs weigh, such as getting
//! the first piece to every node.

use super::{Means, Row};
use crate::report::kinds::Kinds;
use crate::spread::{Outcome, Plan, play};

/// Blob size for 1,000 machines: 16 s at 4 MiB/s.
const BYTES: u64 = 64 << 20;
/// Blob size for 10,000 machines: 4 s.
const BYTES_OF_MANY: u64 = 16 << 20;
/// Share of machines that leave per minute.
const CHURN_PERMILLE: u32 = 100;
/// One-way latency between sites.
const BETWEEN_MICROS: u64 = 25_000;

/// Runs the benchmarks and reports each row as it completes.
pub(super) fn rows(means: Means, found: &mut dyn FnMut(Row)) {
    let nodes = means.nodes.unwrap_or(1_000);
    let plan = Plan { nodes, bytes: BYTES, ..Plan::default() };
    let Some(calm) = run(&plan, found) else { return };
    found(ratio("swarm", &plan, &calm, "all finish within 1.10 of the bound", 1_100));
    let one = Plan { nodes: 1, ..plan.clone() };
    if let Some(alone) = run(&one, found) {
        let permille = over(calm.micros, alone.micros);
        found(row(
            "swarm-one",
            &plan,
            "at most 1.15 of the time for one machine",
            permille,
            permille <= 1_150,
            &calm,
        ));
    }
    let churned = Plan { churn_permille: CHURN_PERMILLE, ..plan.clone() };
    if let Some(churn) = run(&churned, found) {
        let permille = over(churn.micros, calm.micros);
        let goal = "10 % churn a minute: at most 1.10 of the time without";
        found(row("swarm-churn", &churned, goal, permille, permille <= 1_100, &churn));
    }
    sites(&plan, found);
    let many = Plan { nodes: means.nodes.map_or(10_000, |nodes| nodes * 10), bytes: BYTES_OF_MANY, ..plan };
    if let Some(outcome) = run(&many, found) {
        found(ratio("swarm-many", &many, &outcome, "all finish within 1.15 of the bound", 1_150));
    }
}

fn sites(plan: &Plan, found: &mut dyn FnMut(Row)) {
    let plan = Plan { sites: 10, latency_micros: BETWEEN_MICROS, ..plan.clone() };
    if let Some(outcome) = run(&plan, found) {
        let copies = outcome.copies_permille(plan.bytes);
        let goal = "at most 1.05 copies enter each of ten sites";
        found(row("swarm-copies", &plan, goal, copies, copies <= 1_050, &outcome));
        found(ratio(
            "swarm-sites",
            &plan,
            &outcome,
            "ten sites: at most 1.15 of the bound that ignores sites",
            1_150,
        ));
    }
}

/// Runs a plan. A stalled run is reported as a failed row.
fn run(plan: &Plan, found: &mut dyn FnMut(Row)) -> Option<Outcome> {
    let stuck = match play(plan, &mut |_| {}) {
        Ok(outcome) => return Some(outcome),
        Err(stuck) => stuck,
    };
    found(Row {
        name: "swarm-stuck",
        run: plan.command(),
        goal: "every machine has the blob",
        reached: stuck.to_string(),
        ok: false,
        beside: String::new(),
        kinds: Kinds::default(),
    });
    None
}

fn over(micros: u64, other: u64) -> u64 {
    micros.saturating_mul(1000) / other.max(1)
}

fn ratio(name: &'static str, plan: &Plan, outcome: &Outcome, goal: &'static str, most: u64) -> Row {
    let permille = outcome.ratio_permille();
    row(name, plan, goal, permille, permille <= most, outcome)
}

fn row(
    name: &'static str,
    plan: &Plan,
    goal: &'static str,
    permille: u64,
    ok: bool,
    outcome: &Outcome,
) -> Row {
    let seconds = |micros: u64| format!("{}.{:02} s", micros / 1_000_000, micros / 10_000 % 100);
    Row {
        name,
        run: plan.command(),
        goal,
        reached: format!("{}.{:03}", permille / 1000, permille % 1000),
        ok,
        beside: format!(
            "last {}, half {}, bound {}, publisher {} ‰, copies into a site {} ‰",
            seconds(outcome.micros),
            seconds(outcome.median_micros),
            seconds(outcome.bound_micros),
            over(outcome.publisher_bytes, plan.bytes),
            outcome.copies_permille(plan.bytes),
        ),
        kinds: Kinds::default(),
    }
}
