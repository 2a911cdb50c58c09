//! Keeps a fleet that was restored from a backup from using a number twice.
//!
//! A lost machine may turn up with censuses and releases that the backup lacks. Two censuses of one version raise an
//! alarm, and two releases of one sequence stop each other. So a restore skips census versions, and whoever builds a
//! release sees that and skips sequences.

use groundswell_protocol::bounds::SEQUENCE_LEAD_MAX;

use crate::bundle::FleetBundle;

const CENSUS_STEP: u32 = 1_000_000;
const SEQUENCE_STEP: u64 = 10_000;

pub(crate) fn version_after_restore(version: u32) -> u32 {
    version.checked_next_multiple_of(CENSUS_STEP).unwrap_or(version)
}

/// The sequence for the release after `highest`.
pub fn next_sequence(highest: u64, fleet: &FleetBundle) -> Option<u64> {
    let first = fleet.census().map_or(0, |census| u64::from(census.version / CENSUS_STEP) * SEQUENCE_STEP);
    // Jurors would take a longer jump for a theft.
    if (1..SEQUENCE_LEAD_MAX - SEQUENCE_STEP).contains(&first.saturating_sub(highest)) {
        Some(first)
    } else {
        highest.checked_add(1)
    }
}
