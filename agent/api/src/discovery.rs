//! Where a component's ready instances are: what members tell each other, and what a lookup answers.

use std::net::{IpAddr, SocketAddr};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

/// The answer to `GET /v1/instances/COMPONENT`. With `?watch` a line of it follows each change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instances {
    /// The ready instances, the nearest first.
    pub instances: Vec<Instance>,
}

/// A component on one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub node: NodeId,
    /// Its name, or else the beginning of `node`.
    pub machine: String,
    pub zone: String,
    pub ring: String,
    pub distance: Distance,
    pub version: String,
    /// Its ports, in the order of its definition. A port has up to one address of each IP version.
    pub ports: Vec<NamedPort>,
}

/// What an instance shares with the machine that asks, the nearest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Distance {
    Machine,
    Zone,
    Fleet,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPort {
    pub name: String,
    pub address: SocketAddr,
}

/// What a machine serves of the components that it was asked about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// Where the machine can be reached. Empty if `components` is.
    pub addresses: Vec<IpAddr>,
    pub components: Vec<ServedComponent>,
    /// The environment whose programs these are. It lags behind the member list while the machine moves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedComponent {
    pub component: ComponentName,
    pub version: String,
    /// Its ports as they are bound, so an address may be unspecified.
    pub ports: Vec<NamedPort>,
    /// It is about to stop, or its connections queue for the next version. It counts only if no other is ready.
    pub is_leaving: bool,
}

impl Instances {
    /// Whether there are instances, and none has a port of this name.
    pub fn lack_port(&self, name: &str) -> bool {
        let mut ports = self.instances.iter().flat_map(|instance| &instance.ports);
        !self.instances.is_empty() && !ports.any(|port| port.name.eq_ignore_ascii_case(name))
    }
}
