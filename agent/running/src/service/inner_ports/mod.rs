//! The ports that a proxy picks for its program, and how the agent learns of them.
//!
//! For each port the proxy holds an abstract Unix socket, whose name keeps other proxies away. It lists the ports in the
//! name of a file in memory, which the agent finds among its descriptors. The agent closes the ports in its firewall,
//! and then connects to the proxy's *gate*, which lets that start the program.
//! Without a firewall, [`loopback`] closes them to other machines.

pub mod loopback;

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self as unix, UnixDatagram, UnixListener};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::net::sockopt::{Timeout, set_socket_timeout, socket_peercred};
use rustix::process::{Pid, geteuid};
use serde::{Deserialize, Serialize};
use socket2::{Domain, SockAddr, Socket, Type};

use super::identity::{identity, is_alive};
use super::proc;

/// A container's proxy becomes this user, `nobody`.
pub const CONTAINER_PROXY_USER: u32 = 65_534;
/// These lie below the kernel's range for outgoing connections, one of which could take a port while the program starts.
const RANGE: std::ops::Range<u16> = 20_000..30_000;
const PORT_PREFIX: &str = "swell-proxy-port-";
const GATE_PREFIX: &str = "swell-proxy-gate-";
/// A service must come back from a crash even while its agent is down.
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// The proxy's side. The ports are reserved until this is dropped.
pub struct Reservation {
    pub addresses: Vec<SocketAddr>,
    _sockets: Vec<UnixDatagram>,
    _list: OwnedFd,
}

impl Reservation {
    /// Picks free ports on loopback, and blocks until the agent has closed them to others.
    pub fn make(count: usize) -> io::Result<Self> {
        let random = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))?;
        let candidates = RANGE.cycle().skip(random as usize % RANGE.len()).take(RANGE.len());
        let (addresses, sockets): (Vec<_>, _) = candidates.filter_map(reserve).take(count).unzip();
        if addresses.len() < count {
            return Err(io::Error::other("no port from 20000 to 29999 is free"));
        }

        // Nobody can guess the name, and take it first.
        let mut words = vec![format!("{GATE_PREFIX}{random}")];
        let gate = UnixListener::bind_addr(&unix::SocketAddr::from_abstract_name(&words[0])?)?;
        words.extend(addresses.iter().map(|address| address.port().to_string()));
        let list = memfd_create(words.join(" "), MemfdFlags::CLOEXEC)?;
        let _ = wait_for_agent(&gate);
        Ok(Self { addresses, _sockets: sockets, _list: list })
    }
}

fn wait_for_agent(gate: &UnixListener) -> io::Result<()> {
    let began = Instant::now();
    while let Some(left) = AGENT_TIMEOUT.checked_sub(began.elapsed()) {
        set_socket_timeout(gate, Timeout::Recv, Some(left))?;
        let (caller, _) = gate.accept()?;
        let user = socket_peercred(&caller)?.uid;
        if user.is_root() || user == geteuid() {
            break;
        }
    }
    Ok(())
}

fn reserve(port: u16) -> Option<(SocketAddr, UnixDatagram)> {
    let name = unix::SocketAddr::from_abstract_name(format!("{PORT_PREFIX}{port}")).ok()?;
    let socket = UnixDatagram::bind_addr(&name).ok()?;
    // A program may listen on all addresses.
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).ok()?;

    // The rule for another user's proxy may have outlived that.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let client = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
    // This resets the connection, so nothing of it lingers on the port.
    drop(listener);
    if client.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        return None;
    }
    Some((address, socket))
}

/// The agent's side: what one proxy has reserved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InnerPorts {
    pub ports: BTreeSet<u16>,
    pub user: u32,
    /// The proxy's identity.
    owner: String,
    gate: String,
}

impl InnerPorts {
    /// Returns `None` if the process has reserved nothing so far, or is a proxy before 0.5.0.
    pub fn of(pid: u32) -> Option<Self> {
        let pid = Pid::from_raw(pid.cast_signed())?;
        let start = format!("/memfd:{GATE_PREFIX}");
        let (_, list) = proc::descriptors(pid).find(|(_, link)| link.starts_with(&start))?;
        let mut words = list.trim_start_matches("/memfd:").split(' ');
        let gate = words.next()?.to_owned();
        let ports = words.flat_map(str::parse::<u16>).filter(|port| RANGE.contains(port)).collect();
        Some(Self { ports, user: proc::user_of(pid)?, owner: identity(pid)?, gate })
    }

    pub fn is_held(&self) -> bool {
        is_alive(&self.owner)
    }

    /// Lets the proxy start its program.
    pub fn open_gate(&self) -> io::Result<()> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
        socket.connect(&SockAddr::unix(format!("\0{}", self.gate))?)
    }
}
