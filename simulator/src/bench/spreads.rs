//! Benchmarks the production transfer code against the physical limit in large fleets.
//!
//! Blobs are sized so that a run ends within minutes. The smaller the blob, the more fixed costs weigh, such as getting
//! the first piece to every node.

use super::{BenchOptions, BenchRow};
use crate::report::kinds::EventCounts;
use crate::spread::{Plan, SpreadOutcome, play};

/// Blob size for 1,000 machines: 16 s at 4 MiB/s.
const BYTES: u64 = 64 << 20;
/// Blob size for 10,000 machines: 4 s.
const LARGE_FLEET_BYTES: u64 = 16 << 20;
/// Share of machines that leave per minute.
const CHURN_PERMILLE: u32 = 100;
/// One-way latency between sites.
const BETWEEN_MICROS: u64 = 25_000;

/// Runs the benchmarks and reports each row as it completes.
pub(super) fn rows(options: BenchOptions, on_row: &mut dyn FnMut(BenchRow)) {
    let nodes = options.nodes.unwrap_or(1_000);
    let plan = Plan { nodes, bytes: BYTES, ..Plan::default() };
    let Some(calm) = run(&plan, on_row) else { return };
    on_row(ratio_row("swarm", &plan, &calm, "all finish within 1.10 of the bound", 1_100));
    let one = Plan { nodes: 1, ..plan.clone() };
    if let Some(alone) = run(&one, on_row) {
        let permille = permille_of(calm.micros, alone.micros);
        on_row(row(
            "swarm-one",
            &plan,
            "at most 1.15 of the time for one machine",
            permille,
            permille <= 1_150,
            &calm,
        ));
    }
    let churned = Plan { churn_permille: CHURN_PERMILLE, ..plan.clone() };
    if let Some(churn) = run(&churned, on_row) {
        let permille = permille_of(churn.micros, calm.micros);
        let goal = "10 % churn a minute: at most 1.10 of the time without";
        on_row(row("swarm-churn", &churned, goal, permille, permille <= 1_100, &churn));
    }
    sites(&plan, on_row);
    let many =
        Plan { nodes: options.nodes.map_or(10_000, |nodes| nodes * 10), bytes: LARGE_FLEET_BYTES, ..plan };
    if let Some(outcome) = run(&many, on_row) {
        on_row(ratio_row("swarm-many", &many, &outcome, "all finish within 1.15 of the bound", 1_150));
    }
}

fn sites(plan: &Plan, on_row: &mut dyn FnMut(BenchRow)) {
    let plan = Plan { sites: 10, latency_micros: BETWEEN_MICROS, ..plan.clone() };
    if let Some(outcome) = run(&plan, on_row) {
        let copies = outcome.copies_permille(plan.bytes);
        let goal = "at most 1.05 copies enter each of ten sites";
        on_row(row("swarm-copies", &plan, goal, copies, copies <= 1_050, &outcome));
        on_row(ratio_row(
            "swarm-sites",
            &plan,
            &outcome,
            "ten sites: at most 1.15 of the bound that ignores sites",
            1_150,
        ));
    }
}

/// Runs a plan. A stalled run is reported as a failed row.
fn run(plan: &Plan, on_row: &mut dyn FnMut(BenchRow)) -> Option<SpreadOutcome> {
    let stuck = match play(plan, &mut |_| {}) {
        Ok(outcome) => return Some(outcome),
        Err(stuck) => stuck,
    };
    on_row(BenchRow {
        name: "swarm-stuck",
        run: plan.command(),
        goal: "every machine has the blob",
        reached: stuck.to_string(),
        ok: false,
        beside: String::new(),
        kinds: EventCounts::default(),
    });
    None
}

fn permille_of(micros: u64, other: u64) -> u64 {
    micros.saturating_mul(1000) / other.max(1)
}

fn ratio_row(
    name: &'static str,
    plan: &Plan,
    outcome: &SpreadOutcome,
    goal: &'static str,
    most: u64,
) -> BenchRow {
    let permille = outcome.ratio_permille();
    row(name, plan, goal, permille, permille <= most, outcome)
}

fn row(
    name: &'static str,
    plan: &Plan,
    goal: &'static str,
    permille: u64,
    ok: bool,
    outcome: &SpreadOutcome,
) -> BenchRow {
    let seconds = |micros: u64| format!("{}.{:02} s", micros / 1_000_000, micros / 10_000 % 100);
    BenchRow {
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
            permille_of(outcome.publisher_bytes, plan.bytes),
            outcome.copies_permille(plan.bytes),
        ),
        kinds: EventCounts::default(),
    }
}
