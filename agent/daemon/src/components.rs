//! Spawns a task for each component, and queues the event loop's jobs for it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::components::{Action, ActionError, ActionOutcome, ComponentView, RunnerKind};
use groundswell_api::messages::ServiceView;
use groundswell_api::snapshots::Migration;
use groundswell_application::Role;
use groundswell_components::admission::admit;
use groundswell_components::custody::Fleet;
use groundswell_components::envelopes;
use groundswell_components::file_access;
use groundswell_components::flags::Flags;
use groundswell_components::installation::Host;
use groundswell_components::jobs::{
    BackupOutcome, BackupRequest, CheckRequest, Job, OneOff, OneOffError, Release, Report,
};
use groundswell_components::key_limits;
use groundswell_components::outbox::Outbox;
use groundswell_components::status::{ComponentStatus, Statuses};
use groundswell_components::task::{self, Setup};
use groundswell_components::tenants::Tenants;
use groundswell_components::unfit::Unfit;
use groundswell_components::upgrades::MachineView;
use groundswell_config::{ComponentConfig, Config, runs_as_root_warning};
use groundswell_measuring::{Demand, Machine};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::SlotRecord;
use groundswell_protocol::node::{DriverError, Event, Node, Work};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_running::self_update::channel::Launched;
use groundswell_running::service::{OWN_BINARY, ServiceState, Supervisor};
use groundswell_storage::slots::{FileAccess, Slots};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::duties::Lease;
use crate::mailbox::respond;
use crate::membership::Membership;
use crate::node::find_manifest;
use crate::process::Shutdown;
use crate::stopped_processes::{is_in_force, stopped_release, wanted_slot};
use crate::vitals::Vitals;

/// Capacity of a task's queue. The core has only a few jobs in flight.
const JOBS_MAX: usize = 32;
/// How long the server of flags waits for the installed settings at the start.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// How many reports of tasks may wait for the event loop.
const REPORTS_MAX: usize = 256;

type OneOffAnswer = oneshot::Sender<Result<(), OneOffError>>;

/// The event loop's end of a component's task.
struct TaskHandle {
    jobs: mpsc::Sender<Job>,
    config: ComponentConfig,
    shutdown: CancellationToken,
    demand: watch::Sender<Demand>,
}

/// What all tasks use.
pub(crate) struct Shared {
    pub(crate) machine: Arc<Machine>,
    pub(crate) flags: Arc<Flags>,
    pub(crate) view: watch::Sender<MachineView>,
    has_recovery_key: bool,
    limits: watch::Sender<ReleaseLimits>,
    fleet: watch::Sender<Option<Arc<dyn Fleet>>>,
    vitals: Vitals,
}

/// The components' channels to other parts.
pub(crate) struct Surroundings {
    pub(crate) environment: watch::Receiver<Option<String>>,
    pub(crate) tenants: Tenants,
}

/// All components of this machine.
pub(crate) struct Components {
    handles: BTreeMap<ComponentName, TaskHandle>,
    host: Host,
    reports: mpsc::Sender<(ComponentName, Report)>,
    launched: Option<Arc<Launched>>,
    pub(crate) shared: Shared,
    /// Each component's latest trial, with the means to end its switch early.
    trials: BTreeMap<ComponentName, (RolloutId, CancellationToken)>,
    /// The processes that were ended, each with its stopped release.
    ended: BTreeMap<ComponentName, RolloutId>,
}

