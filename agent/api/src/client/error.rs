//! Why a request to the control API has failed, and what its user can do about it.

use std::time::Duration;

use groundswell_release::problem::{Problem, ProblemKind};
use hyper::StatusCode;

use crate::messages::ErrorAnswer;

/// Why a request has failed. This determines a tool's exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientErrorKind {
    /// No agent answers on the socket.
    NotRunning,
    /// The socket belongs to another user.
    NotPermitted,
    /// The fleet's rules refuse the fact.
    Refused,
    /// Invalid request: not a fact, wrong digest, or too large.
    BadInput,
    NotFound,
    /// The agent's disk is full, or failed.
    Disk,
    /// A component could not do what was asked.
    ActionFailed,
    /// The agent timed out, failed, or sent an invalid response.
    AgentFailure,
}

/// A failed request. Unless stated otherwise, the agent's state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {why}")]
pub struct ClientError {
    pub kind: ClientErrorKind,
    pub what: String,
    pub why: String,
    /// Suggested remedy.
    pub todo: String,
}

impl ClientError {
    pub(super) fn new(kind: ClientErrorKind, what: &str, why: impl Into<String>, todo: &str) -> Self {
        Self { kind, what: what.to_owned(), why: why.into(), todo: todo.to_owned() }
    }

    pub(super) fn interrupted(error: &std::io::Error) -> Self {
        Self::new(
            ClientErrorKind::AgentFailure,
            "the agent's response was interrupted",
            error.to_string(),
            "look at the agent's log; if it was stopped meanwhile, start it and try again",
        )
    }

    pub(super) fn invalid_response(why: impl Into<String>) -> Self {
        Self::new(
            ClientErrorKind::AgentFailure,
            "the agent's response does not follow the control API",
            why,
            "use the `swell` of the agent's own version; `swell status` names it",
        )
    }

    pub(super) fn timed_out(limit: Duration) -> Self {
        Self::new(
            ClientErrorKind::AgentFailure,
            "the agent does not answer",
            format!("it accepted the connection but sent nothing for {} seconds", limit.as_secs()),
            "look at the agent's log: its disk may be stuck, or the machine overloaded",
        )
    }
}

/// Converts a response whose status is not a success.
pub(super) fn error_from_response(status: StatusCode, body: &[u8]) -> ClientError {
    let kind = match status {
        StatusCode::CONFLICT => ClientErrorKind::Refused,
        StatusCode::BAD_GATEWAY => ClientErrorKind::ActionFailed,
        StatusCode::NOT_FOUND => ClientErrorKind::NotFound,
        StatusCode::INSUFFICIENT_STORAGE => ClientErrorKind::Disk,
        status if status.is_client_error() => ClientErrorKind::BadInput,
        _ => ClientErrorKind::AgentFailure,
    };
    match serde_json::from_slice::<ErrorAnswer>(body) {
        Ok(ErrorAnswer { error }) => ClientError { kind, what: error.what, why: error.why, todo: error.todo },
        Err(_) => ClientError::invalid_response(format!("it answered {status} without saying why")),
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        let kind = match error.kind {
            ClientErrorKind::NotRunning | ClientErrorKind::NotPermitted | ClientErrorKind::AgentFailure => {
                ProblemKind::Unreachable
            }
            ClientErrorKind::Refused => ProblemKind::Refused,
            ClientErrorKind::BadInput => ProblemKind::BadInput,
            ClientErrorKind::NotFound => ProblemKind::NotFound,
            ClientErrorKind::ActionFailed => ProblemKind::Failed,
            ClientErrorKind::Disk => ProblemKind::Local,
        };
        Self::new(kind, error.what, error.why, error.todo)
    }
}
