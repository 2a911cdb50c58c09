//! Connects to an agent's Unix socket, also while one agent hands over to the next.

use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::{ClientError, ClientErrorKind};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the start of a handover clients still wait for the next agent.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// Returns the path of a marker file. While it exists, one agent hands over to another, and clients wait for the socket.
pub fn switch_mark(socket: &Path) -> PathBuf {
    socket.with_added_extension("switching")
}

pub(super) async fn connect(socket: &Path) -> Result<UnixStream, ClientError> {
    loop {
        // A handover may begin or end during the attempt, so this is asked before and after.
        let was_switching = is_switching(socket);
        let attempt = timeout(CONNECT_TIMEOUT, UnixStream::connect(socket)).await;
        match attempt.map_err(|_| ClientError::timed_out(CONNECT_TIMEOUT))? {
            Ok(stream) => return Ok(stream),
            Err(_) if was_switching || is_switching(socket) => sleep(RETRY_EVERY).await,
            Err(error) => return Err(explain_failure(socket, &error)),
        }
    }
}

fn is_switching(socket: &Path) -> bool {
    let Ok(began) = switch_mark(socket).metadata().and_then(|mark| mark.modified()) else { return false };
    began.elapsed().is_ok_and(|elapsed| elapsed < SWITCH_TIMEOUT)
}

fn explain_failure(socket: &Path, error: &std::io::Error) -> ClientError {
    let is_other_file = socket.metadata().is_ok_and(|found| !found.file_type().is_socket());
    let socket = socket.display();
    match error.kind() {
        _ if is_other_file => ClientError::new(
            ClientErrorKind::NotRunning,
            "the agent cannot be reached",
            format!("{socket} is not a socket"),
            "name the file agent.sock in the agent's data directory",
        ),
        ErrorKind::NotFound => ClientError::new(
            ClientErrorKind::NotRunning,
            "no agent is running here",
            format!("there is no socket {socket}"),
            "name your fleet's directory with --dir, a socket with --socket, or a machine with --agent ssh://HOST; `swell join` or `swell agent --config agent.toml` starts an agent here",
        ),
        ErrorKind::ConnectionRefused => ClientError::new(
            ClientErrorKind::NotRunning,
            "the agent is not running",
            format!("nothing listens on {socket}"),
            "start it with `swell agent --config agent.toml`",
        ),
        ErrorKind::PermissionDenied => ClientError::new(
            ClientErrorKind::NotPermitted,
            "you may not talk to this agent",
            format!("{socket} can be opened only by the user that runs the agent"),
            "run this as that user, for instance with sudo",
        ),
        _ => ClientError::new(
            ClientErrorKind::NotRunning,
            "the agent cannot be reached",
            format!("{socket}: {error}"),
            "check the path given with --socket",
        ),
    }
}
