//! The agent's own [`Runner`], for machines without systemd. Each process runs under a keeper that outlives the agent.
//!
//! - **All descendants of a process exit with it**, even those that left its group or session.
//! - **No unrelated process is signalled.** Signals go through pidfds, and an earlier agent's processes are identified
//!   by pid, start time and boot id.
//! - **A service survives the agent.** Its keeper writes its output, and the next agent duplicates the keeper's
//!   sockets. If the kernel refuses that, the service is stopped gracefully and started again.

mod child;
mod instance;
mod record;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::child::{Launcher, Process, ProcessExit};
use self::record::InstanceRecord;
use super::handle::ProcessHandle;
use super::output::{Origin, Output, OutputDirectory};
use super::port_owner::find_owner;
use super::readiness::remove_leftovers;
use super::record::Records;
use super::runner::{CommandFailure, Instance, InstanceState, Program, Runner, Socket, SocketSpec};
use super::{ServiceError, binding};

/// The grace period of a process whose settings are not known.
const ORPHAN_GRACE: Duration = Duration::from_secs(10);
/// How long to retry an address in use. Its holder may have just died.
const BIND_TIMEOUT: Duration = Duration::from_millis(300);
const BIND_PAUSE: Duration = Duration::from_millis(20);

/// Runs one component's programs under keepers.
#[derive(Debug)]
pub struct ProcessRunner {
    launcher: Arc<Launcher>,
    /// Processes of earlier agents that were not adopted.
    orphans: Mutex<Vec<ProcessHandle>>,
}

impl ProcessRunner {
    /// Opens the component's folder, and finds the keepers that earlier agents have left running. `shim` is the `swell`
    /// binary. Needs a tokio runtime.
    pub fn open(component: &str, data: &Path, shim: &Path) -> Result<Self, ServiceError> {
        Self::open_in(data.join("services").join(component), component, shim)
    }

    /// Like [`Self::open`], but keeps its records and output in `directory`.
    pub fn open_in(directory: PathBuf, component: &str, shim: &Path) -> Result<Self, ServiceError> {
        let open = || {
            std::fs::create_dir_all(&directory)?;
            // Paths given to a process must not depend on its working directory.
            let directory = directory.canonicalize()?;
            let records = Records::open(&directory)?;
            let outputs = OutputDirectory::open(&directory)?;
            let orphans = records.living()?;
            let living: Vec<u32> = orphans.iter().map(ProcessHandle::pid).collect();
            remove_leftovers(&directory, &living)?;
            InstanceRecord::remove_stale(&directory, &living);
            let launcher = Launcher {
                component: component.to_owned(),
                directory,
                shim: shim.to_owned(),
                records,
                outputs,
            };
            Ok(Self { launcher: Arc::new(launcher), orphans: Mutex::new(orphans) })
        };
        open().map_err(|source| ServiceError::StateDirectory { path: directory, source })
    }

    /// Whether a process of an earlier agent may be what listens on the port.
    pub(super) fn orphan_may_hold(&self, port: u16) -> bool {
        let orphans = self.orphans();
        !orphans.is_empty()
            && find_owner(port).is_none_or(|owner| orphans.iter().any(|orphan| orphan.includes(owner)))
    }

    /// Stops all orphans, and returns their number. They get the longer of `grace` and [`ORPHAN_GRACE`], so that an
    /// upgrade of the agent does not cut a configured grace period short.
    pub(super) async fn stop_orphans(&self, grace: Duration) -> usize {
        let orphans = std::mem::take(&mut *self.orphans());
        join_all(orphans.iter().map(|orphan| orphan.terminate(grace.max(ORPHAN_GRACE)))).await.len()
    }

    fn orphans(&self) -> MutexGuard<'_, Vec<ProcessHandle>> {
        self.orphans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn socket_of_orphans(&self, is_wanted: impl FnMut(&TcpListener) -> bool) -> Option<TcpListener> {
        self.orphans().iter().flat_map(ProcessHandle::listening_sockets).find(is_wanted)
    }

