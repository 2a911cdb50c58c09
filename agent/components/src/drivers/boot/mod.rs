//! The driver for a kernel or a whole system, which takes a reboot. Once the machine runs the wanted version,
//! that is switched like any other set of files.
//!
//! Each step is recorded before it begins, with the id of the boot. From that the next agent tells a machine that has
//! fallen back from one that has not rebooted yet.
//!
//! | module | job |
//! |---|---|
//! | `loader` | each step, by systemd-boot or by the release's hook |
//! | `drain` | stops the machine's services before a reboot |
//! | `host` | what the running system and its firmware say |
//! | `entries`, `modules` | systemd-boot's counted entries and their files; a kernel's modules |
//! | `signature` | whether Secure Boot would start a kernel |
//! | `disk` | listings, sizes and free space |

mod disk;
mod drain;
mod entries;
mod host;
mod loader;
mod modules;
mod signature;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use groundswell_measuring::Machine;
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Definition, Installs};
use groundswell_running::service::ServiceError;
use tokio_util::sync::CancellationToken;

use self::drain::Undrain;
pub(super) use self::loader::admit;
use self::loader::{Loader, host_of};
use super::{Driver, Flow, Judgement, Observer, Request, Site, services};
use crate::error::WorkError;
use crate::jobs::Release;
use crate::permission::Permitted;
use crate::record::{BootRecord, BootStep, Purpose};
use crate::version::Version;
use crate::warning::Condition;

/// How long a reboot waits, so that a vote or a stop can reach the other machines.
const REBOOT_DELAY: Duration = Duration::from_secs(2);
/// The pauses between attempts to go back.
const RETRY: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(3_600));

pub(super) struct Boot {
    machine: Arc<Machine>,
    shutdown: CancellationToken,
    /// The version that the core has installed, if the machine runs another.
    not_booted: Option<Digest>,
    /// When the trial ends, and the version may be confirmed.
    confirm_at: Option<Instant>,
    failed_revert: Option<FailedRevert>,
    undrain: Undrain,
}

/// The latest attempt to go back, which has failed.
struct FailedRevert {
    retry_at: Instant,
    backoff: Backoff,
    why: String,
}

impl Boot {
    pub(super) fn new(machine: Arc<Machine>, shutdown: CancellationToken) -> Self {
        Self {
            machine,
            shutdown,
            not_booted: None,
            confirm_at: None,
            failed_revert: None,
            undrain: Undrain::default(),
        }
    }

    /// Takes the newer version out of the boot loader, in favour of `to`. If the machine runs that version it reboots,
    /// and only the next agent succeeds here.
    async fn leave(
        &mut self,
        site: &mut Site<'_>,
        to: Option<Digest>,
        why: Option<&str>,
    ) -> Result<(), WorkError> {
        let pending = site.records().boot.clone();
        let leaving = pending.as_ref().map(|boot| boot.tree).or(site.installed().current());
        let Some(tree) = leaving else { return Ok(()) };
        if Some(tree) == to || !self.handles(&site.installed().definition_of(tree)) {
            return Ok(());
        }

        let version = site.installed().load(tree).await?;
        let name = &version.name;
        let is_booted = Loader::of(site, &version).is_booted().await?;

        // An earlier attempt, perhaps before a reboot, may have recorded the reason.
        let mut why = why.map(str::to_owned);
        if let Some(BootRecord { step: BootStep::Leaving { why: earlier }, boot_id, .. }) = pending {
            if is_booted && has_rebooted_since(site, &boot_id) {
                let what = format!("the machine still boots {name}: boot the version before by hand");
                return Err(WorkError::Failed(what));
            }
            why = earlier;
        }

        if is_booted {
            record_step(site, tree, BootStep::Leaving { why: why.clone() }).await?;
        }
        Loader::of(site, &version).revert(to).await?;
        if is_booted {
            let what = format!("rebooting to leave {name}");
            return Err(self.reboot(site, &version, BootStep::Leaving { why }, what).await);
        }

        if self.failed_revert.is_some() || site.installed().record().warning.is_none() {
            let why = why.map(|why| format!(": {why}")).unwrap_or_default();
            site.set_warning(Some(format!("version {name} was rolled back{why}").into()));
        }
        site.records_mut().boot = None;
        self.not_booted = None;
        Ok(())
    }

