//! What must not get worse.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::metric::{Metric, ONE, Value};
use crate::time::Span;

/// Its serde form is the one in a plan file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(try_from = "super::written::WrittenRule", into = "super::written::WrittenRule")]
pub struct Rule {
    pub metric: Metric,
    pub test: Test,
    /// How long a limit must be passed; 0 for a comparison.
    pub for_s: u32,
    pub then: Action,
    /// It applies only on machines that have had the metric, from this version or the one before.
    pub optional: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite)]
pub enum Test {
    Above(Value),
    Below(Value),
    /// Worse than on machines without the release, by more than `tolerance` as a share of their value.
    Compare {
        lower_is_worse: bool,
        tolerance: Value,
    },
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Shown and logged.
    Warn,
    /// Nothing more opens while it lasts.
    Hold,
    /// A limit fails the machine, like a probe. A comparison stops the rollout.
    Stop,
}

pub const DEFAULT_FOR_S: u32 = 60;
pub const DEFAULT_TOLERANCE: Value = ONE / 10;
pub(super) const FOR_MAX_S: u32 = 24 * 3600;

/// What `judge = 2` means unless a plan leaves them out. Signed plans rely on these numbers: they never change.
pub fn usual_rules() -> [Rule; 7] {
    const PER_CENT: Value = ONE / 100;
    [
        (Metric::ErrorRatio, PER_CENT, 120, Action::Stop),
        (Metric::Latency(950), 5 * ONE, 60, Action::Stop),
        (Metric::FailedProbes, 3 * ONE, 0, Action::Stop),
        (Metric::Memory, 95 * PER_CENT, 60, Action::Stop),
        (Metric::Cpu, 80 * PER_CENT, 300, Action::Warn),
        (Metric::Memory, 85 * PER_CENT, 300, Action::Warn),
        (Metric::Disk, 85 * PER_CENT, 300, Action::Warn),
    ]
    .map(|(metric, limit, for_s, then)| Rule {
        metric,
        test: Test::Above(limit),
        for_s,
        then,
        optional: true,
    })
}

impl Rule {
    pub fn is_comparison(&self) -> bool {
        matches!(self.test, Test::Compare { .. })
    }

    /// `None` for a comparison.
    pub fn limit(&self) -> Option<Value> {
        match self.test {
            Test::Above(limit) | Test::Below(limit) => Some(limit),
            Test::Compare { .. } => None,
        }
    }

    /// Whether a value is on the wrong side of the limit.
    pub fn is_beyond(&self, value: Value) -> bool {
        match self.test {
            Test::Above(limit) => value > limit,
            Test::Below(limit) => value < limit,
            Test::Compare { .. } => false,
        }
    }

    /// Whether it has a limit that decides if a machine is good.
    pub fn judges_machines(&self) -> bool {
        !self.is_comparison() && self.then != Action::Warn
    }

    /// Whether its [`Reading`](super::Reading) has the value from before the switch.
    pub(crate) fn needs_before(&self) -> bool {
        self.is_comparison() || self.then != Action::Warn
    }

    pub fn lasts(&self) -> Span {
        Span::seconds(u64::from(self.for_s))
    }

    /// A plan's own limit replaces the usual one of that metric; warnings and the others are replaced separately.
    pub(crate) fn replaces(&self, usual: &Self) -> bool {
        matches!(self.test, Test::Above(_))
            && self.metric == usual.metric
            && (self.then == Action::Warn) == (usual.then == Action::Warn)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let fits = match self.test {
            Test::Compare { tolerance, .. } => {
                (0..=100 * ONE).contains(&tolerance) && self.for_s == 0 && !self.optional
            }
            Test::Above(_) | Test::Below(_) => self.for_s <= FOR_MAX_S,
        };
        fits && self.metric.is_valid()
    }
}
