//! Results of a node's health probes.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

/// Longest note of a health report, in bytes of UTF-8; a vote carries it to the whole fleet.
pub const NOTE_MAX: usize = 256;

/// The combined verdict of the probes on the running version.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// No probe has reached its threshold yet.
    Unknown,
    Healthy,
    /// At least one probe fails.
    Unhealthy,
}

/// The numbers behind a verdict; integers, so that every node computes the same from them.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct HealthNumbers {
    /// Tries that succeeded since the activation.
    pub passed: u32,
    /// Tries that failed since the activation.
    pub failed: u32,
    /// The most failures in a row of any probe; 0 once all pass again.
    pub failed_in_a_row: u32,
    /// Times that the process ended by itself since the activation.
    pub restarts: u32,
    /// Slowest successful try, in microseconds.
    pub slowest_micros: u32,
    /// Milliseconds from the activation to this report.
    pub after_ms: u32,
}

impl HealthNumbers {
    /// Says that the version is in place, and that an operator wants nothing to run. No probe gives these numbers, so
    /// votes can say this in a form that all agents read.
    pub const UNSTARTED: Self =
        Self { passed: 0, failed: 0, failed_in_a_row: 0, restarts: 0, slowest_micros: 1, after_ms: 0 };
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct HealthReport {
    pub health: Health,
    pub numbers: HealthNumbers,
    /// For example "GET /health answered 500 three times". At most [`NOTE_MAX`] bytes.
    pub note: String,
}
