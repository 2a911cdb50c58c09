//! One machine of a loopback fleet: a directory with configuration, key and data, two ports, and an agent process.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use groundswell_api::Client;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use libp2p::identity::Keypair;
use serde::Serialize;

use super::process::AgentProcess;

/// Longest path of a Unix socket: sun_path of unix(7), with its final zero.
const SOCKET_PATH_MAX: usize = 107;

/// The longest machine name that [`check_socket_path`] allows for.
const LONGEST_NAME: &str = "stranger";

/// The subset of the agent's configuration file that a loopback fleet needs.
#[derive(Clone, Debug, Serialize)]
pub struct AgentFile {
    /// The data directory.
    pub data: PathBuf,
    /// The fleet bundle.
    pub fleet: PathBuf,
    /// Where to listen for peers.
    pub listen: Vec<String>,
    /// Peers to start from.
    pub bootstrap: Vec<String>,
    /// The control API's socket.
    pub socket: PathBuf,
    /// Bandwidth limits.
    pub transfer: TransferSection,
    pub log: LogSection,
    #[serde(rename = "component")]
    pub components: Vec<ComponentSection>,
}

/// The `[log]` section.
#[derive(Clone, Debug, Serialize)]
pub struct LogSection {
    /// A filter such as `info`.
    pub level: String,
}

/// The `[transfer]` section.
#[derive(Clone, Debug, Serialize)]
pub struct TransferSection {
    /// Upload limit, such as `200 kB/s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload: Option<String>,
    /// Download limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub download: Option<String>,
    /// Always prefer the smallest download.
    pub metered: bool,
}

/// A `[[component]]` section.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ComponentSection {
    pub name: String,
    /// Program and arguments; empty for a files-only component.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub run: Vec<String>,
    /// Addresses to serve on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listen: Vec<String>,
    /// Time between asking the process to end and killing it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_ms: Option<u64>,
    /// How the process signals readiness.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready: Option<ReadySection>,
}

/// `ready` of a component.
#[derive(Clone, Debug, Serialize)]
pub struct ReadySection {
    /// Timeout for sd_notify(3).
    pub notify_within_ms: u64,
}

/// Keeps two ports bound so that no other process takes them.
#[derive(Debug)]
struct ReservedPorts {
    _link: UdpSocket,
    _service: TcpListener,
}

/// One machine. Dropping it kills its agent and the agent's services.
#[derive(Debug)]
pub struct Machine {
    name: String,
    directory: PathBuf,
    key: KeyPair,
    link: SocketAddr,
    service: SocketAddr,
    reserved_ports: Option<ReservedPorts>,

    process: Option<AgentProcess>,
}

