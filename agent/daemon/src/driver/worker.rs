//! The task that owns one component's slots, process and probes. It runs jobs in order, so that a revert never
//! overtakes the switch that it undoes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::access;
use super::feedback::Feedback;
use crate::config::{ComponentConfig, ReadyConfig, SwitchConfig};
use crate::health::{Monitor, ProbeTarget};
use crate::service::{
    Account, Folders, Readiness, RunAs, ServiceError, ServiceSettings, ServiceStatus, Supervisor, SwitchMode,
};
use crate::slots::{Component, SlotError, Slots};

/// Capacity of the queue of probe reports.
const REPORTS_MAX: usize = 8;
/// Pause between attempts to open or activate a blocked component.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long an activation may be blocked by a local problem, such as a port in use. Shorter than the core's timeout.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);
/// How long shutdown waits for an old version to start.
const SHUTDOWN_START_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) enum Job {
    Activate { tree: Digest, limits: ReleaseLimits },
    Revert(Option<Digest>),
    Confirm { tree: Digest, keep: Vec<Digest>, listed_at: Instant },
    Probe { tree: Digest, probes: Vec<Probe> },
    Configure(Box<ComponentConfig>),
    ShutDown { keep_running: bool, done: oneshot::Sender<()> },
}

#[derive(Clone, Debug, Default)]
pub(super) struct WorkerStatus {
    /// Why the component cannot run.
    pub(super) blocked_by: Option<String>,
    pub(super) service: Option<watch::Receiver<ServiceStatus>>,
}

struct OpenComponent {
    slots: Component,
    /// The account that programs run as; `None` for the agent's own.
    account: Option<Account>,
    /// None for a component without a process.
    supervisor: Option<Supervisor>,
    shutdown: CancellationToken,
}

impl OpenComponent {
    /// Calls [`Supervisor::keep_running`], but does not wait out the restart backoff during shutdown.
    async fn keep_running(&self, slot: &Path) -> Result<(), ServiceError> {
        let Some(supervisor) = &self.supervisor else { return Ok(()) };
        let ended = async {
            self.shutdown.cancelled().await;
            tokio::time::sleep(SHUTDOWN_START_TIMEOUT).await;
        };
        tokio::select! {
            started = supervisor.keep_running(slot) => started.map(drop),
            () = ended => Err(ServiceError::Closed),
        }
    }
}

pub(super) struct Worker {
    config: ComponentConfig,
    data: PathBuf,
    all_slots: Arc<Slots>,
    opened: Option<OpenComponent>,
    monitor: Option<Monitor>,
    /// The last probe job, repeated after a reconfiguration.
    probed: Option<(Digest, Vec<Probe>)>,
    feedback: mpsc::Sender<Feedback>,
    status: watch::Sender<WorkerStatus>,
    shutdown: CancellationToken,
}

