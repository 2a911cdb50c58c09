//! An objective for answered requests, and how much of its error budget is left.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::metric::{ONE, Value};
use super::sample::saturate;

pub const OVER_MAX_S: u32 = 90 * 24 * 3600;
pub const OVER_MIN_S: u32 = 60;
/// A budget is never smaller, so that a new service's first error does not use it up.
const ALLOWED_MIN: u64 = 10;

/// Its serde form is the one in a plan file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(try_from = "super::written::WrittenObjective", into = "super::written::WrittenObjective")]
pub struct Objective {
    /// The share of requests that must succeed.
    pub target: Value,
    pub over_s: u32,
    /// Whether this release waits while the budget is used up.
    pub wait: bool,
}

/// What one machine answered in the last `over_s` seconds, whatever version ran. Without a metric of requests, its probes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Served {
    pub over_s: u32,
    pub bad: u64,
    pub total: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    pub objective: Objective,
    /// Whose requests are counted.
    pub machines: u32,
    pub bad: u64,
    pub total: u64,
    /// As a share of the budget, in millionths; negative if it is overdrawn.
    pub left: Value,
}

impl Objective {
    pub(crate) fn is_valid(&self) -> bool {
        (1..ONE).contains(&self.target) && (OVER_MIN_S..=OVER_MAX_S).contains(&self.over_s)
    }
}

impl Budget {
    /// Sums up machines. The `liars` worst error ratios count as the next one, and so do the largest request counts.
    pub fn of(objective: Objective, machines: &[Served], liars: usize) -> Self {
        const EXACT: u128 = 1 << 40;
        let machines: Vec<&Served> = machines.iter().filter(|served| served.total > 0).collect();
        let ratio =
            |served: &Served| u128::from(served.bad.min(served.total)) * EXACT / u128::from(served.total);
        let cap = |mut all: Vec<u128>| {
            all.sort_unstable();
            all.get(all.len().saturating_sub(liars + 1)).copied().unwrap_or(0)
        };
        let ratio_max = cap(machines.iter().map(|served| ratio(served)).collect());
        let total_max = cap(machines.iter().map(|served| u128::from(served.total)).collect());
        let mut bad = 0;
        let mut total = 0;
        for served in &machines {
            let counted = u128::from(served.total).min(total_max);
            bad += (counted * ratio(served).min(ratio_max) + EXACT / 2) / EXACT;
            total += counted;
        }
        let [bad, total] = [bad, total].map(|sum| u64::try_from(sum).unwrap_or(u64::MAX));
        let one = i128::from(ONE);
        let allowed =
            (i128::from(total) * (one - i128::from(objective.target))).max(i128::from(ALLOWED_MIN) * one);
        let left = saturate(one - i128::from(bad) * one * one / allowed);
        Self { objective, machines: u32::try_from(machines.len()).unwrap_or(u32::MAX), bad, total, left }
    }

    pub fn is_used_up(&self) -> bool {
        self.left <= 0
    }
}
