//! What two members tell each other for network policies. Request and answer have the same form.

use std::collections::BTreeSet;
use std::net::IpAddr;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::NetworkPolicy;
use serde::{Deserialize, Serialize};

use super::{Call, Request};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Introduction {
    pub addresses: BTreeSet<IpAddr>,
    /// Its ports to which it admits the other machine. That one keeps its other programs from them.
    pub ports: Vec<AdmittingPort>,
    /// It can keep its own programs from a port.
    pub can_filter: bool,
    /// It passes on the packets of others, perhaps under its own address.
    pub is_router: bool,
    /// The other machine's ports for which it does so now. It is admitted to no other.
    pub filtered: BTreeSet<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmittingPort {
    pub component: ComponentName,
    pub number: u16,
    /// This is `None` for a port on all addresses.
    pub address: Option<IpAddr>,
    pub policy: NetworkPolicy,
}

impl Request for Introduction {
    type Answer = Self;

    fn to_call(&self) -> Call {
        Call::Firewall(self.clone())
    }
}
