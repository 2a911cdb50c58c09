//! Where clients reach a component on one machine.

use std::net::{IpAddr, SocketAddr};

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::definition::Port;
use serde::Serialize;

use super::components::Installation;
use crate::hosts::HostRow;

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
    if let Some(ip) = dialled_ip(agent, machine.node)
        && (ip.is_ipv4() || bound.is_ipv6())
    {
        return SocketAddr::new(ip, bound.port()).to_string();
    }
    match &machine.description.name {
        Some(name) => format!("{name}:{}", bound.port()),
        None => bound.to_string(),
    }
}

/// Returns an address at which another member has reached the machine. One that it has called from may be a NAT's.
fn dialled_ip(agent: &AgentStatus, node: NodeId) -> Option<IpAddr> {
    let routes = agent.health.reports.iter().flat_map(|report| &report.routes).chain(&agent.swarm.routes);
    routes.filter(|route| route.node == node && route.outbound).find_map(|route| route.ip)
}
