//! Why a call has no answer.

use std::io;

use groundswell_protocol::identity::NodeId;
use groundswell_release::problem::{Problem, ProblemKind};

use super::message::StalePermit;

/// A failed call. Decide by its [`kind`](Self::kind), and show people its text.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct CallError {
    kind: CallErrorKind,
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
    /// The member does not allow it.
    Refused,
    /// The member does not have what the request names.
    NotFound,
    /// Anything else went wrong, on either side.
    Failed,
}

impl CallError {
    pub(super) fn new(callee: NodeId, cause: io::Error) -> Self {
        Self { callee: Some(callee), ..cause.into() }
    }

    /// Returns the problem for a user, with the hint that fits this kind. `what` was attempted.
    pub fn to_problem(&self, what: impl Into<String>) -> Problem {
        use CallErrorKind as Kind;
        let (kind, todo) = match self.kind {
            Kind::Refused => (
                ProblemKind::Refused,
                "use a key that may; if the reason is in that machine's agent.toml, change it and run `swell reload` there",
            ),
            Kind::NotFound => (ProblemKind::NotFound, "check the name, and that machine's agent.toml"),
            Kind::Unreachable | Kind::TimedOut | Kind::ConnectionLost => {
                (ProblemKind::Unreachable, "`swell status --links` shows who reaches whom")
            }
            Kind::Failed => (ProblemKind::Local, "remove the cause, and run the command again"),
        };
        Problem::new(kind, what, self, todo)
    }

    pub fn kind(&self) -> CallErrorKind {
        self.kind
    }

    /// Whether a restart of the member's agent would explain it. The request may have taken effect before that.
    pub fn is_interruption(&self) -> bool {
        match self.kind {
            CallErrorKind::ConnectionLost => true,
            CallErrorKind::Refused => {
                matches!(self.cause.get_ref(), Some(cause) if cause.is::<StalePermit>())
            }
            _ => false,
        }
    }

    /// Returns the error's text, with `name` in the place of the id of the member that was called.
    ///
    /// An agent that cannot pass a call on says so only in a sentence that has this id in it.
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
        let kind = match cause.kind() {
            io::ErrorKind::NotConnected => CallErrorKind::Unreachable,
            io::ErrorKind::ConnectionAborted | io::ErrorKind::TimedOut => CallErrorKind::ConnectionLost,
            io::ErrorKind::PermissionDenied => CallErrorKind::Refused,
            io::ErrorKind::NotFound => CallErrorKind::NotFound,
            _ => CallErrorKind::Failed,
        };
        Self { kind, callee: None, cause }
    }
}

impl From<CallError> for io::Error {
    fn from(error: CallError) -> Self {
        error.cause
    }
}
