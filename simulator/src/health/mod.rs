//! Measures how well rules judge releases: false stops, machines exposed, time to go back, traffic.
//!
//! `cases` has the scenarios. Each is played on a whole fleet, or many times by `juror` without a network, where the
//! yardstick `fixed_size` judges the same data.

mod cases;
mod fixed_size;
mod juror;

use groundswell_protocol::facts::StopReason;
use groundswell_protocol::trust::plan::Plan;
use serde::Serialize;

use crate::report::Outcome;
use crate::scenario::Scenario;
use crate::swarm::{self, pool};
use crate::whatif::Percentiles;
use cases::{Case, Figure, PUBLISHED_MS};

#[derive(Clone, Copy, Debug)]
pub struct HealthOptions {
    /// No row gets more runs than this.
    pub runs_max: u64,
    pub threads: usize,
}

/// One case under one judge.
#[derive(Clone, Debug, Serialize)]
pub struct HealthRow {
    pub case: String,
    pub judge: Judge,
    pub runs: u64,
    /// For whatever reason.
    pub stopped: u64,
    /// Of those, held until they expired.
    pub expired: u64,
    /// The share of stops is below this, with 95 % confidence.
    pub stopped_at_most: f64,
    /// Machines that got the release, over all runs.
    pub exposed: Percentiles,
    /// Runs that violated a property.
    pub breached: u64,
    /// From the first bad measurement until every machine is back, less the rule's time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub back_ms: Option<Percentiles>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<BytesPerMinute>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Judge {
    /// The production core on every machine.
    Fleet,
    /// The production comparison of one juror.
    Juror,
    /// The fixed-size test on that juror's data, every minute.
    FixedEveryMinute,
    FixedOnceAWave,
}

/// While the rollout lasts; under `judge = 1`, then under `judge = 2`.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct BytesPerMinute {
    /// Votes of the machine that signs most.
    pub signed: [u64; 2],
    /// All frames that an average machine sends.
    pub sent: [u64; 2],
}

/// The names of the cases, in order.
pub fn names() -> Vec<String> {
    cases::all().into_iter().map(|case| case.name).collect()
}

/// Measures the case of this name.
pub fn measure(name: &str, options: HealthOptions) -> Vec<HealthRow> {
    let Some(case) = cases::all().into_iter().find(|case| case.name == name) else { return Vec::new() };
    let mut rows = juror_rows(&case, options);
    rows.extend(fleet_row(&case, options));
    rows
}

/// Plays seeds from 1 on.
fn play_all<T: Send>(runs: u64, options: HealthOptions, play: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let mut all = Vec::new();
    let keep = |_, run| {
        all.push(run);
        true
    };
    pool::run_parallel(options.threads, runs.min(options.runs_max), |turn| play(turn + 1), keep);
    all
}

fn row(case: &Case, judge: Judge, exposed: Vec<u64>, stopped: usize) -> HealthRow {
    let runs = exposed.len() as u64;
    let stopped = stopped as u64;
    HealthRow {
        case: case.name.clone(),
        judge,
        runs,
        stopped,
        expired: 0,
        stopped_at_most: upper_bound(stopped, runs),
        exposed: Percentiles::of(exposed),
        breached: 0,
        back_ms: None,
        bytes: None,
    }
}

fn juror_rows(case: &Case, options: HealthOptions) -> Vec<HealthRow> {
    let runs = play_all(case.juror_runs, options, |seed| juror::play(&case.scenario(seed), seed));
    if runs.is_empty() {
        return Vec::new();
    }
    let nodes = case.scenario(1).nodes;
    let of = |judge, ended: fn(&juror::Verdicts) -> Option<u32>| {
        let exposed = runs.iter().map(|run| u64::from(ended(run).unwrap_or(nodes))).collect();
        row(case, judge, exposed, runs.iter().filter_map(ended).count())
    };
    let expired = runs.iter().filter_map(|run| run.expired).count() as u64;
    vec![
        HealthRow { expired, ..of(Judge::Juror, |run| run.stopped.or(run.expired)) },
        of(Judge::FixedEveryMinute, |run| run.repeated),
        of(Judge::FixedOnceAWave, |run| run.once),
    ]
}

