//! The supervisor's handle: what the rest of the agent holds.

use super::actor::{Actor, Command};
use super::error::ServiceError;
use super::folders::Folders;
use super::held::Held;
use super::output::{Output, OutputDirectory};
use super::process::{Launcher, Process};
use super::readiness::remove_leftovers;
use super::record::Records;
use super::serving::{Serving, digest_of};
use super::settings::{Readiness, ServiceSettings, Succession};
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

/// Commands that may wait for the actor; further callers wait for a place.
const COMMANDS_MAX: usize = 8;
/// How long a held lock is tried again: a child that an agent forked in its last moment holds a copy of it
/// until its exec.
const LOCK_PATIENCE: Duration = Duration::from_millis(300);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Owns one component's process and listening sockets.
///
/// Dropped, or left with [`Supervisor::leave`], it lets the process run on, as the agent's own death would:
/// the next supervisor of the same state directory takes it over. Only [`Supervisor::stop`] ends it.
#[derive(Debug)]
pub struct Supervisor {
    commands: mpsc::Sender<Command>,
    status: watch::Receiver<ServiceStatus>,
    addresses: Vec<SocketAddr>,
    task: JoinHandle<()>,
}

/// A switch that is through: the new version serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switched {
    /// The new process.
    pub pid: u32,
    /// From its start until it was ready.
    pub ready_after: Duration,
}

/// The grace of a service whose settings are gone: the default.
const GRACE_OF_LEFT: Duration = Duration::from_secs(10);

impl Supervisor {
    /// Takes hold of the component: its state directory, what an earlier agent left running, its sockets.
    /// Starts nothing. A process left running goes on serving: as this supervisor's own if it was started with the
    /// same settings, else until the first switch is through. If its sockets cannot be taken from it, it is ended
    /// here, with grace.
    ///
    /// # Errors
    /// Settings out of bounds, a state directory that cannot be used or is in use, an address that cannot
    /// be bound. Nothing is held then; what ran before runs on, except an orphan that stood in the way.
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
        let living: Vec<u32> = orphans.iter().map(Held::number).collect();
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

    /// Ends what an earlier agent left running in a component's state directory. Returns how many processes that were.
    ///
    /// # Errors
    /// Another agent holds the component, or the directory cannot be used.
    pub async fn end_left(name: &str, state_directory: &Path) -> Result<usize, ServiceError> {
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
                grace: GRACE_OF_LEFT,
                ready: Readiness::Settle(Duration::ZERO),
                succession: Succession::InTurn,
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
    /// A later switch or stop overtakes one that still waits for its process: a revert waits for nobody.
    ///
    /// # Errors
    /// The new process could not be started, ended early, was not ready in time, or was overtaken. It is
    /// gone then, and the version that served before serves on.
    pub async fn switch_to(&self, slot: &Path) -> Result<Switched, ServiceError> {
        let slot = absolute(slot)?;
        self.ask(|reply| Command::Switch { slot, reply }).await
    }

    /// Runs the version in `slot` from now on, and starts it again until it runs: for going back to a version, and for
    /// going on with one after the agent's own start. If it serves already nothing happens.
    ///
    /// # Errors
    /// The outcome of one start: it failed, and is tried again after a pause that grows. Asked meanwhile, this waits
    /// for the next try. What served before serves until the version is ready.
    pub async fn keep(&self, slot: &Path) -> Result<Switched, ServiceError> {
        let slot = absolute(slot)?;
        self.ask(|reply| Command::Keep { slot, reply }).await
    }

    async fn ask(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<Switched, ServiceError>>) -> Command,
    ) -> Result<Switched, ServiceError> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.map_err(|_| ServiceError::Closed)?;
        answer.await.map_err(|_| ServiceError::Closed)?
    }

    /// Ends every process of the component and returns when they are gone: after the grace and a few
    /// seconds at most. The sockets stay: connections wait in their queues until a later switch, or are
    /// refused once the supervisor is dropped.
    pub async fn stop(&self) {
        let (reply, answer) = oneshot::channel();
        if self.commands.send(Command::Stop { reply }).await.is_ok() {
            let _ = answer.await;
        }
    }

    /// Lets go of the component without ending its process, for an agent that is about to be replaced.
    pub async fn leave(self) {
        drop(self.commands);
        // An error would be a panic of the task, which has let go all the same.
        let _ = self.task.await;
    }

    /// The process's state, and a way to be told of changes.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<ServiceStatus> {
        self.status.clone()
    }
}

/// The process that served when an earlier agent ended, if it runs as it would be started now.
fn adopt(settings: &ServiceSettings, orphans: &mut Vec<Held>) -> Option<Process> {
    let serving = Serving::read(&settings.state_directory)?;
    let index = orphans.iter().position(|orphan| orphan.keeps(&serving))?;
    if serving.settings != digest_of(settings) {
        return None;
    }
    let output = Output::reopen(&serving.output).ok()?;
    let process = Process::adopt(orphans.swap_remove(index), serving.slot, output);
    tracing::info!(component = settings.name, pid = process.pid(), "a service that runs was taken over");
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
    let deadline = Instant::now() + LOCK_PATIENCE;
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
