//! The socket between a launcher and its agent, as the agent's standard input: one line of JSON to the agent, then single
//! bytes from it.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::version::AgentVersion;
use rustix::process::{Signal, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};

use super::record::{AgentRecord, Failure, Program};

/// The agent runs, but has no contact to the fleet. The event loop sends this or [`CONNECTED`] every few
/// seconds, and twice a second while [`Launched::is_awaited`].
pub(super) const ISOLATED: u8 = b'i';
pub(super) const CONNECTED: u8 = b'c';
pub(super) const STOPPING: u8 = b's';

/// The line that the launcher sends to a new agent.
#[derive(Serialize, Deserialize)]
pub(super) struct Greeting {
    /// Which release the agent is, or `None` for the installed program.
    pub(super) program: Option<Program>,
    /// The releases of the agent that have failed on this machine.
    pub(super) failed: Vec<Failure>,
}

/// The agent's end of the socket, with what its launcher has told it.
#[derive(Debug)]
pub struct Launched {
    pub program: Option<Program>,
    pub config: PathBuf,
    socket: UnixStream,
    was_connected: AtomicBool,
    state: Mutex<LaunchState>,
}

#[derive(Debug)]
pub struct LaunchState {
    pub record: AgentRecord,
    pub failed: Vec<Failure>,
}

impl Launched {
    /// Reads the launcher's greeting, and makes this process end with the launcher. Must be called on the main thread.
    pub fn from_stdin(config: &Path, data: &Path) -> io::Result<Self> {
        // Otherwise this agent would hold the data folder against the next launcher.
        set_parent_process_death_signal(Some(Signal::KILL))?;
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        let Greeting { program, failed } = serde_json::from_str(&line)?;
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        socket.set_nonblocking(true)?;
        // Fails if the launcher died before the signal was set.
        (&socket).write_all(b" ")?;
        let state = Mutex::new(LaunchState { record: AgentRecord::read(data), failed });
        Ok(Self { program, config: config.to_owned(), socket, was_connected: false.into(), state })
    }

    /// Returns the digest of this agent's release, or `None` for the installed program.
    pub fn tree(&self) -> Option<Digest> {
        self.program.as_ref().map(|program| program.tree)
    }

    /// Tells the launcher that the agent is alive, and whether it has contact to the fleet.
    pub fn report(&self, is_connected: bool) {
        self.was_connected.fetch_or(is_connected, Ordering::Relaxed);
        self.send(if is_connected { CONNECTED } else { ISOLATED });
    }

    pub fn report_stopping(&self) {
        self.send(STOPPING);
    }

    pub fn was_connected(&self) -> bool {
        self.was_connected.load(Ordering::Relaxed)
    }

    /// Whether the next report is urgent: the agent is on trial, or has yet to reach the fleet.
    pub fn is_awaited(&self) -> bool {
        !self.was_connected() || self.state().record.trial.is_some()
    }

    /// Returns the version that must be able to take over from this agent, until this one is confirmed.
    pub fn fallback_version(&self) -> Option<AgentVersion> {
        Some(self.state().record.trial?.fallback_version)
    }

    /// Why this version does not run.
    pub fn failure_of(&self, tree: Digest) -> Option<String> {
        self.state().failed.iter().find(|failure| failure.tree == tree).map(|failure| failure.why.clone())
    }

    pub fn state(&self) -> MutexGuard<'_, LaunchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, byte: u8) {
        // A launcher that does not read has no use for it.
        let _ = (&self.socket).write(&[byte]);
    }
}
