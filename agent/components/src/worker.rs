//! The task that owns one component's slots, processes and probes. It runs jobs in order, so that a revert never
//! overtakes the switch that it undoes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_config::ComponentConfig;
use groundswell_measuring::{Demand, Machine};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::measure::Measurement;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::trust::rings::CheckResult;
use groundswell_release::definition::Definition;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::runner::RunnerKind;
use groundswell_running::service::{OWN_BINARY, Supervisor, image};
use groundswell_secrets::keyring::Keyring;
use groundswell_storage::slots::{Component, SlotError, Slots};
use groundswell_units::clock::unix_ms;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::backup::{BackupOutcome, BackupRequest};
use crate::boot::BootState;
use crate::checking::{self, CheckRequest, Checking};
use crate::decrypting::plain_files;
use crate::error::{WorkError, blocking};
use crate::flags::Flags;
use crate::healing::Healing;
use crate::keep::retained;
use crate::measuring::Measuring;
use crate::model::ModelState;
use crate::packages::PackageWatch;
use crate::probing::{Probing, next_report};
use crate::record::ComponentRecord;
use crate::scaling::ScalingState;
use crate::settings::{Handover, SettingsState};
use crate::shares::Shares;
use crate::status::{Statuses, WorkerStatus};
use crate::version::{Version, parse};

/// Pause between attempts at whatever is blocked, and between looks at the program's file.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long an activation may be blocked by a local problem, such as a port in use.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);

/// A version that the core asks for.
#[derive(Clone, Debug)]
pub struct Release {
    pub tree: Digest,
    pub version: String,
    /// `None` once the core has forgotten the rollout.
    pub manifest: Option<Box<Manifest>>,
    /// Otherwise it is installed already.
    pub is_trial: bool,
    /// Of settings on trial: the components that get them only with their next version.
    pub keepers: Vec<ComponentName>,
    /// The fleet has stopped the rollout meanwhile.
    pub stopped: CancellationToken,
}

pub enum Job {
    Activate {
        release: Release,
    },
    Revert(Option<Release>),
    Confirm {
        tree: Digest,
        keep: Vec<Digest>,
        listed_at: std::time::Instant,
    },
    Probe {
        tree: Digest,
        probes: Vec<Probe>,
    },
    Check(CheckRequest),
    BackUp(BackupRequest, oneshot::Sender<BackupOutcome>),
    Settings(Handover, oneshot::Sender<Result<(), String>>),
    Configure(Box<ComponentConfig>),
    /// Stops its service before a reboot, or starts it again.
    Drain {
        stops: bool,
        done: oneshot::Sender<()>,
    },
    Act(Action, oneshot::Sender<Result<ActionOutcome, ActionError>>),
    ShutDown {
        keep_running: bool,
        done: oneshot::Sender<()>,
    },
}

/// From a worker to the event loop.
#[derive(Debug)]
pub enum Report {
    Activated {
        tree: Option<Digest>,
        outcome: Result<(), DriverError>,
    },
    Probed {
        tree: Digest,
        report: HealthReport,
    },
    Measured {
        tree: Digest,
        measurement: Measurement,
    },
    Checked {
        rollout: RolloutId,
        result: CheckResult,
    },
    Event {
        step: ServiceStep,
        what: String,
    },
    /// The agent must end, so that its launcher starts another.
    SwitchAgent,
    /// Asks for a slot's altered files to be rebuilt, for its next activation.
    Repair {
        tree: Digest,
        done: oneshot::Sender<Result<(), DriverError>>,
    },
}

/// What a worker gets from the agent.
pub struct Context {
    pub config: ComponentConfig,
    pub data: PathBuf,
    pub all_slots: Arc<Slots>,
    pub statuses: Arc<Statuses>,
    pub status: watch::Sender<WorkerStatus>,
    pub reports: mpsc::Sender<(ComponentName, Report)>,
    pub shutdown: CancellationToken,
    /// Set if this component is the agent.
    pub launched: Option<Arc<Launched>>,
    pub has_recovery_key: bool,
    pub machine: Arc<Machine>,
    pub keyring: Arc<Keyring>,
    pub flags: Arc<Flags>,
    pub demand: watch::Receiver<Demand>,
    /// Of the newest policy.
    pub limits: watch::Receiver<ReleaseLimits>,
}

impl Context {
    pub(super) async fn report(&self, report: Report) {
        // This fails only when the agent is shutting down.
        let _ = self.reports.send((self.config.name.clone(), report)).await;
    }

