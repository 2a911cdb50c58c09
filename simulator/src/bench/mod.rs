//! Benchmarks of the simulator's speed and memory, each compared with its goal.
//!
//! All checks stay on. Rows with many seeds use several threads; a single run uses one core. Peak memory covers the
//! whole process, so use `--only` to measure one row's own. Shrinking needs a planted bug, which shipped builds lack,
//! so the exam measures it instead.

mod heap;
mod queues;
mod scenarios;
mod spreads;

use std::sync::Arc;
use std::time::Instant;

use serde::Serialize;

use crate::checkers::{Property, Violation};
use crate::machine::signature_cache::SignatureCache;
use crate::report::Outcome;
use crate::report::kinds::EventCounts;
use crate::scenario::{Scenario, random};
use crate::swarm::pool;
use crate::world::World;
use crate::world::fingerprint::RunOptions;

/// The result of one benchmark.
#[derive(Clone, Debug, Serialize)]
pub struct BenchRow {
    pub name: &'static str,
    /// Description of the workload.
    pub run: String,
    pub goal: &'static str,
    pub reached: String,
    /// Whether the goal was met.
    pub ok: bool,
    /// Further details.
    pub beside: String,
    pub kinds: EventCounts,
}

/// The rows by name, in the table's order.
pub const ROWS: [&str; 6] = ["seven", "ci", "ten-thousand", "hundred-thousand", "queue", "swarm"];

#[derive(Clone, Copy, Debug)]
pub struct BenchOptions {
    /// Cores for rows of many seeds.
    pub cores: usize,
    /// Overrides a row's number of seeds.
    pub seeds: Option<u64>,
    /// Overrides a row's fleet size.
    pub nodes: Option<u32>,
    /// Cuts a rollout short after this many virtual seconds.
    pub seconds: Option<u64>,
}

/// Runs the named benchmark and reports each row as it completes. Returns false if the name is unknown.
pub fn measure(name: &str, options: BenchOptions, on_row: &mut dyn FnMut(BenchRow)) -> bool {
    match name {
        "seven" => on_row(seven(options)),
        "ci" => on_row(ci(options)),
        "ten-thousand" => on_row(ten_thousand(options.nodes.unwrap_or(10_000), options)),
        "hundred-thousand" => on_row(hundred_thousand(options.nodes.unwrap_or(100_000), options)),
        "queue" => on_row(queues::row()),
        "swarm" => spreads::rows(options, on_row),
        _ => return false,
    }
    true
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    runs: u64,
    virtual_ms: u64,
    events: u64,
    kinds: EventCounts,
    violated: u64,
    unsettled: u64,
    differ: u64,
}

impl Totals {
    fn add(&mut self, outcome: &Outcome) {
        self.runs += 1;
        self.virtual_ms += outcome.virtual_ms;
        self.events += outcome.counters.happenings;
        self.kinds.add(&outcome.counters.kinds);
        self.violated += u64::from(!outcome.violations.is_empty());
    }

    /// Adds a run whose time limit was lowered. Failing to settle (L1) then does not count as a violation.
    fn add_cut_short(&mut self, outcome: &Outcome) {
        self.add(outcome);
        let is_unsettled = |violation: &Violation| violation.property == Property::L1;
        if !outcome.violations.is_empty() && outcome.violations.iter().all(is_unsettled) {
            self.violated -= 1;
            self.unsettled += 1;
        }
    }

    fn details(&self) -> String {
        let mut text = format!("{} runs, {} events", self.runs, self.events);
        let odd = [
            (self.violated, "violated a property"),
            (self.differ, "differed"),
            (self.unsettled, "had not settled by then"),
        ];
        for (count, what) in odd {
            if count > 0 {
                text.push_str(&format!(", {count} {what}"));
            }
        }
        text
    }
}

fn play(scenario: Scenario, seed: u64, until_seconds: u64) -> Outcome {
    play_with(scenario, seed, RunOptions { until_seconds, ..RunOptions::default() })
}

fn play_with(scenario: Scenario, seed: u64, keep: RunOptions) -> Outcome {
    World::play_with(scenario, seed, Box::new(|_| {}), keep).0
}

/// Elapsed real time in hundredths of a second; at least 1.
fn hundredths(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis() / 10).unwrap_or(u64::MAX).max(1)
}

fn seconds(hundredths: u64) -> String {
    format!("{}.{:02} s", hundredths / 100, hundredths % 100)
}

const SEVEN_SEEDS: u64 = 200;
const SEVEN_SECONDS: u64 = 3_600;
const SEVEN_GOAL: u64 = 20_000;

fn seven(options: BenchOptions) -> BenchRow {
    let seeds = options.seeds.unwrap_or(SEVEN_SEEDS);
    let started = Instant::now();
    let mut sum = Totals::default();
    let one = |turn| play(random::generate(turn + 1, &(7..=7)), turn + 1, SEVEN_SECONDS);
    pool::run_parallel(options.cores, seeds, one, |_, outcome| {
        sum.add(&outcome);
        true
    });
    let took = hundredths(started);
    let pace = sum.virtual_ms / 10 / took;
    BenchRow {
        name: "seven",
        run: format!("7 nodes, every fault, {seeds} seeds of an hour"),
        goal: "at least 20,000 simulated seconds a second",
        reached: format!("{pace} simulated seconds a second"),
        ok: pace >= SEVEN_GOAL,
        beside: sum.details(),
        kinds: sum.kinds,
    }
}

const CI_SEEDS: u64 = 300;
const CI_SECONDS: u64 = 600;

