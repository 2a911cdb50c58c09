//! Errors of the service supervisor, worded for the operator.

use std::ffi::NulError;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_api::output::{OUTPUT_ELSEWHERE, WithOutput};

/// Why a service could not be opened, started or switched.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("the service's settings are refused: {what}")]
    Settings { what: String },
    #[error("the service's state directory cannot be used: {}: {source}; check its permissions and the free space", path.display())]
    StateDirectory { path: PathBuf, source: io::Error },
    /// The configured user or group cannot be used.
    #[error("{what}")]
    Account { what: String },
    /// systemd, a container engine or the kernel refused something.
    #[error("{what}")]
    Machine { what: String },
    /// Another agent supervises this component.
    #[error("another agent holds {}: stop it first, or give this one its own state directory", path.display())]
    Supervised {
        /// The lock file.
        path: PathBuf,
    },
    #[error("the address {address} is in use by {owner}: stop it, or configure another address")]
    AddressInUse {
        address: SocketAddr,
        /// Process name and id, if known.
        owner: String,
    },
    /// The address cannot be bound for another reason.
    #[error("cannot listen on {address}: {source}")]
    Bind { address: SocketAddr, source: io::Error },
    /// The release does not contain the configured program.
    #[error("cannot run {}: {source}; the release must contain it, or `run` must name another program", program.display())]
    Program { program: PathBuf, source: io::Error },
    #[error("no process could be started for {name}: {source}")]
    Spawn { name: String, source: io::Error },
    /// The new process ended before it was ready: the release's fault.
    #[error("{name} exited before it was ready {}", describe_exit(exit, last_lines))]
    EndedEarly {
        name: String,
        /// How it ended, such as "exit status: 1".
        exit: String,
        last_lines: Vec<String>,
    },
    #[error("{name} was not ready within {within:?}: {why}")]
    NotReady { name: String, within: Duration, why: String },
    /// A hook, or the installation of a package.
    #[error("{name} failed {}", describe_exit(exit, last_lines))]
    Command { name: String, exit: String, code: Option<i32>, last_lines: Vec<String> },
    #[error("the supervisor has ended, the agent is shutting down")]
    Closed,
}

impl ServiceError {
    /// Whether the cause is this machine rather than the release.
    pub fn is_local_problem(&self) -> bool {
        match self {
            Self::StateDirectory { .. }
            | Self::Account { .. }
            | Self::Machine { .. }
            | Self::Supervised { .. }
            | Self::AddressInUse { .. }
            | Self::Bind { .. }
            | Self::Spawn { .. } => true,
            Self::Settings { .. }
            | Self::Program { .. }
            | Self::EndedEarly { .. }
            | Self::NotReady { .. }
            | Self::Command { .. }
            | Self::Closed => false,
        }
    }

    pub fn last_lines(&self) -> &[String] {
        match self {
            Self::EndedEarly { last_lines, .. } | Self::Command { last_lines, .. } => last_lines,
            _ => &[],
        }
    }

    /// The message to share with the fleet. Omits the program's output, which may contain secrets.
    pub fn redacted_message(&self) -> String {
        match self {
            Self::EndedEarly { name, exit, .. } => {
                format!("{name} exited before it was ready ({exit}){OUTPUT_ELSEWHERE}")
            }
            Self::Command { name, exit, .. } => {
                format!("{name} failed ({exit}){OUTPUT_ELSEWHERE}")
            }
            _ => self.to_string(),
        }
    }
}

pub(super) fn write_error(path: &Path, error: &io::Error) -> ServiceError {
    ServiceError::Machine {
        what: format!("cannot write {}: {error}; check its permissions and the free space", path.display()),
    }
}

/// Why a user or group cannot be found, made, used or removed.
#[derive(Debug, thiserror::Error)]
pub enum AccountError {
    #[error("this machine has no {kind} {name}: create it, or change `{kind}`")]
    Unknown { kind: &'static str, name: String },
    #[error("the {kind} {name} cannot be looked up: {source}")]
    Lookup { kind: &'static str, name: String, source: nix::Error },
    #[error("only an agent that runs as root can start programs as {user}")]
    NotRoot { user: String },
    #[error(transparent)]
    BadName(#[from] NulError),
    #[error("the user {user} cannot be made ({source}): create it, or change `user`")]
    NotMade { user: String, source: Box<AccountError> },
    #[error("there is no {tool}")]
    NoTool { tool: &'static str },
    #[error(transparent)]
    ToolNotStarted(io::Error),
    #[error("{}", stderr.lines().next().unwrap_or_default())]
    ToolFailed { stderr: String },
    #[error("there is no useradd, and adding it to /etc/passwd failed: {0}")]
    Passwd(#[source] io::Error),
}

fn describe_exit(exit: &str, last_lines: &[String]) -> WithOutput {
    match last_lines {
        [] => format!("({exit}); it printed nothing").into(),
        lines => WithOutput::new(format!("({exit})"), lines, lines.len()),
    }
}
