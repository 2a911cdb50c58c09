//! What the agent and the front tell each other. A front may be older or newer than its agent.
//!
//! - **Start.** `swell front FILE` inherits any number of sockets, which `LISTEN_FDNAMES` names. One whose name begins
//!   with [`HTTPS_SOCKET`] takes TLS, and any other plain HTTP. They must be non-blocking.
//! - **Table.** `FILE` holds a [`Table`] as JSON. It has keys, so it belongs in memory, for the front's user alone. The
//!   front reads it before it accepts anything, so a restart needs no agent. The agent replaces it by renaming, and then
//!   calls [`ask`].
//! - **Relief.** Once a successor has the same sockets, [`relieve`] makes it stop accepting. It keeps its WebSockets and
//!   downloads, and the agent ends it when they are over.
//! - **End.** On SIGTERM it stops accepting, lets its clients go, and exits within [`FINISH_WITHIN`]. Nothing is lost if
//!   a successor has the same sockets. It follows the table until it exits.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use groundswell_release::definition::Network;
use serde::{Deserialize, Serialize};

use crate::control;

/// The hidden subcommand of `swell` that runs a front.
pub const FRONT_COMMAND: &str = "front";
pub const HTTP_SOCKET: &str = "http";
pub const HTTPS_SOCKET: &str = "https";
/// A runner's grace must be longer.
pub const FINISH_WITHIN: Duration = Duration::from_secs(60);
/// How long the agent lets a relieved front keep its clients.
pub const LINGER_MAX: Duration = Duration::from_secs(24 * 3_600);
/// A name with a thumbprint answers this path, followed by a token in base64url, with `TOKEN.THUMBPRINT`.
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The public Ed25519 key of a front: `KeyPair::from_seed(&table.seed).public().0`.
pub type PeerKey = [u8; 32];

/// All that a front knows. It has no `Debug`, since it holds keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// Comes back in the [`Report`].
    pub serial: u64,
    /// The secret of the key that the machine has delegated. Without one, the front talks to no other.
    pub seed: Option<[u8; 32]>,
    /// The names of which this machine is a front, in lower case.
    pub names: BTreeMap<String, Name>,
    /// The services behind those names, and those that run here for other fronts. All machines must give a service the
    /// same name, of at most 1,024 bytes.
    pub services: BTreeMap<String, Service>,
    /// Load balancers are to send new clients elsewhere. Those that come are still served.
    pub is_draining: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Name {
    /// Without one, handshakes for the name fail.
    pub certificate: Option<Certificate>,
    /// The thumbprint of the ACME account that orders for the name.
    pub thumbprint: Option<String>,
    /// TLS ends at a trusted proxy, and nobody else is served.
    pub has_load_balancer: bool,
    /// The service of each path, such as `""` or `"/api"`. The longest that matches whole segments wins.
    pub paths: BTreeMap<String, String>,
}

/// Both are PEM. Sections of the other kind are skipped, so one text may serve as both.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub chain: String,
    pub key: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    /// The host name whose share its requests and tunnels use.
    pub host: String,
    /// Its port on this machine. To stop it without loss, first have a table without it acknowledged.
    pub local: Option<SocketAddr>,
    /// Our proxy has the local port, and not the program itself.
    pub has_proxy: bool,
    /// The local port only queues connections for now, as during a restart. So it comes after the other machines.
    pub is_starting: bool,
    /// The other machines that have it ready.
    pub remote: Vec<Peer>,
    /// The fronts that may reach `local`.
    pub callers: Vec<PeerKey>,
    /// The proxies before the front whose headers are believed.
    pub trusted_proxies: Vec<Network>,
}

/// Another machine's front.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub key: PeerKey,
    /// Where its HTTPS port may be reached, the best first. A wrong one does no harm, since the key is checked.
    pub addresses: Vec<SocketAddr>,
}

/// What the agent sends with each question.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Question {
    pub(super) has_successor: bool,
}

/// A front's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The serial of the table in force.
    pub serial: u64,
    /// Why the file cannot be read. The table before it stays in force.
    pub error: Option<String>,
    /// Why a name's certificate cannot be used, for some such names. The one before it stays in force.
    pub bad_certificates: BTreeMap<String, String>,
    /// Some fronts that the last attempt has not reached, and why.
    pub unreachable: Vec<(PeerKey, String)>,
    pub connections: usize,
    /// How long ago it has left new clients to a successor. It never accepts again.
    pub relieved_for: Option<Duration>,
}

impl Report {
    /// Whether a relieved front still has clients, and time for them.
    pub fn may_linger(&self) -> bool {
        self.connections > 0 && self.relieved_for.is_some_and(|time| time < LINGER_MAX)
    }
}

/// Has the front with this pid read its file if that has changed, and returns its report. A front that answers is
/// ready.
pub async fn ask(pid: u32) -> io::Result<Report> {
    control::exchange(pid, &Question { has_successor: false }).await
}

/// Does what [`ask`] does, and has the front leave new clients to its successor.
pub async fn relieve(pid: u32) -> io::Result<Report> {
    control::exchange(pid, &Question { has_successor: true }).await
}