    /// Reboots the machine. Returns the error of the agent's shutdown, or the reason why the machine is still up.
    async fn reboot(
        &self,
        site: &mut Site<'_>,
        version: &Version,
        step: BootStep,
        what: String,
    ) -> WorkError {
        match self.drain_and_reboot(site, version, step, what).await {
            Ok(()) => ServiceError::Closed.into(),
            Err(error) => {
                services::start_services(site.installed().statuses()).await;
                error
            }
        }
    }

    async fn drain_and_reboot(
        &self,
        site: &mut Site<'_>,
        version: &Version,
        step: BootStep,
        what: String,
    ) -> Result<(), WorkError> {
        let purpose = if step == BootStep::Trying { Purpose::Attempt } else { Purpose::Revert };
        let drained = drain::drain(site, version).await;
        site.tolerate(purpose, drained).await?;

        site.note(ServiceStep::Switch, what).await;
        tokio::time::sleep(REBOOT_DELAY).await;
        record_step(site, version.tree, step).await?;
        Loader::of(site, version).reboot(&self.shutdown).await
    }

    /// Returns why a version that has booted cannot be confirmed yet, or `None` if it can.
    fn why_unconfirmed(&self, site: &Site<'_>, boot: &BootRecord) -> Option<String> {
        if !self.machine.was_linked() {
            return Some("the agent has not reached the fleet since the reboot".to_owned());
        }
        if let Some(service) = services::first_down(site.installed().statuses(), &boot.services) {
            return Some(format!("{service} is not healthy since the reboot"));
        }
        if site.records().drained.is_some() {
            return Some(Condition::StillDrained.headline().to_owned());
        }
        if self.confirm_at.is_none_or(|at| Instant::now() < at) {
            return Some("the machine is back, and on trial".to_owned());
        }
        None
    }
}

#[async_trait]
impl Driver for Boot {
    fn handles(&self, definition: &Definition) -> bool {
        matches!(definition.installs, Installs::Boot(_))
    }

    /// Checks nothing once the installation has begun.
    async fn check(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        _: Permitted<'_>,
    ) -> Result<(), WorkError> {
        let loader = Loader::of(site, version);
        if pending_boot(site, version).is_some() || loader.is_booted().await? {
            return Ok(());
        }
        host_of(site.installed().config()).boot_id().map_err(WorkError::blocked)?;
        loader.check().await
    }

    /// Succeeds once the machine runs `version`, so after a reboot only in the next agent.
    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        let pending = pending_boot(site, version).cloned();
        let name = &version.name;
        if let Some(BootStep::Leaving { why }) = pending.as_ref().map(|boot| &boot.step) {
            return Err(WorkError::Failed(
                why.clone().unwrap_or_else(|| format!("version {name} was rolled back")),
            ));
        }

        self.not_booted = None;
        if Loader::of(site, version).is_booted().await? {
            let trial_s = release.manifest.as_ref().map_or(0, |manifest| manifest.plan.trial_s);
            self.confirm_at = Some(Instant::now() + Duration::from_secs(trial_s.into()));
            record_step(site, version.tree, BootStep::Trying).await?;
            return Ok(Flow::Continue);
        }

        let was_tried = pending
            .is_some_and(|boot| boot.step == BootStep::Trying && has_rebooted_since(site, &boot.boot_id));
        if was_tried {
            return Err(WorkError::Failed(
                "it did not come up, and the boot loader has fallen back".to_owned(),
            ));
        }

