//! Why an agent does not do what the control API asks of it.

use groundswell_components::unfit::Unfit;
use groundswell_config::ConfigError;
use groundswell_config::receivers::ReceiverError;
use groundswell_network::transfer::TransferUnavailable;
use groundswell_protocol::node::Refusal;
use groundswell_protocol::transfer::egress::BudgetError;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::ServiceError;
use tokio::task::JoinError;

use crate::maintenance::JobError;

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

/// Why the releases of an exported file are not installed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseImportError {
    #[error("the fleet's rules refuse it: {}", .0.words())]
    Refused(Refusal),
    #[error("the file does not prove that it is done, or it was stopped or replaced since")]
    Unproven,
    #[error("the agent is shutting down")]
    ShuttingDown,
    #[error("this agent installs nothing")]
    Unsupported,
}

/// Why a release's budget was not set.
#[derive(Debug, thiserror::Error)]
pub enum EgressError {
    #[error(transparent)]
    Invalid(#[from] BudgetError),
    #[error(transparent)]
    Unavailable(#[from] TransferUnavailable),
}

/// Why a changed configuration was not applied. The agent goes on with the one that it has.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("component {0}: {1}; nothing was changed")]
    Component(ComponentName, #[source] Box<Unfit>),
    #[error("component {component}: the version that runs has no {program}; nothing was changed")]
    NoProgram { component: ComponentName, program: String },
    #[error("component {0}: {1}")]
    Account(ComponentName, #[source] Box<ServiceError>),
    #[error("maintenance job {0}: {1}; nothing was changed")]
    Job(String, #[source] JobError),
    #[error("receiver {0}: {1}; nothing was changed")]
    Receiver(String, #[source] ReceiverError),
    #[error("BUG: reading it ended early: {0}")]
    Panicked(#[from] JoinError),
    #[error("the agent is shutting down")]
    ShuttingDown,
    #[error("this agent has no configuration")]
    Unsupported,
}
