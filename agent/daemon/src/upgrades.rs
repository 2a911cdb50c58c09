//! Keeps count of the machine's pending updates, and answers the command that prepares an upgrade.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::inspection::MachineFault;
use groundswell_api::reports::TroubleKind;
use groundswell_api::upgrades::{Pending, SystemUpdates, UpgradeOffer};
use groundswell_components::status::Statuses;
use groundswell_components::upgrades::{open_apt, wait_for_lock};
use groundswell_config::Config;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::beat;
use groundswell_running::service::{package, proc};
use groundswell_running::upgrade::{UpgradeError, apt, check_machine, restarts};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::finding::Finding;

/// A look costs a few calls of `stat`. apt is asked only after a change.
const LOOK_EVERY: Duration = Duration::from_secs(15);
const REFRESH_EVERY: Duration = Duration::from_secs(12 * 3_600);
const REFRESH_RETRY: Duration = Duration::from_secs(1_800);

pub(crate) struct Upgrades {
    pub(crate) is_allowed: bool,
    statuses: Statuses,
    updates: watch::Sender<Option<SystemUpdates>>,
}

impl Upgrades {
    pub(crate) fn new(config: &Config, statuses: Statuses) -> Arc<Self> {
        Arc::new(Self { is_allowed: config.allows_upgrades(), statuses, updates: watch::Sender::default() })
    }

    pub(crate) fn updates(&self) -> Option<SystemUpdates> {
        self.updates.borrow().clone()
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let finding = |why| Finding { kind: TroubleKind::Upgrade, component: ComponentName::os(), why };
        Vec::from_iter(self.statuses.upgrade_harm().map(finding))
    }

    pub(crate) async fn run(self: Arc<Self>) {
        if check_machine().is_err() || !apt::is_present() {
            return std::future::pending().await;
        }
        let mut counted = None;
        let mut refresh_at = Instant::now();
        loop {
            beat::wait(LOOK_EVERY).await;
            let state = Some((apt::changed_at(), Path::new(restarts::REBOOT_FLAG).exists()));
            // Whoever has mended a repository has probably changed its source, or updated the lists by hand.
            let may_be_mended = state != counted && self.has_problem();
            // Without the permission, even the lists are left to the machine's owner.
            let refreshes = self.is_allowed && (Instant::now() >= refresh_at || may_be_mended);
            let is_upgrading = self.statuses.is_out_of_service() && self.statuses.upgrade_harm().is_none();
            if package::is_busy() || is_upgrading {
                continue;
            }
            if state == counted && !refreshes {
                self.review_reboot().await;
                continue;
            }
            counted = state;
            let has_failed = self.count(refreshes).await.is_err() || self.has_problem();
            if refreshes || has_failed {
                refresh_at = Instant::now() + if has_failed { REFRESH_RETRY } else { REFRESH_EVERY };
            }
            if has_failed {
                // A failed refresh touches the lists too, which must not cause the next.
                counted = Some((apt::changed_at(), Path::new(restarts::REBOOT_FLAG).exists()));
            }
        }
    }

    /// A restart by hand may make the reboot needless, and changes no file.
    async fn review_reboot(&self) {
        if self.updates().is_none_or(|updates| updates.reboot.is_none()) {
            return;
        }
        let Ok(reboot) = restarts::reboot_due().await else { return };
        self.updates.send_modify(|updates| {
            if let Some(updates) = updates {
                updates.reboot = reboot;
            }
        });
    }

    fn has_problem(&self) -> bool {
        self.updates.borrow().as_ref().is_some_and(|updates| updates.problem.is_some())
    }

    /// Asks apt, and keeps the result for status and metrics.
    async fn count(&self, refreshes: bool) -> Result<Pending, UpgradeError> {
        let mut apt = open_apt(&self.statuses).await?;
        if refreshes {
            apt.refresh().await;
        }
        let list_error = apt.list_errors().first().map(|error| format!("`apt-get update` fails: {error}"));
        let pending = apt.pending().await.map_err(|error| match (error, &list_error) {
            (UpgradeError::NoLists, Some(cause)) => UpgradeError::Tool(cause.clone()),
            (error, _) => error,
        });
        if pending.is_err() && !self.is_allowed {
            self.updates.send_replace(None);
            return pending;
        }

        let packages = Vec::from_iter(pending.iter().flat_map(|pending| &pending.packages));
        let fixes = packages.iter().filter(|package| package.is_security);
        let withheld =
            pending.iter().flat_map(|pending| &pending.withheld).filter(|update| update.is_security);
        let withheld = withheld.cloned().collect();
        let reboot = restarts::reboot_due().await;
        let problem =
            pending.as_ref().err().or(reboot.as_ref().err()).map(ToString::to_string).or(list_error);
        self.updates.send_replace(Some(SystemUpdates {
            pending: packages.len(),
            security: fixes.map(|package| package.name.clone()).collect(),
            withheld,
            reboot: reboot.unwrap_or_default(),
            problem,
        }));
        pending
    }

    pub(crate) async fn offer(&self, with_packages: bool, places: Vec<NodeId>) -> UpgradeOffer {
        let mut offer = UpgradeOffer { is_allowed: self.is_allowed, places, ..UpgradeOffer::default() };
        if !self.is_allowed {
            return offer;
        }
        offer.boot_id = proc::boot_id().unwrap_or_default();
        offer.is_harmed = self.statuses.upgrade_harm().is_some();
        offer.obstacle = self.complete(&mut offer, with_packages).await.err().map(|error| error.to_string());
        offer
    }

    async fn complete(&self, offer: &mut UpgradeOffer, with_packages: bool) -> Result<(), UpgradeError> {
        check_machine()?;
        offer.needs_reboot = restarts::reboot_due().await?.is_some();
        if !with_packages {
            return Ok(());
        }
        wait_for_lock().await;
        offer.pending = self.count(true).await?;
        if offer.needs_reboot && offer.pending.packages.iter().any(|package| package.is_security) {
            // Every upgrade installs such a fix, and then restarts the outdated services.
            offer.needs_reboot = restarts::reason_to_reboot().await.is_some();
        }
        if offer.pending.packages.is_empty() {
            // A version counts as installed as soon as it is unpacked. While apt is at work, that is no fault.
            return if package::is_busy() || offer.is_harmed { Ok(()) } else { apt::check_finished().await };
        }
        apt::check_ready(&offer.pending.packages, offer.is_harmed).await
    }
}

/// Finds what is in the way on a machine that allows upgrades.
pub(crate) async fn inspect() -> Option<MachineFault> {
    let obstacle = if apt::is_present() { check_machine().err() } else { Some(UpgradeError::NoApt) };
    if let Some(obstacle) = obstacle {
        return Some(MachineFault::warning(obstacle.to_string(), "upgrade this machine in another way"));
    }
    if !apt::upgrades_unattended().await {
        return None;
    }
    Some(MachineFault::warning(
        "unattended-upgrades also installs updates, with no canary",
        "once `swell fleet upgrade` runs regularly, run `systemctl disable --now apt-daily-upgrade.timer`",
    ))
}
