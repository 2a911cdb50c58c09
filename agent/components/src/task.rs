//! One task for each component. It builds the parts, and hands each job, event and timer to the part that it is for.
//!
//! Jobs run in order, so that a revert never overtakes the switch that it undoes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::components::ActionError;
use groundswell_config::ComponentConfig;
use groundswell_measuring::{Demand, Machine};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::{OWN_BINARY, Supervisor};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::autoscaler::Autoscaler;
use crate::backup::{self, Schedule};
use crate::drivers::{self, Drivers};
use crate::error::WorkError;
use crate::flags::Flags;
use crate::healer::Healer;
use crate::installation::{Host, Installation};
use crate::jobs::{BackupOutcome, CheckRequest, Job, OneOffError, Release, Report};
use crate::lifecycle::Lifecycle;
use crate::logs::{self, LogSources};
use crate::measuring_task::MeasuringTask;
use crate::one_offs::OneOffs;
use crate::outbox::Outbox;
use crate::probes::Probes;
use crate::processes::Processes;
use crate::ring_check::{self, RingChecks};
use crate::{actions, reload};

/// Pause between attempts at whatever is blocked, and between looks at what runs.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// What a component gets from the agent. Each part is given only what it needs of this.
pub struct Setup {
    pub config: ComponentConfig,
    pub host: Host,
    pub outbox: Outbox,
    pub shutdown: CancellationToken,
    pub demand: watch::Receiver<Demand>,
    /// Set if this component is the agent, and a launcher has started it.
    pub launched: Option<Arc<Launched>>,
    pub has_recovery_key: bool,
    pub machine: Arc<Machine>,
    pub flags: Arc<Flags>,
}

/// Opens the component, answering jobs with the reason for as long as that fails, and then works on them.
pub async fn run(mut setup: Setup, mut queue: mpsc::Receiver<Job>) {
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
            let result = ring_check::failure(error.to_driver_error().words());
            outbox.report(Report::Checked { rollout, result }).await;
        }
        Job::Run(_, answer) => drop(answer.send(Err(OneOffError::NotStarted(error.to_string())))),
        Job::Act(_, answer) => drop(answer.send(Err(ActionError::Failed(error.to_string())))),
        Job::BackUp(_, answer) => drop(answer.send(BackupOutcome::Failed(error.to_string()))),
        Job::Settings(_, answer) => drop(answer.send(Err(error.to_string()))),
        Job::Confirm { .. }
        | Job::Probe { .. }
        | Job::Drain { .. }
        | Job::Configure(_)
        | Job::ShutDown { .. } => {}
    }
}

fn log_sources(installed: &Installation) -> LogSources {
    let view = installed.outbox().status().view(&installed.config().name);
    LogSources::find(installed.data(), installed.config(), &view)
}

struct Task {
    component: Lifecycle,
    healer: Healer,
    autoscaler: Autoscaler,
    schedule: Schedule,
    checks: RingChecks,
    one_offs: OneOffs,
    outbox: Outbox,
    demand: watch::Receiver<Demand>,
    limits: watch::Receiver<ReleaseLimits>,
}

impl Task {
    fn new(setup: Setup, installed: Installation, supervisor: Supervisor) -> Self {
        let Setup { config, host, outbox, shutdown, demand, launched, has_recovery_key, machine, flags } =
            setup;
        outbox.update(|status| {
            status.overview = Some(supervisor.overview());
            status.service_status = Some(supervisor.status());
        });
        let drivers = Drivers::new(&drivers::Supplies {
            name: &config.name,
            data: &host.data,
            shutdown: &shutdown,
            demand: &demand,
            launched: launched.as_ref(),
            machine: &machine,
            flags: &flags,
        });
        let (measuring, loads) =
            MeasuringTask::start(&installed, &supervisor, host.statuses, machine, demand.clone());
        let probes = Probes::new(measuring, demand.clone(), outbox.clone());
        Self {
            component: Lifecycle::new(
                installed,
                drivers,
                Processes::new(supervisor, outbox.clone(), shutdown),
                probes,
            ),
            healer: Healer::default(),
            autoscaler: Autoscaler::new(loads, demand.clone()),
            schedule: Schedule::new(has_recovery_key),
            checks: RingChecks::default(),
            one_offs: OneOffs::default(),
            outbox,
            demand,
            limits: host.limits,
        }
    }

