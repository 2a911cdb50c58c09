//! Keeps a task for each configured job, and gathers what they show.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_api::components::ActionError;
use groundswell_api::maintenance::{DiskView, JobView, MaintenanceView, Run, RunAnswer, RunRequest};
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

use super::scheduler::{self, Channels};
use super::warnings::{self, WarningLog};
use super::{disks, record};

/// Requests to run that wait for one job's task.
const CALLS_MAX: usize = 8;

/// From a job to the event loop.
pub(crate) enum Request {
    BackUp(ComponentName, BackupRequest, oneshot::Sender<BackupOutcome>),
    Clean(CleanRequest, oneshot::Sender<CleanReport>),
    Report { job: String, run: Run },
}

pub(crate) type RunResult = Result<RunAnswer, ActionError>;

/// What jobs get from the agent.
pub(crate) struct Surroundings {
    pub(crate) node: NodeId,
    pub(crate) data: PathBuf,
    pub(crate) socket: PathBuf,
    pub(crate) documents: watch::Receiver<Option<Arc<FleetBundle>>>,
    pub(crate) statuses: Statuses,
    pub(crate) requests: mpsc::Sender<Request>,
}

impl Surroundings {
    pub(super) fn components_of(&self, job: &JobConfig) -> Vec<ComponentName> {
        job.components.as_ref().map_or_else(|| self.statuses.names(), |named| named.iter().cloned().collect())
    }

    pub(super) fn is_on_trial(&self, component: &ComponentName) -> bool {
        let demand = self.statuses.get(component).and_then(|status| status.borrow().demand.clone());
        demand.is_some_and(|demand| demand.borrow().is_being_judged())
    }

    pub(super) fn place(&self) -> Place {
        let bundle = self.documents.borrow().clone();
        let members = bundle.and_then(|bundle| Some(bundle.census()?.enrolments()));
        Place::of(self.node, &members.unwrap_or_default())
    }

    /// `None` if the agent is shutting down, or the component is busy.
    pub(super) async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(question(answer)).await.ok()?;
        answered.await.ok()
    }
}

struct JobHandle {
    config: watch::Sender<JobConfig>,
    calls: mpsc::Sender<(RunRequest, oneshot::Sender<RunResult>)>,
    view: watch::Receiver<JobView>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

pub(crate) struct Maintenance {
    surroundings: Arc<Surroundings>,
    jobs: BTreeMap<String, JobHandle>,
    /// Tasks that remove what is left of a job. A new one of that name waits for them.
    removals: BTreeMap<String, JoinHandle<()>>,
    paths: watch::Sender<Vec<PathBuf>>,
    disks: watch::Receiver<Vec<DiskView>>,
    /// When this machine's token expires, if it depends on one.
    pub(crate) token_expires: Option<u64>,
    log: WarningLog,
}

impl Maintenance {
    pub(crate) fn start(surroundings: Surroundings, configured: &[JobConfig]) -> Self {
        let surroundings = Arc::new(surroundings);
        let paths = watch::Sender::default();
        let mut maintenance = Self {
            disks: disks::watch(Arc::clone(&surroundings), paths.subscribe()),
            surroundings,
            jobs: BTreeMap::new(),
            removals: BTreeMap::new(),
            paths,
            token_expires: None,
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

    /// Those of which an earlier agent left something.
    fn earlier_jobs(&self) -> BTreeSet<String> {
        let data = &self.surroundings.data;
        let entries = std::fs::read_dir(record::root(data)).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.chain(timers::jobs_with_timers(data)).filter(|name| ComponentName::new(name).is_ok()).collect()
    }

    fn remove(&mut self, name: String, task: Option<JoinHandle<()>>) {
        let surroundings = Arc::clone(&self.surroundings);
        let job = name.clone();
        let removal = tokio::spawn(async move {
            futures::future::join_all(task).await;
            scheduler::remove(&job, &surroundings).await;
        });
        self.removals.retain(|_, removal| !removal.is_finished());
        self.removals.insert(name, removal);
    }

    /// Returns the names of the jobs that are new, changed or gone. A run of one that is gone is stopped.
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
        let paths = configured.iter().flat_map(|job| match &job.kind {
            JobKind::CheckDisks { paths, .. } => paths.clone(),
            _ => Vec::new(),
        });
        self.paths.send_replace(paths.collect());
        changed
    }

    fn add(&mut self, job: &JobConfig) {
        let config = watch::Sender::new(job.clone());
        let stop = CancellationToken::new();
        let (calls, called) = mpsc::channel(CALLS_MAX);
        let (shown, view) = watch::channel(scheduler::describe(job, &self.surroundings));
        let channels =
            Channels { config: config.subscribe(), calls: called, view: shown, stop: stop.clone() };
        let removal = self.removals.remove(&job.name);
        let surroundings = Arc::clone(&self.surroundings);
        let disks = self.disks.clone();
        let task = tokio::spawn(async move {
            futures::future::join_all(removal).await;
            scheduler::run(surroundings, disks, channels).await;
        });
        self.jobs.insert(job.name.clone(), JobHandle { config, calls, view, stop, task });
    }

    /// Answers when the run has ended.
    pub(crate) fn run(&self, name: &str, request: RunRequest, answer: oneshot::Sender<RunResult>) {
        let name = name.trim().to_lowercase();
        let (answer, error) = match self.jobs.get(&name).map(|handle| &handle.calls) {
            Some(calls) => match calls.try_send((request, answer)) {
                Ok(()) => return,
                Err(full) => (full.into_inner().1, ActionError::Refused(format!("{name} is busy"))),
            },
            None => {
                let names: Vec<&str> = self.jobs.keys().map(String::as_str).collect();
                let near =
                    nearest(&name, &names).map(|near| format!("; did you mean {near}?")).unwrap_or_default();
                (answer, ActionError::NotFound(format!("this machine has no such job{near}")))
            }
        };
        // The client may have gone.
        let _ = answer.send(Err(error));
    }

    pub(crate) fn view(&self) -> MaintenanceView {
        let disks = self.disks.borrow().clone();
        let policy =
            self.surroundings.documents.borrow().as_ref().map(|bundle| bundle.newest_policy().expires);
        MaintenanceView {
            jobs: self.jobs.values().map(|handle| handle.view.borrow().clone()).collect(),
            warnings: warnings::find(policy, self.token_expires, &disks, unix_seconds()),
            disks,
        }
    }

    /// Also logs the warnings that are new, or were last logged a day ago.
    pub(crate) fn review(&mut self) -> MaintenanceView {
        let view = self.view();
        for warning in self.log.due(&view.warnings, std::time::Instant::now()) {
            tracing::warn!(of = warning.of.as_str(), "Running out: {}: {}.", warning.what, warning.todo);
        }
        view
    }

    /// Stops the runs and removes the timers. The next agent sets them again.
    pub(crate) async fn shut_down(self) {
        self.jobs.values().for_each(|handle| handle.stop.cancel());
        let tasks = self.jobs.into_values().map(|handle| handle.task).chain(self.removals.into_values());
        futures::future::join_all(tasks).await;
    }
}
