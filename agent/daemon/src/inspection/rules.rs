//! The part of a firewall's rules that decides whether a port can be reached.

use std::net::IpAddr;

use groundswell_release::definition::Network;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A client on the internet.
    Anyone,
    /// A member whose address is not known yet.
    NewMember,
    Member(IpAddr),
    Container(IpAddr),
}

/// Where a packet comes from.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) source: Source,
    /// A `+` at its end stands for all interfaces whose names begin so.
    pub(super) interface: String,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Packet<'a> {
    pub(super) client: &'a Client,
    pub(super) protocol: &'a str,
    pub(super) port: u16,
}

/// Whom a new rule should let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opening {
    /// The port is public, or checks its clients itself.
    ToAll,
    /// Nothing but the firewall protects the port.
    ToClient,
}

/// A rule, in the firewall's own spelling. A field without a value matches every packet.
#[derive(Clone, Debug, Default)]
pub(super) struct Rule {
    pub(super) denies: bool,
    pub(super) protocol: Option<String>,
    /// Such as `80,443`, `8000:8100` or `8000-8100`.
    pub(super) ports: Option<String>,
    pub(super) source: Option<String>,
    pub(super) interface: Option<String>,
}

impl Rule {
    pub(super) fn matches(&self, packet: Packet<'_>) -> bool {
        self.protocol.as_deref().is_none_or(|protocol| protocol == packet.protocol)
            && self.ports.as_deref().is_none_or(|ports| has_port(ports, packet.port))
            && self.interface.as_deref().is_none_or(|name| is_interface(name, &packet.client.interface))
            && self.matches_source(packet.client.source)
    }

    fn matches_source(&self, source: Source) -> bool {
        let Some(range) = &self.source else { return true };
        match source {
            Source::Member(ip) | Source::Container(ip) => has_address(range, ip),
            _ if self.denies => false,
            // Whoever has opened this very port to some addresses, such as a CDN's, knows its clients.
            Source::Anyone => self.ports.is_some(),
            Source::NewMember => self.ports.is_some() || range.contains('/'),
        }
    }
}

pub(super) fn has_address(range: &str, ip: IpAddr) -> bool {
    range.parse::<Network>().is_ok_and(|network| network.contains(ip))
}

pub(super) fn is_interface(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('+') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    }
}

fn has_port(ports: &str, port: u16) -> bool {
    ports.split(',').any(|range| {
        let (first, last) = range.split_once([':', '-']).unwrap_or((range, range));
        first.parse().is_ok_and(|first: u16| first <= port)
            && last.parse().is_ok_and(|last: u16| port <= last)
    })
}
