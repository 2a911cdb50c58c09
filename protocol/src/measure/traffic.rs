//! What has become of a service's requests, route by route.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::metric::{Metric, ONE, Value};
use super::sample::{Histogram, Sample};
use crate::time::Span;

/// A request that has waited this long counts as unanswered, whatever becomes of it.
pub const UNANSWERED_AFTER: Span = Span::seconds(5);
const TIME_CLASSES: usize = 14;
const UNANSWERED: usize = TIME_CLASSES - 1;

/// A method and a path, as a hash. The paths themselves stay on their machine.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct RouteId(u32);

impl RouteId {
    /// All requests that are not told apart.
    pub const OTHER: Self = Self(1);
    /// All routes together that are asked too seldom to be judged one by one, such as the pages of a catalogue.
    pub const RARE: Self = Self(3);

    /// A pattern stands for many paths, of which some may never have existed.
    pub fn new(hash: u32, is_pattern: bool) -> Self {
        Self(hash & !1 | u32::from(is_pattern))
    }

    pub fn is_pattern(self) -> bool {
        self.0 & 1 == 1
    }
}

/// Requests by their time. Class `n` has those of up to 2^n ms, and the last one those that were unanswered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Times([u32; TIME_CLASSES]);

impl Times {
    pub fn add(&mut self, microseconds: Value, count: u32) {
        let milliseconds = microseconds.max(1).unsigned_abs().div_ceil(1000);
        if milliseconds > UNANSWERED_AFTER.0 {
            return self.add_unanswered(count);
        }
        let class = (milliseconds.next_power_of_two().ilog2() as usize).min(UNANSWERED - 1);
        self.0[class] = self.0[class].saturating_add(count);
    }

    pub fn add_unanswered(&mut self, count: u32) {
        self.0[UNANSWERED] = self.0[UNANSWERED].saturating_add(count);
    }

    pub fn count(&self) -> u64 {
        self.count_from(0)
    }

    pub fn unanswered(&self) -> u64 {
        self.count_from(UNANSWERED)
    }

    /// Those of this class and of all slower ones.
    pub(super) fn count_from(&self, class: usize) -> u64 {
        self.0.iter().skip(class).copied().map(u64::from).sum()
    }

    pub(super) fn median_class(&self) -> usize {
        (0..UNANSWERED).find(|class| 2 * self.count_from(class + 1) <= self.count()).unwrap_or(UNANSWERED)
    }

    /// Each request is taken to lie in the middle of its bucket.
    fn of(histogram: &Histogram) -> Self {
        let mut times = Self::default();
        let mut lower: Value = 0;
        for &(upper, count) in &histogram.buckets {
            let middle = if upper == Value::MAX { lower.saturating_add(ONE) } else { upper.midpoint(lower) };
            times.add(middle, narrow(count));
            lower = upper;
        }
        times
    }
}

/// The requests of one route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Outcomes {
    pub successes: u32,
    pub errors: u32,
    /// Answered with a status such as 401 or 404, or with a redirect that leads nowhere.
    pub refused: u32,
    /// Given up by their clients.
    pub abandoned: u32,
    /// A request is entered once: when it succeeds, or as soon as it counts as unanswered.
    pub times: Times,
    pub repeats: Repeats,
}

impl Outcomes {
    /// Those that have ended.
    pub fn requests(&self) -> u64 {
        [self.successes, self.errors, self.refused, self.abandoned].map(u64::from).iter().sum()
    }

    /// Those that the service has either served or failed at. A stranger can add any number of the others.
    pub(super) fn attempts(&self) -> u64 {
        u64::from(self.successes) + u64::from(self.errors)
    }

    pub fn merge(&mut self, other: &Self) {
        self.combine(other, u32::saturating_add);
    }

    pub(super) fn halve(&mut self) {
        self.combine(&Self::default(), |own, _| own / 2);
    }

    fn combine(&mut self, other: &Self, with: fn(u32, u32) -> u32) {
        self.successes = with(self.successes, other.successes);
        self.errors = with(self.errors, other.errors);
        self.refused = with(self.refused, other.refused);
        self.abandoned = with(self.abandoned, other.abandoned);
        self.repeats.combine(other.repeats, with);
        for (own, more) in self.times.0.iter_mut().zip(other.times.0) {
            *own = with(*own, more);
        }
    }
}

/// Errors whose requests could be given to the old version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Repeats {
    pub asked: u32,
    /// Of those, the ones that the old version has failed too.
    pub failed: u32,
    /// Not asked, since the budget was used up or the trial is over.
    pub skipped: u32,
}

impl Repeats {
    pub(super) fn combine(&mut self, other: Self, with: fn(u32, u32) -> u32) {
        self.asked = with(self.asked, other.asked);
        self.failed = with(self.failed, other.failed);
        self.skipped = with(self.skipped, other.skipped);
    }
}

/// The requests of one round of measuring.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Traffic {
    pub routes: Vec<(RouteId, Outcomes)>,
}

impl Traffic {
    /// What a metrics endpoint tells of it, for a service without a proxy.
    pub fn of_samples(samples: &[(Metric, Sample)]) -> Self {
        let mut all = Outcomes::default();
        for (metric, sample) in samples {
            match (metric, sample) {
                (Metric::ErrorRatio, Sample::Share { bad, count }) => {
                    all.errors = narrow(*bad.min(count));
                    all.successes = narrow(count.saturating_sub(*bad));
                }
                (Metric::Latency(_), Sample::Histogram(histogram)) if histogram.is_valid() => {
                    all.times = Times::of(histogram);
                }
                _ => {}
            }
        }
        Self { routes: vec![(RouteId::OTHER, all)] }
    }

    pub fn total(&self) -> Outcomes {
        let mut total = Outcomes::default();
        for (_, outcomes) in &self.routes {
            total.merge(outcomes);
        }
        total
    }
}

fn narrow(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
