//! Implements the control API's [`Backend`] by passing each request to a part, or to the event loop.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::Bytes;
use futures::stream::BoxStream;
use groundswell_api::access::Wire;
use groundswell_api::calls::Answers;
use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_api::discovery::Instances;
use groundswell_api::maintenance::RunRequest;
use groundswell_api::messages::{AgentStatus, BusyRequest, EgressRequest, ReloadOutcome};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::settings::FlagList;
use groundswell_api::timeline::Step;
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_components::admission::check_reload;
use groundswell_components::flags::Flags;
use groundswell_components::logs::LogSources;
use groundswell_config::{ComponentConfig, Config};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{InputVerdict, Status};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_reporting::notifications::TestError;
use groundswell_running::service::RunAs;
use tokio::io::AsyncRead;

use crate::access::reaching;
use crate::blobs::Blobs;
use crate::control::stored::Storage;
use crate::control::{Backend, EgressError, EventStream, ImportError, ReleaseImportError, ReloadError};
use crate::discovery::Discovery;
use crate::health::{Exchange, correct_beacons, correct_versions};
use crate::imports::Imports;
use crate::mailbox::{Mailbox, Request};
use crate::maintenance::{self, RunResult};
use crate::orders::{self, Orders};
use crate::peers::{Peers, SMALL_FLEET_MAX};
use crate::replicas::complete_placement;
use crate::reporting::Outputs;
use crate::restarts;
use crate::staging::was_built;

/// The parts that answer the control API.
pub(crate) struct AgentBackend {
    pub(crate) mailbox: Mailbox,
    pub(crate) peers: Peers,
    pub(crate) blobs: Blobs,
    pub(crate) discovery: Discovery,
    pub(crate) health: Exchange,
    pub(crate) imports: Imports,
    pub(crate) orders: Arc<Orders>,
    pub(crate) outputs: Outputs,
    pub(crate) flags: Arc<Flags>,
    pub(crate) storage: Storage,
    pub(crate) config_path: PathBuf,
    pub(crate) is_device: bool,
    /// The status to return if the loop ends before it can answer.
    pub(crate) fallback_status: AgentStatus,
}

#[async_trait::async_trait]
impl Backend for AgentBackend {
    async fn status(&self) -> AgentStatus {
        let Ok(mut status) = self.mailbox.ask(Request::Status).await else {
            return self.fallback_status.clone();
        };
        status.swarm.choices.retain(|choice| was_built(choice, &status.node));
        complete_placement(&self.peers, &mut status.node.placement).await;
        self.health.mark_silence(&mut status.node);
        correct_beacons(&mut status);
        correct_versions(&mut status);
        status
    }

    async fn fleet_status(&self) -> AgentStatus {
        let (health, mut status) = tokio::join!(self.health.ask_all(), self.status());
        status.health = health;
        self.health.mark_silence(&mut status.node);
        correct_beacons(&mut status);
        correct_versions(&mut status);
        status
    }

    fn storage(&self) -> Option<Storage> {
        Some(self.storage.clone())
    }

    async fn submit(&self, fact: SignedFact) -> InputVerdict {
        self.mailbox.submit(fact).await
    }

    async fn trust(&self) -> Vec<SignedFact> {
        self.mailbox.ask(Request::Trust).await.unwrap_or_default()
    }

    async fn release(&self, rollout: RolloutId) -> Vec<SignedFact> {
        self.mailbox.ask(|answer| Request::Release(rollout, answer)).await.unwrap_or_default()
    }

    fn events(&self, after: u64) -> EventStream {
        self.outputs.events.subscribe(after)
    }

    async fn missing(&self, digests: Vec<Digest>) -> Vec<Digest> {
        self.blobs.begin_upload(digests).await
    }

