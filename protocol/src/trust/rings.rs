//! The rings that a release passes through in order, and what must happen between them.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::names::is_label;
use crate::bounds::{CHECK_BYTES_MAX, PLAN_SECONDS_MAX, RINGS_MAX};

/// Members whose ring the plan does not list go with its last.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Ring {
    /// A ring of the census.
    pub name: String,
    /// It opens only when an operator has approved it.
    pub approve: bool,
    /// How long it must be complete and healthy before the next ring opens.
    pub soak_s: u32,
    /// Must succeed on one of its machines before the next ring opens.
    pub check: Option<Check>,
    /// Its machines ignore the plan's windows and blackout days. A start still holds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any_time: bool,
}

/// What must happen between the first wave of the last ring and the rest of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct CanaryGate {
    /// Must succeed on one of its machines.
    pub check: Option<Check>,
    /// An operator must approve the rest, once the check has passed.
    pub approve: bool,
}

impl CanaryGate {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn is_valid(&self) -> bool {
        self.check.as_ref().is_none_or(Check::is_valid)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Check {
    /// Runs like an exec probe.
    pub command: Vec<String>,
    pub timeout_s: u32,
}

/// What a machine reports in its vote after it has run its ring's check.
#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct CheckResult {
    pub passed: bool,
    pub note: String,
}

impl Check {
    fn is_valid(&self) -> bool {
        self.command.first().is_some_and(|program| !program.is_empty())
            && self.command.iter().map(|word| word.len() + 1).sum::<usize>() <= CHECK_BYTES_MAX
            && !self.command.iter().any(|word| word.contains('\0'))
            && (1..=PLAN_SECONDS_MAX).contains(&self.timeout_s)
    }
}

pub(super) fn are_valid(rings: &[Ring]) -> bool {
    let is_valid = |(index, ring): (usize, &Ring)| {
        is_label(&ring.name)
            && rings[..index].iter().all(|earlier| earlier.name != ring.name)
            && ring.soak_s <= PLAN_SECONDS_MAX
            && ring.check.as_ref().is_none_or(Check::is_valid)
    };
    rings.len() <= RINGS_MAX && rings.iter().enumerate().all(is_valid)
}

/// Where in the plan's list a member of this census ring goes; 0 if the list is empty.
pub fn position(rings: &[Ring], label: &str) -> usize {
    rings.iter().position(|ring| ring.name == label).unwrap_or(rings.len().saturating_sub(1))
}

/// Whether members of this census ring ignore windows and blackout days.
pub fn is_any_time(rings: &[Ring], label: &str) -> bool {
    rings.get(position(rings, label)).is_some_and(|ring| ring.any_time)
}
