//! The task that owns one component's slots, process and probes. It runs jobs in order, so that a revert never
//! overtakes the switch that it undoes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::node::Trouble;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::access;
use super::feedback::Feedback;
use crate::config::{ComponentConfig, ReadyConfig, SwitchConfig};
use crate::health::{Monitor, Subject};
use crate::service::{
    Account, Folders, Readiness, RunAs, ServiceError, ServiceSettings, ServiceStatus, Succession, Supervisor,
};
use crate::slots::{Component, SlotError, Slots};

/// Capacity of the queue of probe reports.
const REPORTS_MAX: usize = 8;
/// Pause between attempts to open or activate a blocked component.
const OPEN_AGAIN: Duration = Duration::from_secs(2);
/// How long an activation may be blocked by a local problem, such as a port in use. Shorter than the core's timeout.
const LACK_PATIENCE: Duration = Duration::from_secs(30);
/// How long shutdown waits for an old version to start.
const LAST_START: Duration = Duration::from_secs(2);

pub(super) enum Job {
    Activate { tree: Digest, limits: ReleaseLimits },
    Revert(Option<Digest>),
    Confirm { tree: Digest, keep: Vec<Digest>, asked: Instant },
    Probe { tree: Digest, probes: Vec<Probe> },
    Configure(Box<ComponentConfig>),
    End { leave: bool, done: oneshot::Sender<()> },
}

#[derive(Clone, Debug, Default)]
pub(super) struct Standing {
    /// Why the component cannot run.
    pub(super) waits: Option<String>,
    pub(super) service: Option<watch::Receiver<ServiceStatus>>,
}

struct Hold {
    slots: Component,
    /// The account that programs run as; `None` for the agent's own.
    account: Option<Account>,
    /// None for a component without a process.
    supervisor: Option<Supervisor>,
    ending: CancellationToken,
}

impl Hold {
    /// Calls [`Supervisor::keep_running`], but does not wait out the restart backoff during shutdown.
    async fn keep(&self, slot: &Path) -> Result<(), ServiceError> {
        let Some(supervisor) = &self.supervisor else { return Ok(()) };
        let ended = async {
            self.ending.cancelled().await;
            tokio::time::sleep(LAST_START).await;
        };
        tokio::select! {
            started = supervisor.keep(slot) => started.map(drop),
            () = ended => Err(ServiceError::Closed),
        }
    }
}

pub(super) struct Worker {
    config: ComponentConfig,
    data: PathBuf,
    all_slots: Arc<Slots>,
    hold: Option<Hold>,
    monitor: Option<Monitor>,
    /// The last probe job, repeated after a reconfiguration.
    probed: Option<(Digest, Vec<Probe>)>,
    feedback: mpsc::Sender<Feedback>,
    stands: watch::Sender<Standing>,
    ending: CancellationToken,
}

