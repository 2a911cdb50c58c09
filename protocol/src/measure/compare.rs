//! Compares the machines that run a release with those that wait for it.
//!
//! The unit of evidence is a machine, not a request: machines differ, and a million requests to one slow machine prove
//! nothing about the release. Ranks are drawn at random, so without an effect the two groups differ by chance alone.
//!
//! Look number j may spend 10 / ((j + 9)(j + 10)) of the error probability. These shares add up to 1, so the chance of
//! ever raising a false alarm stays below 1 / [`ODDS_TO_DECIDE`], however long and often a juror looks.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::metric::{Metric, ONE, Value};
use super::rule::{Rule, Test};
use super::sample::Missing;
use super::statistics::{BIT, Log, TTest, Trimmed, log_of, log2, median, t_test, value_of};

pub const ODDS_TO_DECIDE: u64 = 100;
/// Machines are taken to differ by at least 2 %.
const SPREAD_MIN: Log = BIT / 35;
/// ln 2 squared, in millionths.
const LN2_SQUARED: i128 = 480_453;

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Too little data.
    #[default]
    NotKnown,
    /// Fewer than two machines run an earlier version: a first release, or the last wave.
    NoControls,
    /// Only one machine runs the release, and it might lie. More must get it.
    OneMachine,
    NotWorse,
    /// It looks worse, but the odds do not suffice yet.
    Unclear,
    Worse,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub verdict: Verdict,
    /// Machines with enough data that run the release.
    pub canaries: u32,
    /// Machines with enough data that wait for it.
    pub controls: u32,
    /// The share by which canaries are higher, in millionths; negative if they are lower.
    pub change: Value,
    /// Chance alone would give such numbers in at most one of this many rollouts.
    pub odds: u64,
    /// This many lying machines in each group cannot move its value beyond those of honest ones.
    pub liars: u32,
    /// Why it is not known.
    pub missing: Option<Missing>,
}

impl Comparison {
    /// Whether no more machines may get the release, unless the rule only warns.
    pub fn holds(&self) -> bool {
        matches!(self.verdict, Verdict::NotKnown | Verdict::Unclear | Verdict::Worse)
    }
}

/// One machine's value over the time that is compared.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub(super) zone: u16,
    pub(super) value: Value,
    pub(super) count: u64,
    /// How much worse than the others it was in earlier waves, without the release.
    pub(super) offset: Option<Log>,
    /// Its value before it switched, by its own word.
    pub(super) before: Option<Value>,
}

#[derive(Clone, Debug)]
pub(super) struct Evidence {
    pub(super) change: Value,
    pub(super) is_beyond_tolerance: bool,
    /// More than twice the tolerance, and more than a quarter.
    pub(super) is_large: bool,
    pub(super) test: TTest,
    /// For each control, how much worse than the others it is.
    pub(super) offsets: Vec<Log>,
}

/// Added to every value, so that next to nothing is not many times nothing.
fn floor(metric: &Metric, mean: Value, count: i64) -> Value {
    match metric {
        Metric::ErrorRatio => ONE / 1000 + ONE / count.max(1),
        Metric::Latency(_) | Metric::LatencyMean | Metric::ProbeLatency => ONE / 10_000,
        Metric::Cpu | Metric::Memory | Metric::Disk => ONE / 100,
        Metric::Restarts | Metric::Connections | Metric::FailedProbes | Metric::Requests => ONE,
        _ => mean / 100 + 1,
    }
}

/// `None` if a group is empty or the rule is no comparison.
pub(super) fn weigh(rule: &Rule, canaries: &[Observation], controls: &[Observation]) -> Option<Evidence> {
    let Test::Compare { lower_is_worse, tolerance } = rule.test else { return None };
    let level = |group: &[Observation]| median(group.iter().map(|one| one.value.max(0)));
    let level = level(canaries)?.midpoint(level(controls)?);
    let count =
        |group: &[Observation]| median(group.iter().map(|one| i64::try_from(one.count).unwrap_or(i64::MAX)));
    let count = count(canaries)?.min(count(controls)?);
    let floor = floor(&rule.metric, level, count);
    let sign = if lower_is_worse { -1 } else { 1 };
    let badness = |value: Value| sign * log_of(value.max(0).saturating_add(floor));

    // Offsets on one side alone would make the groups differ.
    let uses_offsets = 2 * canaries.iter().filter(|one| one.offset.is_some()).count() > canaries.len();
    let offset = |one: &Observation| one.offset.filter(|_| uses_offsets);
    let own = |one: &Observation| badness(one.value) - offset(one).unwrap_or(0);
    let centre = Trimmed::of(controls.iter().map(own).collect(), true)?.mean;
    // A zone whose controls are worse than the others' has a trouble of its own.
    let mut zones = std::collections::BTreeMap::new();
    let of_zone = |zone: u16| median(controls.iter().filter(|one| one.zone == zone).map(own));
    controls.iter().for_each(|one| _ = zones.entry(one.zone).or_insert_with(|| of_zone(one.zone)));
    let zone_credit = |zone: u16| zones.get(&zone).copied().flatten().map_or(0, |own| (own - centre).max(0));
    let canary = |one: &Observation| {
        let before =
            one.before.filter(|_| offset(one).is_none()).map_or(0, |before| badness(before) - centre);
        own(one) - before.max(zone_credit(one.zone))
    };
    let with = Trimmed::of(canaries.iter().map(canary).collect(), false)?;
    let without = Trimmed::of(controls.iter().map(|one| own(one) - zone_credit(one.zone)).collect(), true)?;

    let margin = sign * log_of(ONE + sign * tolerance);
    let mut variance_min = i128::from(SPREAD_MIN).pow(2);
    if rule.metric == Metric::ErrorRatio {
        // A few errors vary by their square root, even if most machines have none.
        let share = i128::from(level.min(ONE));
        let shifted = i128::from(level.min(ONE) + floor);
        let scaled =
            share * i128::from(ONE) * i128::from(BIT).pow(2) / shifted.pow(2) / i128::from(count.max(1));
        variance_min = variance_min.max(scaled * i128::from(ONE) / LN2_SQUARED);
    }
    let difference = with.mean - without.mean;
    let floorless = |log: Log| i128::from((value_of(sign * log) - floor).max(0));
    // Errors where there were none are stated with the floor.
    let change = match (floorless(with.mean), floorless(without.mean)) {
        (with, without) if without >= i128::from(floor) => {
            super::sample::saturate(with * i128::from(ONE) / without)
        }
        _ => value_of(sign * difference),
    };
    Some(Evidence {
        change: change - ONE,
        is_beyond_tolerance: difference > margin,
        is_large: difference > (2 * margin).max(log_of(ONE + ONE / 4)),
        test: t_test(&with, &without, margin, variance_min),
        offsets: controls.iter().map(|one| badness(one.value) - centre).collect(),
    })
}

/// The odds at look number `look`, from 1, with the error probability shared among `rules`.
pub(super) fn odds(surprise: Log, look: u32, rules: usize) -> u64 {
    let look = u128::from(look);
    let cost = log2((look + 9) * (look + 10) * rules as u128) - log2(10);
    (value_of(surprise - cost) / ONE).unsigned_abs()
}
