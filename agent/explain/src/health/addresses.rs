//! Where clients reach a component on one machine.

use std::net::{IpAddr, SocketAddr};

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::definition::Port;
use serde::Serialize;

use super::components::Installation;
use crate::hosts::HostRow;
use crate::members::member;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ServiceAddress {
    /// A URL for the ports named `http` and `https`, and `HOST:PORT` for others.
    pub text: String,
    pub is_url: bool,
    /// Only programs on the same machine reach it.
    pub is_loopback: bool,
}

impl ServiceAddress {
    pub(crate) fn of_host(host: &HostRow) -> Self {
        Self { text: host.url.clone(), is_url: true, is_loopback: false }
    }
}

/// Returns an address for each port.
pub fn of(agent: &AgentStatus, installation: &Installation<'_>) -> Vec<ServiceAddress> {
    let Some(report) = installation.report else { return Vec::new() };
    of_ports(agent, &installation.member.enrolment, &report.traits.ports)
}

pub fn of_ports(agent: &AgentStatus, machine: &Enrolment, ports: &[Port]) -> Vec<ServiceAddress> {
    let mut addresses = Vec::new();
    // A port without a number is only the way from the front to the service.
    for port in ports.iter().filter(|port| port.address.port() > 0) {
        let authority = authority(agent, machine, port.address);
        let is_url = matches!(port.name.as_str(), "http" | "https");
        let text = if is_url { format!("{}://{authority}", port.name) } else { authority };
        addresses.push(ServiceAddress { text, is_url, is_loopback: port.address.ip().is_loopback() });
    }
    addresses
}

fn authority(agent: &AgentStatus, machine: &Enrolment, bound: SocketAddr) -> String {
    if !bound.ip().is_unspecified() {
        return bound.to_string();
    }
    if let Some(ip) = linked_ip(agent, machine.node)
        && (ip.is_ipv4() || bound.is_ipv6())
    {
        return SocketAddr::new(ip, bound.port()).to_string();
    }
    match &machine.description.name {
        Some(name) => format!("{name}:{}", bound.port()),
        None => bound.to_string(),
    }
}

/// Returns an address at which another member is linked to the machine.
///
/// Which of two machines has dialled can change with every new link, so both directions count. But one that it has
/// called from may be a NAT's, unless it announces that as its own.
fn linked_ip(agent: &AgentStatus, node: NodeId) -> Option<IpAddr> {
    let announced = member(&agent.node, &node).map(|member| member.addresses.as_slice()).unwrap_or_default();
    let rank = |ip: IpAddr| announced.iter().position(|address| leads_directly_to(address, ip));

    let routes = agent.health.reports.iter().flat_map(|report| &report.routes).chain(&agent.swarm.routes);
    let mut ips = Vec::new();
    for route in routes.filter(|route| route.node == node) {
        let Some(ip) = route.ip else { continue };
        if route.outbound || rank(ip).is_some() {
            ips.push(ip);
        }
    }
    // A machine announces its best address first.
    ips.into_iter().min_by_key(|ip| (rank(*ip).unwrap_or(usize::MAX), *ip))
}

fn leads_directly_to(multiaddress: &str, ip: IpAddr) -> bool {
    !multiaddress.contains("/p2p-circuit") && multiaddress.contains(&format!("/{ip}/"))
}

#[cfg(test)]
mod tests {
    use groundswell_api::network::{Route, RouteKind};

    use super::*;
    use crate::health::sample::fleet;

    #[test]
    fn an_address_does_not_depend_on_who_has_dialled_and_is_never_that_of_a_nat() {
        let mut agent = fleet();
        agent.node.members[2].addresses = vec!["/ip4/10.0.0.2/tcp/9746".to_owned()];
        let node = agent.node.members[2].enrolment.node;
        let own = Some(IpAddr::from([10, 0, 0, 2]));
        let of_nat = Some(IpAddr::from([192, 0, 2, 1]));
        for (ip, outbound, expected) in [(own, true, own), (own, false, own), (of_nat, false, None)] {
            agent.swarm.routes = vec![Route { node, kind: RouteKind::Tcp, outbound, ip }];
            assert_eq!(linked_ip(&agent, node), expected);
        }
    }
}
