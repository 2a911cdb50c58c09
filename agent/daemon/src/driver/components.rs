//! Spawns a worker task for each configured component, and queues the event loop's jobs for it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::feedback::Feedback;
use super::worker::{Job, Worker, WorkerStatus};
use crate::config::ComponentConfig;
use crate::control::api::ServiceView;
use crate::service::{ServiceState, Supervisor};
use crate::slots::Slots;

/// Capacity of a worker's queue. The core has only a few jobs in flight.
const JOBS_MAX: usize = 32;

struct WorkerHandle {
    jobs: mpsc::Sender<Job>,
    status: watch::Receiver<WorkerStatus>,
    config: ComponentConfig,
    shutdown: CancellationToken,
}

/// Stops services that an earlier agent left running and that are no longer configured.
async fn stop_unconfigured(configured: Vec<ComponentConfig>, services: PathBuf) {
    let is_configured =
        |name: &str| configured.iter().any(|one| one.name.as_str() == name && one.has_process());
    let folders = std::fs::read_dir(&services).into_iter().flatten().flatten();
    let names = folders.filter_map(|folder| folder.file_name().into_string().ok());
    for name in names.filter(|name| !is_configured(name)) {
        match Supervisor::stop_orphans(&name, &services.join(&name)).await {
            Ok(0) => {}
            Ok(_) => tracing::warn!(component = name, "Stopped a service that is no longer configured."),
            Err(error) => {
                tracing::warn!(
                    component = name,
                    "Could not stop a service that is no longer configured: {error}."
                );
            }
        }
    }
}

/// All configured components.
pub(super) struct Components {
    handles: BTreeMap<ComponentName, WorkerHandle>,
}

impl Components {
    /// Spawns the workers. Each opens its slots and sockets, adopts running processes, and retries on its own if that
    /// fails.
    pub(super) fn open(
        configured: &[ComponentConfig],
        data: &Path,
        slots: &Arc<Slots>,
        feedback: &mpsc::Sender<Feedback>,
    ) -> Self {
        let open = |config: &ComponentConfig| {
            let (jobs, queue) = mpsc::channel(JOBS_MAX);
            let (status_sender, current) = watch::channel(WorkerStatus::default());
            let ending = CancellationToken::new();
            let worker = Worker::new(
                config.clone(),
                data.to_owned(),
                Arc::clone(slots),
                feedback.clone(),
                status_sender,
                ending.clone(),
            );
            tokio::spawn(worker.run(queue));
            (
                config.name.clone(),
                WorkerHandle { jobs, status: current, config: config.clone(), shutdown: ending },
            )
        };
        let handles: BTreeMap<_, _> = configured.iter().map(open).collect();
        tokio::spawn(stop_unconfigured(configured.to_vec(), data.join("services")));
        Self { handles }
    }

    pub(super) fn activate(&self, component: &ComponentName, tree: Digest, limits: ReleaseLimits) {
        self.enqueue(component, Job::Activate { tree, limits });
    }

    pub(super) fn revert(&self, component: &ComponentName, tree: Option<Digest>) {
        self.enqueue(component, Job::Revert(tree));
    }

    pub(super) fn confirm(&self, component: &ComponentName, tree: Digest, keep: Vec<Digest>) {
        // It may wait behind a slow start, while another version is staged.
        self.enqueue(component, Job::Confirm { tree, keep, listed_at: Instant::now() });
    }

    pub(super) fn probe(&self, component: &ComponentName, tree: Digest, probes: Vec<Probe>) {
        self.enqueue(component, Job::Probe { tree, probes });
    }

    /// Applies new settings. Returns the components whose settings changed.
    pub(super) fn configure(&mut self, configured: &[ComponentConfig]) -> Vec<ComponentName> {
        let mut changed = Vec::new();
        for config in configured {
            let Some(handle) = self.handles.get_mut(&config.name) else { continue };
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
        self.handles.iter().filter_map(|(name, handle)| view(name, handle)).collect()
    }

    /// Stops all workers. With `keep_running` their processes are left for the next agent.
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

fn view(name: &ComponentName, handle: &WorkerHandle) -> Option<ServiceView> {
    let current = handle.status.borrow().clone();
    if !handle.config.has_process() && current.blocked_by.is_none() {
        return None;
    }
    let status = current.service.map(|service| service.borrow().clone()).unwrap_or_default();
    let running = status.state == ServiceState::Running;
    let ended = status.last_exit.filter(|_| !running);
    let ended = ended.map(|exit| match status.last_lines.last() {
        Some(line) => format!("it ended ({exit}) and is started again; its last output: {line}"),
        None => format!("it ended ({exit}) and is started again"),
    });
    Some(ServiceView {
        component: name.clone(),
        pid: status.pid,
        running,
        restarts: status.restarts,
        waits: current.blocked_by.or(ended),
    })
}