impl Worker {
    pub(super) fn new(
        config: ComponentConfig,
        data: PathBuf,
        all_slots: Arc<Slots>,
        feedback: mpsc::Sender<Feedback>,
        status: watch::Sender<WorkerStatus>,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            config,
            data,
            all_slots,
            opened: None,
            monitor: None,
            probed: None,
            feedback,
            status,
            shutdown,
        }
    }

    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        let mut next = None;
        loop {
            // An error shows in the status, and is reported by any job that needs the component.
            let is_open = self.ensure_open().await.is_ok();
            let job = match (next.take(), is_open) {
                (Some(job), _) => Some(job),
                (None, true) => queue.recv().await,
                (None, false) => match timeout(RETRY_INTERVAL, queue.recv()).await {
                    Ok(job) => job,
                    Err(_) => continue,
                },
            };
            match job {
                Some(Job::Activate { tree, limits }) => {
                    let begun = Instant::now();
                    let outcome = loop {
                        let (outcome, is_blocked) = self.activate(tree, &limits).await;
                        if !is_blocked || begun.elapsed() >= BLOCKED_TIMEOUT {
                            break outcome;
                        }
                        // A new job takes priority: it may be a revert.
                        if let Ok(job) = timeout(RETRY_INTERVAL, queue.recv()).await {
                            next = job;
                            break outcome;
                        }
                    };
                    if self.opened.is_some() {
                        self.status.send_modify(|current| current.blocked_by = None);
                    }
                    self.report_activation(Some(tree), outcome).await;
                }
                Some(Job::Revert(tree)) => {
                    let outcome = self.revert(tree).await;
                    self.report_activation(tree, outcome).await;
                }
                Some(Job::Confirm { tree, keep, listed_at: asked }) => self.confirm(tree, keep, asked).await,
                Some(Job::Probe { tree, probes }) => self.probe(tree, probes).await,
                Some(Job::Configure(config)) => self.configure(*config).await,
                Some(Job::ShutDown { keep_running: leave, done }) => {
                    self.shut_down(leave).await;
                    let _ = done.send(());
                    return;
                }
                None => return,
            }
        }
    }

    async fn ensure_open(&mut self) -> Result<&OpenComponent, DriverError> {
        if self.opened.is_none() {
            match self.open().await {
                Ok(opened) => {
                    let service = opened.supervisor.as_ref().map(Supervisor::status);
                    self.opened = Some(opened);
                    self.status.send_replace(WorkerStatus { blocked_by: None, service });
                }
                Err(why) => {
                    self.report_blocked(&why);
                    return Err(DriverError::Local(why));
                }
            }
        }
        self.opened.as_ref().ok_or_else(|| DriverError::Local("the component is not open".to_owned()))
    }

    /// Logs and publishes the reason, unless it is unchanged.
    fn report_blocked(&self, why: &str) {
        let is_new = self.status.borrow().blocked_by.as_deref() != Some(why);
        if is_new {
            tracing::warn!(component = %self.config.name, "The component waits: {why}. It is tried again.");
            self.status.send_modify(|current| current.blocked_by = Some(why.to_owned()));
        }
    }

    async fn open(&self) -> Result<OpenComponent, String> {
        let (slots, name) = (Arc::clone(&self.all_slots), self.config.name.clone());
        let slots = tokio::task::spawn_blocking(move || slots.component(name.as_str())).await;
        let slots = slots.map_err(|panic| format!("BUG: opening the slots ended early: {panic}"))?;
        let slots = slots.map_err(|error| error.to_string())?;
        let account = match self.config.run_as() {
            Some(wanted) => Some(wanted.look_up().await.map_err(|error| error.to_string())?),
            None => None,
        };
        if account.is_some() {
            access::let_others_enter(&self.data, self.config.name.as_str());
        }
        let supervisor = match self.config.has_process() {
            true => {
                let settings = self.settings(account.clone());
                Some(Supervisor::open(settings).await.map_err(|error| error.to_string())?)
            }
            false => None,
        };
        Ok(OpenComponent { slots, account, supervisor, shutdown: self.shutdown.clone() })
    }

    fn settings(&self, account: Option<Account>) -> ServiceSettings {
        let config = &self.config;
        ServiceSettings {
            name: config.name.to_string(),
            run: config.run.clone(),
            listen: config.listen.clone(),
            environment: config.environment.clone(),
            folders: Folders::of(&self.data, config.name.as_str()),
            account,
            grace: config.grace(),
            ready: match config.ready {
                ReadyConfig::NotifyWithinMs(within) => {
                    Readiness::Notify { within: Duration::from_millis(within) }
                }
                ReadyConfig::SettleMs(time) => Readiness::Settle(Duration::from_millis(time)),
            },
            switch_mode: match config.switch() {
                SwitchConfig::Overlap => SwitchMode::Overlap,
                SwitchConfig::InTurn => SwitchMode::InTurn,
            },
            state_directory: self.data.join("services").join(config.name.as_str()),
            shim: ServiceSettings::own_binary(),
        }
    }

    async fn report_activation(&self, tree: Option<Digest>, outcome: Result<(), DriverError>) {
        let feedback = Feedback::Activated { component: self.config.name.clone(), tree, outcome };
        if self.feedback.send(feedback).await.is_err() {
            tracing::debug!("Shutting down; the result of a switch was dropped.");
        }
    }

    /// Switches the link, then the process; reverts the link if the process does not start. A version that is already
    /// active is just kept running. The flag is true if a local problem prevented trying the release.
    async fn activate(&mut self, tree: Digest, limits: &ReleaseLimits) -> (Result<(), DriverError>, bool) {
        self.monitor = None;
        let opened = match self.ensure_open().await {
            Ok(opened) => opened,
            Err(failure) => return (Err(failure), true),
        };
        let is_new = opened.slots.active().is_none_or(|active| active.tree != tree);
        if is_new && let Err(why) = check_user(opened, limits).await {
            self.report_blocked(&why);
            return (Err(DriverError::Local(why)), true);
        }
        match switch(opened, tree).await {
            Ok(()) => (Ok(()), false),
            Err(SwitchError::Slots(failure)) => (Err(failure), false),
            Err(SwitchError::Service(error)) => {
                let is_blocked = error.is_local_problem();
                if is_blocked {
                    self.report_blocked(&error.to_string());
                }
                (Err(log_and_redact(&error)), is_blocked)
            }
        }
    }

    /// Switches to an older version. If it fails to start it is retried indefinitely, as there is no alternative.
    async fn revert(&mut self, tree: Option<Digest>) -> Result<(), DriverError> {
        self.monitor = None;
        let opened = self.ensure_open().await?;
        let Some(tree) = tree else {
            if let Some(supervisor) = &opened.supervisor {
                supervisor.stop().await;
            }
            return run_blocking(&opened.slots, Component::deactivate).await;
        };
        let path = run_blocking(&opened.slots, move |slots| slots.revert_to(&tree)).await?;
        opened.keep_running(&path).await.map_err(|error| log_and_redact(&error))
    }

    async fn confirm(&mut self, tree: Digest, keep: Vec<Digest>, listed_at: Instant) {
        let confirmed = async {
            run_blocking(&self.ensure_open().await?.slots, move |slots| {
                slots.set_anchor(&tree)?;
                slots.remove_unused(&keep, listed_at)
            })
            .await
        };
        if let Err(error) = confirmed.await {
            tracing::warn!(component = %self.config.name, "Old versions were not cleaned up: {}.", error.words());
        }
    }

    async fn probe(&mut self, tree: Digest, probes: Vec<Probe>) {
        self.probed = Some((tree, probes.clone()));
        let Some(opened) = &self.opened else { return };
        let Some(slot) = opened.slots.active().filter(|slot| slot.tree == tree) else { return };
        let supervisor = opened.supervisor.as_ref();
        let subject = ProbeTarget {
            slot: slot.path,
            addresses: supervisor.map(|supervisor| supervisor.addresses().to_vec()).unwrap_or_default(),
            folders: Some(Folders::of(&self.data, self.config.name.as_str())),
            account: opened.account.clone(),
            service: supervisor.map(Supervisor::status),
            shim: ServiceSettings::own_binary(),
        };
        let (reports, received) = mpsc::channel(REPORTS_MAX);
        match Monitor::start(probes, subject, reports) {
            Ok(monitor) => {
                self.monitor = Some(monitor);
                tokio::spawn(forward_reports(
                    self.config.name.clone(),
                    tree,
                    received,
                    self.feedback.clone(),
                ));
            }
            // Plans are checked before they are accepted.
            Err(fault) => {
                tracing::error!(component = %self.config.name, "BUG: a plan's probes were refused: {fault}");
            }
        }
    }

    /// Reopens the component with new settings, as a restarted agent would. The old process serves until the new one is
    /// ready.
    async fn configure(&mut self, config: ComponentConfig) {
        self.monitor = None;
        let before = self.opened.take();
        let had_process = self.config.has_process();
        self.config = config;
        if let Some(supervisor) = before.and_then(|opened| opened.supervisor) {
            if had_process && !self.config.has_process() {
                supervisor.stop().await;
            }
            supervisor.detach().await;
        }
        let started = async {
            let opened = self.ensure_open().await?;
            let Some(slot) = opened.slots.active() else { return Ok(()) };
            opened.keep_running(&slot.path).await.map_err(|error| log_and_redact(&error))
        };
        if let Err(error) = started.await {
            tracing::warn!(component = %self.config.name, "The component does not run with its new settings yet: {}.", error.words());
        }
        if let Some((tree, probes)) = self.probed.take() {
            self.probe(tree, probes).await;
        }
    }

    async fn shut_down(&mut self, keep_running: bool) {
        self.monitor = None;
        if let Some(supervisor) = self.opened.take().and_then(|opened| opened.supervisor) {
            if keep_running {
                supervisor.detach().await;
            } else {
                supervisor.stop().await;
            }
        } else if !keep_running {
            // An earlier agent's process may still be running while this agent waits for an address.
            let (name, state) = (self.config.name.as_str(), self.settings(None).state_directory);
            if let Err(error) = Supervisor::stop_orphans(name, &state).await {
                tracing::warn!(component = name, "Could not stop an earlier agent's service: {error}.");
            }
        }
    }
}

