//! Checks all that can be checked of a fetched release while the old version serves. This is the first step of a
//! switch, and `Lifecycle` repeats it for a while on [`WorkError::Blocked`].

use crate::admission::check_fits;
use crate::drivers::Drivers;
use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::Release;
use crate::memory::{Fit, Footprint, measure_fit};
use crate::permission::Permitted;
use crate::processes::Processes;
use crate::record::StoppedBy;
use crate::takeover;
use crate::tenants;
use crate::version::Version;
use crate::workers::{is_taken_while_stopped, replaces_at_any_rate};

/// Records the release, loads its version, and checks that it can start here.
pub(crate) async fn check<'a>(
    installed: &mut Installation,
    drivers: &mut Drivers,
    processes: &mut Processes,
    release: &'a Release,
) -> Result<(Version, Permitted<'a>), WorkError> {
    let permitted = installed.permit(release)?;
    installed.record_release(release);
    installed.count_trial(release.tree);
    let version = installed.load(release.tree).await?;

    if takeover::is_due(installed, release.tree) {
        // What can fail or take long comes while the containers of Compose still serve.
        processes.wait_for_needs(installed, &version).await?;
        for driver in drivers.handling(&version.definition) {
            driver.check(&mut processes.site(installed), &version, permitted).await?;
        }
    }
    installed.outbox().update(|status| status.rollout_stopped = Some(release.stopped.clone()));
    takeover::before_trial(installed, release.tree).await?;
    let manifest = release.manifest.as_deref();
    let is_stopped = installed.record().stopped == Some(StoppedBy::Operator);
    let must_start = !is_stopped && !replaces_at_any_rate(&version.definition, manifest);
    if !is_stopped {
        processes.check_state(installed, &version).await?;
    }

    let is_current = installed.current() == Some(release.tree);
    if is_current && processes.running().is_none() {
        // An earlier agent began this trial, and has made the checks.
        if must_start {
            processes.wait_for_needs(installed, &version).await?;
        }
        return Ok((version, permitted));
    }

    let rolls_back = manifest.is_some_and(|manifest| manifest.rolls_back);
    if is_stopped
        && !version.definition.is_removal()
        && !can_switch_while_stopped(installed, &version, rolls_back)
    {
        return Err(WorkError::Blocked("an operator stopped it here".to_owned()));
    }
    if let Some(manifest) = manifest {
        check_fits(manifest, installed.config())?;
    }
    if !installed.slots().has_pending_repair(&version.tree) {
        version.check_program()?;
    }
    tenants::check(&version.definition).await?;
    if let Some(service) = drivers.service(&version).await? {
        processes.check_ports(&service).await?;
    }
    if must_start {
        processes.wait_for_needs(installed, &version).await?;
    }
    for driver in drivers.handling(&version.definition) {
        driver.check(&mut processes.site(installed), &version, permitted).await?;
    }
    if !is_current && !is_stopped {
        check_memory(installed, drivers, processes, &version).await?;
    }
    Ok((version, permitted))
}

/// A rollback runs the hooks of the version that it leaves, and restores data if that version says so.
fn can_switch_while_stopped(installed: &Installation, version: &Version, rolls_back: bool) -> bool {
    let leaving = if rolls_back { installed.current() } else { None };
    let leaving = leaving.map(|tree| installed.definition_of(tree));
    leaving
        .iter()
        .filter(|definition| !definition.is_removal())
        .chain([&version.definition])
        .all(|definition| is_taken_while_stopped(definition, rolls_back))
}

async fn check_memory(
    installed: &Installation,
    drivers: &Drivers,
    processes: &Processes,
    version: &Version,
) -> Result<(), WorkError> {
    let old_version_ends_first =
        processes.supervisor().current().is_some() && !processes.can_overlap(drivers, version).await;
    match measure_fit(Footprint::of(version, installed), processes.footprint(installed)).await {
        Fit::BesideOld | Fit::BetterInPlaceOfOld(_) => Ok(()),
        Fit::Never(why) => Err(WorkError::Blocked(why)),
        _ if old_version_ends_first => Ok(()),
        Fit::InPlaceOfOld(_) if version.definition.overlaps_only_if_it_fits() => Ok(()),
        Fit::InPlaceOfOld(why) | Fit::NotNow(why) => {
            Err(WorkError::Blocked(format!("{why}: free some, or write switch = \"in_turn\"")))
        }
    }
}
