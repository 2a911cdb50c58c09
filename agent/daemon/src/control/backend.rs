//! The interface that an agent implements to serve the control API.

use async_trait::async_trait;
use axum::body::Bytes;
use futures::stream::BoxStream;
use groundswell_api::access::Wire;
use groundswell_api::calls::Answers;
use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_api::discovery::Instances;
use groundswell_api::maintenance::{RunAnswer, RunRequest};
use groundswell_api::messages::{AgentStatus, BusyRequest, EgressRequest, ReloadOutcome};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::settings::FlagList;
use groundswell_api::timeline::Step;
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_components::logs::LogSources;
use groundswell_network::transfer::TransferUnavailable;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::InputVerdict;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_reporting::notifications::TestError;
use tokio::io::AsyncRead;

use super::errors::{EgressError, ImportError, ReleaseImportError, ReloadError};
use super::events::EventStream;
use super::stored::Storage;

/// An agent, as the control API's server sees it. It is used as `dyn`, so that the routes are compiled once.
#[async_trait]
pub trait Backend: Send + Sync {
    async fn status(&self) -> AgentStatus;

    /// Returns the status, and also asks the other members for their reports.
    async fn fleet_status(&self) -> AgentStatus {
        self.status().await
    }

    /// Returns where the agent keeps its data, or `None` if it has no disk.
    fn storage(&self) -> Option<Storage> {
        None
    }

    /// Passes a fact to the node as `Input::Submitted`.
    async fn submit(&self, fact: SignedFact) -> InputVerdict;

    /// Returns the policy chain and the newest census.
    async fn trust(&self) -> Vec<SignedFact>;

    /// Returns a rollout's manifest and pinned census, or nothing if the rollout is not kept here.
    async fn release(&self, rollout: RolloutId) -> Vec<SignedFact>;

    /// Streams the buffered events numbered above `after`, then live ones.
    fn events(&self, after: u64) -> EventStream;

    /// Returns those of `digests` that the store does not have.
    async fn missing(&self, digests: Vec<Digest>) -> Vec<Digest>;

    /// Stores a blob of exactly `bytes` bytes. `body` yields at most that many, and fails if the sender disconnects
    /// early. Nothing is stored on error.
    async fn import(
        &self,
        digest: Digest,
        bytes: u64,
        body: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<(), ImportError>;

    /// Stores a batch of small blobs.
    async fn import_many(&self, blobs: Vec<(Digest, Bytes)>) -> Result<(), ImportError>;

    /// Takes the facts of an exported file. The error says why its rollouts are not done by them.
    async fn import_releases(&self, _: Vec<SignedFact>, _: Vec<RolloutId>) -> Result<(), ReleaseImportError> {
        Err(ReleaseImportError::Unsupported)
    }

    /// Puts switches on this machine off for a while.
    async fn set_busy(&self, _: BusyRequest) {}

    /// Whether this machine is a device, which passes nothing on to the fleet.
    fn is_device(&self) -> bool {
        false
    }

    /// Sets a release's budget.
    async fn set_egress(&self, _: EgressRequest) -> Result<(), EgressError> {
        Err(TransferUnavailable.into())
    }

    /// Reloads the configuration; nothing changes if it is invalid.
    async fn reload(&self) -> Result<ReloadOutcome, ReloadError> {
        Err(ReloadError::Unsupported)
    }

    /// Returns the rollout history, newest first.
    async fn rollouts(&self) -> Vec<RolloutRecord>;

    /// Returns the metrics as OpenMetrics text.
    fn metrics(&self) -> String;

    /// Steers a component, even if the caller does not wait. Like the next two, it returns `None` if nothing runs
    /// components.
    async fn act(&self, _: ComponentName, _: Action) -> Option<Result<ActionOutcome, ActionError>> {
        None
    }

    /// Removes old versions.
    async fn clean(&self, _: CleanRequest) -> Option<CleanReport> {
        None
    }

    /// Runs a maintenance job to its end, even if the caller does not wait.
    async fn run_job(&self, _name: String, _: RunRequest) -> Option<Result<RunAnswer, ActionError>> {
        None
    }

    /// Delivers a call to a node, which may be this one.
    async fn forward(&self, _: NodeId, _message: Vec<u8>) -> std::io::Result<Answers> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// Opens a wire to a node, which may be this one.
    async fn wire(&self, _: NodeId) -> std::io::Result<Wire> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    /// Returns a rollout's steps, without the first `_skip`.
    fn timeline(&self, _: RolloutId, _skip: usize) -> Vec<Step> {
        Vec::new()
    }

    /// Streams a component's ready instances now, and after each change. The stream is empty if there is no such
    /// component.
    fn instances(&self, _: ComponentName, _ring: Option<String>) -> BoxStream<'static, Instances> {
        Box::pin(futures::stream::empty())
    }

    fn flags(&self) -> FlagList {
        FlagList::default()
    }

    /// Sends a test message. Returns `None` if there is no such receiver.
    async fn test_receiver(&self, _name: String) -> Option<Result<(), TestError>> {
        None
    }

    async fn log_sources(&self, _: ComponentName) -> Option<LogSources> {
        None
    }
}
