//! What the firewall has found out about other members and about this machine's processes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use groundswell_api::calls::firewall::{AdmittingPort, Introduction};
use groundswell_components::tenants::Tenant;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::NetworkPolicy;
use groundswell_running::service::image::Endpoint;
use groundswell_running::service::inner_ports::InnerPorts;
use serde::{Deserialize, Serialize};

pub(super) type AllTenants = BTreeMap<ComponentName, Tenant>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Known {
    /// This machine's addresses, as it tells them to others.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// The other machines of each name in this machine's policies.
    pub(super) clients: BTreeMap<ComponentName, BTreeSet<NodeId>>,
    /// The other machines of this environment that are always on. This is `None` unless a policy admits them.
    pub(super) environment: Option<BTreeSet<NodeId>>,
    pub(super) members: BTreeMap<NodeId, Member>,
    pub(super) processes: BTreeMap<ComponentName, Processes>,
    pub(super) containers: BTreeMap<ComponentName, Vec<Endpoint>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Member {
    pub(super) name: String,
    /// This is `None` if it is in this machine's environment.
    pub(super) other_environment: Option<String>,
    pub(super) introduction: Option<Introduction>,
    /// The latest call to it has failed.
    pub(super) is_silent: bool,
    pub(super) is_linked: bool,
    /// Its ports from which the kernel here keeps other programs.
    pub(super) filtered: BTreeSet<u16>,
    /// This machine's ports that a pending call omits. The member drops its rules for them when the call arrives.
    #[serde(skip)]
    pub(super) withdrawn: BTreeSet<u16>,
    /// Its end of the latest direct link. That may be the address of a NAT.
    pub(super) link: Option<IpAddr>,
    /// For each of its addresses, the one from which this machine would connect.
    pub(super) sources: BTreeMap<IpAddr, IpAddr>,
}

/// A part of a policy that stands for other machines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RemoteClient {
    Environment,
    Application(ComponentName),
}

/// How far a call has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    NotSent,
    Unanswered,
    Answered,
}

/// One component's processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Processes {
    /// The proxies, by process id.
    pub(super) proxies: BTreeMap<u32, InnerPorts>,
    /// The main processes of its containers.
    pub(super) wrappers: BTreeSet<u32>,
    /// An existing unit chooses its user itself.
    pub(super) users: BTreeSet<u32>,
    /// The ports on loopback that reach only the new version, each with the number of the port that it stands for.
    pub(super) previews: BTreeMap<u16, u16>,
}

impl Member {
    pub(super) fn own_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.introduction.iter().flat_map(|introduction| &introduction.addresses).copied()
    }

    pub(super) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.own_addresses().chain(self.link).collect()
    }

    /// Returns the ports to which it admits this machine. One of another environment has no say in what programs here do.
    pub(super) fn ports(&self) -> &[AdmittingPort] {
        match &self.introduction {
            Some(introduction) if self.other_environment.is_none() => &introduction.ports,
            _ => &[],
        }
    }

    /// Whether it keeps its other programs from this machine's port, or has said that it cannot.
    pub(super) fn has_confirmed(&self, port: u16) -> bool {
        let Some(said) = &self.introduction else { return false };
        !said.can_filter || said.filtered.contains(&port) && !self.withdrawn.contains(&port)
    }

    /// Whether it cannot filter, and so would bring along clients that the policy does not admit.
    pub(super) fn brings_strangers(&self, policy: &NetworkPolicy) -> bool {
        let Some(said) = &self.introduction else { return false };
        !said.can_filter && (said.is_router || !policy.environment)
    }

    /// Returns the ports that it has confirmed, or is about to hear of in `latest`, but that `sent` lacks.
    pub(super) fn withdrawn_by(&self, sent: &Introduction, latest: &Introduction) -> BTreeSet<u16> {
        let mut ports: BTreeSet<u16> = latest.ports.iter().map(|port| port.number).collect();
        ports.extend(self.introduction.iter().flat_map(|said| &said.filtered));
        for port in &sent.ports {
            ports.remove(&port.number);
        }
        ports
    }

    /// An agent that is down keeps its rules, so its confirmations count again if the call was never sent.
    pub(super) fn end_call(&mut self, delivery: Delivery) {
        self.is_silent = delivery != Delivery::Answered;
        let withdrawn = std::mem::take(&mut self.withdrawn);
        if delivery != Delivery::NotSent
            && let Some(said) = &mut self.introduction
        {
            said.filtered.retain(|port| !withdrawn.contains(port));
        }
    }

    /// Returns the address from which it is seen to connect. One of its own may have gone to another machine since.
    pub(super) fn seen_at(&self) -> Option<IpAddr> {
        let link = self.link?;
        let is_own = self.own_addresses().any(|address| address == link);
        if self.is_linked || !is_own { Some(link) } else { None }
    }

    /// Whether it admits this machine to one of its ports.
    pub(super) fn is_server(&self) -> bool {
        self.introduction.as_ref().is_some_and(|introduction| !introduction.ports.is_empty())
    }
}