impl Components {
    /// Spawns a task for each of the core's components. Each opens its slots and sockets, adopts running processes, and
    /// retries on its own if that fails. Also returns the queue of their reports.
    pub(crate) fn open(
        node: &Node,
        config: &Config,
        slots: &Arc<Slots>,
        membership: &Membership,
        surroundings: Surroundings,
        launched: Option<Arc<Launched>>,
        vitals: Vitals,
    ) -> (Self, mpsc::Receiver<(ComponentName, Report)>) {
        let with_all_rights = config.privileged_components();
        if !with_all_rights.is_empty() && rustix::process::geteuid().is_root() {
            tracing::warn!("{}.", runs_as_root_warning(&with_all_rights));
        }

        let shared = Shared {
            machine: Arc::new(Machine::new(
                membership.identity.public().to_string(),
                config.prometheus.clone(),
            )),
            flags: Arc::default(),
            view: watch::Sender::default(),
            has_recovery_key: membership.recovery_key.is_some(),
            limits: watch::Sender::new(node.release_limits().cloned().unwrap_or_default()),
            fleet: watch::Sender::default(),
            vitals,
        };
        let host = Host {
            data: config.data.clone(),
            slots: Arc::clone(slots),
            statuses: Statuses::default(),
            visitors: Default::default(),
            keyring: Arc::clone(&membership.keyring),
            settled_environment: surroundings.environment,
            tenants: surroundings.tenants,
            limits: shared.limits.subscribe(),
            fleet: shared.fleet.subscribe(),
            launcher: launched.clone(),
            started_unix_ms: groundswell_units::clock::unix_ms(),
        };
        let (reports, receiver) = mpsc::channel(REPORTS_MAX);
        let mut components = Self {
            handles: BTreeMap::new(),
            host,
            reports,
            launched,
            shared,
            trials: BTreeMap::new(),
            ended: BTreeMap::new(),
        };

        components.open_new(node, config);
        tokio::spawn(stop_unconfigured(components.statuses().clone(), config.data.clone()));
        components.shared.flags.set_kills(node.kills());
        (components, receiver)
    }

    /// Gives the tasks their way to the witnesses. No service with state starts before that.
    pub(crate) fn set_fleet(&self, fleet: Arc<dyn Fleet>) {
        self.shared.fleet.send_replace(Some(fleet));
    }