    /// Logs the reason unless it is unchanged.
    pub(super) fn set_blocked(&self, why: Option<String>) {
        if let Some(why) = why.as_ref().filter(|_| self.status.borrow().blocked_by != why) {
            tracing::warn!(component = %self.config.name, "The component waits: {why}. It is tried again.");
        }
        self.status.send_modify(|status| status.blocked_by = why);
    }

    async fn open(&self) -> Result<(Component, Supervisor, ComponentRecord), WorkError> {
        let (slots, name) = (Arc::clone(&self.all_slots), self.config.name.clone());
        let slots = blocking(move || slots.component(name.as_str())).await??;
        let name = self.config.name.as_str();
        let record = ComponentRecord::read(&self.data, name).map_err(|error| {
            WorkError::Blocked(format!(
                "services/{name}/component.json cannot be read ({error}): restore or remove it"
            ))
        })?;
        Ok((slots, Supervisor::open(name, &self.data, Path::new(OWN_BINARY)).await?, record))
    }
}

pub(super) struct Worker {
    pub(super) context: Context,
    pub(super) slots: Component,
    pub(super) supervisor: Supervisor,
    pub(super) record: ComponentRecord,
    /// As it is on the disk.
    pub(super) saved: ComponentRecord,
    /// The version that was last started, or found running.
    pub(super) running: Option<Version>,
    /// A start failed, and is repeated.
    pub(super) must_start: bool,
    /// Of the release that is being switched to.
    pub(super) rollout_stopped: Option<CancellationToken>,
    pub(super) shares: Option<Shares>,
    pub(super) probing: Probing,
    pub(super) checking: Checking,
    pub(super) healing: Healing,
    pub(super) measuring: Measuring,
    pub(super) scaling: ScalingState,
    pub(super) settings: SettingsState,
    pub(super) model: ModelState,
    pub(super) boot: BootState,
    pub(super) packages: PackageWatch,
    pub(super) snapshot_at: Option<Instant>,
}

/// Opens the component, answering jobs with the reason for as long as that fails, and then works on them.
pub async fn run(mut context: Context, mut queue: mpsc::Receiver<Job>) {
    let (slots, supervisor, record) = loop {
        let error = match context.open().await {
            Ok(opened) => break opened,
            Err(error) => error,
        };
        context.set_blocked(Some(error.to_string()));
        let failed = |release: Option<Release>| Report::Activated {
            tree: release.map(|release| release.tree),
            outcome: Err(error.to_driver_error()),
        };
        match timeout(RETRY_INTERVAL, queue.recv()).await {
            Ok(Some(Job::Activate { release, .. })) => context.report(failed(Some(release))).await,
            Ok(Some(Job::Revert(release))) => context.report(failed(release)).await,
            Ok(Some(Job::Check(CheckRequest { rollout, .. }))) => {
                let result = checking::failure(error.to_driver_error().words());
                context.report(Report::Checked { rollout, result }).await;
            }
            Ok(Some(Job::Configure(config))) => context.config = *config,
            Ok(Some(Job::Act(_, answer))) => drop(answer.send(Err(ActionError::Failed(error.to_string())))),
            Ok(Some(Job::BackUp(_, answer))) => drop(answer.send(BackupOutcome::Failed(error.to_string()))),
            Ok(Some(Job::Settings(_, answer))) => drop(answer.send(Err(error.to_string()))),
            Ok(Some(Job::ShutDown { .. }) | None) => return,
            Ok(Some(Job::Confirm { .. } | Job::Probe { .. } | Job::Drain { .. })) | Err(_) => {}
        }
    };
    context.set_blocked(None);
    let worker = Worker {
        measuring: Measuring::start(&context, &supervisor),
        scaling: ScalingState::default(),
        context,
        slots,
        supervisor,
        saved: record.clone(),
        record,
        running: None,
        must_start: false,
        rollout_stopped: None,
        shares: None,
        probing: Probing::default(),
        checking: Checking::default(),
        healing: Healing::default(),
        settings: SettingsState::default(),
        model: ModelState::default(),
        boot: BootState::default(),
        packages: PackageWatch::default(),
        snapshot_at: None,
    };
    worker.run(queue).await;
}

