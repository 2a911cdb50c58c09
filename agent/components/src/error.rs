//! The error of all work on a component, and a way to run disk work that fails with it.

use std::fmt::Display;

use groundswell_api::output::{OUTPUT_ELSEWHERE, WithOutput, without_output};
use groundswell_protocol::node::DriverError;
use groundswell_running::service::ServiceError;
use groundswell_storage::slots::SlotError;

use crate::unfit::Unfit;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Slots(#[from] SlotError),
    #[error(transparent)]
    Unfit(#[from] Unfit),
    /// Something else is missing on this machine, and may turn up.
    #[error("{0}")]
    Blocked(String),
    #[error("{0}")]
    Failed(String),
    /// A model has failed its validation. Its `answers` count as a program's output.
    #[error("{}", WithOutput::new(why.clone(), answers, answers.len()))]
    BadAnswers { why: String, answers: Vec<String> },
}

impl From<std::io::Error> for WorkError {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl WorkError {
    pub(crate) fn blocked(cause: impl Display) -> Self {
        Self::Blocked(cause.to_string())
    }

    pub(crate) fn failed(cause: impl Display) -> Self {
        Self::Failed(cause.to_string())
    }

    pub(crate) fn rollout_stopped() -> Self {
        Self::Failed("the rollout was stopped".to_owned())
    }

    /// Returns whether the machine is at fault and not the release, so that a retry may succeed.
    pub(crate) fn is_blocked(&self) -> bool {
        match self {
            Self::Unfit(_) | Self::Blocked(_) => true,
            Self::Service(error) => error.is_local_problem(),
            Self::Slots(_) | Self::Failed(_) | Self::BadAnswers { .. } => false,
        }
    }

    /// Returns whether the work was cut short because the agent is ending.
    pub(crate) fn is_shutdown(&self) -> bool {
        matches!(self, Self::Service(ServiceError::Closed))
    }

    /// Returns the last output of the program that failed, if the error has it.
    pub(crate) fn last_lines(&self) -> &[String] {
        match self {
            Self::Service(error) => error.last_lines(),
            Self::BadAnswers { answers, .. } => answers,
            _ => &[],
        }
    }

    /// Returns a message that the whole fleet may read, so without any program's output.
    pub(crate) fn redacted_message(&self) -> String {
        self.to_driver_error().words().to_owned()
    }

    /// Converts it for the core, which tells the fleet, so without any program's output.
    pub(crate) fn to_driver_error(&self) -> DriverError {
        match self {
            Self::Service(error) => DriverError::Local(error.redacted_message()),
            Self::Slots(error) => error.to_driver_error(),
            Self::Unfit(unfit) => DriverError::Local(without_output(&unfit.to_string())),
            Self::Blocked(why) | Self::Failed(why) => DriverError::Local(without_output(why)),
            Self::BadAnswers { why, .. } => DriverError::Local(format!("{why}{OUTPUT_ELSEWHERE}")),
        }
    }
}

/// Runs `work` on a thread that may block. Fails only if it does not run to its end.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, WorkError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|panic| WorkError::Failed(format!("BUG: work on the disk ended early: {panic}")))
}
