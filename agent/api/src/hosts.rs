//! What a machine reports of the names that it fronts, or whose applications it runs.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

/// One component's claim of a name, as one machine sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReport {
    pub name: String,
    /// Such as `/api`. Empty for the whole name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    pub component: ComponentName,
    pub state: HostState,
    /// Where the machine's front listens for HTTPS, if it runs.
    #[serde(default)]
    pub https_port: Option<u16>,
    /// How many ready instances the front can choose from, its own included.
    #[serde(default)]
    pub instances: usize,
    /// When the certificate in use became valid.
    #[serde(default)]
    pub issued_unix_ms: Option<u64>,
    #[serde(default)]
    pub expires_unix_ms: Option<u64>,
    /// What is in the way, with its remedy. A name that is served has one if its renewal fails.
    #[serde(default)]
    pub last_error: Option<String>,
}

impl HostReport {
    /// Whether its certificate has less than a fifth of its lifetime left. A renewal is overdue by then.
    pub fn is_near_expiry(&self, now_unix_ms: u64) -> bool {
        let Some(issued) = self.issued_unix_ms else { return false };
        let Some(expires) = self.expires_unix_ms else { return false };
        expires.saturating_sub(now_unix_ms) < expires.saturating_sub(issued) / 5
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    /// The front has taken up the name, with a valid certificate.
    Serving,
    /// The machine is no front of the name. It takes requests from those that are.
    Backend,
    /// The front has not taken up the name yet.
    Starting,
    /// There is no certificate yet, or it has expired.
    NoCertificate,
    /// The front cannot run, for example because its port is taken.
    FrontDown,
    /// The release chooses this machine as a front, and its `agent.toml` does not allow that.
    NotAllowed,
    /// Another component has the name.
    Conflict,
    /// One that a later agent has added.
    #[serde(other)]
    Other,
}

/// The port of a definition to which a front passes requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    pub name: String,
    /// Our proxy takes its connections, and not the program.
    pub has_proxy: bool,
}

/// What a machine's front takes from the front of the member that asks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackendOffer {
    /// The key that the machine has delegated to its front, if one runs.
    pub key: Option<PublicKey>,
    /// Its HTTPS ports as they are bound, so an address may be unspecified.
    pub ports: Vec<SocketAddr>,
    /// Where the machine can be reached.
    pub addresses: Vec<IpAddr>,
    /// Whether each service is ready. One that is not still takes requests, if no other machine does.
    pub services: BTreeMap<String, bool>,
}
