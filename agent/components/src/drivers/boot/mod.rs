//! A kernel or a system. Once the machine runs the wanted version, it is switched like any other set of files.
//!
//! Each step is recorded before it begins, with the id of the boot. From that the next agent tells a machine that has
//! fallen back from one that has not rebooted yet.
//!
//! | module | job |
//! |---|---|
//! | `loader` | each step, by systemd-boot or by the release's hook |
//! | `draining` | stops the machine's services before a reboot |
//! | `host` | what the running system and its firmware say |
//! | `entries`, `modules` | systemd-boot's counted entries and their files; a kernel's modules |
//! | `signature` | whether Secure Boot would start a kernel |

mod draining;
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
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Definition, Installs};
use groundswell_running::service::ServiceError;
use tokio_util::sync::CancellationToken;

use self::draining::{STILL_DRAINED, Undraining};
pub(super) use self::loader::admit;
use self::loader::{Loader, host_of};
use super::{Driver, Flow, Judgement, Observer, Request, Site};
use crate::error::WorkError;
use crate::jobs::Release;
use crate::permission::Permitted;
use crate::record::{BootRecord, BootStep};
use crate::version::Version;

/// Lets a vote or a stop reach the other machines.
const LAST_WORDS_TIME: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_secs(15);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct Boot {
    machine: Arc<Machine>,
    shutdown: CancellationToken,
    /// The version that the core has installed, if the machine runs another.
    not_booted: Option<Digest>,
    /// The end of the trial.
    confirm_at: Option<Instant>,
    /// When going back last failed, the pause until the next try, and why.
    leaving_failed: Option<(Instant, Duration, String)>,
    undraining: Undraining,
}

impl Boot {
    pub(super) fn new(machine: Arc<Machine>, shutdown: CancellationToken) -> Self {
        let (not_booted, confirm_at, leaving_failed, undraining) = Default::default();
        Self { machine, shutdown, not_booted, confirm_at, leaving_failed, undraining }
    }

