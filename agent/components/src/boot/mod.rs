//! A component with `[boot]`. Once the machine runs the wanted version, it is switched like any other set of files.
//!
//! Each step is recorded before it begins, with the id of the boot. From that the next agent tells a machine that has
//! fallen back from one that has not rebooted yet.

mod draining;
mod driver;

use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::node::event::ServiceStep;

pub(super) use self::driver::check_machine;
use groundswell_running::service::ServiceError;

use crate::error::WorkError;
use crate::record::{BootRecord, BootStep};
use crate::version::Version;
use crate::worker::{Job, Release, Worker};

/// Lets a vote or a stop reach the other machines.
const LAST_WORDS_TIME: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_secs(15);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub(super) struct BootState {
    /// The version that the core has installed, if the machine runs another.
    not_booted: Option<Digest>,
    /// The end of the trial.
    confirm_at: Option<Instant>,
    undrain_failed_at: Option<Instant>,
    /// Of a service: another component has stopped it for its reboot.
    is_drained: bool,
    /// When going back last failed, the pause until the next try, and why.
    leaving_failed: Option<(Instant, Duration, String)>,
}

impl Worker {
    fn boots(&self, tree: Digest) -> bool {
        self.released(tree).is_some_and(|released| released.boot.is_some())
    }

    fn has_rebooted_since(&self, boot_id: &str) -> bool {
        self.host().boot_id().is_ok_and(|now| now != boot_id)
    }

    /// Does what must come before a job's ordinary work. Returns whether the job is dealt with.
    pub(super) async fn work_on_boot(&mut self, job: &Job) -> bool {
        match job {
            Job::Activate { release, .. } => {
                self.learn(release);
                if !release.is_trial && self.boots(release.tree) {
                    let is_booted = async { self.is_booted(&self.load(release.tree).await?).await };
                    self.boot.not_booted = matches!(is_booted.await, Ok(false)).then_some(release.tree);
                }
            }
            Job::Revert(release) => {
                release.iter().for_each(|release| self.learn(release));
                let tree = release.as_ref().map(|release| release.tree);
                if let Err(error) = self.leave_boot_with_pauses(tree).await {
                    self.report_activation(tree, Err(error)).await;
                    return true;
                }
            }
            Job::Confirm { tree, .. } if self.boots(*tree) => self.prune_entries(*tree).await,
            _ => {}
        }
        false
    }

    /// Says what would go wrong before anything is touched, unless that has happened already.
    pub(super) async fn check_boot(&self, version: &Version) -> Result<(), WorkError> {
        let has_begun = self.record.boot.as_ref().is_some_and(|boot| boot.tree == version.tree);
        if version.definition.boot.is_none() || has_begun || self.is_booted(version).await? {
            return Ok(());
        }
        self.host().boot_id().map_err(WorkError::Blocked)?;
        self.check_image(version).await
    }

    /// Returns once the machine runs `version`, so after a reboot only in the next agent.
    pub(super) async fn boot_into(&mut self, version: &Version, release: &Release) -> Result<(), WorkError> {
        if version.definition.boot.is_none() {
            return Ok(());
        }
        let (begun, name) =
            (self.record.boot.clone().filter(|boot| boot.tree == version.tree), &version.name);
        if let Some(BootStep::Leaving { why }) = begun.as_ref().map(|boot| &boot.step) {
            return Err(WorkError::Failed(why.clone().unwrap_or_else(|| format!("{name} was taken back"))));
        }
        self.boot.not_booted = None;
        if self.is_booted(version).await? {
            let trial_s = release.manifest.as_ref().map_or(0, |manifest| manifest.plan.trial_s);
            self.boot.confirm_at = Some(Instant::now() + Duration::from_secs(trial_s.into()));
            return self.record_boot(version.tree, BootStep::Trying).await;
        }
        if begun.is_some_and(|boot| boot.step == BootStep::Trying && self.has_rebooted_since(&boot.boot_id)) {
            return Err(WorkError::Failed(
                "it did not come up, and the boot loader has fallen back".to_owned(),
            ));
        }
        self.record_boot(version.tree, BootStep::Installing).await?;
        self.install_image(version).await?;
        if release.stopped.is_cancelled() {
            return Err(WorkError::Failed("the rollout was stopped".to_owned()));
        }
        self.drain_and_reboot(version, BootStep::Trying, format!("rebooting to try {name}")).await
    }

    /// The core asks every second, and a try may stop all services.
    async fn leave_boot_with_pauses(&mut self, to: Option<Digest>) -> Result<(), WorkError> {
        if let Some((.., why)) =
            self.boot.leaving_failed.as_ref().filter(|(at, pause, _)| at.elapsed() < *pause)
        {
            return Err(WorkError::Failed(why.clone()));
        }
        let (outcome, earlier) = (self.leave_boot(to).await, self.boot.leaving_failed.take());
        if let Some(error) = outcome.as_ref().err().filter(|error| !error.is_shutdown()) {
            let pause = earlier.map_or(RETRY_FIRST, |(_, pause, _)| RETRY_MAX.min(pause * 2));
            self.boot.leaving_failed =
                Some((Instant::now(), pause, error.to_driver_error().words().to_owned()));
            self.warn(format!("going back failed, and is tried again in {pause:?}: {error}")).await;
        }
        outcome
    }

