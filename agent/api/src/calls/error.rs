//! Why a call has no answer.

use std::io;

use groundswell_protocol::identity::NodeId;

use super::message::NOT_UNDERSTOOD;
use super::permit::UNREADABLE_PERMIT;

/// A failed call. Decide by its [`kind`](Self::kind), and show people its text.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct CallError {
    kind: CallErrorKind,
    cause: io::Error,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallErrorKind {
    /// There is no link to the member.
    Unreachable,
    /// The connection broke or stalled. The request may have taken effect.
    ConnectionLost,
    /// The request's time limit has passed. It may have taken effect.
    TimedOut,
    /// The member does not understand the request or its permit, or this program does not understand the answer.
    TooOld,
    /// The member does not allow it.
    Refused,
    /// The member does not have what the request names.
    NotFound,
    /// Anything else went wrong, on either side.
    Failed,
}

impl CallError {
    pub fn kind(&self) -> CallErrorKind {
        self.kind
    }

    pub(super) fn timed_out(node: NodeId) -> Self {
        let why = format!("node {} does not answer", node.short());
        Self { kind: CallErrorKind::TimedOut, cause: io::Error::new(io::ErrorKind::TimedOut, why) }
    }
}

/// Classifies the error of a transport, or a failure that [`read_answer`](super::message::read_answer) has read.
impl From<io::Error> for CallError {
    fn from(cause: io::Error) -> Self {
        if says_too_old(&cause.to_string()) {
            return Self { kind: CallErrorKind::TooOld, cause };
        }
        let kind = match cause.kind() {
            io::ErrorKind::NotConnected => CallErrorKind::Unreachable,
            io::ErrorKind::ConnectionAborted | io::ErrorKind::TimedOut => CallErrorKind::ConnectionLost,
            io::ErrorKind::Unsupported => CallErrorKind::TooOld,
            io::ErrorKind::PermissionDenied => CallErrorKind::Refused,
            io::ErrorKind::NotFound => CallErrorKind::NotFound,
            _ => CallErrorKind::Failed,
        };
        Self { kind, cause }
    }
}

impl From<CallError> for io::Error {
    fn from(error: CallError) -> Self {
        error.cause
    }
}

/// Released agents have no field for "I cannot read this", only two fixed texts. Nothing else decodes them.
fn says_too_old(answer: &str) -> bool {
    answer.starts_with(NOT_UNDERSTOOD) || answer == UNREADABLE_PERMIT
}
