//! Refuses what a release would ask of devices in vain, since no juror can call one.

use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::rings;

use crate::problem::Problem;

pub(super) fn check(manifest: &Manifest, census: &Census) -> Result<(), Problem> {
    let what = "cannot build the release";
    let all = &manifest.plan.rings;
    let mut only_devices = vec![None; all.len().max(1)];
    for member in manifest.members(census).filter(|_| !manifest.devices.is_empty()) {
        let ring = &mut only_devices[rings::position(all, &census.rings[usize::from(member.ring)])];
        *ring = Some(census.is_device(member) && *ring != Some(false));
    }
    if let Some((ring, _)) =
        all.iter().zip(&only_devices).find(|(ring, only)| ring.check.is_some() && **only == Some(true))
    {
        let why = format!("ring {} has a check and only devices, on which none is run", ring.name);
        return Err(Problem::refused(what, why, "make it a probe, or give the ring an always-on member"));
    }
    if manifest.migrates && !manifest.devices.is_empty() {
        let why = "it has a migration, which runs once for all machines, and it is for devices";
        return Err(Problem::refused(
            what,
            why,
            "let each device migrate its own data in a hook, or release it only for always-on members",
        ));
    }
    Ok(())
}