    /// Returns once the machine no longer runs the version that is left.
    async fn leave_boot(&mut self, to: Option<Digest>) -> Result<(), WorkError> {
        let begun = self.record.boot.clone();
        let leaving = begun.as_ref().map(|boot| boot.tree).or(self.current());
        let Some(tree) = leaving.filter(|tree| Some(*tree) != to && self.boots(*tree)) else { return Ok(()) };
        let version = self.load(tree).await?;
        let (is_booted, mut why) = (self.is_booted(&version).await?, self.probing.last_failure.clone());
        if let Some(BootRecord { step: BootStep::Leaving { why: earlier }, boot_id, .. }) = begun {
            if is_booted && self.has_rebooted_since(&boot_id) {
                let name = &version.name;
                return Err(WorkError::Failed(format!(
                    "the machine still boots {name}: boot the version before by hand"
                )));
            }
            why = earlier;
        }
        self.stop_probes();
        if is_booted {
            self.record_boot(tree, BootStep::Leaving { why: why.clone() }).await?;
        }
        self.revert_image(&version, to).await?;
        if is_booted {
            let what = format!("rebooting to leave {}", version.name);
            return self.drain_and_reboot(&version, BootStep::Leaving { why }, what).await;
        }
        let why = why.map(|why| format!(": {why}")).unwrap_or_default();
        self.record.warning.take_if(|_| self.boot.leaving_failed.is_some());
        self.record.warning.get_or_insert_with(|| format!("{} was taken back{why}", version.name));
        (self.record.boot, self.boot.not_booted) = (None, None);
        Ok(())
    }

    async fn record_boot(&mut self, tree: Digest, step: BootStep) -> Result<(), WorkError> {
        let is_leaving = matches!(step, BootStep::Leaving { .. });
        let services = self.record.boot.take().filter(|boot| boot.tree == tree).map(|boot| boot.services);
        let services = services.unwrap_or_else(|| self.services_up());
        let boot_id = self.host().boot_id().map_err(WorkError::Blocked)?;
        self.record.boot = Some(BootRecord { tree, step, boot_id, services });
        // A full disk must not keep a bad version running.
        self.save().await.or_else(|error| if is_leaving { Ok(()) } else { Err(error) })
    }

    /// Ends with the agent's shutdown, or with the reason why the machine is still up.
    async fn drain_and_reboot(
        &mut self,
        version: &Version,
        step: BootStep,
        what: String,
    ) -> Result<(), WorkError> {
        let is_trial = step == BootStep::Trying;
        let rebooted = async {
            let drained = self.drain(version).await;
            self.tolerate(!is_trial, drained).await?;
            self.note(ServiceStep::Switch, what).await;
            tokio::time::sleep(LAST_WORDS_TIME).await;
            self.record_boot(version.tree, step).await?;
            self.reboot(version).await
        };
        let Err(error) = rebooted.await else { return Err(ServiceError::Closed.into()) };
        self.start_drained().await;
        Err(error)
    }

    /// Whatever its probes say, a version is not healthy before the machine is back in its fleet and at its work. It is
    /// confirmed before its trial can pass, so that no power cut takes back what the fleet counts on.
    pub(super) async fn judge_boot(&mut self, report: &mut HealthReport) {
        let Some(version) = self.running.clone().filter(|version| version.definition.boot.is_some()) else {
            return;
        };
        let name = &version.name;
        if self.boot.not_booted == Some(version.tree) {
            (report.health, report.note) =
                (Health::Unhealthy, format!("the machine has booted something else than {name}"));
        }
        if report.health != Health::Healthy {
            return;
        }
        if let Some(boot) = self.record.boot.as_ref().filter(|boot| boot.tree == version.tree) {
            let waits_for = match self.first_down(&boot.services) {
                _ if !self.context.machine.was_linked() => {
                    Some("the agent has not reached the fleet since the reboot".to_owned())
                }
                Some(service) => Some(format!("{service} is not healthy since the reboot")),
                None if self.record.drained.is_some() => Some(draining::STILL_DRAINED.to_owned()),
                None => self
                    .boot
                    .confirm_at
                    .is_none_or(|at| Instant::now() < at)
                    .then(|| "the machine is back, and on trial".to_owned()),
            };
            if let Some(note) = waits_for {
                (report.health, report.note) = (Health::Unknown, note);
                return;
            }
            if let Err(error) = self.confirm_image(&version).await {
                self.boot.confirm_at = None;
                (report.health, report.note) =
                    (Health::Unhealthy, error.to_driver_error().words().to_owned());
                return self.warn(format!("{name} cannot be confirmed: {error}")).await;
            }
            self.record.boot = None;
            self.note(ServiceStep::Switch, format!("{name} is confirmed, and boots from now on")).await;
        }
        report.note = format!("the machine runs {name}");
    }
}