impl Worker {
    async fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        let (mut service, mut limits) = (self.supervisor.status(), self.context.limits.clone());
        let mut look_at = Instant::now();
        self.publish();
        loop {
            let (share_at, model_at) = (self.next_share_at(), self.next_model_round());
            tokio::select! {
                biased;
                job = queue.recv() => match job {
                    Some(Job::ShutDown { keep_running, done }) => {
                        self.shut_down(keep_running).await;
                        let _ = done.send(());
                        return;
                    }
                    Some(job) => self.work(job, &queue).await,
                    None => return,
                },
                Ok(()) = limits.changed() => self.apply_settings().await,
                Ok(()) = service.changed() => {
                    self.stop_if_forbidden_and_ended().await;
                    self.heal().await;
                }
                report = next_report(&mut self.probing.health) => self.handle_health(report).await,
                report = next_report(&mut self.probing.liveness) => self.handle_liveness(report).await,
                report = next_report(&mut self.probing.readiness) => self.handle_readiness(report).await,
                (tree, outcome) = self.healing.repaired() => self.handle_repaired(tree, outcome).await,
                checked = self.checking.ended() => self.report_check(checked).await,
                Ok(()) = self.measuring.load.changed() => self.follow_load().await,
                () = sleep_until(share_at.unwrap_or(look_at)), if share_at.is_some() => self.raise_share().await,
                () = sleep_until(model_at.unwrap_or(look_at)), if model_at.is_some() => self.follow_model().await,
                () = sleep_until(look_at) => {
                    self.undrain_if_due().await;
                    self.look().await;
                    self.watch_packages().await;
                    self.snapshot_if_due().await;
                    look_at = Instant::now() + RETRY_INTERVAL;
                }
            }
            self.publish_subject();
            self.save_or_warn().await;
        }
    }

    async fn work(&mut self, job: Job, queue: &mpsc::Receiver<Job>) {
        let is_switching = matches!(
            job,
            Job::Activate { .. } | Job::Revert(_) | Job::Act(..) | Job::BackUp(..) | Job::Settings(..)
        );
        self.context.status.send_modify(|status| status.is_switching = is_switching);
        if is_switching || matches!(job, Job::Configure(_)) {
            self.recommend(None);
        }
        if self.work_as_agent(&job).await || self.work_on_boot(&job).await {
            return;
        }
        match job {
            Job::Activate { release } => {
                self.learn(&release);
                let outcome = match release.is_trial {
                    true => self.try_release(&release, queue).await,
                    false => self.resume(&release).await,
                };
                self.report_activation(Some(release.tree), outcome).await;
            }
            Job::Revert(release) => {
                release.iter().for_each(|release| self.learn(release));
                let tree = release.map(|release| release.tree);
                let outcome = self.revert(tree).await;
                self.report_activation(tree, outcome).await;
            }
            Job::Act(action, answer) => {
                let outcome = self.act(action).await;
                self.save_or_warn().await;
                self.end_job();
                // The client may have gone.
                let _ = answer.send(outcome);
            }
            Job::BackUp(request, answer) => {
                let outcome = self.back_up(request).await;
                self.end_job();
                // The job may have been stopped.
                let _ = answer.send(outcome);
            }
            Job::Settings(handover, answer) => {
                let outcome = self.answer_handover(handover).await;
                self.end_job();
                self.publish_subject();
                // The agent may be shutting down.
                let _ = answer.send(outcome);
            }
            Job::Confirm { tree, keep, listed_at } => {
                if let Err(error) = self.confirm(tree, keep, listed_at).await {
                    tracing::warn!(component = self.name(), "Old versions were not cleaned up: {error}.");
                }
            }
            Job::Probe { tree, probes } => {
                self.probing.plan = Some((tree, probes));
                self.start_probes().await;
            }
            Job::Check(request) => self.start_check(request).await,
            Job::Configure(config) => {
                self.context.config = *config;
                self.apply_settings().await;
            }
            Job::Drain { stops, done } => {
                self.handle_drain(stops).await;
                // The reboot may have been given up.
                let _ = done.send(());
            }
            Job::ShutDown { .. } => {}
        }
    }

    /// After a change of `agent.toml`, or of the policy's limits.
    async fn apply_settings(&mut self) {
        self.must_start |= self.running.is_some();
        self.look().await;
        self.publish();
    }

    /// Waits for what the machine lacks before anything is touched. A new job ends the wait: it may be a revert.
    async fn try_release(&mut self, release: &Release, queue: &mpsc::Receiver<Job>) -> Result<(), WorkError> {
        let deadline = Instant::now() + BLOCKED_TIMEOUT;
        let checked = loop {
            match self.check_release(release).await {
                Err(error)
                    if error.is_blocked()
                        && Instant::now() < deadline
                        && queue.is_empty()
                        && !release.stopped.is_cancelled() =>
                {
                    self.context.set_blocked(Some(error.to_string()));
                    tokio::time::sleep(RETRY_INTERVAL / 4).await;
                }
                checked => break checked,
            }
        };
        self.context.set_blocked(None);
        let booted = async {
            let version = checked?;
            self.boot_into(&version, release).await.map(|()| version)
        };
        match booted.await {
            Ok(version) => self.switch_to_release(version, release).await,
            Err(error) if error.is_shutdown() => Err(error),
            Err(error) => {
                self.warn(format!("{} was not started: {error}", release.version)).await;
                Err(error)
            }
        }
    }

    pub(super) async fn report_activation(&mut self, tree: Option<Digest>, outcome: Result<(), WorkError>) {
        self.end_job();
        if outcome.as_ref().is_err_and(WorkError::is_shutdown) {
            // The next agent answers the core.
            return;
        }
        let outcome = outcome.map_err(|error| error.to_driver_error());
        self.context.report(Report::Activated { tree, outcome }).await;
    }

    fn end_job(&mut self) {
        self.context.status.send_modify(|status| status.is_switching = false);
        self.publish();
    }

    /// Retries what is blocked, and checks on what runs.
    async fn look(&mut self) {
        if self.current().is_none() {
            let held = self.hold_configured_ports().await;
            return self.context.set_blocked(held.err().map(|error| error.to_string()));
        }
        self.heal().await;
        self.must_start |= self.has_lost_files();
        self.follow_keepers();
        if self.has_watched_enough() {
            self.remove_old_files();
            self.start_probes().await;
        }
        if self.settings_remark().is_some() {
            self.publish();
        }
        // What follows the last restart is up to healing.
        if self.must_start && !self.supervisor.has_ended_instance() {
            // The reason shows in the status.
            let _ = self.start_again().await;
        }
    }

    async fn confirm(
        &mut self,
        tree: Digest,
        mut keep: Vec<Digest>,
        listed_at: std::time::Instant,
    ) -> Result<(), WorkError> {
        if let Some(version) = self.record.version_mut(tree) {
            version.confirmed = true;
        }
        self.record.healed.take_if(|healed| healed.failed != tree);
        self.on_slots(move |slots| slots.set_anchor(&tree)).await?;
        keep.extend(self.record.still_needed());
        keep.extend(retained(&self.record, &self.linked_trees(), unix_ms()));
        self.on_slots(move |slots| slots.remove_unused(&keep, listed_at)).await?;
        self.prune_decrypted().await?;
        let archives: Vec<PathBuf> = self
            .slots
            .slots()
            .iter()
            .filter_map(|slot| Some(plain_files(slot)?.join(self.released(slot.tree)?.image?)))
            .collect();
        image::prune(self.name(), &self.context.data, &archives).await;
        Ok(())
    }

    /// Units of systemd are always left running.
    async fn shut_down(mut self, keep_running: bool) {
        self.stop_probes();
        self.checking.close().await;
        let is_under_systemd =
            self.supervisor.current().is_some_and(|service| service.runner == RunnerKind::Systemd);
        if keep_running || is_under_systemd {
            self.supervisor.wait_for_retired().await;
        } else {
            self.supervisor.stop().await;
        }
        self.measuring.close().await;
    }

    pub(super) fn name(&self) -> &str {
        self.context.config.name.as_str()
    }

    pub(super) fn component_folder(&self) -> PathBuf {
        self.context.data.join("components").join(self.name())
    }

    /// The version that runs or should run.
    pub(super) fn current(&self) -> Option<Digest> {
        self.record.switch.map(|switch| switch.to).or_else(|| self.slots.active().map(|slot| slot.tree))
    }

    pub(super) fn current_name(&self) -> String {
        self.current().map(|tree| self.record.version_name(tree)).unwrap_or_default()
    }

    pub(super) fn linked_trees(&self) -> Vec<Digest> {
        [self.slots.active(), self.slots.previous(), self.slots.anchor()]
            .into_iter()
            .flatten()
            .map(|slot| slot.tree)
            .collect()
    }

    /// The definition that came with a version.
    pub(super) fn released(&self, tree: Digest) -> Option<Definition> {
        parse(self.record.version(tree)?.definition.as_deref()).ok()?
    }

    pub(super) async fn load(&self, tree: Digest) -> Result<Version, WorkError> {
        let slot = self.slots.slots().into_iter().find(|slot| slot.tree == tree);
        let slot = slot.ok_or_else(|| SlotError::NotHere { component: self.name().to_owned(), tree })?;
        let slot = self.decrypted(slot).await?;
        self.link_settings(tree)?;
        let limits = self.context.limits.borrow().clone();
        Version::load(slot, &self.record, &self.context.config, &limits, &self.context.data).await
    }

    pub(super) async fn on_slots<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Component) -> Result<T, SlotError> + Send + 'static,
    ) -> Result<T, WorkError> {
        let slots = self.slots.clone();
        Ok(blocking(move || work(&slots)).await??)
    }
}
