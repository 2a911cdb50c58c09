//! Keeps a fleet that was restored from a backup from using a number twice.
//!
//! A lost machine may turn up with censuses and releases that the backup lacks. Two censuses of one version raise an
//! alarm, and two releases of one sequence stop each other. So a restore skips census versions, and whoever builds a
//! release sees that and skips sequences.

use groundswell_protocol::bounds::SEQUENCE_LEAD_MAX;

use crate::bundle::FleetBundle;

/// A restore raises the census version to a multiple of this, so the version tells how many restores there were.
const CENSUS_STEP: u32 = 1_000_000;
/// Each restore raises the first sequence of new releases by this much.
const SEQUENCE_STEP: u64 = 10_000;

/// Returns the version that a restored fleet signs in place of `version`.
pub(crate) fn version_after_restore(version: u32) -> u32 {
    version.checked_next_multiple_of(CENSUS_STEP).unwrap_or(version)
}

/// Returns the sequence for the release after `highest`, or `None` if the numbers are used up.
pub fn next_sequence(highest: u64, fleet: &FleetBundle) -> Option<u64> {
    let restores = fleet.census().map_or(0, |census| u64::from(census.version / CENSUS_STEP));
    let first_after_restore = restores * SEQUENCE_STEP;
    let jump = first_after_restore.saturating_sub(highest);
    // Jurors would take a longer jump for a theft.
    if (1..SEQUENCE_LEAD_MAX - SEQUENCE_STEP).contains(&jump) {
        Some(first_after_restore)
    } else {
        highest.checked_add(1)
    }
}
