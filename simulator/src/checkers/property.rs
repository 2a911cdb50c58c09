//! Identifiers of the checked properties, and the record of a violation.

use serde::Serialize;

/// A safety (S) or liveness (L) property. protocol/PROPERTIES.md defines each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Property {
    S1,
    S2,
    S3,
    S4,
    S5,
    S6,
    S7,
    S8,
    S9,
    S10,
    S11,
    S12,
    S13,
    S14,
    S15,
    S16,
    S17,
    S18,
    S19,
    S21,
    S22,
    S23,
    S24,
    S25,
    S26,
    S27,
    S28,
    S29,
    L1,
    L2,
    L3,
    L4,
    L5,
    L6,
    L7,
    L8,
    L9,
    L10,
    L11,
    L12,
    L13,
    L16,
}

impl Property {
    /// Those that scenarios check. The others belong to the worlds of datasets and failover.
    pub const OF_SCENARIOS: [Self; 34] = [
        Self::S1,
        Self::S2,
        Self::S3,
        Self::S4,
        Self::S5,
        Self::S6,
        Self::S7,
        Self::S8,
        Self::S9,
        Self::S10,
        Self::S11,
        Self::S12,
        Self::S13,
        Self::S14,
        Self::S15,
        Self::S16,
        Self::S17,
        Self::S18,
        Self::S19,
        Self::S24,
        Self::S27,
        Self::S28,
        Self::S29,
        Self::L1,
        Self::L2,
        Self::L3,
        Self::L4,
        Self::L5,
        Self::L6,
        Self::L7,
        Self::L8,
        Self::L11,
        Self::L12,
        Self::L16,
    ];

    pub fn is_safety(self) -> bool {
        self < Self::L1
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    pub property: Property,
    /// Virtual time.
    pub at_ms: u64,
    /// The machine's index; `None` for the fleet as a whole.
    pub machine: Option<u32>,
    /// A description for the user.
    pub what: String,
}

/// How one seed has gone in the world of datasets or of failover.
#[derive(Clone, Debug)]
pub struct Play {
    pub violations: Vec<Violation>,
    pub nodes: u32,
    /// How many have arrived.
    pub messages: u64,
    pub virtual_ms: u64,
    /// The next random number after the run, which differs if any choice has.
    pub fingerprint: u64,
}
