//! Lists the ports of this machine that others must reach.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use groundswell_api::hosts::HostState;
use groundswell_api::reports::{ComponentReport, MachineReport};
use groundswell_components::admission::read_installed;
use groundswell_config::addresses::Multiaddr;
use groundswell_config::{Config, Dns};
use groundswell_release::definition::Clients;
use groundswell_running::service::tool::{self, QUICK};
use tokio::process::Command;

use super::rules::{Client, Opening, Source};

/// Each engine's bridges, with an address from the range that they have by default.
const BRIDGES: [(&str, &str, [u8; 4]); 3] = [
    ("docker", "docker0", [172, 17, 0, 2]),
    ("docker", "br-+", [172, 18, 0, 2]),
    ("podman", "podman+", [10, 88, 0, 2]),
];
/// So many linked members stand for all.
const MEMBERS_MAX: usize = 32;

pub(super) struct Need {
    /// Completes "the firewall shuts ...".
    pub(super) what: String,
    /// Each has its protocol.
    pub(super) addresses: Vec<(&'static str, SocketAddr)>,
    pub(super) clients: Vec<Client>,
    pub(super) opening: Opening,
}

/// Who may connect to this machine, and through which interface.
pub(super) struct Surroundings {
    uplink: String,
    members: Vec<Client>,
    containers: Vec<Client>,
}

impl Surroundings {
    pub(super) async fn find(report: Option<&MachineReport>) -> Self {
        let routes = report.iter().flat_map(|report| &report.routes);
        let peers: BTreeSet<IpAddr> = routes.filter_map(|route| route.ip).collect();
        let mut members = Vec::new();
        for ip in peers.into_iter().take(MEMBERS_MAX) {
            let interface = interface_of_route("get", &ip.to_string()).await;
            if interface != "lo" {
                members.push(Client { source: Source::Member(ip), interface });
            }
        }

        let mut containers = Vec::new();
        for (engine, bridge, ip) in BRIDGES {
            if tool::find(engine).is_some() {
                containers
                    .push(Client { source: Source::Container(ip.into()), interface: bridge.to_owned() });
            }
        }
        Self { uplink: interface_of_route("show", "default").await, members, containers }
    }

    fn outside(&self, source: Source) -> Vec<Client> {
        vec![Client { source, interface: self.uplink.clone() }]
    }

    pub(super) fn agent_port(&self, config: &Config) -> Need {
        let mut addresses: Vec<_> = config.listen.iter().filter_map(socket_of).collect();
        let mut clients = self.members.clone();
        if clients.is_empty() {
            // A chosen address is usually that of a private network, and not of the uplink.
            addresses.retain(|(_, address)| address.ip().is_unspecified());
            clients = self.outside(Source::NewMember);
        }
        Need {
            what: "the agent's port to other members".to_owned(),
            addresses,
            clients,
            opening: Opening::ToAll,
        }
    }

    pub(super) fn front_ports(&self, config: &Config, report: Option<&MachineReport>) -> Option<Need> {
        let front = &config.front;
        let public = |what: &str| Need {
            what: what.to_owned(),
            addresses: front.http.iter().chain(&front.https).map(|address| ("tcp", *address)).collect(),
            clients: self.outside(Source::Anyone),
            opening: Opening::ToAll,
        };
        let Some(report) = report else {
            return Some(public("HTTP or HTTPS, which an application with a `host` would need"));
        };
        let mut states: Vec<HostState> = report.hosts.iter().map(|host| host.state).collect();
        states.retain(|state| !matches!(state, HostState::NotAllowed | HostState::Conflict));
        if states.is_empty() {
            return None;
        }
        if states.iter().any(|state| *state != HostState::Backend) {
            return Some(public("the ingress's ports to clients and the certificate authority"));
        }
        Some(Need {
            what: "the port to which ingresses pass requests".to_owned(),
            addresses: front.https.iter().map(|address| ("tcp", *address)).collect(),
            clients: self.members.clone(),
            opening: Opening::ToAll,
        })
    }

    pub(super) fn name_server(&self) -> Need {
        Need {
            what: name_server_effect(),
            addresses: vec![("udp", Dns::System.address()), ("tcp", Dns::System.address())],
            clients: self.containers.clone(),
            opening: Opening::ToClient,
        }
    }

    pub(super) fn service_ports(&self, config: &Config, service: &ComponentReport) -> Vec<Need> {
        let ComponentReport { component, traits, .. } = service;
        let released =
            read_installed(component, &config.data).map(|(_, released)| released).unwrap_or_default();
        let mut applications = self.members.clone();
        if config.allows_containers() {
            applications.extend_from_slice(&self.containers);
        }

        let mut needs = Vec::new();
        for port in &traits.ports {
            let is_behind_front = traits.host_port.as_ref().is_some_and(|named| named.name == port.name);
            let (whom, clients, opening) = match released.clients.get(&port.name) {
                Some(Clients::Everyone) => ("its clients", self.outside(Source::Anyone), Opening::ToAll),
                Some(Clients::Only(policy)) if policy.applications.is_empty() && !policy.environment => {
                    continue;
                }
                Some(Clients::Only(_)) => {
                    ("the applications in its `from`", applications.clone(), Opening::ToAll)
                }
                Some(Clients::ByDefault) | None if is_behind_front => continue,
                Some(Clients::ByDefault) => ("its environment", applications.clone(), Opening::ToAll),
                None => ("other applications", applications.clone(), Opening::ToClient),
            };
            let what = format!("port {} of {component} to {whom}", port.address.port());
            needs.push(Need { what, addresses: vec![("tcp", port.address)], clients, opening });
        }
        needs
    }
}

pub(super) fn name_server_effect() -> String {
    format!(
        "port 53 of {} to containers, so their DNS lookups wait for a timeout, and miss the fleet's names",
        Dns::SYSTEM_IP
    )
}

/// Asks the routing table, and sends nothing. Without a route the name is empty.
async fn interface_of_route(verb: &str, target: &str) -> String {
    let route =
        tool::output(Command::new("ip").args(["route", verb, target]), QUICK).await.unwrap_or_default();
    route.split_whitespace().skip_while(|word| *word != "dev").nth(1).unwrap_or_default().to_owned()
}

fn socket_of(address: &Multiaddr) -> Option<(&'static str, SocketAddr)> {
    let text = address.to_string();
    let parts: Vec<&str> = text.split('/').collect();
    let [_, _, ip, protocol, port, ..] = parts[..] else { return None };
    let protocol = if protocol == "udp" { "udp" } else { "tcp" };
    Some((protocol, SocketAddr::new(ip.parse().ok()?, port.parse().ok()?)))
}