    /// Spawns a task for each component that the core has taken since.
    pub(crate) fn open_new(&mut self, node: &Node, config: &Config) {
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
            launched: if config.agent { self.launched.clone() } else { None },
            has_recovery_key: self.shared.has_recovery_key,
            machine: Arc::clone(&self.shared.machine),
            flags: Arc::clone(&self.shared.flags),
            view: self.shared.view.subscribe(),
        };
        self.handles.insert(config.name.clone(), TaskHandle { jobs, config, shutdown, demand });
        (setup, queue)
    }

    /// Whether this machine takes the release that `work` would fetch or build.
    pub(crate) fn admit(&self, node: &Node, work: &Work) -> Result<(), DriverError> {
        let Some(manifest) = find_manifest(node, &work.component, work.rollout) else { return Ok(()) };
        let Some(handle) = self.handles.get(&work.component) else { return Ok(()) };
        let configs: Vec<&ComponentConfig> = self.handles.values().map(|handle| &handle.config).collect();
        let refused = |unfit: Unfit| DriverError::Refused(unfit.to_string());
        key_limits::admit(node, work.rollout, &configs, &self.host.data).map_err(refused)?;
        admit(manifest, &handle.config, node, self.statuses(), &self.host.data).map_err(refused)
    }

    /// Returns what the release's programs will be able to do to its files.
    pub(crate) fn file_access(&self, node: &Node, work: &Work) -> FileAccess {
        match (find_manifest(node, &work.component, work.rollout), self.handles.get(&work.component)) {
            (Some(manifest), Some(handle)) => {
                file_access::of_release(manifest.definition.as_deref(), &handle.config)
            }
            _ => FileAccess::Writable,
        }
    }

    /// Tells the component's task to switch to `tree`.
    pub(crate) fn activate(&mut self, node: &Node, component: &ComponentName, tree: Digest, now: Time) {
        if self.end_if_stopped(node, component) {
            return;
        }
        self.ended.remove(component);
        self.update_limits(node);
        let mut release = release_to_activate(node, component, tree);
        if let Some(trial) = node.installed(component).and_then(|installed| installed.trial.as_ref()) {
            self.trials.insert(component.clone(), (trial.rollout, release.stopped.clone()));
            release.keepers = node.keeps_settings(trial.rollout, now);
            release.needs_reader = are_variables_in_use(node, component, trial.rollout);
        }
        self.update_demand(node, component);
        self.enqueue(component, Job::Activate { release });
    }

    /// Ends each new process whose release was stopped, and starts it again if that stop is taken back.
    pub(crate) fn follow_stops(&mut self, node: &Node, now: Time) {
        for component in node.components() {
            if !self.handles.contains_key(component) || self.end_if_stopped(node, component) {
                continue;
            }
            if let Some(slot) = wanted_slot(node, component)
                && self.ended.get(component) == Some(&slot.rollout)
                && is_in_force(node, slot.rollout)
            {
                self.activate(node, component, slot.tree, now);
            }
        }
    }

    /// Returns whether the component is a process that must not run.
    fn end_if_stopped(&mut self, node: &Node, component: &ComponentName) -> bool {
        let Some(rollout) = stopped_release(node, component) else { return false };
        if self.ended.insert(component.clone(), rollout) != Some(rollout) {
            self.end_replica(component);
        }
        true
    }

    /// Tells the component's tasks what the core wants measured, and whether a trial runs.
    pub(crate) fn update_demand(&self, node: &Node, component: &ComponentName) {
        let Some(handle) = self.handles.get(component) else { return };
        let wanted = node.wanted(component);
        let rules = || node.manifests_of(component).flat_map(|(_, manifest)| &manifest.plan.rules);
        let mut required = wanted.as_ref().map(|wanted| wanted.metrics.clone()).unwrap_or_default();
        required.retain(|metric| rules().any(|rule| !rule.optional && rule.metric == *metric));

        let trial = node.installed(component).and_then(|installed| installed.trial.as_ref());
        let is_stuck = trial
            .is_some_and(|trial| node.standing(trial.rollout).is_none_or(|own| own.stage == Stage::Stuck));
        let is_proven = trial.is_some_and(|trial| {
            node.is_done(trial.rollout)
                || find_manifest(node, component, trial.rollout).is_some_and(|manifest| manifest.rolls_back)
        });
        let demand = Demand { wanted, required, is_on_trial: trial.is_some(), is_stuck, is_proven };
        send_if_changed(&handle.demand, demand);
    }

    fn update_limits(&self, node: &Node) {
        let limits = node.release_limits().cloned().unwrap_or_default();
        send_if_changed(&self.shared.limits, limits);
    }

    pub(crate) fn update_demands(&self, node: &Node) {
        for component in self.handles.keys() {
            self.update_demand(node, component);
        }
    }

    /// Passes on what tasks must know at once: kills, the policy's limits, and that a rollout was stopped.
    pub(crate) fn observe(&self, node: &Node, event: &Event) {
        match event {
            Event::Killed { .. } | Event::Policy { .. } => {
                self.shared.flags.set_kills(node.kills());
                self.update_limits(node);
            }
            Event::Stopped { rollout, .. } => {
                for (running, stopped) in self.trials.values() {
                    if running == rollout {
                        stopped.cancel();
                    }
                }
            }
            _ => {}
        }
    }

    pub(crate) fn revert(&self, node: &Node, component: &ComponentName, tree: Option<Digest>) {
        let undoes_done_release = node.is_undoing_done_release(component);
        let to = tree.map(|tree| Release { undoes_done_release, ..installed_release(node, component, tree) });
        self.enqueue(component, Job::Revert(to));
    }

    pub(crate) fn end_replica(&self, component: &ComponentName) {
        self.enqueue(component, Job::EndReplica);
    }

    pub(crate) fn act(
        &self,
        component: &ComponentName,
        action: Action,
        answer: oneshot::Sender<Result<ActionOutcome, ActionError>>,
    ) {
        match self.check_room(component) {
            Ok(()) => self.enqueue(component, Job::Act(action, answer)),
            Err(error) => respond(answer, Err(error)),
        }
    }

    pub(crate) fn run(&self, component: &ComponentName, wanted: OneOff, answer: OneOffAnswer) {
        match self.check_room(component) {
            Ok(()) => self.enqueue(component, Job::Run(wanted, answer)),
            Err(error) => respond(answer, Err(OneOffError::NotStarted(error.to_string()))),
        }
    }

    /// Runs a release's migration, unless its rollout was stopped while the lease was asked for.
    pub(crate) fn migrate(
        &self,
        node: &Node,
        rollout: RolloutId,
        component: &ComponentName,
        lease: Lease,
        answer: OneOffAnswer,
    ) {
        let manifest = match find_manifest(node, component, rollout) {
            Some(manifest) if node.is_under_way(rollout) => manifest,
            _ => {
                respond(answer, Err(OneOffError::NotStarted("the rollout has finished".to_owned())));
                return;
            }
        };
        let release = Box::new(Release {
            tree: manifest.tree,
            version: manifest.version.clone(),
            manifest: Some(Box::new(manifest.clone())),
            is_trial: true,
            is_supervised: false,
            undoes_done_release: false,
            is_limited: key_limits::is_limited(node, rollout),
            keepers: Vec::new(),
            needs_reader: false,
            stopped: lease.stop,
        });
        self.update_limits(node);
        self.enqueue(component, Job::Run(OneOff::Migration { release, deadline: lease.deadline }, answer));
    }

    pub(crate) fn save_for_migration(
        &self,
        component: &ComponentName,
        migration: Box<Migration>,
        answer: oneshot::Sender<Option<String>>,
    ) {
        match self.check_room(component) {
            Ok(()) => self.enqueue(component, Job::SaveForMigration(migration, answer)),
            // This machine does not run it, so the migration cannot reach it here.
            Err(ActionError::NotFound(_)) => respond(answer, None),
            Err(error) => respond(answer, Some(error.to_string())),
        }
    }

    /// Checks that the task can take a command. Half of its queue is kept for the core.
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
    pub(crate) fn back_up(
        &self,
        component: &ComponentName,
        request: BackupRequest,
        answer: oneshot::Sender<BackupOutcome>,
    ) {
        if self.check_room(component).is_ok() {
            self.enqueue(component, Job::BackUp(request, answer));
        }
    }

    /// Answers with the components that have this envelope in a slot. It reads files, and so works in the background.
    pub(crate) fn find_shippers(&self, envelope: Digest, answer: oneshot::Sender<Vec<ComponentName>>) {
        let mut names: Vec<ComponentName> = self.handles.keys().cloned().collect();
        let Host { data, slots, .. } = self.host.clone();
        tokio::task::spawn_blocking(move || {
            names.retain(|name| envelopes::is_shipped_by(name, envelope, &slots, &data));
            respond(answer, names);
        });
    }

    /// Returns a component's settings and its state.
    pub(crate) fn describe(&self, component: &ComponentName) -> Option<(ComponentConfig, ComponentView)> {
        let config = self.handles.get(component)?.config.clone();
        let view = self.statuses().get(component)?.borrow().view(component);
        Some((config, view))
    }

    pub(crate) fn statuses(&self) -> &Statuses {
        &self.host.statuses
    }

    /// Ends once the installed settings have their files, or have had time for that.
    pub(crate) fn settings_delivered(&self) -> impl Future<Output = ()> + use<> {
        let statuses: Vec<_> = self.statuses().all().into_values().collect();
        let delivered = async move {
            for mut status in statuses {
                // Its task may have ended.
                let _ = status.wait_for(ComponentStatus::has_settled).await;
            }
        };
        async { drop(tokio::time::timeout(DELIVERY_TIMEOUT, delivered).await) }
    }

    pub(crate) fn list(&self) -> Vec<ComponentView> {
        self.statuses().all().iter().map(|(name, status)| status.borrow().view(name)).collect()
    }

    pub(crate) fn switching(&self) -> Vec<ComponentName> {
        let statuses = self.statuses().all().into_iter();
        statuses.filter(|(_, status)| status.borrow().is_switching).map(|(name, _)| name).collect()
    }

    pub(crate) fn confirm(&self, component: &ComponentName, tree: Digest, keep: Vec<Digest>) {
        // It may wait behind a slow start, while another version is staged.
        self.enqueue(component, Job::Confirm { tree, keep, listed_at: Instant::now() });
    }

    pub(crate) fn probe(&self, node: &Node, component: &ComponentName, tree: Digest, probes: Vec<Probe>) {
        self.update_demand(node, component);
        self.enqueue(component, Job::Probe { tree, probes });
    }

    pub(crate) fn check(&self, component: &ComponentName, request: CheckRequest) {
        self.enqueue(component, Job::Check(request));
    }

    /// Applies new settings. Returns the components whose settings changed.
    pub(crate) fn configure(&mut self, machine: &Config) -> Vec<ComponentName> {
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
    pub(crate) fn views(&self) -> Vec<ServiceView> {
        self.statuses().all().iter().filter_map(|(name, status)| view(name, &status.borrow())).collect()
    }

    /// Whether any service runs without a unit of its own.
    pub(crate) fn runs_services_itself(&self) -> bool {
        let statuses = self.statuses().all();
        statuses.iter().any(|(name, status)| status.borrow().view(name).runner == Some(RunnerKind::Agent))
    }

    /// Stops all tasks, and waits for them.
    pub(crate) async fn shut_down(self, shutdown: Shutdown) {
        let keep_running = shutdown == Shutdown::KeepServices;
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

/// Returns the release on trial if it has this tree, and otherwise the installed one.
fn release_to_activate(node: &Node, component: &ComponentName, tree: Digest) -> Release {
    if let Some(installed) = node.installed(component)
        && let Some(trial) = &installed.trial
        && installed.trial_boots > 0
        && trial.tree == tree
    {
        return Release { is_trial: true, ..release_in_slot(node, component, tree, Some(trial)) };
    }
    installed_release(node, component, tree)
}

fn installed_release(node: &Node, component: &ComponentName, tree: Digest) -> Release {
    let slot = node.installed(component).and_then(|installed| {
        let slots = [&installed.active, &installed.previous, &installed.anchor];
        slots.into_iter().flatten().find(|slot| slot.tree == tree)
    });
    release_in_slot(node, component, tree, slot)
}

fn release_in_slot(
    node: &Node,
    component: &ComponentName,
    tree: Digest,
    slot: Option<&SlotRecord>,
) -> Release {
    let manifest = slot.and_then(|slot| find_manifest(node, component, slot.rollout));
    Release {
        tree,
        version: slot.map_or_else(|| tree.short(), |slot| slot.version.clone()),
        manifest: manifest.cloned().map(Box::new),
        is_trial: false,
        is_supervised: slot.is_some_and(|slot| node.is_supervised(slot.rollout)),
        undoes_done_release: false,
        is_limited: slot.is_some_and(|slot| key_limits::is_limited(node, slot.rollout)),
        keepers: Vec::new(),
        needs_reader: false,
        stopped: CancellationToken::new(),
    }
}

fn view(name: &ComponentName, status: &ComponentStatus) -> Option<ServiceView> {
    if !status.has_process && status.blocked_by.is_none() {
        return None;
    }
    let service = status.service();
    Some(ServiceView {
        component: name.clone(),
        pid: service.pid,
        running: service.state == ServiceState::Running,
        restarts: service.restarts,
        waits: status.problem(name),
    })
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let has_changed = *current != value;
        *current = value;
        has_changed
    });
}

/// Stops services that an earlier agent left running and that are no longer configured.
async fn stop_unconfigured(configured: Statuses, data: PathBuf) {
    let Ok(folders) = std::fs::read_dir(data.join("services")) else { return };
    for folder in folders.filter_map(Result::ok) {
        let Ok(name) = folder.file_name().into_string() else { continue };
        let Ok(component) = ComponentName::new(&name) else { continue };
        if configured.get(&component).is_some() {
            continue;
        }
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

/// Returns the error for a call about a component that this machine does not have.
pub(crate) fn not_configured(component: &ComponentName) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("that machine does not have {component}"))
}

/// Whether this release holds the variables of an application that is deployed to some of its machines.
fn are_variables_in_use(node: &Node, component: &ComponentName, rollout: RolloutId) -> bool {
    let Some(manifest) = find_manifest(node, component, rollout) else { return false };
    let Role::VariablesOf(application) = Role::of(component, manifest.kind, None) else { return false };
    let Some(census) = node.census_of(rollout) else { return false };
    let model = groundswell_application::Fleet::of_node(node, census, [&application]);
    model.done(&application, &manifest.select).iter().any(|release| !release.is_removal())
}
