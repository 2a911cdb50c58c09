//! Tells whether a container has run to its end. It then uses no volume, and a stop would only make it run again.

use std::path::Path;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Completes;
use groundswell_running::service::ServiceState;
use groundswell_running::service::image::has_no_container;

use crate::installation::Installation;
use crate::record::ComponentRecord;
use crate::status::Statuses;

/// The wrapper of a completed container lives on, so it counts as running while the engine has nothing of it.
pub async fn has_completed(name: &ComponentName, data: &Path, statuses: &Statuses) -> bool {
    let Some(status) = statuses.get(name) else { return false };
    let Some((tree, _)) = status.borrow().version.clone() else { return false };
    let Some(overview) = status.borrow().overview.clone() else { return false };
    let Ok(record) = ComponentRecord::read(data, name.as_str()) else { return false };
    let definition = record.released(tree).unwrap_or_default();
    if definition.container().is_none_or(|container| container.completes == Completes::Never) {
        return false;
    }

    let before = overview.borrow().status();
    if before.state != ServiceState::Running || !has_no_container(name.as_str(), data).await {
        return false;
    }
    // A container that has crashed is gone too, but its wrapper ends with it.
    let after = overview.borrow().status();
    after.state == ServiceState::Running && after.restarts == before.restarts
}

/// Returns whether the component must be stopped for work on the files that it mounts.
pub(crate) async fn may_use_state(installed: &Installation) -> bool {
    !has_completed(&installed.config().name, installed.data(), installed.statuses()).await
}
