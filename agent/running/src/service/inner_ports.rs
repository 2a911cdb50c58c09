//! The ports that a proxy picks for its program, and how the agent learns of them.
//!
//! For each port the proxy holds an abstract Unix socket, whose name keeps other proxies away. The agent finds those
//! among the proxy's descriptors, closes the ports in its firewall, and then sends a datagram to one more socket, the
//! *gate*. The proxy waits for that before it starts the program.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self as unix, UnixDatagram};
use std::time::Duration;

use rustix::process::Pid;
use serde::{Deserialize, Serialize};

use super::identity::{identity, is_alive};
use super::port_owner::descriptor_links;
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
    sockets: Vec<UnixDatagram>,
}

impl Reservation {
    /// Picks free ports on loopback, and blocks until the agent has closed them to others.
    pub fn make(count: usize) -> io::Result<Self> {
        let random = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))?;
        let candidates = RANGE.cycle().skip(random as usize % RANGE.len()).take(RANGE.len());
        let (addresses, sockets) = candidates.filter_map(reserve).take(count).unzip();
        let mut reservation = Self { addresses, sockets };
        if reservation.addresses.len() < count {
            return Err(io::Error::other("no port from 20000 to 29999 is free"));
        }

        // Nobody can guess the name, and take it first.
        let name = unix::SocketAddr::from_abstract_name(format!("{GATE_PREFIX}{random}"))?;
        let gate = UnixDatagram::bind_addr(&name)?;
        gate.set_read_timeout(Some(AGENT_TIMEOUT))?;
        let _ = gate.recv(&mut [0]);
        reservation.sockets.push(gate);
        Ok(reservation)
    }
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
    /// It has none before it has all its ports, or if it is older than 0.5.0.
    gate: Option<String>,
}

impl InnerPorts {
    /// Returns `None` if the process has reserved nothing so far.
    pub fn of(pid: u32) -> Option<Self> {
        let pid = Pid::from_raw(pid.cast_signed())?;
        let descriptors: BTreeSet<String> = descriptor_links(pid).collect();
        let table = std::fs::read("/proc/net/unix").ok()?;
        let mut found =
            Self { ports: BTreeSet::new(), user: proc::user_of(pid)?, owner: identity(pid)?, gate: None };
        for line in String::from_utf8_lossy(&table).lines() {
            let Some((fields, name)) = line.split_once(" @") else { continue };
            let inode = fields.rsplit(' ').next().unwrap_or_default();
            if !descriptors.contains(&format!("socket:[{inode}]")) {
                continue;
            }
            if name.starts_with(GATE_PREFIX) {
                found.gate = Some(name.to_owned());
            } else if let Some(number) = name.strip_prefix(PORT_PREFIX) {
                found.ports.extend(number.parse().ok().filter(|port| RANGE.contains(port)));
            }
        }
        if found.ports.is_empty() { None } else { Some(found) }
    }

    pub fn is_complete(&self) -> bool {
        self.gate.is_some()
    }

    pub fn is_held(&self) -> bool {
        is_alive(&self.owner)
    }

    /// Lets the proxy start its program.
    pub fn open_gate(&self) -> io::Result<()> {
        let Some(gate) = &self.gate else { return Ok(()) };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to_addr(&[0], &unix::SocketAddr::from_abstract_name(gate)?).map(drop)
    }
}
