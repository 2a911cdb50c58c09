//! Refuses a release that asks of devices what only always-on members can do.
//!
//! A device is a member that only checks in now and then. No juror can call one, so it runs neither a check nor
//! a migration.

use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::rings;

use super::CANNOT_BUILD;
use crate::problem::Problem;

/// Fails if the release is for devices and has a migration, or a check in a ring with nothing but devices.
pub(super) fn check(manifest: &Manifest, census: &Census) -> Result<(), Problem> {
    if manifest.devices.is_empty() {
        return Ok(());
    }

    for (position, ring) in manifest.plan.rings.iter().enumerate() {
        if ring.check.is_some() && has_only_devices(manifest, census, position) {
            let why = format!("environment {} has a check and only devices, on which none is run", ring.name);
            return Err(Problem::refused(
                CANNOT_BUILD,
                why,
                "make it a probe, or give the environment an always-on member",
            ));
        }
    }

    let last_ring = manifest.plan.rings.len().saturating_sub(1);
    if manifest.plan.canary.check.is_some() && has_only_devices(manifest, census, last_ring) {
        let why = "the canary has a check and would be a device, on which none is run";
        return Err(Problem::refused(CANNOT_BUILD, why, "make it a probe, or add an always-on member"));
    }

    if manifest.migrates {
        let why = "it has a migration, which runs once for all machines, and it is for devices";
        return Err(Problem::refused(
            CANNOT_BUILD,
            why,
            "let each device migrate its own data in a hook, or release it only for always-on members",
        ));
    }
    Ok(())
}

/// Whether the plan's ring at `position` has members, and all of them are devices.
fn has_only_devices(manifest: &Manifest, census: &Census, position: usize) -> bool {
    let in_ring = manifest.members(census).filter(|member| {
        let label = &census.rings[usize::from(member.ring)];
        rings::position(&manifest.plan.rings, label) == position
    });
    let mut in_ring = in_ring.peekable();
    in_ring.peek().is_some() && in_ring.all(|member| census.is_device(member))
}
