//! Spawns a task for each component, and queues the event loop's jobs for it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::components::{Action, ActionError, ActionOutcome, ComponentView};
use groundswell_api::messages::ServiceView;
use groundswell_components::admission::admit;
use groundswell_components::flags::Flags;
use groundswell_components::installation::Host;
use groundswell_components::jobs::{
    BackupOutcome, BackupRequest, CheckRequest, Job, OneOff, OneOffError, Release, Report,
};
use groundswell_components::outbox::Outbox;
use groundswell_components::status::{ComponentStatus, Statuses};
use groundswell_components::task::{self, Setup};
use groundswell_config::{ComponentConfig, Config};
use groundswell_measuring::{Demand, Machine};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{DriverError, Node, Work};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::watcher::Deadline;
use groundswell_running::service::{OWN_BINARY, ServiceState, Supervisor};
use groundswell_secrets::keyring::Keyring;
use groundswell_storage::slots::Slots;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::vitals::Vitals;

/// Capacity of a task's queue. The core has only a few jobs in flight.
const JOBS_MAX: usize = 32;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

type OneOffAnswer = oneshot::Sender<Result<(), OneOffError>>;

struct TaskHandle {
    jobs: mpsc::Sender<Job>,
    config: ComponentConfig,
    shutdown: CancellationToken,
    demand: watch::Sender<Demand>,
}

/// Stops services that an earlier agent left running and that are no longer configured.
async fn stop_unconfigured(configured: Statuses, data: PathBuf) {
    let folders = std::fs::read_dir(data.join("services")).into_iter().flatten().flatten();
    let names = folders.filter_map(|folder| folder.file_name().into_string().ok());
    for name in
        names.filter(|name| ComponentName::new(name).is_ok_and(|name| configured.get(&name).is_none()))
    {
        match Supervisor::open(&name, &data, Path::new(OWN_BINARY)).await {
            Ok(mut supervisor) => {
                if supervisor.current().is_some() {
                    tracing::warn!(component = name, "Stopping a service that is no longer configured.");
                }
                supervisor.stop().await;
            }
            Err(error) => {
                tracing::warn!(
                    component = name,
                    "Could not stop a service that is no longer configured: {error}."
                );
            }
        }
    }
}

/// What all tasks use.
pub(super) struct Shared {
    pub(super) has_recovery_key: bool,
    pub(super) machine: Arc<Machine>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) flags: Arc<Flags>,
    pub(super) limits: watch::Sender<ReleaseLimits>,
    pub(super) vitals: Vitals,
}

/// All components of this machine.
pub(super) struct Components {
    handles: BTreeMap<ComponentName, TaskHandle>,
    host: Host,
    reports: mpsc::Sender<(ComponentName, Report)>,
    launched: Option<Arc<Launched>>,
    pub(super) shared: Shared,
    /// Each component's latest trial, with the means to end its switch early.
    trials: BTreeMap<ComponentName, (RolloutId, CancellationToken)>,
    /// The same for its latest migration.
    migrations: BTreeMap<ComponentName, (RolloutId, CancellationToken)>,
}

impl Components {
    /// Spawns a task for each of the core's components. Each opens its slots and sockets, adopts running processes, and
    /// retries on its own if that fails.
    pub(super) fn open(
        node: &Node,
        config: &Config,
        slots: &Arc<Slots>,
        reports: mpsc::Sender<(ComponentName, Report)>,
        launched: Option<Arc<Launched>>,
        shared: Shared,
    ) -> Self {
        let host = Host {
            data: config.data.clone(),
            slots: Arc::clone(slots),
            statuses: Statuses::default(),
            keyring: Arc::clone(&shared.keyring),
            limits: shared.limits.subscribe(),
        };
        let mut all = Self {
            handles: BTreeMap::new(),
            host,
            reports,
            launched,
            shared,
            trials: BTreeMap::new(),
            migrations: BTreeMap::new(),
        };
        all.open_new(node, config);
        tokio::spawn(stop_unconfigured(all.host.statuses.clone(), config.data.clone()));
        all
    }

