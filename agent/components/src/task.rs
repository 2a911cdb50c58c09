//! One task for each component. It builds the parts, and hands each job, event and timer to the part that it is for.
//!
//! Jobs run in order, so that a revert never overtakes the switch that it undoes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::access::Failure;
use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_config::ComponentConfig;
use groundswell_measuring::{Demand, Machine};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_running::beat;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::lease::is_fenced;
use groundswell_running::service::{OWN_BINARY, Supervisor, freeze};
use groundswell_storage::visitors::is_open_to_all;
use groundswell_units::clock::unix_ms;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::autoscaler::Autoscaler;
use crate::backup::{self, Schedule};
use crate::completion::may_use_state;
use crate::drivers::{self, Drivers};
use crate::entering::enter;
use crate::error::WorkError;
use crate::flags::Flags;
use crate::healer::Healer;
use crate::installation::{Host, Installation};
use crate::jobs::{BackupOutcome, BackupRequest, CheckRequest, Job, OneOffError, Release, Report};
use crate::lifecycle::Lifecycle;
use crate::logs::{self, LogSources};
use crate::measuring_task::MeasuringTask;
use crate::offer::{Change, HandoverStep};
use crate::one_offs::OneOffs;
use crate::outbox::Outbox;
use crate::probes::Probes;
use crate::processes::Processes;
use crate::ring_check::{self, RingChecks};
use crate::state_watch::{StateWatch, look_for_data};
use crate::upgrades::MachineView;
use crate::version::Copies;
use crate::visitors::copy_to_memory;
use crate::{actions, before_migration, former_environment, reload};

/// How long to wait between attempts at whatever is blocked, and between looks at what runs.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The same for a component at rest. Each round of measuring still follows a look.
const LOOK_INTERVAL_AT_REST: Duration = Duration::from_secs(4);
/// A component can be at rest once it has had no job, and its service no change, for this long.
const RESTS_AFTER: Duration = Duration::from_secs(60);

/// What a component gets from the agent. Each part is given only what it needs of this.
pub struct Setup {
    pub config: ComponentConfig,
    pub host: Host,
    pub outbox: Outbox,
    pub shutdown: CancellationToken,
    /// What the core wants of the component, such as whether it is on trial.
    pub demand: watch::Receiver<Demand>,
    /// The channel to the launcher, if this component is the agent and a launcher has started it.
    pub launched: Option<Arc<Launched>>,
    /// The fleet has a key for which other members can hold copies of snapshots.
    pub has_recovery_key: bool,
    pub machine: Arc<Machine>,
    pub flags: Arc<Flags>,
    pub view: watch::Receiver<MachineView>,
}

/// Opens the component, answering jobs with the reason for as long as that fails, and then works on them.
pub async fn run(mut setup: Setup, mut queue: mpsc::Receiver<Job>) {
    // This comes first, since the service must go on even if its component cannot be opened.
    freeze::thaw_abandoned(&setup.host.data.join("services").join(setup.config.name.as_str()));
    let (installed, supervisor) = loop {
        let error = match open(&setup).await {
            Ok(opened) => break opened,
            Err(error) => error,
        };
        setup.outbox.set_blocked(Some(error.to_string()));
        match timeout(LOOK_INTERVAL, queue.recv()).await {
            Ok(Some(Job::ShutDown { .. }) | None) => return,
            Ok(Some(Job::Configure(config))) => setup.config = *config,
            Ok(Some(job)) => refuse(job, &error, &setup.outbox).await,
            Err(_) => {}
        }
    };
    setup.outbox.set_blocked(None);
    Task::new(setup, installed, supervisor).run(queue).await;
}

async fn open(setup: &Setup) -> Result<(Installation, Supervisor), WorkError> {
    let installed =
        Installation::open(setup.config.clone(), setup.host.clone(), setup.outbox.clone()).await?;
    let supervisor = Supervisor::open(installed.name(), installed.data(), Path::new(OWN_BINARY)).await?;
    Ok((installed, supervisor))
}

