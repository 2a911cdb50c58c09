//! One version's running instances, and the sockets that they serve.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use groundswell_release::definition::{OpenedBy, Port, SwitchMode};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::runner::{
    Instance, InstanceCommand, InstanceState, InstanceStatus, Program, RunnerKind, Socket, SocketSpec,
};

/// How one version runs. Processes are replaced when any of it changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub program: Program,
    pub runner: RunnerKind,
    pub ports: Vec<Port>,
    pub switch_mode: SwitchMode,
    /// How long a new process must run before it counts as ready.
    pub settle: Duration,
}

impl Service {
    /// Returns the ports that the agent opens and passes to the program.
    pub(super) fn inherited_ports(&self) -> impl Iterator<Item = &Port> {
        self.ports.iter().filter(|port| port.opened_by == OpenedBy::Agent)
    }
}

/// Describes the socket for one of a service's `ports`. An IPv6 socket leaves IPv4 to another port with its number.
pub(super) fn socket_spec(port: &Port, ports: &[Port]) -> SocketSpec {
    let Port { name, address, .. } = port.clone();
    let has_own_ipv4 =
        ports.iter().any(|other| other.address.is_ipv4() && other.address.port() == address.port());
    SocketSpec { name, address, v6_only: address.is_ipv6() && has_own_ipv4, joins: false }
}

/// A socket, with the port that it was opened for.
#[derive(Clone, Debug)]
pub(super) struct OpenPort {
    pub(super) port: Port,
    pub(super) runner: RunnerKind,
    pub(super) socket: Arc<Socket>,
}

impl OpenPort {
    /// Returns the socket's address, with the real port number where the definition says 0.
    pub(super) fn address(&self) -> SocketAddr {
        self.socket.listener.local_addr().unwrap_or(self.port.address)
    }

    pub(super) fn has_address_of(&self, port: &Port) -> bool {
        self.port == *port || self.address() == port.address
    }

    /// Returns whether this socket can be reused for `port` under `runner`.
    pub(super) fn fits(&self, port: &Port, runner: RunnerKind) -> bool {
        self.runner == runner && self.port.name == port.name && self.has_address_of(port)
    }
}

impl PartialEq for OpenPort {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.socket, &other.socket)
    }
}

pub(super) fn sockets_of(ports: &[OpenPort]) -> Vec<Arc<Socket>> {
    ports.iter().map(|port| Arc::clone(&port.socket)).collect()
}

/// One version that has been started.
#[derive(Debug)]
pub(super) struct Deployment {
    pub(super) service: Service,
    pub(super) ports: Vec<OpenPort>,
    pub(super) instances: Vec<Instance>,
    /// It has been ready once.
    pub(super) was_ready: bool,
}

/// Waits until all have run for `settle`. Fails with the status of one that exits, or is waiting for a restart.
pub(super) async fn wait_until_running(
    instances: &[Instance],
    settle: Duration,
) -> Result<(), InstanceStatus> {
    try_join_all(instances.iter().map(|instance| wait_for_one(instance, settle))).await.map(drop)
}

async fn wait_for_one(instance: &Instance, settle: Duration) -> Result<(), InstanceStatus> {
    let mut status = instance.status.clone();
    let exits = status.borrow().exits;
    let is_running = |now: &InstanceStatus| now.state == InstanceState::Running && now.exits == exits;
    loop {
        let _ = status.wait_for(|now| now.state != InstanceState::Starting || now.exits > exits).await;
        let now = status.borrow().clone();
        if !is_running(&now) || status.has_changed().is_err() {
            return Err(now);
        }
        if timeout(settle, status.wait_for(|now| !is_running(now))).await.is_err() {
            return Ok(());
        }
    }
}

/// Stops the instances side by side, and waits until all have ended.
pub(super) async fn stop_instances(instances: Vec<Instance>) {
    let stopped = join_all(instances.iter().map(|instance| {
        let (done, stopped) = oneshot::channel();
        // If its task has ended, so has the wait.
        let _ = instance.commands.send(InstanceCommand::Stop(done));
        stopped
    }));
    stopped.await;
}