    /// Spawns a task for each component that the core has taken since.
    pub(super) fn open_new(&mut self, node: &Node, config: &Config) {
        let new = node.components().filter(|name| !self.handles.contains_key(*name));
        let new: Vec<ComponentConfig> = new.filter_map(|name| config.component(name)).collect();
        // None runs before it can find the status of all others.
        let setups: Vec<_> = new.into_iter().map(|config| self.add(config)).collect();
        for (setup, queue) in setups {
            let name = format!("component {}", setup.config.name);
            tokio::spawn(self.shared.vitals.watch(&name, task::run(setup, queue)));
        }
    }

    fn add(&mut self, config: ComponentConfig) -> (Setup, mpsc::Receiver<Job>) {
        let (jobs, queue) = mpsc::channel(JOBS_MAX);
        let shutdown = CancellationToken::new();
        let status = watch::Sender::<ComponentStatus>::default();
        let demand = watch::Sender::default();
        status.send_modify(|status| {
            status.jobs = Some(jobs.downgrade());
            status.demand = Some(demand.subscribe());
        });
        self.host.statuses.add(config.name.clone(), status.subscribe());
        let setup = Setup {
            config: config.clone(),
            host: self.host.clone(),
            outbox: Outbox::new(config.name.clone(), status, self.reports.clone()),
            shutdown: shutdown.clone(),
            demand: demand.subscribe(),
            launched: self.launched.clone().filter(|_| config.agent),
            has_recovery_key: self.shared.has_recovery_key,
            machine: Arc::clone(&self.shared.machine),
            flags: Arc::clone(&self.shared.flags),
        };
        self.handles.insert(config.name.clone(), TaskHandle { jobs, config, shutdown, demand });
        (setup, queue)
    }

    /// Whether this machine takes the release that `work` would fetch or build.
    pub(super) fn admit(&self, node: &Node, work: &Work) -> Result<(), DriverError> {
        let manifest = node.manifests_of(&work.component).find(|(id, _)| *id == work.rollout);
        let (Some((_, manifest)), Some(handle)) = (manifest, self.handles.get(&work.component)) else {
            return Ok(());
        };
        admit(manifest, &handle.config, node, self.statuses(), &self.host.data).map_err(DriverError::Refused)
    }

    pub(super) fn activate(&mut self, node: &Node, component: &ComponentName, tree: Digest, now: Time) {
        self.update_limits(node);
        let mut release = release(node, component, tree, true);
        if let Some(trial) = node.installed(component).and_then(|installed| installed.trial.as_ref()) {
            self.trials.insert(component.clone(), (trial.rollout, release.stopped.clone()));
            release.keepers = node.keeps_settings(trial.rollout, now);
        }
        self.update_demand(node, component);
        self.enqueue(component, Job::Activate { release });
    }

    /// Tells the component's tasks what the core wants measured, and whether a trial runs.
    pub(super) fn update_demand(&self, node: &Node, component: &ComponentName) {
        let Some(handle) = self.handles.get(component) else { return };
        let wanted = node.wanted(component);
        let rules = || node.manifests_of(component).flat_map(|(_, manifest)| &manifest.plan.rules);
        let mut required = wanted.as_ref().map(|wanted| wanted.metrics.clone()).unwrap_or_default();
        required.retain(|metric| rules().any(|rule| !rule.optional && rule.metric == *metric));
        let trial = node.installed(component).and_then(|installed| installed.trial.as_ref());
        let is_stuck = trial
            .is_some_and(|trial| node.standing(trial.rollout).is_none_or(|own| own.stage == Stage::Stuck));
        let demand = Demand { wanted, required, is_on_trial: trial.is_some(), is_stuck };
        handle.demand.send_if_modified(|known| std::mem::replace(known, demand) != *known);
    }

    pub(super) fn update_limits(&self, node: &Node) {
        let limits = node.release_limits().cloned().unwrap_or_default();
        self.shared.limits.send_if_modified(|known| std::mem::replace(known, limits) != *known);
    }

