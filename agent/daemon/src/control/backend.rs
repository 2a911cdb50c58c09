//! The interface that an agent implements to serve the control API.

use std::future::Future;

use axum::body::Bytes;
use groundswell_api::calls::Answers;
use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_api::maintenance::{RunAnswer, RunRequest};
use groundswell_api::messages::{AgentStatus, EgressRequest, ReloadOutcome};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_components::logs::LogSources;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::InputVerdict;
use groundswell_protocol::trust::names::ComponentName;
use tokio::io::AsyncRead;

use super::events::EventStream;

/// An agent, as the control API's server sees it.
pub trait Backend: Clone + Send + Sync + 'static {
    fn status(&self) -> impl Future<Output = AgentStatus> + Send;
    /// `None` if it has no disk.
    fn storage(&self) -> Option<super::stored::Storage> {
        None
    }
    /// Passes a fact to the node as `Input::Submitted`.
    fn submit(&self, fact: SignedFact) -> impl Future<Output = InputVerdict> + Send;
    /// The policy chain and the newest census.
    fn trust(&self) -> impl Future<Output = Vec<SignedFact>> + Send;
    /// A rollout's manifest and pinned census; empty if the rollout is not kept here.
    fn release(&self, rollout: RolloutId) -> impl Future<Output = Vec<SignedFact>> + Send;
    /// Buffered events numbered above `after`, then live ones.
    fn events(&self, after: u64) -> EventStream;
    /// Those of `digests` that the store does not have.
    fn missing(&self, digests: Vec<Digest>) -> impl Future<Output = Vec<Digest>> + Send;
    /// Stores a blob of exactly `bytes` bytes. `body` yields at most that many, and fails if the sender disconnects
    /// early. Nothing is stored on error.
    fn import(
        &self,
        digest: Digest,
        bytes: u64,
        body: impl AsyncRead + Send + Unpin,
    ) -> impl Future<Output = Result<(), ImportError>> + Send;
    /// Stores a batch of small blobs.
    fn import_many(
        &self,
        blobs: Vec<(Digest, Bytes)>,
    ) -> impl Future<Output = Result<(), ImportError>> + Send;
    /// Sets a release's budget.
    fn set_egress(&self, request: EgressRequest) -> impl Future<Output = Result<(), String>> + Send;
    /// Reloads the configuration; nothing changes if it is invalid.
    fn reload(&self) -> impl Future<Output = Result<ReloadOutcome, String>> + Send;
    /// The rollout history, newest first.
    fn rollouts(&self) -> impl Future<Output = Vec<RolloutRecord>> + Send;
    /// The metrics as OpenMetrics text.
    fn metrics(&self) -> String;
    /// Steers a component, even if the caller does not wait. Like the next two, `None` if nothing runs components.
    fn act(
        &self,
        _: ComponentName,
        _: Action,
    ) -> impl Future<Output = Option<Result<ActionOutcome, ActionError>>> + Send {
        async { None }
    }
    /// Removes old versions.
    fn clean(&self, _: CleanRequest) -> impl Future<Output = Option<CleanReport>> + Send {
        async { None }
    }
    /// Runs a maintenance job to its end, even if the caller does not wait.
    fn run_job(
        &self,
        _: String,
        _: RunRequest,
    ) -> impl Future<Output = Option<Result<RunAnswer, ActionError>>> + Send {
        async { None }
    }
    /// Delivers a call to a node, which may be this one.
    fn forward(&self, _: NodeId, _: Vec<u8>) -> impl Future<Output = std::io::Result<Answers>> + Send {
        async { Err(std::io::ErrorKind::Unsupported.into()) }
    }

    /// A rollout's steps, without the first so many.
    fn timeline(&self, _: RolloutId, _: usize) -> Vec<groundswell_api::timeline::Step> {
        Vec::new()
    }

    fn flags(&self) -> groundswell_api::settings::FlagList {
        groundswell_api::settings::FlagList::default()
    }

    /// Sends a test message. `None` if there is no such receiver.
    fn test_receiver(&self, _: String) -> impl Future<Output = Option<Result<(), String>>> + Send {
        async { None }
    }

    fn log_sources(&self, _: ComponentName) -> impl Future<Output = Option<LogSources>> + Send {
        async { None }
    }
}

/// Why a blob was not stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The content does not match the digest: the sender's fault.
    #[error("the content does not match its digest")]
    Mismatch,
    /// The sender stopped before the end.
    #[error("the upload ended early: {0}")]
    Incomplete(String),
    /// This machine's disk is full, or the store is at its limit.
    #[error("{0}")]
    NoSpace(String),
    /// This machine's disk failed.
    #[error("the store failed: {0}")]
    Local(String),
}
