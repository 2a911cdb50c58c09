//! Implements the control API's [`Backend`]: forwards requests to the event loop and imports uploaded blobs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::Bytes;
use futures::stream::BoxStream;
use groundswell_api::calls::{Answers, Caller};
use groundswell_api::components::{Action, ActionError, ActionOutcome, ComponentView};
use groundswell_api::discovery::Instances;
use groundswell_api::maintenance::RunRequest;
use groundswell_api::messages::{AgentStatus, BusyRequest, EgressRequest, ReloadOutcome};
use groundswell_api::reports::{ComponentPast, MachineReport, Period, Troubles};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::settings::FlagList;
use groundswell_api::timeline::{Step, Timelines};
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_components::admission::check_reload;
use groundswell_components::flags::Flags;
use groundswell_components::jobs::{OneOff, OneOffError};
use groundswell_components::logs::LogSources;
use groundswell_components::status::Statuses;
use groundswell_config::{ComponentConfig, Config};
use groundswell_history::audit::Entry;
use groundswell_history::rollouts::writer::HistoryReader;
use groundswell_network::link::Link;
use groundswell_network::transfer::{Transfer, UploadBudget};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{DriverError, InputVerdict, Refusal};
use groundswell_protocol::placement::fit::Offer;
use groundswell_protocol::placement::status::PlacementStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_reporting::notifications::Notifier;
use groundswell_reporting::telemetry::metrics::Metrics;
use groundswell_running::service::watcher::Deadline;
use groundswell_storage::slots::Slots;
use groundswell_storage::store::blobs::{BlobStore, StoreError};
use tokio::io::AsyncRead;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::io::SyncIoBridge;

use super::checking::correct_beacons;
use super::choice::was_built;
use super::membership::Membership;
use super::retention::{Arrivals, to_make_room};
use crate::control::stored::Storage;
use crate::control::{Backend, EventLog, EventStream, ImportError};
use crate::discovery::directory::Directory;
use crate::discovery::telling::Teller;
use crate::health::exchange::Exchange;
use crate::maintenance::RunResult;

/// Capacity of the request queue.
pub(super) const REQUESTS_MAX: usize = 64;

/// A request to the event loop.
pub(super) enum Request {
    Status(oneshot::Sender<AgentStatus>),
    Submit(SignedFact, oneshot::Sender<InputVerdict>),
    Trust(oneshot::Sender<Vec<SignedFact>>),
    Release(RolloutId, oneshot::Sender<Vec<SignedFact>>),
    Outcome(RolloutId, oneshot::Sender<Vec<SignedFact>>),
    Report(oneshot::Sender<(MachineReport, Troubles)>),
    Past(ComponentName, Period, oneshot::Sender<ComponentPast>),
    Offer(oneshot::Sender<Option<Offer>>),
    Placement(oneshot::Sender<PlacementStatus>),
    RingsFor(ComponentName, oneshot::Sender<Option<Vec<String>>>),
    /// Answered with whether it has a replica.
    Vacate(ComponentName, oneshot::Sender<bool>),
    Config(oneshot::Sender<Box<Config>>),
    /// From a backup.
    AddHistory(Vec<RolloutRecord>, oneshot::Sender<()>),
    /// Blobs were uploaded to the store.
    Arrived(Vec<Digest>),
    Component(ComponentName, oneshot::Sender<Option<(ComponentConfig, ComponentView)>>),
    Act(ComponentName, Action, oneshot::Sender<Result<ActionOutcome, ActionError>>),
    Run(ComponentName, OneOff, oneshot::Sender<Result<(), OneOffError>>),
    /// This machine has the lease.
    Migrate {
        rollout: RolloutId,
        component: ComponentName,
        deadline: watch::Receiver<Deadline>,
        answer: oneshot::Sender<Result<(), OneOffError>>,
    },
    Migrated(RolloutId, Result<(), DriverError>),
    /// Adds an operator's command to the history.
    Note(Option<ComponentName>, String, oneshot::Sender<()>),
    Record(Box<Entry>),
    /// Answered after the clean-up.
    Clean(CleanRequest, oneshot::Sender<CleanReport>),
    /// Answered after the run.
    RunJob(String, RunRequest, oneshot::Sender<RunResult>),
    /// Answered with whether they are done.
    Import(Vec<RolloutId>, oneshot::Sender<bool>),
    Busy(BusyRequest, oneshot::Sender<()>),
    /// The configuration was read again.
    Reload(Box<Config>, oneshot::Sender<ReloadOutcome>),
}

#[derive(Clone)]
pub(super) struct AgentBackend {
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) events: EventLog,
    pub(super) metrics: Metrics,
    pub(super) store: BlobStore,
    pub(super) slots: Arc<Slots>,
    pub(super) transfer: Transfer,
    pub(super) arrivals: Arrivals,
    pub(super) link: Link,
    pub(super) membership: Arc<Membership>,
    pub(super) notifier: Notifier,
    pub(super) timelines: Timelines,
    pub(super) flags: Arc<Flags>,
    pub(super) statuses: Statuses,
    pub(super) directory: Directory,
    pub(super) exchange: Exchange,
    pub(super) teller: Teller,
    pub(super) is_drill: bool,
    pub(super) config_path: PathBuf,
    pub(super) data: PathBuf,
    pub(super) history: HistoryReader,
    /// Returned if the loop exits before it can answer.
    pub(super) fallback_status: Arc<AgentStatus>,
}

