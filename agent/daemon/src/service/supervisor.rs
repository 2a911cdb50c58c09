//! The supervisor's public interface: locks the state directory, adopts running processes and sends commands to the
//! actor.

use super::actor::{Actor, ActorCommand};
use super::error::ServiceError;
use super::folders::Folders;
use super::handle::ProcessHandle;
use super::output::{Output, OutputDirectory};
use super::process::{Launcher, Process};
use super::readiness::remove_leftovers;
use super::record::Records;
use super::serving::{ServingRecord, settings_digest};
use super::settings::{Readiness, ServiceSettings, SwitchMode};
use super::sockets::Sockets;
use super::status::ServiceStatus;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, TryLockError};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Capacity of the command queue; further callers wait.
const COMMANDS_MAX: usize = 8;
/// How long to retry the lock: a child forked just before the previous agent exited holds it until its exec.
const LOCK_TIMEOUT: Duration = Duration::from_millis(300);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Owns one component's process and listening sockets.
///
/// Only [`Supervisor::stop`] stops the process. After a drop or [`Supervisor::detach`] it keeps running, and the next
/// supervisor of the same state directory adopts it.
#[derive(Debug)]
pub struct Supervisor {
    commands: mpsc::Sender<ActorCommand>,
    status: watch::Receiver<ServiceStatus>,
    addresses: Vec<SocketAddr>,
    task: JoinHandle<()>,
}

/// A completed switch: the new version serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switched {
    pub pid: u32,
    /// From its start until it was ready.
    pub ready_after: Duration,
}

/// The default grace period, for a service that is no longer configured.
const ORPHAN_GRACE: Duration = Duration::from_secs(10);

impl Supervisor {
    /// Locks the state directory and opens the sockets, without starting a process.
    ///
    /// An earlier agent's process is adopted if its settings match, and otherwise serves until the first switch
    /// completes. If its sockets cannot be taken over, it is stopped gracefully.
    ///
    /// # Errors
    /// Invalid settings, an unusable or locked state directory, or an address that cannot be bound. Existing processes
    /// keep running, except an orphan that blocked an address.
    pub async fn open(settings: ServiceSettings) -> Result<Self, ServiceError> {
        settings.check()?;
        let state_error =
            |source| ServiceError::StateDirectory { path: settings.state_directory.clone(), source };
        std::fs::create_dir_all(&settings.state_directory).map_err(state_error)?;
        // Paths given to the process must not depend on its working directory.
        let settings = ServiceSettings {
            state_directory: settings.state_directory.canonicalize().map_err(state_error)?,
            ..settings
        };
        let lock = lock(&settings.state_directory).await?;
        let state_error =
            |source| ServiceError::StateDirectory { path: settings.state_directory.clone(), source };
        let records = Records::open(&settings.state_directory).map_err(state_error)?;
        let outputs = OutputDirectory::open(&settings.state_directory).map_err(state_error)?;
        let orphans = records.living(&[]).map_err(state_error)?;
        let living: Vec<u32> = orphans.iter().map(ProcessHandle::pid).collect();
        remove_leftovers(&settings.state_directory, &living).map_err(state_error)?;
        let (sockets, mut orphans) = Sockets::open(&settings, &records, orphans).await?;
        let addresses = sockets.addresses().map_err(state_error)?;
        let serving = adopt(&settings, &mut orphans);
        let launcher = Launcher { settings, sockets, records, outputs };

        let (commands, inbox) = mpsc::channel(COMMANDS_MAX);
        let (actor, status) = Actor::new(launcher, serving, orphans, lock);
        let task = tokio::spawn(actor.run(inbox));
        Ok(Self { commands, status, addresses, task })
    }