/// Answers a job with the reason why it cannot be done.
async fn refuse(job: Job, error: &WorkError, outbox: &Outbox) {
    let failed = |release: Option<Release>| Report::Activated {
        tree: release.map(|release| release.tree),
        outcome: Err(error.to_driver_error()),
    };
    match job {
        Job::Activate { release } => outbox.report(failed(Some(release))).await,
        Job::Revert(release) => outbox.report(failed(release)).await,
        Job::EndReplica => outbox.report(failed(None)).await,
        Job::Check(CheckRequest { rollout, .. }) => {
            let result = ring_check::failure(&error.redacted_message());
            outbox.report(Report::Checked { rollout, result }).await;
        }
        Job::Run(_, answer) => reply(answer, Err(OneOffError::NotStarted(error.to_string()))),
        Job::Act(_, answer) => reply(answer, Err(ActionError::Failed(error.to_string()))),
        Job::Enter(answer) => reply(answer, Err(Failure::local(error.to_string()))),
        Job::BackUp(_, answer) => reply(answer, BackupOutcome::Failed(error.to_string())),
        Job::SaveForMigration(_, answer) => reply(answer, Some(error.redacted_message())),
        Job::Settings(_, answer) | Job::TakeFiles(.., answer) => {
            reply(answer, Err(DriverError::Local(error.to_string())));
        }
        Job::Confirm { .. }
        | Job::Probe { .. }
        | Job::Drain { .. }
        | Job::GiveWay(_)
        | Job::StandAside { .. }
        | Job::Configure(_)
        | Job::ShutDown { .. } => {}
    }
}

async fn next_job(postponed: &mut Option<Job>, queue: &mut mpsc::Receiver<Job>) -> Option<Job> {
    if let Some(job) = postponed.take() {
        return Some(job);
    }
    queue.recv().await
}

fn reply<T>(answer: oneshot::Sender<T>, value: T) {
    // Whoever waits for the answer may have gone.
    let _ = answer.send(value);
}

fn log_sources(installed: &Installation) -> LogSources {
    let view = installed.outbox().status().view(&installed.config().name);
    LogSources::find(installed.data(), installed.config(), &view)
}

/// A component that is open, and the parts that decide when to act on it.
struct Task {
    component: Lifecycle,
    healer: Healer,
    autoscaler: Autoscaler,
    schedule: Schedule,
    state_watch: StateWatch,
    checks: RingChecks,
    one_offs: OneOffs,
    outbox: Outbox,
    demand: watch::Receiver<Demand>,
    limits: watch::Receiver<ReleaseLimits>,
    /// When the switch to the latest version began, or 0 if that is not known. Earlier output is another version's.
    switch_began_unix_ms: u64,
    /// When the running version began to take the latest settings or files that it has not refused.
    handover_began_unix_ms: Option<u64>,
    /// A job that was taken from the queue to see what it is, and whose turn is next.
    postponed: Option<Job>,
}

impl Task {
    fn new(setup: Setup, installed: Installation, supervisor: Supervisor) -> Self {
        let Setup {
            config,
            host,
            outbox,
            shutdown,
            demand,
            launched,
            has_recovery_key,
            machine,
            flags,
            view,
        } = setup;
        outbox.update(|status| {
            status.overview = Some(supervisor.overview());
            status.service_status = Some(supervisor.status());
        });
        let drivers = Drivers::new(&drivers::DriverContext {
            name: &config.name,
            data: &host.data,
            shutdown: &shutdown,
            demand: &demand,
            launched: launched.as_ref(),
            machine: &machine,
            flags: &flags,
            view: &view,
        });
        let (measuring, loads) =
            MeasuringTask::start(&installed, &supervisor, host.statuses, machine, demand.clone());
        let probes = Probes::new(measuring, demand.clone(), outbox.clone());
        let processes = Processes::new(supervisor, &installed, shutdown);
        let copies = if has_recovery_key { Copies::Possible } else { Copies::Impossible };

        Self {
            component: Lifecycle::new(installed, drivers, processes, probes),
            healer: Healer::default(),
            autoscaler: Autoscaler::new(loads, demand.clone()),
            schedule: Schedule::new(copies),
            state_watch: StateWatch::default(),
            checks: RingChecks::default(),
            one_offs: OneOffs::default(),
            outbox,
            demand,
            limits: host.limits,
            switch_began_unix_ms: 0,
            handover_began_unix_ms: None,
            postponed: None,
        }
    }