impl AgentBackend {
    pub(super) async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(question(answer)).await.ok()?;
        answered.await.ok()
    }

    async fn after_import(
        &self,
        blobs: Vec<Digest>,
        imported: Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        match (&imported, blobs.first()) {
            // The loop has ended if this fails; then nobody waits for the blobs.
            (Ok(()), Some(_)) => drop(self.requests.send(Request::Arrived(blobs)).await),
            (Err(ImportError::NoSpace(why)), Some(blob)) => {
                // No manifest will refer to the earlier blobs, and they would block the next release for an hour.
                self.store.forget_queries(&self.arrivals.abandon(blob));
                self.clean(to_make_room(why)).await;
            }
            _ => {}
        }
        imported
    }

    fn has(&self, digest: &Digest) -> bool {
        self.store.query(digest) || self.slots.locate_chunk(digest).is_some()
    }
}

pub(super) fn shutting_down() -> std::io::Error {
    std::io::Error::other("its agent is shutting down")
}

/// Checks that the active version contains the configured program, so that a typo cannot stop a working service.
fn check_program_exists(component: &ComponentConfig, data: &Path) -> Result<(), String> {
    let active = data.join("components").join(component.name.as_str()).join("current");
    match component.run.first() {
        Some(program) if program.contains('/') && active.exists() && !active.join(program).exists() => {
            Err(format!(
                "component {}: the version that runs has no {program}; nothing was changed",
                component.name
            ))
        }
        _ => Ok(()),
    }
}

#[async_trait::async_trait]
impl Backend for AgentBackend {
    async fn status(&self) -> AgentStatus {
        match self.ask(Request::Status).await {
            Some(mut status) => {
                status.swarm.choices.retain(|choice| was_built(choice, &status.node));
                self.complete_placement(&mut status.node.placement).await;
                correct_beacons(&mut status);
                status
            }
            None => self.fallback_status.as_ref().clone(),
        }
    }

    async fn fleet_status(&self) -> AgentStatus {
        let (health, status) = tokio::join!(self.exchange.ask_all(self), self.status());
        let mut status = AgentStatus { health, ..status };
        correct_beacons(&mut status);
        status
    }

    fn storage(&self) -> Option<Storage> {
        Some(Storage { data: self.data.clone(), slots: self.slots.clone() })
    }

    async fn submit(&self, fact: SignedFact) -> InputVerdict {
        let answer = self.ask(|answer| Request::Submit(fact, answer)).await;
        answer.unwrap_or(InputVerdict::Refused(Refusal::Full))
    }

    async fn trust(&self) -> Vec<SignedFact> {
        self.ask(Request::Trust).await.unwrap_or_default()
    }

    async fn release(&self, rollout: RolloutId) -> Vec<SignedFact> {
        self.ask(|answer| Request::Release(rollout, answer)).await.unwrap_or_default()
    }

    fn events(&self, after: u64) -> EventStream {
        self.events.subscribe(after)
    }

    async fn missing(&self, digests: Vec<Digest>) -> Vec<Digest> {
        let asked: BTreeSet<Digest> = digests.into_iter().collect();
        let _turn = self.arrivals.turn.lock().await;
        self.arrivals.announce(&asked);
        asked.into_iter().filter(|digest| !self.has(digest)).collect()
    }