    async fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        let mut service = self.component.processes().supervisor().status();
        let mut look_at = Instant::now();
        self.component.installed_mut().publish();
        loop {
            let share_at = self.component.next_share_at();
            let drivers_at = self.component.next_look_at();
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
                Ok(()) = self.limits.changed() => self.apply_configuration().await,
                Ok(()) = service.changed() => {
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
                    self.schedule.snapshot_if_due(&mut self.component).await;
                    look_at = Instant::now() + LOOK_INTERVAL;
                }
            }
            self.component.show_running();
            self.component.installed_mut().save_or_warn().await;
        }
    }

    /// Whoever waits for an answer may have gone.
    async fn work(&mut self, job: Job, queue: &mpsc::Receiver<Job>) {
        let is_switching = matches!(
            job,
            Job::Activate { .. }
                | Job::Revert(_)
                | Job::EndReplica
                | Job::Act(..)
                | Job::BackUp(..)
                | Job::Settings(..)
        );
        self.outbox.show(|status| &mut status.is_switching, is_switching);
        if is_switching || matches!(job, Job::Configure(_)) {
            self.outbox.show(|status| &mut status.recommendation, None);
        }
        let component = &mut self.component;
        match job {
            Job::Activate { release } => {
                let switches = component.processes().fresh_starts();
                let outcome = match release.is_trial {
                    // A new job ends any wait: it may be a revert.
                    true => component.try_release(&release, &|| queue.is_empty()).await,
                    false => component.resume(&release).await,
                };
                let last_lines = match outcome.as_ref().map_err(WorkError::last_lines) {
                    Ok(()) => Vec::new(),
                    Err([]) if outcome.as_ref().is_err_and(WorkError::is_blocked) => Vec::new(),
                    Err([]) => logs::last_lines(log_sources(component.installed())).await,
                    Err(lines) => lines.to_vec(),
                };
                self.outbox.show(|status| &mut status.last_lines, last_lines);
                let is_untouched = release.is_trial
                    && component.processes().fresh_starts() == switches
                    && component.installed().current() != Some(release.tree);
                match outcome {
                    Err(error) if is_untouched && !error.is_shutdown() => {
                        self.report_refusal(release.tree, &error).await;
                    }
                    outcome => self.report_activation(Some(release.tree), outcome).await,
                }
            }
            Job::Revert(release) => {
                let leaves = component.installed().current() != release.as_ref().map(|release| release.tree);
                let sources = leaves.then(|| log_sources(component.installed()));
                // Meanwhile, since going back must not wait, and the older version soon prints too.
                let reading = futures::future::OptionFuture::from(sources.map(logs::last_lines));
                let (last_lines, outcome) = tokio::join!(reading, component.revert(release.as_ref()));
                last_lines
                    .into_iter()
                    .for_each(|lines| self.outbox.show(|status| &mut status.last_lines, lines));
                if outcome.is_ok()
                    && let Some(tree) = component.state().version_that_wrote_nothing().await
                {
                    self.outbox.report(Report::WroteNothing { tree }).await;
                }
                self.report_activation(release.map(|release| release.tree), outcome).await;
            }
            Job::EndReplica => {
                let outcome = component.end_replica().await;
                self.report_activation(None, outcome).await;
            }
            Job::Act(action, answer) => {
                let outcome = actions::act(component, action).await;
                component.installed_mut().save_or_warn().await;
                self.end_job();
                let _ = answer.send(outcome);
            }
            Job::BackUp(request, answer) => {
                let is_on_trial = self.demand.borrow().is_being_judged();
                let outcome = backup::for_job(component, request, is_on_trial).await;
                self.end_job();
                let _ = answer.send(outcome);
            }
            Job::Settings(handover, answer) => {
                let outcome = reload::answer(component, handover).await;
                self.end_job();
                let _ = answer.send(outcome);
            }
            Job::Confirm { tree, keep, listed_at } => {
                if let Err(error) = component.confirm(tree, keep, listed_at).await {
                    let name = component.installed().name();
                    tracing::warn!(component = name, "Old versions were not cleaned up: {error}.");
                }
            }
            Job::Probe { tree, probes } => component.probe(tree, probes).await,
            Job::Check(request) => {
                if let Some(failed) =
                    self.checks.start(component.installed(), component.processes(), request).await
                {
                    self.checks.report(component.installed_mut(), failed).await;
                }
            }
            Job::Run(wanted, answer) => self.one_offs.start(component, wanted, answer).await,
            Job::Configure(config) => {
                component.installed_mut().configure(*config);
                self.apply_configuration().await;
            }
            Job::Drain { stops, done } => {
                component.set_drained(stops).await;
                let _ = done.send(());
            }
            Job::ShutDown { .. } => {}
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

    /// Nothing of the release has run, so the core may try it again whatever it does to data.
    async fn report_refusal(&mut self, tree: Digest, error: &WorkError) {
        self.end_job();
        let outcome = Err(DriverError::Refused(error.to_driver_error().words().to_owned()));
        self.outbox.report(Report::Activated { tree: Some(tree), outcome }).await;
    }

    /// Whoever gets the answer finds the status up to date.
    fn end_job(&mut self) {
        self.component.show_running();
        self.component.installed_mut().publish();
        self.outbox.show(|status| &mut status.is_switching, false);
    }

    /// After a change of `agent.toml`, or of the policy's limits.
    async fn apply_configuration(&mut self) {
        self.component.mark_outdated();
        self.look().await;
        self.component.installed_mut().publish();
    }

    /// Checks on what runs, and retries what is blocked.
    async fn look(&mut self) {
        if self.component.installed().current().is_some() {
            self.healer.heal(&mut self.component).await;
        }
        self.component.let_drivers_look().await;
        self.component.retry().await;
    }

    async fn shut_down(mut self, keep_running: bool) {
        self.component.stop_probes();
        self.checks.close().await;
        self.one_offs.close().await;
        self.component.shut_down(keep_running).await;
    }
}