    async fn import(
        &self,
        digest: Digest,
        bytes: u64,
        body: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<(), ImportError> {
        self.blobs.upload(digest, bytes, body).await
    }

    async fn import_many(&self, blobs: Vec<(Digest, Bytes)>) -> Result<(), ImportError> {
        self.blobs.upload_many(blobs).await
    }

    async fn import_releases(
        &self,
        facts: Vec<SignedFact>,
        rollouts: Vec<RolloutId>,
    ) -> Result<(), ReleaseImportError> {
        self.imports.import(facts, rollouts).await
    }

    async fn set_busy(&self, request: BusyRequest) {
        let _ = self.mailbox.ask(|done| Request::Busy(request, done)).await;
    }

    fn is_device(&self) -> bool {
        self.is_device
    }

    async fn set_egress(&self, request: EgressRequest) -> Result<(), EgressError> {
        self.blobs.set_egress(request).await
    }

    async fn reload(&self) -> Result<ReloadOutcome, ReloadError> {
        let path = self.config_path.clone();
        let config = tokio::task::spawn_blocking(move || read_checked_config(&path)).await??;
        check_users_exist(&config).await?;

        let outcome = self.mailbox.ask(|answer| Request::Reload(config, answer)).await;
        outcome.map_err(|_| ReloadError::ShuttingDown)
    }

    async fn rollouts(&self) -> Vec<RolloutRecord> {
        let history = self.outputs.history.clone();
        let read = tokio::task::spawn_blocking(move || history.read()).await;
        read.unwrap_or_else(|panic| Err(io::Error::other(panic))).unwrap_or_else(|error| {
            tracing::warn!("The history of rollouts cannot be read: {error}.");
            Vec::new()
        })
    }

    async fn clean(&self, request: CleanRequest) -> Option<CleanReport> {
        self.mailbox.ask(|answer| Request::Clean(request, answer)).await.ok()
    }

    async fn run_job(&self, job: String, request: RunRequest) -> Option<RunResult> {
        self.mailbox.ask(|answer| Request::RunJob(job, request, answer)).await.ok()
    }

    async fn log_sources(&self, component: ComponentName) -> Option<LogSources> {
        orders::log_sources(&self.mailbox, &self.storage.data, &component).await
    }

    async fn act(
        &self,
        component: ComponentName,
        action: Action,
    ) -> Option<Result<ActionOutcome, ActionError>> {
        self.mailbox.ask(|answer| Request::Act(component, action, answer)).await.ok()
    }

    async fn forward(&self, node: NodeId, message: Vec<u8>) -> io::Result<Answers> {
        self.orders.record_forwarded(node, &message).await;
        self.health.expect_change(node);
        restarts::deliver(&self.peers, node, message).await
    }

    async fn wire(&self, node: NodeId) -> io::Result<Wire> {
        reaching::open(&self.peers, node).await
    }

    fn timeline(&self, rollout: RolloutId, skipped: usize) -> Vec<Step> {
        self.outputs.timelines.steps(rollout, skipped)
    }

    fn instances(&self, component: ComponentName, ring: Option<String>) -> BoxStream<'static, Instances> {
        self.discovery.follow(component, ring)
    }

    fn flags(&self) -> FlagList {
        self.flags.list()
    }

    async fn test_receiver(&self, name: String) -> Option<Result<(), TestError>> {
        self.outputs.notifier.test(&name).await
    }

    fn metrics(&self) -> String {
        self.outputs.metrics.render()
    }
}

/// Returns what is kept of the first status for the agent's whole life.
pub(crate) fn fallback_from(mut status: AgentStatus) -> AgentStatus {
    drop_long_lists(&mut status.node);
    status
}

/// Leaves the status of a large fleet without members and rollouts, like that of an agent which has yet to be admitted.
fn drop_long_lists(status: &mut Status) {
    if status.members.len() > SMALL_FLEET_MAX {
        status.members = Vec::new();
        status.rollouts = Vec::new();
    }
}

/// Reads the configuration again, and refuses it if a component, a job or a receiver could not work on this machine.
fn read_checked_config(path: &Path) -> Result<Box<Config>, ReloadError> {
    let config = Config::read(path)?;
    for component in &config.components {
        check_program_exists(component, &config.data)?;
        check_reload(component, &config.data)
            .map_err(|unfit| ReloadError::Component(component.name.clone(), Box::new(unfit)))?;
    }
    for job in &config.maintenance {
        maintenance::check_job(job).map_err(|error| ReloadError::Job(job.name.clone(), error))?;
    }
    for receiver in &config.notifications.receivers {
        receiver.check_machine().map_err(|error| ReloadError::Receiver(receiver.name.clone(), error))?;
    }
    Ok(Box::new(config))
}

/// Checks that the active version contains the configured program, so that a typo cannot stop a working service.
fn check_program_exists(component: &ComponentConfig, data: &Path) -> Result<(), ReloadError> {
    let active = data.join("components").join(component.name.as_str()).join("current");
    match component.run.first() {
        Some(program) if program.contains('/') && active.exists() && !active.join(program).exists() => {
            Err(ReloadError::NoProgram { component: component.name.clone(), program: program.clone() })
        }
        _ => Ok(()),
    }
}

async fn check_users_exist(config: &Config) -> Result<(), ReloadError> {
    for component in &config.components {
        if let Some(user) = RunAs::of(&component.resolve(None)) {
            user.look_up()
                .await
                .map_err(|error| ReloadError::Account(component.name.clone(), Box::new(error)))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn the_fallback_status_does_not_grow_with_a_large_fleet() {
        for (members, kept) in [(SMALL_FLEET_MAX, SMALL_FLEET_MAX), (1_000, 0)] {
            let mut status = sample::status(Vec::new());
            status.members = vec![status.members[0].clone(); members];
            drop_long_lists(&mut status);
            assert_eq!(status.members.capacity(), kept);
        }
    }
}