    async fn import(
        &self,
        digest: Digest,
        bytes: u64,
        body: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<(), ImportError> {
        self.arrivals.record(digest);
        let store = self.store.clone();
        let imported = import(store, digest, bytes, body).await;
        self.after_import(vec![digest], imported).await
    }

    async fn import_many(&self, blobs: Vec<(Digest, Bytes)>) -> Result<(), ImportError> {
        let digests: Vec<Digest> = blobs.iter().map(|(digest, _)| *digest).collect();
        for digest in &digests {
            self.arrivals.record(*digest);
        }
        let store = self.store.clone();
        let imported = tokio::task::spawn_blocking(move || store.import_many(&blobs))
            .await
            .map_err(|panic| panic_error(&panic))?;
        self.after_import(digests, imported.map_err(|error| import_error(&error))).await
    }

    async fn import_releases(&self, facts: Vec<SignedFact>, rollouts: Vec<RolloutId>) -> Result<(), String> {
        self.import_facts(facts, rollouts).await
    }

    async fn set_busy(&self, request: BusyRequest) {
        self.ask(|done| Request::Busy(request, done)).await;
    }

    fn is_device(&self) -> bool {
        self.membership.is_device
    }

    async fn set_egress(&self, request: EgressRequest) -> Result<(), String> {
        let bytes = |digest: &Digest| {
            self.store
                .bytes(digest)
                .or_else(|| self.slots.locate_chunk(digest).map(|located| u64::from(located.bytes)))
        };
        let known = request.digests.iter().filter_map(|digest| bytes(digest).map(|bytes| (*digest, bytes)));
        let budget =
            UploadBudget { release: request.release.0, permille: request.permille, blobs: known.collect() };
        let set = self.transfer.set_budget(budget).await.map_err(|error| error.to_string())?;
        set.map_err(|error| error.to_string())
    }

    async fn reload(&self) -> Result<ReloadOutcome, String> {
        let path = self.config_path.clone();
        let read = tokio::task::spawn_blocking(move || {
            let config = Config::read(&path).map_err(|error| error.to_string())?;
            config.components.iter().try_for_each(|component| {
                check_program_exists(component, &config.data)
                    .and_then(|()| check_reload(component, &config.data))
            })?;
            for job in &config.maintenance {
                crate::maintenance::check_job(job)
                    .map_err(|why| format!("maintenance job {}: {why}; nothing was changed", job.name))?;
            }
            for receiver in &config.notifications.receivers {
                receiver
                    .check_machine()
                    .map_err(|why| format!("receiver {}: {why}; nothing was changed", receiver.name))?;
            }
            Ok::<_, String>(Box::new(config))
        });
        let config = read.await.map_err(|panic| format!("BUG: reading it ended early: {panic}"))??;
        for component in &config.components {
            if let Some(user) = groundswell_running::service::RunAs::of(&component.resolve(None)) {
                user.look_up().await.map_err(|error| format!("component {}: {error}", component.name))?;
            }
        }
        let answer = self.ask(|answer| Request::Reload(config, answer)).await;
        answer.ok_or_else(|| "the agent is shutting down".to_owned())
    }

    async fn rollouts(&self) -> Vec<RolloutRecord> {
        let history = self.history.clone();
        let read = tokio::task::spawn_blocking(move || history.read()).await;
        read.unwrap_or_else(|panic| Err(std::io::Error::other(panic))).unwrap_or_else(|error| {
            tracing::warn!("The history of rollouts cannot be read: {error}.");
            Vec::new()
        })
    }

    async fn clean(&self, request: CleanRequest) -> Option<CleanReport> {
        self.ask(|answer| Request::Clean(request, answer)).await
    }

    async fn run_job(&self, job: String, request: RunRequest) -> Option<RunResult> {
        self.ask(|answer| Request::RunJob(job, request, answer)).await
    }

    async fn log_sources(&self, component: ComponentName) -> Option<LogSources> {
        let (config, view) = self.ask(|answer| Request::Component(component, answer)).await??;
        let data = self.storage()?.data;
        tokio::task::spawn_blocking(move || LogSources::find(&data, &config, &view)).await.ok()
    }

    async fn act(
        &self,
        component: ComponentName,
        action: Action,
    ) -> Option<Result<ActionOutcome, ActionError>> {
        self.ask(|answer| Request::Act(component, action, answer)).await
    }

    async fn forward(&self, node: NodeId, message: Vec<u8>) -> std::io::Result<Answers> {
        self.note_passing_on(node, &message).await;
        self.exchange.expect_change(node);
        self.send(node, message).await
    }

    fn timeline(&self, rollout: RolloutId, skipped: usize) -> Vec<Step> {
        self.timelines.steps(rollout, skipped)
    }

    fn instances(&self, component: ComponentName, ring: Option<String>) -> BoxStream<'static, Instances> {
        self.follow_instances(component, ring)
    }

    fn flags(&self) -> FlagList {
        self.flags.list()
    }

    async fn test_receiver(&self, name: String) -> Option<Result<(), String>> {
        self.notifier.test(&name).await
    }

    fn metrics(&self) -> String {
        self.metrics.render()
    }
}

/// Streams a blob into the store through a bounded pipe, because the store reads on a blocking thread.
async fn import(
    store: BlobStore,
    digest: Digest,
    bytes: u64,
    body: &mut (dyn AsyncRead + Send + Unpin),
) -> Result<(), ImportError> {
    let (mut into, out_of) = tokio::io::duplex(256 * 1024);
    let work = tokio::task::spawn_blocking(move || store.import(SyncIoBridge::new(out_of), digest, bytes));
    let copied = tokio::io::copy(body, &mut into).await;
    drop(into);
    let stored = work.await.map_err(|panic| panic_error(&panic))?;
    match (copied, stored) {
        (_, Ok(())) => Ok(()),
        (Err(error), Err(_)) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(ImportError::Incomplete(error.to_string()))
        }
        (_, Err(error)) => Err(import_error(&error)),
    }
}

fn panic_error(panic: &tokio::task::JoinError) -> ImportError {
    ImportError::Local(format!("BUG: the store ended early: {panic}"))
}

fn import_error(error: &StoreError) -> ImportError {
    if error.is_no_space() {
        ImportError::NoSpace(error.to_string())
    } else if error.is_mismatch() {
        ImportError::Mismatch
    } else {
        ImportError::Local(error.to_string())
    }
}