        record_step(site, version.tree, BootStep::Installing).await?;
        site.installed().outbox().show_activity(format!("version {name} is being installed"));
        Loader::of(site, version).install().await?;
        if release.stopped.is_cancelled() {
            return Err(WorkError::rollout_stopped());
        }
        Err(self.reboot(site, version, BootStep::Trying, format!("rebooting to try {name}")).await)
    }

    /// Notices if the machine has booted something else than the installed version. An error is no proof of that.
    async fn resume(&mut self, site: &mut Site<'_>, release: &Release) -> Flow {
        self.not_booted = None;
        if let Ok(version) = site.installed().load(release.tree).await
            && let Ok(false) = Loader::of(site, &version).is_booted().await
        {
            self.not_booted = Some(release.tree);
        }
        Flow::Continue
    }

    /// The core asks every second, and a try may stop all services, so tries are spaced out.
    async fn go_back(&mut self, site: &mut Site<'_>, to: Option<&Release>, why: Option<&str>) -> Flow {
        if let Some(failed) = &self.failed_revert
            && Instant::now() < failed.retry_at
        {
            return Flow::Done(Err(WorkError::Failed(failed.why.clone())));
        }

        let outcome = self.leave(site, to.map(|release| release.tree), why).await;
        let earlier = self.failed_revert.take();
        let Err(error) = outcome else { return Flow::Continue };
        if !error.is_shutdown() {
            let mut backoff = earlier.map_or(RETRY, |failed| failed.backoff);
            let pause = backoff.next_pause();
            let why = error.redacted_message();
            self.failed_revert = Some(FailedRevert { retry_at: Instant::now() + pause, backoff, why });
            site.warn(format!("rolling back failed, and is tried again in {pause:?}: {error}")).await;
        }
        Flow::Done(Err(error))
    }

    async fn confirm(&mut self, site: &mut Site<'_>, tree: Digest) -> Flow {
        loader::prune_entries(site.installed(), tree).await;
        Flow::Continue
    }
}

#[async_trait]
impl Observer for Boot {
    /// Whatever its probes say, a version is not healthy before the machine is back in its fleet and at its work. It is
    /// confirmed before its trial can pass, so that no power cut takes back what the fleet counts on.
    async fn judge(&mut self, site: &mut Site<'_>, report: &mut HealthReport) -> Judgement {
        let Some(version) = site.running().filter(|version| self.handles(&version.definition)) else {
            return Judgement::Stands;
        };
        let name = &version.name;
        if self.not_booted == Some(version.tree) {
            report.health = Health::Unhealthy;
            report.note = format!("the machine has booted something else than {name}");
        }
        if report.health != Health::Healthy {
            return Judgement::Stands;
        }

        report.note = format!("the machine runs {name}");
        let Some(boot) = pending_boot(site, version) else { return Judgement::Stands };
        if let Some(note) = self.why_unconfirmed(site, boot) {
            report.health = Health::Unknown;
            report.note = note;
        } else if let Err(error) = Loader::of(site, version).confirm().await {
            self.confirm_at = None;
            report.health = Health::Unhealthy;
            report.note = error.redacted_message();
            site.warn(format!("version {name} cannot be confirmed: {error}")).await;
        } else {
            site.records_mut().boot = None;
            site.note(ServiceStep::Switch, format!("version {name} is confirmed, and boots from now on"))
                .await;
        }
        Judgement::Stands
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        self.undrain.run_if_due(site).await;
        Vec::new()
    }
}

/// Returns the record of `version`, while it is on its way into the boot loader or out of it.
fn pending_boot<'a>(site: &'a Site<'_>, version: &Version) -> Option<&'a BootRecord> {
    site.records().boot.as_ref().filter(|boot| boot.tree == version.tree)
}

fn has_rebooted_since(site: &Site<'_>, boot_id: &str) -> bool {
    host_of(site.installed().config()).boot_id().is_ok_and(|now| now != boot_id)
}

/// Saves that `step` begins in this boot, with the services that were healthy before the version's first step.
async fn record_step(site: &mut Site<'_>, tree: Digest, step: BootStep) -> Result<(), WorkError> {
    let is_leaving = matches!(step, BootStep::Leaving { .. });
    // This may fail, so it comes before the earlier record is taken.
    let boot_id = host_of(site.installed().config()).boot_id().map_err(WorkError::blocked)?;
    let services = match site.records_mut().boot.take() {
        Some(earlier) if earlier.tree == tree => earlier.services,
        _ => services::healthy_services(site.installed().statuses()),
    };
    site.records_mut().boot = Some(BootRecord { tree, step, boot_id, services });

    match site.save().await {
        // A full disk must not keep a bad version running.
        Err(_) if is_leaving => Ok(()),
        saved => saved,
    }
}
