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

/// Counts by upper bound, not cumulative, with rising bounds. [`Value::MAX`] stands for infinity.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Histogram(pub Vec<(Value, u64)>);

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
        self.0.iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    pub(super) fn is_valid(&self) -> bool {
        self.0.len() <= BUCKETS_MAX && self.0.is_sorted_by(|one, next| one.0 < next.0)
    }

    /// Interpolated within its bucket, as Prometheus does. In the infinite bucket it is twice the last bound, where
    /// Prometheus answers the bound itself: a limit at that bound could never be passed.
    pub fn quantile(&self, thousandths: u16) -> Option<Value> {
        let wanted = i128::from(self.count()) * i128::from(thousandths);
        let (mut lower, mut below) = (self.0.first()?.0.min(0), 0);
        for (upper, count) in self.0.iter().map(|(upper, count)| (*upper, i128::from(*count) * 1000)) {
            if count > 0 && below + count >= wanted {
                if upper == Value::MAX {
                    return Some(lower.max(lower.saturating_mul(2)));
                }
                let share = (wanted - below) * i128::from(ONE) / count;
                let width = i128::from(upper) - i128::from(lower);
                return Some(saturate(i128::from(lower) + width * share / i128::from(ONE)));
            }
            (lower, below) = (upper, below + count);
        }
        None
    }

    /// Adds another's counts, unless its buckets differ.
    pub(super) fn add(&mut self, other: &Self) {
        if self.0.iter().map(|(bound, _)| bound).eq(other.0.iter().map(|(bound, _)| bound)) {
            self.0.iter_mut().zip(&other.0).for_each(|(sum, more)| sum.1 = sum.1.saturating_add(more.1));
        }
    }
}