    pub(super) fn update_demands(&self, node: &Node) {
        self.handles.keys().for_each(|component| self.update_demand(node, component));
    }

    pub(super) fn rollout_stopped(&self, rollout: RolloutId) {
        for (of, stopped) in self.trials.values().chain(self.migrations.values()) {
            if *of == rollout {
                stopped.cancel();
            }
        }
    }

    pub(super) fn revert(&self, node: &Node, component: &ComponentName, tree: Option<Digest>) {
        self.enqueue(component, Job::Revert(tree.map(|tree| release(node, component, tree, false))));
    }

    pub(super) fn end_replica(&self, component: &ComponentName) {
        self.enqueue(component, Job::EndReplica);
    }

    pub(super) fn act(
        &self,
        component: &ComponentName,
        action: Action,
        answer: oneshot::Sender<Result<ActionOutcome, ActionError>>,
    ) {
        match self.check_room(component) {
            Ok(()) => self.enqueue(component, Job::Act(action, answer)),
            // The client may have gone.
            Err(error) => drop(answer.send(Err(error))),
        }
    }

    pub(super) fn run(&self, component: &ComponentName, wanted: OneOff, answer: OneOffAnswer) {
        match self.check_room(component) {
            Ok(()) => self.enqueue(component, Job::Run(wanted, answer)),
            Err(error) => drop(answer.send(Err(OneOffError::NotStarted(error.to_string())))),
        }
    }

    /// The rollout may have been stopped while the lease was asked for.
    pub(super) fn migrate(
        &mut self,
        node: &Node,
        (rollout, component): (RolloutId, &ComponentName),
        deadline: watch::Receiver<Deadline>,
        answer: OneOffAnswer,
    ) {
        let found = node.manifests_of(component).find(|(id, _)| *id == rollout && node.is_under_way(rollout));
        let Some((_, manifest)) = found else {
            return drop(answer.send(Err(OneOffError::NotStarted("the rollout has ended".to_owned()))));
        };
        let release = Box::new(Release {
            tree: manifest.tree,
            version: manifest.version.clone(),
            manifest: Some(Box::new(manifest.clone())),
            is_trial: true,
            keepers: Vec::new(),
            stopped: CancellationToken::new(),
        });
        self.migrations.insert(component.clone(), (rollout, release.stopped.clone()));
        self.update_limits(node);
        self.enqueue(component, Job::Run(OneOff::Migration { release, deadline }, answer));
    }

    /// Half of the queue is kept for the core.
    fn check_room(&self, component: &ComponentName) -> Result<(), ActionError> {
        match self.handles.get(component) {
            Some(handle) if handle.jobs.capacity() > JOBS_MAX / 2 => Ok(()),
            Some(_) => Err(ActionError::Refused(format!(
                "{component} is busy with earlier commands: try again later"
            ))),
            None => Err(ActionError::NotFound(format!(
                "this machine does not have {component}: `swell component list` shows what it has"
            ))),
        }
    }

    /// Drops `answer` if the component is busy.
    pub(super) fn back_up(
        &self,
        component: &ComponentName,
        request: BackupRequest,
        answer: oneshot::Sender<BackupOutcome>,
    ) {
        if self.handles.get(component).is_some_and(|handle| handle.jobs.capacity() > JOBS_MAX / 2) {
            self.enqueue(component, Job::BackUp(request, answer));
        }
    }

    pub(super) fn config(&self, component: &ComponentName) -> Option<&ComponentConfig> {
        self.handles.get(component).map(|handle| &handle.config)
    }

    pub(super) fn statuses(&self) -> &Statuses {
        &self.host.statuses
    }

    /// Ends once the installed settings have their files, or have had time for that.
    pub(super) fn settings_delivered(&self) -> impl Future<Output = ()> + use<> {
        let all: Vec<_> = self.statuses().all().into_values().collect();
        let delivered = async move {
            for mut status in all {
                // Its task may have ended.
                let _ = status.wait_for(ComponentStatus::has_settled).await;
            }
        };
        async { drop(tokio::time::timeout(DELIVERY_TIMEOUT, delivered).await) }
    }

