//! Why a component's job failed.

use groundswell_protocol::node::DriverError;
use groundswell_running::service::ServiceError;
use groundswell_storage::slots::SlotError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Slots(#[from] SlotError),
    /// Something is missing on this machine, and may turn up.
    #[error("{0}")]
    Blocked(String),
    #[error("{0}")]
    Failed(String),
}

impl WorkError {
    pub(crate) fn rollout_stopped() -> Self {
        Self::Failed("the rollout was stopped".to_owned())
    }

    pub(crate) fn is_blocked(&self) -> bool {
        matches!(self, Self::Blocked(_)) || matches!(self, Self::Service(error) if error.is_local_problem())
    }

    pub(crate) fn is_shutdown(&self) -> bool {
        matches!(self, Self::Service(ServiceError::Closed))
    }

    pub(crate) fn last_lines(&self) -> &[String] {
        if let Self::Service(error) = self { error.last_lines() } else { &[] }
    }

    /// For the fleet, so without any program's output.
    pub(crate) fn to_driver_error(&self) -> DriverError {
        match self {
            Self::Service(error) => DriverError::Local(error.redacted_message()),
            Self::Slots(error) => error.to_driver_error(),
            Self::Blocked(why) | Self::Failed(why) => DriverError::Local(why.clone()),
        }
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, WorkError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|panic| WorkError::Failed(format!("BUG: work on the disk ended early: {panic}")))
}