impl Worker {
    pub(super) fn new(
        config: ComponentConfig,
        data: PathBuf,
        all_slots: Arc<Slots>,
        feedback: mpsc::Sender<Feedback>,
        stands: watch::Sender<Standing>,
        ending: CancellationToken,
    ) -> Self {
        Self { config, data, all_slots, hold: None, monitor: None, probed: None, feedback, stands, ending }
    }

    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Job>) {
        let mut next = None;
        loop {
            // An error shows in the status, and is reported by any job that needs the component.
            let held = self.hold().await.is_ok();
            let job = match (next.take(), held) {
                (Some(job), _) => Some(job),
                (None, true) => queue.recv().await,
                (None, false) => match timeout(OPEN_AGAIN, queue.recv()).await {
                    Ok(job) => job,
                    Err(_) => continue,
                },
            };
            match job {
                Some(Job::Activate { tree, limits }) => {
                    let begun = Instant::now();
                    let outcome = loop {
                        let (outcome, lacks) = self.activate(tree, &limits).await;
                        if !lacks || begun.elapsed() >= LACK_PATIENCE {
                            break outcome;
                        }
                        // A new job takes priority: it may be a revert.
                        if let Ok(job) = timeout(OPEN_AGAIN, queue.recv()).await {
                            next = job;
                            break outcome;
                        }
                    };
                    if self.hold.is_some() {
                        self.stands.send_modify(|standing| standing.waits = None);
                    }
                    self.tell(Some(tree), outcome).await;
                }
                Some(Job::Revert(tree)) => {
                    let outcome = self.revert(tree).await;
                    self.tell(tree, outcome).await;
                }
                Some(Job::Confirm { tree, keep, asked }) => self.confirm(tree, keep, asked).await,
                Some(Job::Probe { tree, probes }) => self.probe(tree, probes).await,
                Some(Job::Configure(config)) => self.configure(*config).await,
                Some(Job::End { leave, done }) => {
                    self.end(leave).await;
                    let _ = done.send(());
                    return;
                }
                None => return,
            }
        }
    }

    async fn hold(&mut self) -> Result<&Hold, Trouble> {
        if self.hold.is_none() {
            match self.open().await {
                Ok(hold) => {
                    let service = hold.supervisor.as_ref().map(Supervisor::status);
                    self.hold = Some(hold);
                    self.stands.send_replace(Standing { waits: None, service });
                }
                Err(why) => {
                    self.waits(&why);
                    return Err(Trouble::Local(why));
                }
            }
        }
        self.hold.as_ref().ok_or_else(|| Trouble::Local("the component is not open".to_owned()))
    }

    /// Logs and publishes the reason, unless it is unchanged.
    fn waits(&self, why: &str) {
        let news = self.stands.borrow().waits.as_deref() != Some(why);
        if news {
            tracing::warn!(component = %self.config.name, "The component waits: {why}. It is tried again.");
            self.stands.send_modify(|standing| standing.waits = Some(why.to_owned()));
        }
    }

    async fn open(&self) -> Result<Hold, String> {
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
        Ok(Hold { slots, account, supervisor, ending: self.ending.clone() })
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
            succession: match config.switch() {
                SwitchConfig::Overlap => Succession::Overlap,
                SwitchConfig::InTurn => Succession::InTurn,
            },
            state_directory: self.data.join("services").join(config.name.as_str()),
            shim: ServiceSettings::own_binary(),
        }
    }

    async fn tell(&self, tree: Option<Digest>, outcome: Result<(), Trouble>) {
        let told = Feedback::Activated { component: self.config.name.clone(), tree, outcome };
        if self.feedback.send(told).await.is_err() {
            tracing::debug!("Shutting down; the result of a switch was dropped.");
        }
    }

    /// Switches the link, then the process; reverts the link if the process does not start. A version that is already
    /// active is just kept running. The flag is true if a local problem prevented trying the release.
    async fn activate(&mut self, tree: Digest, limits: &ReleaseLimits) -> (Result<(), Trouble>, bool) {
        self.monitor = None;
        let hold = match self.hold().await {
            Ok(hold) => hold,
            Err(trouble) => return (Err(trouble), true),
        };
        let is_new = hold.slots.active().is_none_or(|active| active.tree != tree);
        if is_new && let Err(why) = check_user(hold, limits).await {
            self.waits(&why);
            return (Err(Trouble::Local(why)), true);
        }
        match switch(hold, tree).await {
            Ok(()) => (Ok(()), false),
            Err(Unswitched::Slots(trouble)) => (Err(trouble), false),
            Err(Unswitched::Service(error)) => {
                let lacks = error.is_of_this_machine();
                if lacks {
                    self.waits(&error.to_string());
                }
                (Err(local(&error)), lacks)
            }
        }
    }

    /// Switches to an older version. If it fails to start it is retried indefinitely, as there is no alternative.
    async fn revert(&mut self, tree: Option<Digest>) -> Result<(), Trouble> {
        self.monitor = None;
        let hold = self.hold().await?;
        let Some(tree) = tree else {
            if let Some(supervisor) = &hold.supervisor {
                supervisor.stop().await;
            }
            return on_disk(&hold.slots, Component::deactivate).await;
        };
        let path = on_disk(&hold.slots, move |slots| slots.revert_to(&tree)).await?;
        hold.keep(&path).await.map_err(|error| local(&error))
    }

    async fn confirm(&mut self, tree: Digest, keep: Vec<Digest>, asked: Instant) {
        let confirmed = async {
            on_disk(&self.hold().await?.slots, move |slots| {
                slots.set_anchor(&tree)?;
                slots.collect(&keep, asked)
            })
            .await
        };
        if let Err(trouble) = confirmed.await {
            tracing::warn!(component = %self.config.name, "Old versions were not cleaned up: {}.", trouble.words());
        }
    }

    async fn probe(&mut self, tree: Digest, probes: Vec<Probe>) {
        self.probed = Some((tree, probes.clone()));
        let Some(hold) = &self.hold else { return };
        let Some(slot) = hold.slots.active().filter(|slot| slot.tree == tree) else { return };
        let supervisor = hold.supervisor.as_ref();
        let subject = Subject {
            slot: slot.path,
            addresses: supervisor.map(|supervisor| supervisor.addresses().to_vec()).unwrap_or_default(),
            folders: Some(Folders::of(&self.data, self.config.name.as_str())),
            account: hold.account.clone(),
            service: supervisor.map(Supervisor::status),
            shim: ServiceSettings::own_binary(),
        };
        let (reports, received) = mpsc::channel(REPORTS_MAX);
        match Monitor::start(probes, subject, reports) {
            Ok(monitor) => {
                self.monitor = Some(monitor);
                tokio::spawn(pass_on(self.config.name.clone(), tree, received, self.feedback.clone()));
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
        let before = self.hold.take();
        let had_process = self.config.has_process();
        self.config = config;
        if let Some(supervisor) = before.and_then(|hold| hold.supervisor) {
            if had_process && !self.config.has_process() {
                supervisor.stop().await;
            }
            supervisor.leave().await;
        }
        let started = async {
            let hold = self.hold().await?;
            let Some(slot) = hold.slots.active() else { return Ok(()) };
            hold.keep(&slot.path).await.map_err(|error| local(&error))
        };
        if let Err(trouble) = started.await {
            tracing::warn!(component = %self.config.name, "The component does not run with its new settings yet: {}.", trouble.words());
        }
        if let Some((tree, probes)) = self.probed.take() {
            self.probe(tree, probes).await;
        }
    }

    async fn end(&mut self, leave: bool) {
        self.monitor = None;
        if let Some(supervisor) = self.hold.take().and_then(|hold| hold.supervisor) {
            if leave {
                supervisor.leave().await;
            } else {
                supervisor.stop().await;
            }
        } else if !leave {
            // An earlier agent's process may still be running while this agent waits for an address.
            let (name, state) = (self.config.name.as_str(), self.settings(None).state_directory);
            if let Err(error) = Supervisor::end_left(name, &state).await {
                tracing::warn!(component = name, "Could not stop an earlier agent's service: {error}.");
            }
        }
    }
}

enum Unswitched {
    Slots(Trouble),
    Service(ServiceError),
}

/// Checks that the policy allows the component's user. Applies without a service too, because of exec probes.
async fn check_user(hold: &Hold, limits: &ReleaseLimits) -> Result<(), String> {
    if limits.users.is_empty() {
        return Ok(());
    }
    let user = match &hold.account {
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

async fn switch(hold: &Hold, tree: Digest) -> Result<(), Unswitched> {
    let before = hold.slots.active().map(|slot| slot.tree);
    // Stop the program before its files are replaced.
    if hold.slots.is_prepared(&tree)
        && let Some(supervisor) = &hold.supervisor
    {
        supervisor.stop().await;
    }
    let path = on_disk(&hold.slots, move |slots| slots.activate(&tree)).await.map_err(Unswitched::Slots)?;
    let Some(supervisor) = &hold.supervisor else { return Ok(()) };
    if before == Some(tree) {
        return hold.keep(&path).await.map_err(Unswitched::Service);
    }
    if let Err(error) = supervisor.switch_to(&path).await {
        let back = match before {
            Some(before) => on_disk(&hold.slots, move |slots| slots.revert_to(&before)).await.map(drop),
            None => on_disk(&hold.slots, Component::deactivate).await,
        };
        back.map_err(Unswitched::Slots)?;
        return Err(Unswitched::Service(error));
    }
    Ok(())
}

fn local(error: &ServiceError) -> Trouble {
    tracing::info!("{error}");
    Trouble::Local(error.for_the_fleet())
}

async fn on_disk<T: Send + 'static>(
    slots: &Component,
    work: impl FnOnce(&Component) -> Result<T, SlotError> + Send + 'static,
) -> Result<T, Trouble> {
    let slots = slots.clone();
    let done = tokio::task::spawn_blocking(move || work(&slots)).await;
    match done {
        Ok(outcome) => outcome.map_err(|error| error.trouble()),
        Err(panic) => Err(Trouble::Local(format!("BUG: work on the slots ended early: {panic}"))),
    }
}

async fn pass_on(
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