fn ci(options: BenchOptions) -> BenchRow {
    let seeds = options.seeds.unwrap_or(CI_SEEDS);
    let started = Instant::now();
    let mut sum = Totals::default();
    let one = |turn| {
        let seed = turn + 1;
        let mut generated = random::generate(seed, &(100..=100));
        generated.limit_seconds = CI_SECONDS;
        let notary = Arc::new(SignatureCache::default());
        let keep = || RunOptions {
            until_seconds: CI_SECONDS,
            signature_cache: Some(Arc::clone(&notary)),
            ..RunOptions::default()
        };
        let runs = [generated.clone(), generated].map(|scenario| play_with(scenario, seed, keep()));
        (runs, notary.stats())
    };
    let mut asked = [(0, 0); 2];
    pool::run_parallel(options.cores, seeds, one, |_, ([first, second], of_seed)| {
        for (sum, of_seed) in asked.iter_mut().zip(of_seed) {
            *sum = (sum.0 + of_seed.lookups, sum.1 + of_seed.computed);
        }
        sum.differ += u64::from(first.fingerprint != second.fingerprint);
        sum.add_cut_short(&first);
        sum.add_cut_short(&second);
        true
    });
    let took = hundredths(started);
    BenchRow {
        name: "ci",
        run: format!("{seeds} seeds of 100 nodes for {CI_SECONDS} simulated s, each twice"),
        goal: "at most 120 s",
        reached: seconds(took),
        ok: took <= 12_000 && sum.differ == 0,
        beside: format!(
            "{}, {} of {} signatures made, {} of {} checked; the rest as in the first run",
            sum.details(),
            asked[0].1,
            asked[0].0,
            asked[1].1,
            asked[1].0
        ),
        kinds: sum.kinds,
    }
}

/// Runs the benchmark rollout until at least `until_seconds`, unless the options cut it short.
fn rollout(nodes: u32, options: BenchOptions, until_seconds: u64) -> (Totals, Outcome) {
    let whole = scenarios::rollout(nodes);
    let limit_seconds = options.seconds.unwrap_or(whole.limit_seconds).min(whole.limit_seconds);
    let is_cut_short = limit_seconds < whole.limit_seconds;
    let outcome = play(Scenario { limit_seconds, ..whole }, 1, until_seconds);
    let mut sum = Totals::default();
    if is_cut_short {
        sum.add_cut_short(&outcome);
    } else {
        sum.add(&outcome);
    }
    (sum, outcome)
}

fn ten_thousand(nodes: u32, options: BenchOptions) -> BenchRow {
    let started = Instant::now();
    let (sum, outcome) = rollout(nodes, options, 0);
    let took = hundredths(started);
    let pace = outcome.virtual_ms / 10 / took;
    BenchRow {
        name: "ten-thousand",
        run: format!("{nodes} nodes, a rollout with faults ({} s)", outcome.virtual_ms / 1000),
        goal: "at least 60 simulated seconds a second",
        reached: format!("{pace} simulated seconds a second"),
        ok: pace >= 60,
        beside: format!("{}, {}, {}", sum.details(), seconds(took), describe_ending(&outcome)),
        kinds: sum.kinds,
    }
}

fn hundred_thousand(nodes: u32, options: BenchOptions) -> BenchRow {
    let started = Instant::now();
    let (sum, outcome) = rollout(nodes, options, 3_600);
    let took = hundredths(started);
    let pace = sum.events.saturating_mul(100) / took;
    let memory = peak_memory_kib();
    BenchRow {
        name: "hundred-thousand",
        run: format!("{nodes} nodes, a rollout of {} s with faults", outcome.virtual_ms / 1000),
        goal: "at least 2,000,000 events a second, at most 10 min and 3 GiB",
        reached: format!(
            "{pace} events a second, {}, {}",
            seconds(took),
            memory.map_or("memory unknown".to_owned(), |kib| format!("{} MiB", kib / 1024))
        ),
        ok: pace >= 2_000_000 && took <= 60_000 && memory.is_some_and(|kib| kib <= 3 << 20),
        beside: format!("{}, {}", sum.details(), describe_ending(&outcome)),
        kinds: sum.kinds,
    }
}

fn describe_ending(outcome: &Outcome) -> String {
    let ending = outcome.ending.as_deref().unwrap_or("not ended");
    format!("{ending}, {} ran it, fingerprint {}", outcome.exposed, outcome.fingerprint)
}

/// Peak resident memory of this process, if the kernel reports it.
fn peak_memory_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn benchmark_rollout_completes_on_a_small_fleet() {
        let outcome = play(scenarios::rollout(12), 1, 0);
        assert!(outcome.violations.is_empty(), "{:?}", outcome.violations);
        assert_eq!(outcome.ending.as_deref(), Some("done"));
    }

    #[test]
    fn cutting_a_rollout_short_is_not_a_violation() {
        let cut = BenchOptions { cores: 1, seeds: None, nodes: None, seconds: Some(62) };
        let (sum, outcome) = rollout(70, cut, 0);
        assert!(outcome.settled_ms.is_none() && outcome.ending.is_none(), "it ends in the middle");
        assert_eq!((sum.violated, sum.unsettled), (0, 1), "{:?}", outcome.violations);
        let mut late = outcome;
        late.violations[0].property = Property::L4;
        let mut sum = Totals::default();
        sum.add_cut_short(&late);
        assert_eq!((sum.violated, sum.unsettled), (1, 0), "a missed deadline still counts");
    }

    #[test]
    fn unknown_benchmark_name_is_rejected() {
        let options = BenchOptions { cores: 1, seeds: None, nodes: None, seconds: None };
        assert!(!measure("shrink", options, &mut |_| panic!("it has a row")));
    }
}