    /// Stops the processes that an earlier agent left running, and returns their number. Fails if another agent
    /// supervises the component or the directory is unusable.
    pub async fn stop_orphans(name: &str, state_directory: &Path) -> Result<usize, ServiceError> {
        let state_error = |source| ServiceError::StateDirectory { path: state_directory.to_owned(), source };
        if !state_directory.join("processes").is_dir() {
            return Ok(0);
        }
        let left =
            Records::open(state_directory).and_then(|records| records.living(&[])).map_err(state_error)?;
        if !left.is_empty() {
            let settings = ServiceSettings {
                name: name.to_owned(),
                run: vec![name.to_owned()],
                listen: Vec::new(),
                environment: BTreeMap::new(),
                folders: Folders::of(state_directory, name),
                account: None,
                grace: ORPHAN_GRACE,
                ready: Readiness::Settle(Duration::ZERO),
                switch_mode: SwitchMode::InTurn,
                state_directory: state_directory.to_owned(),
                shim: ServiceSettings::own_binary(),
            };
            Self::open(settings).await?.stop().await;
        }
        Ok(left.len())
    }

    /// The addresses served on, in the order of the settings, with real ports.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Starts the version in `slot`, waits until it is ready, then retires the version before it in the
    /// background. The same slot again is a restart without a gap.
    ///
    /// A later switch or stop supersedes a pending switch, so a revert never waits.
    ///
    /// # Errors
    /// The new process failed to start, exited early, timed out or was superseded. The previous version keeps serving.
    pub async fn switch_to(&self, slot: &Path) -> Result<Switched, ServiceError> {
        let slot = absolute(slot)?;
        self.ask(|reply| ActorCommand::Switch { slot, reply }).await
    }

    /// Keeps the version in `slot` running, retrying with backoff. Used for reverts and after the agent starts. Does
    /// nothing if it is already serving.
    ///
    /// # Errors
    /// One attempt failed, and retries continue; calling again waits for the next one. The previous version serves
    /// meanwhile.
    pub async fn keep_running(&self, slot: &Path) -> Result<Switched, ServiceError> {
        let slot = absolute(slot)?;
        self.ask(|reply| ActorCommand::KeepRunning { slot, reply }).await
    }

    async fn ask(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<Switched, ServiceError>>) -> ActorCommand,
    ) -> Result<Switched, ServiceError> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.map_err(|_| ServiceError::Closed)?;
        answer.await.map_err(|_| ServiceError::Closed)?
    }

    /// Stops all of the component's processes and waits for them: at most the grace period plus a few seconds. The
    /// sockets stay bound, but refuse connections until the next switch.
    pub async fn stop(&self) {
        let (reply, answer) = oneshot::channel();
        if self.commands.send(ActorCommand::Stop { reply }).await.is_ok() {
            let _ = answer.await;
        }
    }

    /// Stops supervising and leaves the process running, for the next agent.
    pub async fn detach(self) {
        drop(self.commands);
        // If the task panicked, it has released everything anyway.
        let _ = self.task.await;
    }

    #[must_use]
    pub fn status(&self) -> watch::Receiver<ServiceStatus> {
        self.status.clone()
    }
}

/// Adopts an earlier agent's serving process if its settings are unchanged.
fn adopt(settings: &ServiceSettings, orphans: &mut Vec<ProcessHandle>) -> Option<Process> {
    let serving = ServingRecord::read(&settings.state_directory)?;
    let index = orphans.iter().position(|orphan| orphan.is_keeper_of(&serving))?;
    if serving.settings != settings_digest(settings) {
        return None;
    }
    let output = Output::reopen(&serving.output).ok()?;
    let process = Process::adopt(orphans.swap_remove(index), serving.slot, output);
    tracing::info!(component = settings.name, pid = process.pid(), "adopted a running service");
    Some(process)
}

fn absolute(slot: &Path) -> Result<PathBuf, ServiceError> {
    std::path::absolute(slot).map_err(|source| ServiceError::Program { program: slot.to_owned(), source })
}

/// Two supervisors of one component would take each other's process for an orphan.
async fn lock(state_directory: &Path) -> Result<File, ServiceError> {
    let path = state_directory.join("supervisor.lock");
    let failed = |source| ServiceError::StateDirectory { path: path.clone(), source };
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(failed)?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(source)) => return Err(failed(source)),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                return Err(ServiceError::Supervised { path });
            }
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_PAUSE).await,
        }
    }
}
