//! The error type of all commands: a message, a hint and an exit code.

use std::fmt;

use groundswell_api::calls::{CallError, CallErrorKind};
use groundswell_api::client::{ClientError, ClientErrorKind};
use groundswell_release::problem::{Problem, ProblemKind};
use serde::{Deserialize, Serialize};

/// The exit codes, as `swell help` documents them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The command ran, but its result is negative.
    Bad = 1,
    /// Invalid command line.
    Usage = 2,
    /// Invalid file or signature.
    BadInput = 3,
    NotFound = 4,
    /// No agent answers.
    Unreachable = 5,
    /// Forbidden by the fleet's rules.
    Refused = 6,
    /// Disk or other local error.
    Local = 7,
    /// A rollout waits for people or for its time.
    Waiting = 8,
}

/// Why a command failed. It has left nothing half-done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    /// What was attempted.
    pub what: String,
    pub why: String,
    /// What the user can do about it.
    pub todo: String,
    pub code: Code,
}

/// An error as `--json` prints it.
#[derive(Serialize, Deserialize)]
struct ErrorLine {
    error: ErrorFields,
}

#[derive(Serialize, Deserialize)]
struct ErrorFields {
    what: String,
    why: String,
    todo: String,
    code: u8,
}

/// Returns the message, without its hint, if `line` is an error that `swell --json` has printed.
pub fn message_from_json(line: &str) -> Option<String> {
    let ErrorLine { error } = serde_json::from_str(line).ok()?;
    Some(format!("{}: {}", error.what, error.why))
}

impl CliError {
    pub fn new(code: Code, what: impl Into<String>, why: impl Into<String>, todo: impl Into<String>) -> Self {
        Self { what: what.into(), why: why.into(), todo: todo.into(), code }
    }

    /// Makes the error for a failed call to a member, with the exit code and hint that fit its kind.
    pub fn from_call(what: impl Into<String>, error: &CallError) -> Self {
        use CallErrorKind as Kind;
        let (code, todo) = match error.kind() {
            Kind::Refused => (
                Code::Refused,
                "use a key that may; if the reason is in that machine's agent.toml, change it and run `swell reload` there",
            ),
            Kind::NotFound => (Code::NotFound, "check the name, and that machine's agent.toml"),
            Kind::Unreachable | Kind::TimedOut | Kind::ConnectionLost => {
                (Code::Unreachable, "`swell status --links` shows who reaches whom")
            }
            _ => (Code::Local, "remove the cause, and run the command again"),
        };
        Self::new(code, what, error.to_string(), todo)
    }

    pub(crate) fn to_json(&self) -> String {
        let Self { what, why, todo, code } = self.clone();
        let error = ErrorFields { what, why, todo, code: code as u8 };
        serde_json::to_string(&ErrorLine { error }).expect("BUG: text must serialise to JSON")
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}: {}\n  hint: {}", self.what, self.why, self.todo)
    }
}

impl From<Problem> for CliError {
    fn from(problem: Problem) -> Self {
        let code = match problem.kind {
            ProblemKind::Usage => Code::Usage,
            ProblemKind::BadInput => Code::BadInput,
            ProblemKind::NotFound => Code::NotFound,
            ProblemKind::Refused => Code::Refused,
            ProblemKind::Local => Code::Local,
        };
        Self { what: problem.what, why: problem.why, todo: problem.todo, code }
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let code = match error.kind {
            ClientErrorKind::NotRunning | ClientErrorKind::NotPermitted | ClientErrorKind::AgentFailure => {
                Code::Unreachable
            }
            ClientErrorKind::Refused => Code::Refused,
            ClientErrorKind::BadInput => Code::BadInput,
            ClientErrorKind::NotFound => Code::NotFound,
            ClientErrorKind::ActionFailed => Code::Bad,
            ClientErrorKind::Disk => Code::Local,
        };
        Self { what: error.what, why: error.why, todo: error.todo, code }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_is_read_back_from_json() {
        let error = CliError::new(Code::Local, "cannot start", "the disk is full", "make room");
        assert_eq!(message_from_json(&error.to_json()).unwrap(), "cannot start: the disk is full");
        assert_eq!(message_from_json(r#"{"level":"warn","error":"timeout"}"#), None);
    }
}