    pub(super) fn list(&self) -> Vec<ComponentView> {
        self.statuses().all().iter().map(|(name, status)| status.borrow().view(name)).collect()
    }

    pub(super) fn switching(&self) -> Vec<ComponentName> {
        let all = self.statuses().all().into_iter();
        all.filter(|(_, status)| status.borrow().is_switching).map(|(name, _)| name).collect()
    }

    pub(super) fn confirm(&self, component: &ComponentName, tree: Digest, keep: Vec<Digest>) {
        // It may wait behind a slow start, while another version is staged.
        self.enqueue(component, Job::Confirm { tree, keep, listed_at: Instant::now() });
    }

    pub(super) fn probe(&self, node: &Node, component: &ComponentName, tree: Digest, probes: Vec<Probe>) {
        self.update_demand(node, component);
        self.enqueue(component, Job::Probe { tree, probes });
    }

    pub(super) fn check(&self, component: &ComponentName, request: CheckRequest) {
        self.enqueue(component, Job::Check(request));
    }

    /// Applies new settings. Returns the components whose settings changed.
    pub(super) fn configure(&mut self, machine: &Config) -> Vec<ComponentName> {
        let mut changed = Vec::new();
        for (name, handle) in &mut self.handles {
            let Some(config) = &machine.component(name) else { continue };
            if handle.config != *config
                && handle.jobs.try_send(Job::Configure(Box::new(config.clone()))).is_ok()
            {
                handle.config = config.clone();
                changed.push(config.name.clone());
            }
        }
        changed
    }

    fn enqueue(&self, component: &ComponentName, job: Job) {
        let taken = self.handles.get(component).is_some_and(|handle| handle.jobs.try_send(job).is_ok());
        if !taken {
            // The core asks again when its own deadline for the answer has passed.
            tracing::warn!(%component, "The component is busy; a job will be retried.");
        }
    }

    /// The supervised processes and blocked components, for status output.
    pub(super) fn views(&self) -> Vec<ServiceView> {
        self.statuses().all().iter().filter_map(|(name, status)| view(name, &status.borrow())).collect()
    }

    /// Stops all tasks. With `keep_running` their processes are left for the next agent.
    pub(super) async fn shut_down(self, keep_running: bool) {
        let mut ends = Vec::new();
        for handle in self.handles.into_values() {
            handle.shutdown.cancel();
            let (done, ended) = oneshot::channel();
            if handle.jobs.send(Job::ShutDown { keep_running, done }).await.is_ok() {
                ends.push(ended);
            }
        }
        for ended in ends {
            // The task may have exited already.
            let _ = ended.await;
        }
    }
}

/// The installed release with this tree, or with `may_be_trial` the one on trial.
fn release(node: &Node, component: &ComponentName, tree: Digest, may_be_trial: bool) -> Release {
    let installed = node.installed(component).cloned().unwrap_or_default();
    let trial = installed.trial.filter(|slot| may_be_trial && installed.trial_boots > 0 && slot.tree == tree);
    let is_trial = trial.is_some();
    let slot = [trial, installed.active, installed.previous, installed.anchor]
        .into_iter()
        .flatten()
        .find(|slot| slot.tree == tree);
    let manifest =
        node.manifests_of(component).find(|(id, _)| slot.as_ref().is_some_and(|slot| slot.rollout == *id));
    let version = slot.map_or_else(|| tree.short(), |slot| slot.version);
    Release {
        tree,
        version,
        manifest: manifest.map(|(_, manifest)| Box::new(manifest.clone())),
        is_trial,
        keepers: Vec::new(),
        stopped: CancellationToken::new(),
    }
}

fn view(name: &ComponentName, own: &ComponentStatus) -> Option<ServiceView> {
    let status = own.service();
    (own.has_process || own.blocked_by.is_some()).then(|| ServiceView {
        component: name.clone(),
        pid: status.pid,
        running: status.state == ServiceState::Running,
        restarts: status.restarts,
        waits: own.problem(name),
    })
}