impl Known {
    pub(super) fn admits(&self, policy: &NetworkPolicy, node: &NodeId) -> bool {
        if policy.environment && self.environment.as_ref().is_some_and(|nodes| nodes.contains(node)) {
            return true;
        }
        policy.applications.iter().filter_map(|name| self.clients.get(name)).any(|nodes| nodes.contains(node))
    }

    /// Returns the machines that any policy of this one admits.
    pub(super) fn all_clients(&self) -> BTreeSet<NodeId> {
        self.clients.values().chain(&self.environment).flatten().copied().collect()
    }

    /// Whether a policy concerns this machine, at either end.
    pub(super) fn has_part_in_policy(&self, tenants: &AllTenants) -> bool {
        has_policy(tenants) || self.members.values().any(Member::is_server)
    }

    /// Whether every machine of this client has had the chance to confirm the port.
    pub(super) fn has_asked(&self, client: &RemoteClient, port: u16) -> bool {
        let nodes = match client {
            RemoteClient::Environment => self.environment.as_ref(),
            RemoteClient::Application(name) => self.clients.get(name),
        };
        let Some(nodes) = nodes else { return false };
        nodes.iter().all(|node| {
            self.members.get(node).is_some_and(|member| member.is_silent || member.has_confirmed(port))
        })
    }

    /// The ports and addresses of ended processes may be given to others at any time.
    pub(super) fn forget_ended(&mut self) {
        for processes in self.processes.values_mut() {
            processes.proxies.retain(|_, ports| ports.is_held());
        }
        for endpoints in self.containers.values_mut() {
            endpoints.retain(Endpoint::is_running);
        }
    }
}

pub(super) fn has_policy(tenants: &AllTenants) -> bool {
    tenants.values().flat_map(Tenant::policies).next().is_some()
}

/// Returns all names in this machine's policies.
pub(super) fn client_names(tenants: &AllTenants) -> BTreeSet<ComponentName> {
    tenants.values().flat_map(Tenant::policies).flat_map(|policy| &policy.applications).cloned().collect()
}

pub(super) fn admits_environment(tenants: &AllTenants) -> bool {
    tenants.values().flat_map(Tenant::policies).any(|policy| policy.environment)
}

/// Returns each client in this machine's policies, with a port at which other machines can reach it.
pub(super) fn remote_clients(tenants: &AllTenants) -> BTreeSet<(RemoteClient, u16)> {
    let mut clients = BTreeSet::new();
    for port in tenants.values().flat_map(Tenant::all_ports).filter(|port| !port.address.ip().is_loopback()) {
        let Some(policy) = &port.policy else { continue };
        let number = port.address.port();
        if policy.environment {
            clients.insert((RemoteClient::Environment, number));
        }
        clients
            .extend(policy.applications.iter().map(|name| (RemoteClient::Application(name.clone()), number)));
    }
    clients
}
