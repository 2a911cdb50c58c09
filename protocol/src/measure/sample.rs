//! What a driver is asked to measure, and what it delivers.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::budget::Served;
use super::metric::{Metric, ONE, Value};
use crate::bounds::BUCKETS_MAX;
use crate::time::Span;

/// What to measure of a component's running version. See [`Node::wanted`](crate::node::Node::wanted).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Sorted, each once.
    pub metrics: Vec<Metric>,
    pub every: Span,
    /// The period for [`Measurement::served`], if a plan has an objective.
    pub served_over_s: Option<u32>,
}

/// One round of measuring.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Measurement {
    /// The wanted metrics, and any others that should show in the status.
    pub samples: Vec<(Metric, Sample)>,
    pub served: Option<Served>,
}

/// One metric since the previous sample.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Sample {
    Level(Value),
    Share { bad: u64, count: u64 },
    Mean { sum: Value, count: u64 },
    Histogram(Histogram),
    Missing(Missing),
}

/// Why there is no value. A closed list, because votes carry it and a service's output stays on its machine.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[wincode(tag_encoding = "u8")]
pub enum Missing {
    /// Not measured yet, or not lately.
    NotMeasured,
    TooFewRequests,
    NoProcess,
    NoProbe,
    /// No address is known that serves metrics, or it does not answer with them.
    NoEndpoint,
    TooSlow,
    TooLarge,
    TooManySeries,
    /// To an address that is not the component's.
    Redirected,
    Malformed,
    NotExposed,
    NotANumber,
    CommandFailed,
    /// The machine names no Prometheus server.
    NoServer,
    QueryFailed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Histogram {
    /// Counts by upper bound, not cumulative, with rising bounds. [`Value::MAX`] stands for infinity.
    pub buckets: Vec<(Value, u64)>,
    /// Of all values.
    pub sum: Option<Value>,
}

const INFINITE: i128 = Value::MAX as i128;

/// A metric's value, and how many requests or samples it sums up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Estimate {
    pub value: Value,
    pub count: u64,
}

pub(super) fn saturate(wide: i128) -> Value {
    Value::try_from(wide).unwrap_or(if wide < 0 { Value::MIN } else { Value::MAX })
}

impl Histogram {
    pub fn count(&self) -> u64 {
        self.buckets.iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// Those in buckets that reach above `limit`.
    pub(super) fn count_above(&self, limit: Value) -> u64 {
        let above = self.buckets.iter().filter(|(bound, _)| *bound > limit);
        above.fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    pub(super) fn is_valid(&self) -> bool {
        self.buckets.len() <= BUCKETS_MAX && self.buckets.is_sorted_by(|one, next| one.0 < next.0)
    }

    /// Interpolated within its bucket, as Prometheus does, but no higher than the sum allows. In the infinite bucket
    /// Prometheus answers the last bound, so a limit above that could never be passed. Here it is the least that the
    /// sum leaves for that bucket's mean, or without a sum twice the bound.
    pub fn quantile(&self, thousandths: u16) -> Option<Value> {
        let wanted = i128::from(self.count()) * i128::from(thousandths);
        let mut below = 0;
        for (lower, upper, count) in self.ranges() {
            let through = below + count * 1000;
            if count == 0 || through < wanted {
                below = through;
                continue;
            }
            let sum_over = |bound: fn(i128, i128) -> i128| {
                let parts =
                    self.ranges().map(|(lower, upper, count)| bound(lower, upper).saturating_mul(count));
                parts.fold(0, i128::saturating_add)
            };
            // A sum that is less than the buckets imply is not believed.
            let spare = self.sum.map(|sum| i128::from(sum).saturating_sub(sum_over(|lower, _| lower)));
            let spare = spare.filter(|spare| *spare >= 0 && self.buckets[0].0 >= 0);
            let above = if upper == INFINITE {
                let finite = sum_over(|lower, upper| if upper == INFINITE { 0 } else { upper - lower });
                spare.map_or(lower.max(0), |spare| (spare.saturating_sub(finite) / count).max(1))
            } else {
                let one = i128::from(ONE);
                let interpolated = (upper - lower) * ((wanted - below) * one / (count * 1000)) / one;
                // Each value of the bucket that is higher than the quantile takes as much of the sum.
                let most = spare.and_then(|spare| (spare * 1000).checked_div(through - wanted));
                most.map_or(interpolated, |most| most.min(interpolated))
            };
            return Some(saturate(lower + above));
        }
        None
    }

    /// Each bucket's lower bound, upper bound and count.
    fn ranges(&self) -> impl Iterator<Item = (i128, i128, i128)> {
        let bounds = self.buckets.iter().map(|(bound, _)| *bound);
        let lower = bounds.clone().take(1).map(|first| first.min(0)).chain(bounds);
        lower
            .zip(&self.buckets)
            .map(|(lower, (upper, count))| (lower.into(), (*upper).into(), (*count).into()))
    }

    /// Adds another's counts, unless its buckets differ.
    pub(super) fn add(&mut self, other: &Self) {
        if self.buckets.iter().map(|(bound, _)| bound).eq(other.buckets.iter().map(|(bound, _)| bound)) {
            let pairs = self.buckets.iter_mut().zip(&other.buckets);
            pairs.for_each(|(sum, more)| sum.1 = sum.1.saturating_add(more.1));
            self.sum = self.sum.zip(other.sum).and_then(|(sum, more)| sum.checked_add(more));
        }
    }
}