impl Machine {
    /// Creates the directory `parent/name`, generates a key and reserves two ports. Fails if the path is too long for a
    /// Unix socket.
    pub fn new(parent: &Path, name: &str) -> Result<Self, Problem> {
        let directory = parent.join(name);
        check_socket_path(parent)?;
        let data = directory.join("data");
        fs::create_dir_all(&data).map_err(|error| Problem::writing(&data, &error))?;
        let (key, _) = keys::read_or_make(&data.join("identity.key"))?;
        let (reserved_ports, link, service) = reserve_ports().map_err(|error| {
            Problem::local("cannot find free ports", error.to_string(), "check that loopback is up")
        })?;
        Ok(Self {
            name: name.to_owned(),
            directory,
            key,
            link,
            service,
            reserved_ports: Some(reserved_ports),

            process: None,
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn node(&self) -> NodeId {
        self.key.public()
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub fn log(&self) -> PathBuf {
        self.directory.join("agent.log")
    }

    /// The service's listen address.
    pub fn service(&self) -> SocketAddr {
        self.service
    }

    /// The multiaddr that peers dial.
    pub fn peer_address(&self) -> String {
        peer_address(&self.listen_address(), &self.key)
    }

    fn listen_address(&self) -> String {
        format!("/ip4/{}/udp/{}/quic-v1", self.link.ip(), self.link.port())
    }

    /// The control socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.join("agent.sock")
    }

    pub fn client(&self) -> Client {
        Client::new(self.socket())
    }

    /// The default configuration for this machine.
    pub fn agent_file(
        &self,
        fleet: &Path,
        bootstrap: Vec<String>,
        components: Vec<ComponentSection>,
    ) -> AgentFile {
        AgentFile {
            data: self.data(),
            fleet: fleet.to_owned(),
            listen: vec![self.listen_address()],
            bootstrap,
            socket: self.socket(),
            // These machines share CPUs. Metered mode stops them mistaking each other's load for a slow delta.
            transfer: TransferSection { upload: None, download: None, metered: true },
            log: LogSection { level: "info".to_owned() },
            components,
        }
    }

    /// Writes the agent's configuration, which takes effect at the next start.
    pub fn configure(&self, file: &AgentFile) -> Result<(), Problem> {
        let path = self.config();
        let text = toml::to_string(file).map_err(|error| {
            Problem::usage(
                "cannot write the agent's configuration",
                error.to_string(),
                "name paths that are valid UTF-8",
            )
        })?;
        fs::write(&path, text).map_err(|error| Problem::writing(&path, &error))
    }

    fn config(&self) -> PathBuf {
        self.directory.join("agent.toml")
    }

    /// Spawns the agent unless it is already running. Does not check that it stays up.
    pub fn start(&mut self, binary: &Path) -> Result<(), Problem> {
        if self.process.is_none() {
            self.reserved_ports = None;
            let process = AgentProcess::start(binary, &self.config(), &self.data(), &self.log())?;
            self.process = Some(process);
        }
        Ok(())
    }

    /// The running agent.
    pub fn process(&mut self) -> Option<&mut AgentProcess> {
        self.process.as_mut()
    }

    /// The running agent's process id.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(AgentProcess::pid)
    }

    /// Kills the agent with SIGKILL. Its services keep running.
    pub fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
    }
}

/// The multiaddr of the agent that listens on `listen` and has this key.
pub fn peer_address(listen: &str, key: &KeyPair) -> String {
    let keys = Keypair::ed25519_from_bytes(key.seed()).expect("BUG: any 32 bytes are a seed");
    format!("{listen}/p2p/{}", keys.public().to_peer_id())
}

/// Checks that control socket paths under `parent` fit the Unix socket length limit.
pub fn check_socket_path(parent: &Path) -> Result<(), Problem> {
    let length = parent.join(LONGEST_NAME).join("agent.sock").as_os_str().len();
    if length <= SOCKET_PATH_MAX {
        return Ok(());
    }
    Err(Problem::usage(
        format!("cannot use the directory {}", parent.display()),
        format!("the agents' sockets would have paths of {length} bytes, and {SOCKET_PATH_MAX} are possible"),
        "name a directory with a shorter path",
    ))
}

/// Shuts down all agents gracefully and kills any services left over.
pub fn shut_down_all(machines: &mut [Machine]) {
    for machine in &mut *machines {
        if let Some(process) = &machine.process {
            // A stopped process cannot handle SIGTERM.
            process.signal(rustix::process::Signal::CONT);
            process.signal(rustix::process::Signal::TERM);
        }
    }
    for machine in machines {
        if let Some(mut process) = machine.process.take() {
            process.wait_for_exit();
        }
        super::process::kill_services(&machine.data());
    }
}

fn reserve_ports() -> std::io::Result<(ReservedPorts, SocketAddr, SocketAddr)> {
    let link = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let service = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let link_address = link.local_addr()?;
    let service_address = service.local_addr()?;
    Ok((ReservedPorts { _link: link, _service: service }, link_address, service_address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_accepts_the_generated_configuration() {
        let dir = tempfile::tempdir().expect("directory");
        let machine = Machine::new(dir.path(), "n01").expect("machine");
        let component = ComponentSection {
            name: "web".to_owned(),
            run: vec!["./server".to_owned()],
            listen: vec![machine.service().to_string()],
            grace_ms: Some(100),
            ready: Some(ReadySection { notify_within_ms: 200 }),
        };
        let fleet = dir.path().join("it's a \"fleet\".bundle");
        let file = machine.agent_file(&fleet, vec![machine.peer_address()], vec![component]);
        machine.configure(&file).expect("written");
        let config = groundswell_config::Config::read(&machine.config()).expect("valid");
        assert_eq!((config.fleet, config.data), (fleet, machine.data()));
        assert_eq!(config.components[0].listen, [machine.service()]);
        assert_eq!(config.bootstrap[0].to_string(), machine.peer_address());
    }

    #[test]
    fn a_path_too_long_for_sockets_is_refused_before_anything_is_made() {
        let dir = tempfile::tempdir().expect("directory");
        let deep = dir.path().join("d".repeat(100));
        let problem = Machine::new(&deep, "n01").expect_err("too long");
        assert!(problem.todo.contains("shorter") && !deep.exists(), "{problem}");
    }
}
