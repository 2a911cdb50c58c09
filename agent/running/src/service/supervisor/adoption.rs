//! Records what runs in `running.json`, and takes it over from an earlier agent.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use groundswell_release::definition::Port;
use groundswell_storage::access::open_lock;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Supervisor;
use crate::service::deployment::{Deployment, OpenPort, Service, sockets_of};
use crate::service::runner::{Runner, RunnerKind, SocketSpec};
use crate::service::{ServiceError, image, proc};

const FILE: &str = "running.json";
/// How long to retry the lock: a child forked just before the previous agent exited holds it until its exec.
const LOCK_TIMEOUT: Duration = Duration::from_millis(300);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default, Serialize, Deserialize)]
struct RunningRecord {
    boot: String,
    sockets: Vec<SocketRecord>,
    current: Option<DeploymentRecord>,
    previous: Option<DeploymentRecord>,
    share: Option<u8>,
}

#[derive(Serialize, Deserialize)]
struct SocketRecord {
    id: String,
    spec: SocketSpec,
    port: Port,
    runner: RunnerKind,
}

#[derive(Serialize, Deserialize)]
struct DeploymentRecord {
    service: Service,
    sockets: Vec<String>,
    instances: Vec<String>,
}

impl Supervisor {
    /// Writes `running.json`, without syncing it: no process survives a power cut. A version that was never ready is
    /// left out, and so started anew.
    pub(super) fn record(&self) -> io::Result<()> {
        let socket = |open: &OpenPort| SocketRecord {
            id: open.socket.id.clone(),
            spec: open.socket.spec.clone(),
            port: open.port.clone(),
            runner: open.runner,
        };
        let deployment = |running: &Deployment| {
            running.was_ready.then(|| DeploymentRecord {
                service: running.service.clone(),
                sockets: running.ports.iter().map(|port| port.socket.id.clone()).collect(),
                instances: running.instances.iter().map(|instance| instance.id.clone()).collect(),
            })
        };
        let record = RunningRecord {
            boot: proc::boot_id()?,
            sockets: self.ports.iter().map(socket).collect(),
            current: self.current.as_ref().and_then(deployment),
            previous: self.previous.as_ref().and_then(deployment),
            share: self.share,
        };
        // Readable only by its owner, since it holds the environment.
        let mut file = tempfile::NamedTempFile::new_in(&self.directory)?;
        file.write_all(&serde_json::to_vec(&record)?)?;
        file.persist(self.directory.join(FILE))?;
        Ok(())
    }

    /// Takes over what the record names. What else an earlier agent has left is stopped or closed.
    pub(super) async fn adopt(&mut self) {
        let record = read(&self.directory);
        let record =
            record.filter(|record| proc::boot_id().is_ok_and(|boot| boot == record.boot)).unwrap_or_default();
        for SocketRecord { id, spec, port, runner } in record.sockets {
            if let Some(socket) = self.runner(runner).adopt_socket(id, spec).await {
                self.ports.push(OpenPort { port, runner, socket: Arc::new(socket) });
            }
        }

        self.previous = self.adopt_deployment(record.previous).await;
        self.current = self.adopt_deployment(record.current).await.or_else(|| self.previous.take());
        self.share = record.share;
        if self.previous.is_none() {
            self.end_shares();
        }

        self.systemd.remove_orphans().await;
        // Otherwise an orphan may be all that serves, and stays until its successor is ready.
        if self.current.is_some() {
            self.processes.remove_orphans().await;
            self.close_unused_ports().await;
        } else {
            self.close_second_sockets().await;
        }
        self.preview_ports = self.open_preview_ports().await.unwrap_or_default();
    }

    /// Adopts one version. Returns `None` if one of its sockets is gone, or all of its instances.
    async fn adopt_deployment(&self, record: Option<DeploymentRecord>) -> Option<Deployment> {
        let DeploymentRecord { service, sockets, instances: ids } = record?;
        let port = |id: &String| self.ports.iter().find(|port| port.socket.id == *id).cloned();
        let ports: Vec<OpenPort> = sockets.iter().map(port).collect::<Option<_>>()?;
        let mut instances = Vec::new();
        for id in ids {
            instances.extend(
                self.runner(service.runner).adopt(id, service.program.clone(), sockets_of(&ports)).await,
            );
        }
        (!instances.is_empty()).then_some(Deployment { service, ports, instances, was_ready: true })
    }
}

fn read(directory: &Path) -> Option<RunningRecord> {
    serde_json::from_slice(&fs::read(directory.join(FILE)).ok()?).ok()
}

/// The longest grace period of the versions that ran last.
pub(crate) fn recorded_grace(directory: &Path) -> Duration {
    let record = read(directory).unwrap_or_default();
    let running = record.current.into_iter().chain(record.previous);
    running.map(|process| image::on_machine(process.service.program).grace).max().unwrap_or_default()
}

/// Locks the component's folder until the file is dropped. Two supervisors of one component would take each other's
/// process for an orphan.
pub(super) async fn lock(state_directory: &Path) -> Result<File, ServiceError> {
    let path = state_directory.join("supervisor.lock");
    let failed = |source| ServiceError::StateDirectory { path: path.clone(), source };
    let file = open_lock(&path).map_err(failed)?;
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
