//! What the daemon and the driver for upgrades of the operating system share, and the download before a machine's turn.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_api::upgrades::PackageUpdate;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::upgrades::UpgradePhase;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Upgrade;
use groundswell_running::service::{package, proc};
use groundswell_running::upgrade::UpgradeError;
use groundswell_running::upgrade::apt::{self, Apt};
use groundswell_running::upgrade::restarts::check_not_inhibited;
use tokio::time::{Instant, sleep};

use crate::record::{ComponentRecord, parse_definition};
use crate::status::Statuses;

const LOCK_PATIENCE: Duration = Duration::from_secs(60);
const LOCK_POLL: Duration = Duration::from_secs(1);

/// What only the daemon knows of the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineView {
    pub is_linked: bool,
    pub has_unreplaced_replica: bool,
    /// Why each component is unhealthy, by its probes or by its rules.
    pub unhealthy: BTreeMap<ComponentName, String>,
}

/// Returns the phase in which the last agent has left the machine.
pub fn recorded_phase(data: &Path) -> UpgradePhase {
    let record = ComponentRecord::read(data, ComponentName::os().as_str()).unwrap_or_default();
    record.drivers.upgrade_phase()
}

pub async fn open_apt(statuses: &Statuses) -> Result<Apt, UpgradeError> {
    let released: Vec<PathBuf> =
        statuses.all().values().flat_map(|status| status.borrow().package_files.clone()).collect();
    Apt::open(&released).await
}

/// Waits a while for another package manager, since the distribution's own timers run one every day.
pub async fn wait_for_lock() {
    let deadline = Instant::now() + LOCK_PATIENCE;
    while package::is_busy() && Instant::now() < deadline {
        sleep(LOCK_POLL).await;
    }
}

/// Downloads what the upgrade changes here, and checks that it can be installed.
pub(crate) async fn download(
    upgrade: &Upgrade,
    own: NodeId,
    statuses: &Statuses,
) -> Result<Vec<PackageUpdate>, UpgradeError> {
    if upgrade.packages.is_empty() || !apt::is_present() {
        return Ok(Vec::new());
    }
    wait_for_lock().await;
    let mut apt = open_apt(statuses).await?;
    let versions = apt.signed_versions(upgrade, &own).await?;
    let changes = apt.changes_for(&versions).await?;
    if !changes.is_empty() {
        apt::check_ready(&changes, statuses.is_out_of_service()).await?;
        apt.download(&changes).await?;
    }
    Ok(changes)
}

/// Prepares an upgrade before the machine's turn. Returns whether it has anything to do here.
pub async fn stage(manifest: &Manifest, own: NodeId, statuses: &Statuses) -> Result<bool, UpgradeError> {
    let definition = parse_definition(manifest.definition.as_deref()).ok().flatten().unwrap_or_default();
    let Some(upgrade) = definition.upgrade().filter(|upgrade| upgrade.is_for(&own)) else { return Ok(false) };
    let changes = download(upgrade, own, statuses).await?;
    let must_reboot = proc::boot_id().is_ok_and(|boot| upgrade.ends_boot(&boot));
    if changes.is_empty() && !must_reboot {
        return Ok(false);
    }
    check_not_inhibited().await?;
    Ok(true)
}
