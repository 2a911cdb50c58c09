//! Checks all that can be checked of a fetched release while the old version serves.

use crate::admission::check_fits;
use crate::drivers::Drivers;
use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::Release;
use crate::memory;
use crate::permission::Permitted;
use crate::processes::Processes;
use crate::record::StoppedBy;
use crate::version::Version;

pub(crate) async fn check<'a>(
    installed: &mut Installation,
    drivers: &mut Drivers,
    processes: &mut Processes,
    release: &'a Release,
) -> Result<(Version, Permitted<'a>), WorkError> {
    let permitted = installed.permit(release).map_err(WorkError::Blocked)?;
    installed.learn(release);
    installed.count_trial(release.tree);
    let version = installed.load(release.tree).await?;
    let is_current = installed.current() == Some(release.tree);
    if is_current && processes.running().is_none() {
        // A trial that an earlier agent began.
        processes.wait_for_needs(installed, &version).await?;
        return Ok((version, permitted));
    }
    if installed.record().stopped == Some(StoppedBy::Operator) && !version.definition.is_removal() {
        return Err(WorkError::Blocked("an operator stopped it here".to_owned()));
    }
    if let Some(manifest) = &release.manifest {
        check_fits(manifest, installed.config()).map_err(WorkError::Blocked)?;
    }
    if !installed.slots().has_pending_repair(&version.tree) {
        version.check_program()?;
    }
    if let Some(service) = drivers.service(&version).await? {
        processes.check_ports(&service).await?;
    }
    processes.wait_for_needs(installed, &version).await?;
    for driver in drivers.of(&version.definition) {
        driver.check(&mut processes.site(installed), &version, permitted).await?;
    }
    if !is_current {
        let replaces =
            processes.supervisor().current().is_some() && !processes.can_overlap(drivers, &version).await;
        let bytes = installed.record().bytes_of(version.tree);
        let instances = installed.instance_count(&version);
        memory::check_free(&version.definition, bytes, instances, replaces)
            .await
            .map_err(WorkError::Blocked)?;
    }
    Ok((version, permitted))
}