    /// Handles one job, event or timer at a time, until the agent ends. After each it updates the status and the
    /// record.
    async fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        let mut service = self.component.processes().supervisor().status();
        let mut look_at = Instant::now();
        let mut rests_from = look_at + RESTS_AFTER;
        self.component.installed_mut().publish();
        look_for_data(self.component.installed()).await;
        loop {
            let share_at = self.component.next_share_at();
            let drivers_at = self.component.next_look_at();
            tokio::select! {
                biased;
                job = next_job(&mut self.postponed, &mut queue) => match job {
                    Some(Job::ShutDown { keep_running, done }) => {
                        self.shut_down(keep_running).await;
                        reply(done, ());
                        return;
                    }
                    Some(job) => {
                        self.handle_job(job, &mut queue).await;
                        rests_from = Instant::now() + RESTS_AFTER;
                    }
                    None => return,
                },
                Ok(()) = self.limits.changed() => self.apply_configuration().await,
                // The pace of probes and of the drivers' looks follows from it.
                Ok(()) = self.demand.changed() => {}
                Ok(()) = service.changed() => {
                    rests_from = Instant::now() + RESTS_AFTER;
                    self.component.follow_lease().await;
                    self.component.stop_if_forbidden_and_ended().await;
                    self.healer.heal(&mut self.component).await;
                }
                event = self.component.next_probe_event() => self.component.handle_probe_event(event).await,
                (tree, outcome) = self.healer.repaired() => {
                    self.healer.handle_repaired(&mut self.component, tree, outcome).await;
                }
                checked = self.checks.ended() => self.checks.report(self.component.installed_mut(), checked).await,
                ended = self.one_offs.ended() => self.one_offs.report(self.component.installed_mut(), ended).await,
                load = self.autoscaler.next_load() => self.autoscaler.follow(&mut self.component, load).await,
                () = sleep_until(share_at.unwrap_or(look_at)), if share_at.is_some() => {
                    self.component.raise_share().await;
                }
                () = sleep_until(drivers_at.unwrap_or(look_at)), if drivers_at.is_some() => {
                    self.component.let_drivers_look().await;
                }
                () = sleep_until(look_at) => {
                    self.look().await;
                    self.state_watch.look_if_due(&mut self.component).await;
                    self.schedule.snapshot_if_due(&mut self.component).await;
                    look_at = beat::next(LOOK_INTERVAL_AT_REST);
                }
            }
            if Instant::now() < rests_from || self.needs_attention() {
                look_at = look_at.min(beat::next(LOOK_INTERVAL));
            }
            self.component.show_running();
            self.component.pace_probes();
            self.component.installed_mut().save_or_warn().await;
        }
    }

    /// Whether something is amiss or judged, or has a deadline: a lease, or the next snapshot.
    fn needs_attention(&self) -> bool {
        let service = self.component.processes().supervisor().current();
        let has_lease = service.is_some_and(|service| is_fenced(&service.program.command));
        let is_on_trial = self.demand.borrow().is_on_trial;
        let status = self.outbox.status();
        let is_well = status.is_healthy && status.blocked_by.is_none() && status.warning.is_none();
        !is_well || is_on_trial || has_lease || status.has_state
    }

    async fn handle_job(&mut self, job: Job, queue: &mut mpsc::Receiver<Job>) {
        let may_start_program = matches!(job, Job::Activate { .. } | Job::Revert(Some(_)) | Job::Run(..));
        if may_start_program && let Err(error) = self.follow_environment().await {
            refuse(job, &error, &self.outbox).await;
            return;
        }
        self.begin_job(&job);
        self.schedule.give_way_to(&job).await;
        match job {
            Job::Activate { release } => self.activate(&release, queue).await,
            Job::Revert(release) => self.revert(release.as_ref()).await,
            Job::EndReplica => {
                let outcome = self.component.end_replica().await;
                self.follow_environment_or_warn().await;
                self.report_activation(None, outcome).await;
            }
            Job::Act(action, answer) => reply(answer, self.act(action).await),
            Job::Enter(answer) => reply(answer, enter(&mut self.component).await),
            Job::BackUp(request, answer) => reply(answer, self.back_up(request).await),
            Job::SaveForMigration(migration, answer) => {
                let saved =
                    Box::pin(before_migration::save_for_client(&mut self.component, *migration)).await;
                self.end_job();
                reply(answer, saved.err().map(|error| error.redacted_message()));
            }
            Job::Settings(handover, answer) => {
                let is_revert = matches!(handover.step, HandoverStep::Take { change: Change::Revert, .. });
                let began_unix_ms = unix_ms();
                let outcome = reload::answer(&mut self.component, handover).await;
                self.keep_output_of_handover(&outcome, is_revert, began_unix_ms).await;
                self.end_job();
                reply(answer, outcome.map_err(|error| error.to_driver_error()));
            }
            Job::TakeFiles(source, change, answer) => {
                let began_unix_ms = unix_ms();
                let outcome = Box::pin(reload::take_files(&mut self.component, &source, change)).await;
                self.keep_output_of_handover(&outcome, change == Change::Revert, began_unix_ms).await;
                self.end_job();
                reply(answer, outcome.map_err(|error| error.to_driver_error()));
            }
            Job::Confirm { tree, keep, listed_at } => {
                if let Err(error) = self.component.confirm(tree, keep, listed_at).await {
                    let name = self.component.installed().name();
                    tracing::warn!(component = name, "Old versions were not cleaned up: {error}.");
                }
            }
            Job::Probe { tree, probes } => self.component.probe(tree, probes).await,
            Job::Check(request) => self.start_check(request).await,
            Job::Run(wanted, answer) => self.one_offs.start(&mut self.component, wanted, answer).await,
            Job::Configure(config) => {
                self.component.installed_mut().configure(*config);
                self.apply_configuration().await;
            }
            Job::Drain { stops, done } => {
                if stops {
                    self.component.drain().await;
                } else {
                    self.component.undrain();
                }
                reply(done, ());
            }
            Job::GiveWay(done) => {
                self.component.give_way().await;
                reply(done, ());
            }
            Job::StandAside { done, until } => self.stand_aside(done, &until).await,
            // `run` handles this one, since it ends the task.
            Job::ShutDown { .. } => {}
        }
    }

    /// Keeps what the service printed with settings or files that it has refused, or that are taken back. They have no
    /// output of their own to explain their failure.
    async fn keep_output_of_handover(
        &mut self,
        outcome: &Result<(), WorkError>,
        is_revert: bool,
        began_unix_ms: u64,
    ) {
        let earlier_unix_ms = self.handover_began_unix_ms.take();
        let installed = self.component.installed();
        let last_lines = if is_revert {
            let Some(earlier_unix_ms) = earlier_unix_ms else { return };
            logs::last_lines(log_sources(installed), earlier_unix_ms, began_unix_ms).await
        } else if let Err(error) = outcome {
            output_of_failure(installed, error, began_unix_ms).await
        } else {
            self.handover_began_unix_ms = Some(began_unix_ms);
            return;
        };
        self.outbox.show(|status| &mut status.last_lines, last_lines);
    }

    /// Tries a new release or resumes an installed one, and tells the core how that went.
    async fn activate(&mut self, release: &Release, queue: &mut mpsc::Receiver<Job>) {
        // The settings of its bundle go back if it fails, and that must not replace its own output.
        self.handover_began_unix_ms = None;
        let began_unix_ms = unix_ms();
        if self.component.installed().current() != Some(release.tree) {
            self.switch_began_unix_ms = began_unix_ms;
        }
        if release.manifest.as_ref().is_some_and(|manifest| manifest.rolls_back) {
            self.stop_tasks_before_going_back(Some(release.tree)).await;
        }
        let starts_before = self.component.processes().fresh_starts();
        let outcome = if release.is_trial {
            self.try_release(release, queue).await
        } else {
            self.component.resume(release).await
        };

        let last_lines = match &outcome {
            Ok(()) => Vec::new(),
            Err(error) => output_of_failure(self.component.installed(), error, began_unix_ms).await,
        };
        self.outbox.show(|status| &mut status.last_lines, last_lines);

        let switch_has_begun = self.component.processes().fresh_starts() != starts_before
            || self.component.installed().current() == Some(release.tree);
        match outcome {
            Err(error) if release.is_trial && !switch_has_begun && !error.is_shutdown() => {
                self.report_refusal(release.tree, &error).await;
            }
            outcome => self.report_activation(Some(release.tree), outcome).await,
        }
    }

    /// A new job ends any wait, since it may be a revert. An operator's decision on data that is held is what the release
    /// has waited for, so the release is tried again after that.
    async fn try_release(
        &mut self,
        release: &Release,
        queue: &mut mpsc::Receiver<Job>,
    ) -> Result<(), WorkError> {
        loop {
            let may_wait = || queue.is_empty();
            let outcome = self.component.try_release(release, &may_wait).await;
            let is_held = self.outbox.status().held.is_some();
            if !is_held || !outcome.as_ref().is_err_and(WorkError::is_blocked) {
                return outcome;
            }
            match queue.try_recv().ok() {
                Some(Job::Act(action @ (Action::StartAsIs | Action::Restore { .. }), answer)) => {
                    reply(answer, Box::pin(actions::act(&mut self.component, action)).await);
                }
                other => {
                    self.postponed = other;
                    return outcome;
                }
            }
        }
    }

    /// Stops the tasks of a version whose data is restored when it is left for the version `to`.
    async fn stop_tasks_before_going_back(&mut self, to: Option<Digest>) {
        let installed = self.component.installed_mut();
        let Some(current) = installed.current() else { return };
        if to.is_some_and(|to| to != current) && installed.definition_of(current).restores_state() {
            self.one_offs.stop_for_restore(installed).await;
        }
    }

    /// Goes back to a release, keeps the last output of the version that leaves, and tells the core.
    async fn revert(&mut self, to: Option<&Release>) {
        let tree = to.map(|release| release.tree);
        let undoes_done_release = to.is_some_and(|release| release.undoes_done_release);
        if !undoes_done_release {
            self.stop_tasks_before_going_back(tree).await;
        }
        let outcome = if self.component.installed().current() == tree {
            self.component.revert(to).await
        } else {
            let began_unix_ms = std::mem::take(&mut self.switch_began_unix_ms);
            // The output is read meanwhile, since going back must not wait, and the older version soon prints too.
            let reading = logs::last_lines(log_sources(self.component.installed()), began_unix_ms, unix_ms());
            let (last_lines, outcome) = tokio::join!(reading, self.component.revert(to));
            self.outbox.show(|status| &mut status.last_lines, last_lines);
            outcome
        };

        if outcome.is_ok()
            && !undoes_done_release
            && let Some(reverted) = self.component.state().version_that_wrote_nothing().await
        {
            self.outbox.report(Report::WroteNothing { tree: reverted }).await;
        }
        self.report_activation(tree, outcome).await;
    }

    async fn act(&mut self, action: Action) -> Result<ActionOutcome, ActionError> {
        if let Action::Restore { snapshot, .. } = action
            && self.component.installed().snapshots().get(snapshot).is_ok()
        {
            self.one_offs.stop_for_restore(self.component.installed_mut()).await;
        }
        let outcome = actions::act(&mut self.component, action).await;
        self.component.installed_mut().save_or_warn().await;
        self.end_job();
        outcome
    }

    async fn back_up(&mut self, request: BackupRequest) -> BackupOutcome {
        let is_on_trial = self.demand.borrow().is_being_judged();
        let outcome = if is_on_trial {
            BackupOutcome::OnTrial
        } else {
            backup::for_job(&mut self.component, request).await
        };
        self.end_job();
        outcome
    }

    /// Takes no other job meanwhile, so that nothing starts the service.
    async fn stand_aside(&mut self, done: oneshot::Sender<()>, until: &CancellationToken) {
        self.one_offs.stop_for_restore(self.component.installed_mut()).await;
        let was_started = self.component.processes().supervisor().current().is_some();
        let must_stop = was_started && may_use_state(self.component.installed()).await;
        if must_stop {
            self.component.pause().await;
        }
        reply(done, ());
        until.cancelled().await;
        if must_stop {
            // A failure shows in the status, and is retried.
            let _ = self.component.start_again().await;
        }
        self.end_job();
    }

    async fn start_check(&mut self, request: CheckRequest) {
        let failed = self.checks.start(self.component.installed(), self.component.processes(), request).await;
        if let Some(failed) = failed {
            self.checks.report(self.component.installed_mut(), failed).await;
        }
    }

    async fn report_activation(&mut self, tree: Option<Digest>, outcome: Result<(), WorkError>) {
        self.end_job();
        // If this agent ends, the next one answers the core.
        if !outcome.as_ref().is_err_and(WorkError::is_shutdown) {
            let outcome = outcome.map_err(|error| error.to_driver_error());
            self.outbox.report(Report::Activated { tree, outcome }).await;
        }
    }

    /// Reports that nothing of the release has run, so that the core may try it again whatever it does to data.
    async fn report_refusal(&mut self, tree: Digest, error: &WorkError) {
        self.end_job();
        let outcome = Err(DriverError::Refused(error.redacted_message()));
        self.outbox.report(Report::Activated { tree: Some(tree), outcome }).await;
    }

    /// Shows the component as switching during a job that may stop or start its service.
    fn begin_job(&self, job: &Job) {
        let is_switching = matches!(
            job,
            Job::Activate { .. }
                | Job::Revert(_)
                | Job::EndReplica
                | Job::Act(..)
                | Job::BackUp(..)
                | Job::SaveForMigration(..)
                | Job::Settings(..)
                | Job::TakeFiles(..)
                | Job::StandAside { .. }
        );
        let is_beginning_trial = matches!(job, Job::Activate { release } if release.is_trial);
        self.outbox.show(|status| &mut status.is_beginning_trial, is_beginning_trial);
        self.outbox.show(|status| &mut status.is_switching, is_switching);
        if is_switching || matches!(job, Job::Configure(_)) {
            self.outbox.show(|status| &mut status.recommendation, None);
        }
    }

    /// Updates the status before a job is answered, so that whoever gets the answer finds it up to date.
    fn end_job(&mut self) {
        self.component.show_running();
        self.component.installed_mut().publish();
        self.state_watch.look_soon();
        self.outbox.show(|status| &mut status.is_switching, false);
        self.outbox.show(|status| &mut status.is_beginning_trial, false);
    }

    async fn follow_environment(&mut self) -> Result<(), WorkError> {
        Box::pin(former_environment::follow(self.component.installed_mut(), &mut self.one_offs)).await
    }

    /// The next look tries again.
    async fn follow_environment_or_warn(&mut self) {
        if let Err(error) = self.follow_environment().await {
            self.component.installed_mut().set_warning(Some(error.to_string().into()));
        }
    }

    /// Applies a change of `agent.toml`, or of the policy's limits.
    async fn apply_configuration(&mut self) {
        self.component.mark_outdated();
        self.look().await;
        self.component.installed_mut().publish();
    }

    /// Checks on what runs, and retries what is blocked.
    async fn look(&mut self) {
        self.follow_environment_or_warn().await;
        self.component.follow_lease().await;
        if self.component.installed().current().is_some() {
            self.healer.heal(&mut self.component).await;
        }
        self.component.let_drivers_look().await;
        self.component.retry().await;
        // A check runs a version that is not in use yet.
        if self.checks.is_idle() {
            self.component.installed().review_visitors(self.component.processes().supervisor()).await;
        }
        let installed = self.component.installed();
        copy_to_memory(installed.data(), &installed.config().name);
        let is_open = is_open_to_all(&installed.folder());
        self.outbox.show(|status| &mut status.traits.has_open_files, is_open);
    }

    async fn shut_down(mut self, keep_running: bool) {
        self.schedule.interrupt().await;
        self.component.stop_probes();
        self.checks.close().await;
        self.one_offs.close().await;
        self.component.shut_down(keep_running).await;
    }
}

/// Returns the last output of a version that failed: from the error, or else from its logs.
async fn output_of_failure(installed: &Installation, error: &WorkError, began_unix_ms: u64) -> Vec<String> {
    if !error.last_lines().is_empty() {
        return error.last_lines().to_vec();
    }
    if error.is_blocked() {
        return Vec::new();
    }
    // The switch has noted its failure and then gone back, so later lines are the old version's.
    let history = &installed.record().history;
    let failure =
        history.iter().rfind(|entry| entry.step == ServiceStep::Failure && entry.unix_ms >= began_unix_ms);
    let ended_unix_ms = failure.map_or_else(unix_ms, |entry| entry.unix_ms);
    logs::last_lines(log_sources(installed), began_unix_ms, ended_unix_ms).await
}