enum SwitchError {
    Slots(DriverError),
    Service(ServiceError),
}

/// Checks that the policy allows the component's user. Applies without a service too, because of exec probes.
async fn check_user(opened: &OpenComponent, limits: &ReleaseLimits) -> Result<(), String> {
    if limits.users.is_empty() {
        return Ok(());
    }
    let user = match &opened.account {
        Some(account) => account.clone(),
        None => RunAs::AGENT.look_up().await.map_err(|error| error.to_string())?,
    };
    if limits.allow_user(user.name()) {
        return Ok(());
    }
    Err(format!(
        "its programs run as {}, and the fleet's policy allows {}: change `user` of the component",
        user.name(),
        limits.users.join(", ")
    ))
}

async fn switch(opened: &OpenComponent, tree: Digest) -> Result<(), SwitchError> {
    let before = opened.slots.active().map(|slot| slot.tree);
    // Stop the program before its files are replaced.
    if opened.slots.has_pending_repair(&tree)
        && let Some(supervisor) = &opened.supervisor
    {
        supervisor.stop().await;
    }
    let path =
        run_blocking(&opened.slots, move |slots| slots.activate(&tree)).await.map_err(SwitchError::Slots)?;
    let Some(supervisor) = &opened.supervisor else { return Ok(()) };
    if before == Some(tree) {
        return opened.keep_running(&path).await.map_err(SwitchError::Service);
    }
    if let Err(error) = supervisor.switch_to(&path).await {
        let back = match before {
            Some(before) => {
                run_blocking(&opened.slots, move |slots| slots.revert_to(&before)).await.map(drop)
            }
            None => run_blocking(&opened.slots, Component::deactivate).await,
        };
        back.map_err(SwitchError::Slots)?;
        return Err(SwitchError::Service(error));
    }
    Ok(())
}

fn log_and_redact(error: &ServiceError) -> DriverError {
    tracing::info!("{error}");
    DriverError::Local(error.redacted_message())
}

async fn run_blocking<T: Send + 'static>(
    slots: &Component,
    work: impl FnOnce(&Component) -> Result<T, SlotError> + Send + 'static,
) -> Result<T, DriverError> {
    let slots = slots.clone();
    let done = tokio::task::spawn_blocking(move || work(&slots)).await;
    match done {
        Ok(outcome) => outcome.map_err(|error| error.to_driver_error()),
        Err(panic) => Err(DriverError::Local(format!("BUG: work on the slots ended early: {panic}"))),
    }
}

async fn forward_reports(
    component: ComponentName,
    tree: Digest,
    mut reports: mpsc::Receiver<HealthReport>,
    feedback: mpsc::Sender<Feedback>,
) {
    while let Some(report) = reports.recv().await {
        if feedback.send(Feedback::Probed { component: component.clone(), tree, report }).await.is_err() {
            return;
        }
    }
}