    /// Returns once the machine no longer runs the version that is left.
    async fn leave(
        &mut self,
        site: &mut Site<'_>,
        to: Option<Digest>,
        why: Option<&str>,
    ) -> Result<(), WorkError> {
        let begun = site.records().boot.clone();
        let leaving = begun.as_ref().map(|boot| boot.tree).or(site.installed().current());
        let is_left =
            |tree: &Digest| Some(*tree) != to && self.handles(&site.installed().definition_of(*tree));
        let Some(tree) = leaving.filter(is_left) else { return Ok(()) };
        let version = site.installed().load(tree).await?;
        let name = &version.name;
        let is_booted = Loader::of(site, &version).is_booted().await?;
        let mut why = why.map(str::to_owned);
        if let Some(BootRecord { step: BootStep::Leaving { why: earlier }, boot_id, .. }) = begun {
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
        if self.leaving_failed.is_some() || site.installed().record().warning.is_none() {
            let why = why.map(|why| format!(": {why}")).unwrap_or_default();
            site.set_warning(Some(format!("version {name} was taken back{why}")));
        }
        site.records_mut().boot = None;
        self.not_booted = None;
        Ok(())
    }

    /// Ends with the agent's shutdown, or with the reason why the machine is still up.
    async fn reboot(
        &self,
        site: &mut Site<'_>,
        version: &Version,
        step: BootStep,
        what: String,
    ) -> WorkError {
        let rebooted = async {
            let drained = draining::drain(site, version).await;
            site.tolerate(step != BootStep::Trying, drained).await?;
            site.note(ServiceStep::Switch, what).await;
            tokio::time::sleep(LAST_WORDS_TIME).await;
            record_step(site, version.tree, step).await?;
            Loader::of(site, version).reboot(&self.shutdown).await
        };
        let Err(error) = rebooted.await else { return ServiceError::Closed.into() };
        draining::start_services(site.installed().statuses()).await;
        error
    }

    /// Why a version that has booted is not confirmed yet.
    fn awaited(&self, site: &Site<'_>, boot: &BootRecord) -> Option<String> {
        match draining::first_down(site.installed().statuses(), &boot.services) {
            _ if !self.machine.was_linked() => {
                Some("the agent has not reached the fleet since the reboot".to_owned())
            }
            Some(service) => Some(format!("{service} is not healthy since the reboot")),
            None if site.records().drained.is_some() => Some(STILL_DRAINED.to_owned()),
            None if self.confirm_at.is_none_or(|at| Instant::now() < at) => {
                Some("the machine is back, and on trial".to_owned())
            }
            None => None,
        }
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
        if begun(site, version).is_some() || loader.is_booted().await? {
            return Ok(());
        }
        host_of(site.installed().config()).boot_id().map_err(WorkError::Blocked)?;
        loader.check().await
    }

    /// Succeeds once the machine runs `version`, so after a reboot only in the next agent.
    async fn prepare(
        &mut self,
        site: &mut Site<'_>,
        version: &Version,
        release: Permitted<'_>,
    ) -> Result<Flow, WorkError> {
        let begun = begun(site, version).cloned();
        let name = &version.name;
        if let Some(BootStep::Leaving { why }) = begun.as_ref().map(|boot| &boot.step) {
            return Err(WorkError::Failed(
                why.clone().unwrap_or_else(|| format!("version {name} was taken back")),
            ));
        }
        self.not_booted = None;
        if Loader::of(site, version).is_booted().await? {
            let trial_s = release.manifest.as_ref().map_or(0, |manifest| manifest.plan.trial_s);
            self.confirm_at = Some(Instant::now() + Duration::from_secs(trial_s.into()));
            return record_step(site, version.tree, BootStep::Trying).await.map(|()| Flow::Continue);
        }
        if begun.is_some_and(|boot| boot.step == BootStep::Trying && has_rebooted_since(site, &boot.boot_id))
        {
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

    async fn resume(&mut self, site: &mut Site<'_>, release: &Release) -> Flow {
        let is_booted =
            async { Loader::of(site, &site.installed().load(release.tree).await?).is_booted().await };
        self.not_booted = matches!(is_booted.await, Ok(false)).then_some(release.tree);
        Flow::Continue
    }

    /// The core asks every second, and a try may stop all services, so tries are spaced out.
    async fn go_back(&mut self, site: &mut Site<'_>, to: Option<&Release>, why: Option<&str>) -> Flow {
        if let Some((.., why)) = self.leaving_failed.as_ref().filter(|(at, pause, _)| at.elapsed() < *pause) {
            return Flow::Done(Err(WorkError::Failed(why.clone())));
        }
        let outcome = self.leave(site, to.map(|release| release.tree), why).await;
        let earlier = self.leaving_failed.take();
        let Err(error) = outcome else { return Flow::Continue };
        if !error.is_shutdown() {
            let pause = earlier.map_or(RETRY_FIRST, |(_, pause, _)| RETRY_MAX.min(pause * 2));
            self.leaving_failed = Some((Instant::now(), pause, error.to_driver_error().words().to_owned()));
            site.warn(format!("going back failed, and is tried again in {pause:?}: {error}")).await;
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
        let Some(boot) = begun(site, version) else { return Judgement::Stands };
        if let Some(note) = self.awaited(site, boot) {
            report.health = Health::Unknown;
            report.note = note;
        } else if let Err(error) = Loader::of(site, version).confirm().await {
            self.confirm_at = None;
            report.health = Health::Unhealthy;
            report.note = error.to_driver_error().words().to_owned();
            site.warn(format!("version {name} cannot be confirmed: {error}")).await;
        } else {
            site.records_mut().boot = None;
            site.note(ServiceStep::Switch, format!("version {name} is confirmed, and boots from now on"))
                .await;
        }
        Judgement::Stands
    }

    async fn look(&mut self, site: &mut Site<'_>, _: bool) -> Vec<Request> {
        self.undraining.run_if_due(site).await;
        Vec::new()
    }
}

fn begun<'a>(site: &'a Site<'_>, version: &Version) -> Option<&'a BootRecord> {
    site.records().boot.as_ref().filter(|boot| boot.tree == version.tree)
}

fn has_rebooted_since(site: &Site<'_>, boot_id: &str) -> bool {
    host_of(site.installed().config()).boot_id().is_ok_and(|now| now != boot_id)
}

async fn record_step(site: &mut Site<'_>, tree: Digest, step: BootStep) -> Result<(), WorkError> {
    let is_leaving = matches!(step, BootStep::Leaving { .. });
    let services = site.records_mut().boot.take().filter(|boot| boot.tree == tree).map(|boot| boot.services);
    let services = services.unwrap_or_else(|| draining::services_up(site.installed().statuses()));
    let boot_id = host_of(site.installed().config()).boot_id().map_err(WorkError::Blocked)?;
    site.records_mut().boot = Some(BootRecord { tree, step, boot_id, services });
    // A full disk must not keep a bad version running.
    site.save().await.or_else(|error| if is_leaving { Ok(()) } else { Err(error) })
}
