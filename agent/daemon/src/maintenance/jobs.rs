//! [`Maintenance`], the event loop's handle on all jobs. It keeps a scheduler's task for each configured job, passes
//! requests on to them, and gathers what they show.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_api::components::ActionError;
use groundswell_api::maintenance::{DiskView, JobView, MaintenanceView, Run, RunAnswer, RunRequest};
use groundswell_api::upgrades::SystemUpdates;
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_components::jobs::{BackupOutcome, BackupRequest};
use groundswell_components::status::Statuses;
use groundswell_config::timetable::Place;
use groundswell_config::{JobConfig, JobKind};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::nearest::nearest;
use groundswell_running::service::systemd::timers;
use groundswell_units::clock::unix_seconds;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::scheduler::{self, Call, Channels};
use super::warnings::{self, WarningLog};
use super::{disks, record};

/// How many requests to run may wait for one job's task.
const CALLS_MAX: usize = 8;

/// What a job asks of the event loop.
pub(crate) enum Request {
    BackUp(ComponentName, BackupRequest, oneshot::Sender<BackupOutcome>),
    Clean(CleanRequest, oneshot::Sender<CleanReport>),
    Report { job: String, run: Run },
}

pub(crate) type RunResult = Result<RunAnswer, ActionError>;

/// What jobs get from the agent.
pub(crate) struct JobContext {
    pub(crate) node: NodeId,
    pub(crate) data: PathBuf,
    pub(crate) socket: PathBuf,
    pub(crate) documents: watch::Receiver<Option<Arc<FleetBundle>>>,
    pub(crate) statuses: Statuses,
    pub(crate) requests: mpsc::Sender<Request>,
}

impl JobContext {
    /// Returns the components that a job names, or all if it names none.
    pub(super) fn components_of(&self, job: &JobConfig) -> Vec<ComponentName> {
        match &job.components {
            Some(named) => named.iter().cloned().collect(),
            None => self.statuses.names(),
        }
    }

    pub(super) fn is_on_trial(&self, component: &ComponentName) -> bool {
        let demand = self.statuses.get(component).and_then(|status| status.borrow().demand.clone());
        demand.is_some_and(|demand| demand.borrow().is_being_judged())
    }

    /// Returns this machine's place in the fleet, by which timetables spread the machines' runs.
    pub(super) fn place(&self) -> Place {
        let bundle = self.documents.borrow().clone();
        let members = bundle.and_then(|bundle| Some(bundle.census()?.enrolments()));
        Place::of(self.node, &members.unwrap_or_default())
    }

    /// Sends a request to the event loop, and waits for its answer. Returns `None` if the agent is shutting down, or
    /// the component is busy.
    pub(super) async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(question(answer)).await.ok()?;
        answered.await.ok()
    }
}

struct JobHandle {
    config: watch::Sender<JobConfig>,
    calls: mpsc::Sender<Call>,
    view: watch::Receiver<JobView>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

pub(crate) struct Maintenance {
    context: Arc<JobContext>,
    jobs: BTreeMap<String, JobHandle>,
    /// Tasks that remove what is left of a job. A new one of that name waits for them.
    removals: BTreeMap<String, JoinHandle<()>>,
    /// The paths of all `check-disks` jobs, which are measured too.
    paths: watch::Sender<Vec<PathBuf>>,
    disks: watch::Receiver<Vec<DiskView>>,
    /// When this machine's token expires, if it depends on one.
    pub(crate) token_expires: Option<u64>,
    pub(crate) updates: Option<SystemUpdates>,
    log: WarningLog,
}

impl Maintenance {
    /// Starts the configured jobs, and removes what is left of others.
    pub(crate) fn start(context: JobContext, configured: &[JobConfig]) -> Self {
        let context = Arc::new(context);
        let paths = watch::Sender::default();
        let mut maintenance = Self {
            disks: disks::watch(Arc::clone(&context), paths.subscribe()),
            context,
            jobs: BTreeMap::new(),
            removals: BTreeMap::new(),
            paths,
            token_expires: None,
            updates: None,
            log: WarningLog::default(),
        };

        for name in maintenance.earlier_jobs() {
            if configured.iter().all(|job| job.name != name) {
                maintenance.remove(name, None);
            }
        }
        maintenance.configure(configured);
        maintenance
    }

    /// Returns the jobs of which an earlier agent has left a folder or a timer.
    fn earlier_jobs(&self) -> BTreeSet<String> {
        let data = &self.context.data;
        let mut names = BTreeSet::from_iter(timers::jobs_with_timers(data));
        if let Ok(entries) = std::fs::read_dir(record::root(data)) {
            let folders = entries.filter_map(Result::ok);
            names.extend(folders.filter_map(|folder| folder.file_name().into_string().ok()));
        }
        names.retain(|name| ComponentName::new(name).is_ok());
        names
    }