fn fleet_row(case: &Case, options: HealthOptions) -> Option<HealthRow> {
    let runs = play_all(case.fleet_runs, options, |seed| swarm::play(&case.scenario(seed), seed, false));
    if runs.is_empty() {
        return None;
    }
    let outcomes = || runs.iter().filter_map(|(_, outcome)| outcome.as_ref());
    let stopped = || outcomes().filter(|outcome| outcome.ending.as_deref() == Some("stopped"));
    let exposed = outcomes().map(|outcome| u64::from(outcome.exposed)).collect();
    let mut row = row(case, Judge::Fleet, exposed, stopped().count());
    row.expired = stopped().filter(|outcome| outcome.stop_reason == Some(StopReason::Expired)).count() as u64;
    row.breached = runs.iter().filter(|(end, _)| end.exit_code() != 0).count() as u64;
    match case.figure {
        Figure::Stops => {}
        Figure::TimeBack(window_s) => {
            let beyond = |Outcome { times, .. }: &Outcome| {
                Some(times.last_back_ms?.saturating_sub(times.first_measured_ms? + window_s * 1000))
            };
            row.back_ms = Some(Percentiles::of(stopped().filter_map(beyond).collect()));
        }
        Figure::Bytes => row.bytes = outcomes().next().and_then(|measured| bytes(case, measured)),
    }
    Some(row)
}

fn bytes(case: &Case, measured: &Outcome) -> Option<BytesPerMinute> {
    let scenario = case.scenario(measured.seed);
    let plan = Plan { judge: 1, rules: Vec::new(), ..scenario.plan.clone() };
    let plain = swarm::play(&Scenario { plan, ..scenario }, measured.seed, false).1?;
    let per_minute = |outcome: &Outcome, bytes: u64| {
        bytes * 60_000
            / outcome.times.ended_ms.unwrap_or(outcome.virtual_ms).saturating_sub(PUBLISHED_MS).max(1)
    };
    Some(BytesPerMinute {
        signed: [&plain, measured].map(|one| per_minute(one, one.counters.most_vote_bytes)),
        sent: [&plain, measured].map(|one| per_minute(one, one.counters.frame_bytes / u64::from(one.nodes))),
    })
}

/// The share at which so few `hits` would come up once in twenty times (Clopper and Pearson, one-sided).
fn upper_bound(hits: u64, runs: u64) -> f64 {
    let log_factorial = |number: u64| libm::lgamma(number as f64 + 1.0);
    let at_most = |share: f64| -> f64 {
        let exactly = |count: u64| {
            let ways = log_factorial(runs) - log_factorial(count) - log_factorial(runs - count);
            libm::exp(ways + count as f64 * libm::log(share) + (runs - count) as f64 * libm::log1p(-share))
        };
        (0..=hits).map(exactly).sum()
    };
    let halve = |(low, high): (f64, f64), _| {
        let middle = low.midpoint(high);
        if at_most(middle) > 0.05 { (middle, high) } else { (low, middle) }
    };
    (0..30).fold((0.0, 1.0), halve).1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_bounds_match_the_known_ones() {
        for (hits, runs, bound) in [(0, 300, 0.009_936), (1, 10, 0.394_163), (5, 5, 1.0)] {
            assert!((upper_bound(hits, runs) - bound).abs() < 1e-5, "{hits} of {runs}");
        }
    }

    #[test]
    fn every_case_is_a_valid_scenario() {
        for case in cases::all() {
            assert_eq!(case.scenario(1).check(), Ok(()), "{}", case.name);
        }
    }

    #[test]
    fn a_juror_stops_worse_releases_early_and_lets_a_good_one_through() {
        let juror = |name: &str| {
            let case = cases::all().into_iter().find(|case| case.name == name).expect("a case");
            juror_rows(&case, HealthOptions { runs_max: 3, threads: 1 }).remove(0)
        };
        for name in ["errors", "slower"] {
            let row = juror(name);
            assert!(row.stopped == 3 && row.exposed.median <= 16, "{row:?}");
        }
        assert_eq!(juror("zone").stopped, 0);
    }
}