    /// Opens a listening socket. Takes over an orphan's socket where the kernel allows, and otherwise stops the orphan
    /// that blocks the address.
    async fn listen(&self, spec: &SocketSpec) -> Result<TcpListener, ServiceError> {
        let is_wanted =
            |listener: &TcpListener| !spec.joins && listener.local_addr().ok() == Some(spec.address);
        if let Some(inherited) = self.socket_of_orphans(is_wanted) {
            return Ok(inherited);
        }
        let mut deadline = Instant::now() + BIND_TIMEOUT;
        loop {
            match binding::listen(spec) {
                Err(ServiceError::AddressInUse { .. }) if self.orphan_may_hold(spec.address.port()) => {
                    tracing::info!(
                        "Stopping a service of an earlier agent: its socket cannot be taken over."
                    );
                    self.remove_orphans().await;
                    deadline = Instant::now() + BIND_TIMEOUT;
                }
                Err(ServiceError::AddressInUse { .. }) if Instant::now() < deadline => {
                    sleep(BIND_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }
}

/// The inode, which tells two sockets on one address apart.
fn socket_id(listener: &TcpListener) -> String {
    rustix::fs::fstat(listener).map(|found| found.st_ino.to_string()).unwrap_or_default()
}

impl Runner for ProcessRunner {
    fn open_socket(&self, spec: SocketSpec) -> BoxFuture<'_, Result<Socket, ServiceError>> {
        Box::pin(async move {
            let listener = self.listen(&spec).await?;
            Ok(Socket { id: socket_id(&listener), spec, listener })
        })
    }

    fn adopt_socket(&self, id: String, spec: SocketSpec) -> BoxFuture<'_, Option<Socket>> {
        Box::pin(async move {
            let listener = self.socket_of_orphans(|listener| socket_id(listener) == id)?;
            Some(Socket { id, spec, listener })
        })
    }

    fn close_socket(&self, socket: Arc<Socket>) -> BoxFuture<'_, ()> {
        // Ends the listening even if a copy of the descriptor is still open. It fails only if that has ended already.
        Box::pin(async move {
            let _ = rustix::net::shutdown(&socket.listener, rustix::net::Shutdown::Both);
        })
    }

    fn start(
        &self,
        program: Program,
        sockets: Vec<Arc<Socket>>,
    ) -> BoxFuture<'_, Result<Instance, ServiceError>> {
        Box::pin(async move {
            let process = self.launcher.start(&program, &sockets, Origin::FirstRun)?;
            let InstanceRecord { keeper, started_ticks, .. } = process.record();
            let id = format!("{keeper}-{started_ticks}");
            Ok(instance::spawn(
                id,
                Arc::clone(&self.launcher),
                program,
                sockets,
                process,
                InstanceState::Starting,
            ))
        })
    }

    fn adopt(
        &self,
        id: String,
        program: Program,
        sockets: Vec<Arc<Socket>>,
    ) -> BoxFuture<'_, Option<Instance>> {
        Box::pin(async move {
            let record = InstanceRecord::read(&self.launcher.directory, &id)?;
            let mut orphans = self.orphans();
            let index = orphans.iter().position(|orphan| {
                (orphan.pid(), orphan.started_ticks()) == (record.keeper, record.started_ticks)
            })?;
            let output: Output = self.launcher.outputs.reopen(&record.output).ok()?;
            let process = Process::adopt(orphans.swap_remove(index), output);
            Some(instance::spawn(
                id,
                Arc::clone(&self.launcher),
                program,
                sockets,
                process,
                InstanceState::Running,
            ))
        })
    }

    fn remove_orphans(&self) -> BoxFuture<'_, usize> {
        Box::pin(self.stop_orphans(ORPHAN_GRACE))
    }

    fn run_until(
        &self,
        name: &str,
        program: Program,
        timeout: Duration,
        stop: CancellationToken,
    ) -> BoxFuture<'_, Result<(), CommandFailure>> {
        let program = super::image::on_machine(program);
        let origin = Origin::Command(name.to_owned());
        Box::pin(async move {
            let process = self
                .launcher
                .start(&program, &[], origin)
                .map_err(|error| CommandFailure::without_code(error.to_string()))?;
            let cut_short = tokio::select! {
                biased;
                () = process.exited() => None,
                () = stop.cancelled() => Some(CommandFailure::STOPPED.to_owned()),
                () = sleep(timeout) => Some(format!("it did not finish within {timeout:?}")),
            };
            if let Some(exit) = cut_short {
                let last_lines = process.terminate(program.grace).await.last_lines;
                return Err(CommandFailure { exit, code: None, last_lines });
            }
            let ProcessExit { exit, code, last_lines, .. } = process.reap().await;
            if code == Some(0) { Ok(()) } else { Err(CommandFailure { exit, code, last_lines }) }
        })
    }
}