    /// Removes what is left of a job, in the background and once its `task` has ended.
    fn remove(&mut self, name: String, task: Option<JoinHandle<()>>) {
        let context = Arc::clone(&self.context);
        let job = name.clone();
        let removal = tokio::spawn(async move {
            if let Some(task) = task {
                let _ = task.await;
            }
            scheduler::remove(&job, &context).await;
        });
        self.removals.retain(|_, removal| !removal.is_finished());
        self.removals.insert(name, removal);
    }

    /// Applies a new list of jobs. Returns the names of those that are new, changed or gone. A run of one that is gone
    /// is stopped.
    pub(crate) fn configure(&mut self, configured: &[JobConfig]) -> Vec<String> {
        let is_gone = |name: &String, _: &mut JobHandle| configured.iter().all(|job| job.name != *name);
        let mut changed = Vec::new();
        for (name, handle) in self.jobs.extract_if(.., is_gone).collect::<Vec<_>>() {
            handle.stop.cancel();
            changed.push(format!("{name} (gone)"));
            self.remove(name, Some(handle.task));
        }

        for job in configured {
            match self.jobs.get(&job.name) {
                Some(handle) if *handle.config.borrow() == *job => {}
                Some(handle) => {
                    handle.config.send_replace(job.clone());
                    changed.push(job.name.clone());
                }
                None => {
                    self.add(job);
                    changed.push(format!("{} (new)", job.name));
                }
            }
        }

        let mut watched = Vec::new();
        for job in configured {
            if let JobKind::CheckDisks { paths, .. } = &job.kind {
                watched.extend_from_slice(paths);
            }
        }
        self.paths.send_replace(watched);
        changed
    }

    fn add(&mut self, job: &JobConfig) {
        let config = watch::Sender::new(job.clone());
        let stop = CancellationToken::new();
        let (calls, call_receiver) = mpsc::channel(CALLS_MAX);
        let (view_sender, view) = watch::channel(scheduler::describe(job, &self.context));
        let channels = Channels {
            config: config.subscribe(),
            calls: call_receiver,
            view: view_sender,
            stop: stop.clone(),
        };

        let removal = self.removals.remove(&job.name);
        let context = Arc::clone(&self.context);
        let disks = self.disks.clone();
        let task = tokio::spawn(async move {
            if let Some(removal) = removal {
                let _ = removal.await;
            }
            scheduler::run(context, disks, channels).await;
        });
        self.jobs.insert(job.name.clone(), JobHandle { config, calls, view, stop, task });
    }

    /// Has a job run now. `answer` gets the result when the run has ended.
    pub(crate) fn run(&self, name: &str, request: RunRequest, answer: oneshot::Sender<RunResult>) {
        let name = name.trim().to_lowercase();
        let call = Call { request, answer };
        let Some(handle) = self.jobs.get(&name) else {
            call.reply(Err(self.no_such_job(&name)));
            return;
        };
        if let Err(unsent) = handle.calls.try_send(call) {
            unsent.into_inner().reply(Err(ActionError::Refused(format!("{name} is busy"))));
        }
    }

    fn no_such_job(&self, name: &str) -> ActionError {
        let names: Vec<&str> = self.jobs.keys().map(String::as_str).collect();
        let hint = nearest(name, &names).map(|near| format!("; did you mean {near}?")).unwrap_or_default();
        ActionError::NotFound(format!("this machine has no such job{hint}"))
    }

    pub(crate) fn view(&self) -> MaintenanceView {
        let disks = self.disks.borrow().clone();
        let policy_expires =
            self.context.documents.borrow().as_ref().map(|bundle| bundle.newest_policy().expires);
        MaintenanceView {
            jobs: self.jobs.values().map(|handle| handle.view.borrow().clone()).collect(),
            warnings: warnings::find(policy_expires, self.token_expires, &disks, unix_seconds()),
            disks,
            updates: self.updates.clone(),
        }
    }

    /// Returns the view, and logs the warnings that are new or were last logged a day ago.
    pub(crate) fn review(&mut self) -> MaintenanceView {
        let view = self.view();
        for warning in self.log.take_due(&view.warnings, std::time::Instant::now()) {
            tracing::warn!(of = warning.of.as_str(), "Running out: {}: {}.", warning.what, warning.todo);
        }
        view
    }

    /// Stops the runs and removes the timers. The next agent sets them again.
    pub(crate) async fn shut_down(self) {
        for handle in self.jobs.values() {
            handle.stop.cancel();
        }
        let tasks = self.jobs.into_values().map(|handle| handle.task).chain(self.removals.into_values());
        futures::future::join_all(tasks).await;
    }
}
