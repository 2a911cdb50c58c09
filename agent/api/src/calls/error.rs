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
    incompatibility: Option<Incompatibility>,
    /// The member that was called, unless this was converted from a plain `io::Error`.
    callee: Option<NodeId>,
    cause: io::Error,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallErrorKind {
    /// No link or tunnel leads to the member.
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

/// What was not understood in a call that failed with [`CallErrorKind::TooOld`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incompatibility {
    /// The agent takes no calls at all.
    NoCalls,
    /// One side cannot parse what the other has sent.
    Message,
    /// The member cannot decode the permit, as when it does not know the order.
    Permit,
}

impl CallError {
    pub(super) fn new(callee: NodeId, cause: io::Error) -> Self {
        Self { callee: Some(callee), ..cause.into() }
    }

    pub fn kind(&self) -> CallErrorKind {
        self.kind
    }

    pub fn incompatibility(&self) -> Option<Incompatibility> {
        self.incompatibility
    }

    /// Returns the error's text, with `name` in the place of the id of the member that was called.
    ///
    /// A released agent that cannot pass a call on says so only in a sentence that has this id in it.
    pub fn text_with_name(&self, name: &str) -> String {
        let text = self.to_string();
        match self.callee {
            Some(callee) => text.replace(&format!("node {}", callee.short()), name),
            None => text,
        }
    }

    pub(super) fn timed_out(node: NodeId) -> Self {
        let why = format!("node {} does not answer", node.short());
        Self {
            kind: CallErrorKind::TimedOut,
            ..Self::new(node, io::Error::new(io::ErrorKind::TimedOut, why))
        }
    }
}

/// Classifies the error of a transport, or a failure that [`read_answer`](super::message::read_answer) has read.
impl From<io::Error> for CallError {
    fn from(cause: io::Error) -> Self {
        let incompatibility = decode_incompatibility(&cause);
        let kind = match cause.kind() {
            _ if incompatibility.is_some() => CallErrorKind::TooOld,
            io::ErrorKind::NotConnected => CallErrorKind::Unreachable,
            io::ErrorKind::ConnectionAborted | io::ErrorKind::TimedOut => CallErrorKind::ConnectionLost,
            io::ErrorKind::PermissionDenied => CallErrorKind::Refused,
            io::ErrorKind::NotFound => CallErrorKind::NotFound,
            _ => CallErrorKind::Failed,
        };
        Self { kind, incompatibility, callee: None, cause }
    }
}

impl From<CallError> for io::Error {
    fn from(error: CallError) -> Self {
        error.cause
    }
}

/// Released agents have no field for "I cannot read this", only two fixed texts. Nothing else decodes them.
fn decode_incompatibility(cause: &io::Error) -> Option<Incompatibility> {
    let text = cause.to_string();
    if cause.kind() == io::ErrorKind::Unsupported {
        Some(Incompatibility::NoCalls)
    } else if text.starts_with(NOT_UNDERSTOOD) {
        Some(Incompatibility::Message)
    } else if text == UNREADABLE_PERMIT {
        Some(Incompatibility::Permit)
    } else {
        None
    }
}
