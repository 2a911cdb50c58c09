//! The driver for an upgrade of the distribution's packages, or a plain reboot.
//!
//! The switch lasts until the machine is back in service, and the trial then watches its applications. Nothing is undone.
//! What has begun is finished from its record, even if the rollout is stopped or the agent ends meanwhile.
//!
//! | module | job |
//! |---|---|
//! | `steps` | drains, installs, restarts or reboots, and returns to service |
//! | `harm` | whether the machine is worse than before, and what to tell the operator |
//! | `alibi` | whether something else explains that |

mod alibi;
mod harm;
mod steps;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::{Definition, Upgrade};
use groundswell_running::health::note;
use groundswell_running::service::ServiceError;
use groundswell_running::upgrade::{check_machine, restarts};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::harm::boot_id;
use self::steps::Steps;
use super::{Driver, Flow, Judgement, Observer, Request, Site};
use crate::error::WorkError;
use crate::jobs::Release;
use crate::permission::Permitted;
use crate::record::{UpgradeRecord, UpgradeStep};
use crate::unfit::Unfit;
use crate::upgrades::{MachineView, download};
use crate::version::Version;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn admit(manifest: &Manifest) -> Result<(), Unfit> {
    if !manifest.is_upgrade() || manifest.plan.unavailable.is_empty() {
        return Err(Unfit::UpgradeWithoutBudget);
    }
    Ok(check_machine()?)
}

pub(super) struct Upgrader {
    steps: Steps,
    shutdown: CancellationToken,
}

fn step_of(site: &Site<'_>) -> Option<UpgradeStep> {
    site.records().upgrade.as_ref().map(|record| record.step)
}

fn record_of<'a>(site: &'a Site<'_>, tree: Digest) -> Option<&'a UpgradeRecord> {
    site.records().upgrade.as_ref().filter(|record| record.tree == tree)
}

impl Upgrader {
    pub(super) fn new(view: watch::Receiver<MachineView>, shutdown: CancellationToken) -> Self {
        Self { steps: Steps::new(view), shutdown }
    }

    /// Checks once more, since the download may be days old, and begins to drain.
    async fn begin(
        &mut self,
        site: &mut Site<'_>,
        upgrade: &Upgrade,
        release: &Release,
    ) -> Result<(), WorkError> {
        let statuses = site.installed().statuses();
        let own = site.installed().keyring().node();
        let downloaded = self.shutdown.run_until_cancelled(download(upgrade, own, statuses)).await;
        let changes = downloaded.ok_or(ServiceError::Closed)?.map_err(WorkError::blocked)?;
        restarts::check_not_inhibited().await.map_err(WorkError::blocked)?;
        let earlier = site
            .records()
            .upgrade
            .as_ref()
            .filter(|record| record.step == UpgradeStep::Recovering || record.retrials > 0);
        let baseline = harm::take_baseline(statuses, &self.steps.view(), earlier).await;
        let record = UpgradeRecord {
            tree: release.tree,
            step: UpgradeStep::Draining,
            boot_id: boot_id(),
            changes,
            must_reboot: upgrade.ends_boot(&boot_id()),
            drain_s: upgrade.drain_s,
            patience_s: release.manifest.as_ref().map_or(0, |manifest| manifest.plan.stage_s),
            baseline: baseline.map_err(WorkError::blocked)?,
            failure: None,
            faulty: BTreeMap::new(),
            retrials: 0,
        };
        self.steps.begin(site, record).await
    }

    /// Works until the machine is in service again, or has failed.
    async fn finish(&mut self, site: &mut Site<'_>, stopped: &CancellationToken) -> Result<(), WorkError> {
        while let Some(step) = step_of(site).filter(|step| *step < UpgradeStep::OnTrial) {
            if step == UpgradeStep::Draining && stopped.is_cancelled() {
                return Err(WorkError::rollout_stopped());
            }
            self.advance(site).await;
            self.pause().await?;
        }
        Ok(())
    }

    /// On a machine that was off, services that have yet to start would be taken for broken ones, and not judge it.
    async fn wait_for_services(&self, site: &Site<'_>) -> Result<(), WorkError> {
        while !self.steps.has_agent_settled(site) {
            self.pause().await?;
        }
        Ok(())
    }

    async fn advance(&mut self, site: &mut Site<'_>) {
        // What fails because the system goes down is no harm.
        if !self.shutdown.is_cancelled() {
            Box::pin(self.steps.advance(site)).await;
        }
    }

    async fn pause(&self) -> Result<(), WorkError> {
        match timeout(POLL_INTERVAL, self.shutdown.cancelled()).await {
            Ok(()) => Err(ServiceError::Closed.into()),
            Err(_) => Ok(()),
        }
    }
}

#[async_trait]
impl Driver for Upgrader {
    fn handles(&self, definition: &Definition) -> bool {
        definition.upgrade().is_some()
    }

    /// An error means that nothing was changed. Any later failure is the verdict of the trial.
    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        let Some(upgrade) = version.definition.upgrade() else { return Ok(Flow::Continue) };
        if record_of(site, version.tree).is_none() {
            // An upgrade that was stopped may still be at work.
            self.finish(site, &release.stopped).await?;
            self.wait_for_services(site).await?;
            self.begin(site, upgrade, &release).await?;
        }
        self.finish(site, &release.stopped).await?;
        Ok(Flow::Continue)
    }

    async fn go_back(&mut self, site: &mut Site<'_>, _: Option<&Release>, _: Option<&str>) -> Flow {
        self.steps.call_off(site).await;
        Flow::Continue
    }

    async fn confirm(&mut self, site: &mut Site<'_>, tree: Digest) -> Flow {
        if record_of(site, tree).is_some_and(|record| record.failure.is_none()) {
            self.steps.end(site).await;
        }
        Flow::Continue
    }
}

#[async_trait]
impl Observer for Upgrader {
    async fn judge(&mut self, site: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        let Some(version) = site.running().filter(|version| self.handles(&version.definition)) else {
            return Judgement::Stands;
        };
        let record = record_of(site, version.tree);
        if let Some(why) = record.and_then(|record| record.failure.as_ref()) {
            report.health = Health::Unhealthy;
            report.note = note(why);
        } else if record.is_some()
            && let Some(why) = self.steps.doubt()
        {
            report.health = Health::Unknown;
            report.note = note(why);
        } else if report.health == Health::Healthy {
            "the machine is as healthy as before".clone_into(&mut report.note);
        }
        Judgement::Stands
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        // Only the core's own job may begin the installation, since the rollout may have been stopped.
        let Some(step) = step_of(site).filter(|step| *step != UpgradeStep::Draining) else {
            return Vec::new();
        };
        let had_doubt = self.steps.doubt().is_some();
        self.advance(site).await;
        if step_of(site) == Some(step) && self.steps.doubt().is_some() == had_doubt {
            return Vec::new();
        }
        vec![Request::RestartProbes]
    }
}
