//! Resolves a probe's port to the local addresses to connect to.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use groundswell_api::output::WithOutput;

use crate::service::{connect_address, listening_addresses};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeEndpoint {
    /// A socket that the agent opened.
    Address(SocketAddr),
    /// A port that the service opened, on loopback or any other local address.
    Port(u16),
}

/// Why a probe got no connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreachable {
    #[error("the probe asks for the component's own socket, but it listens on none")]
    NoSocket,
    #[error("no connection to {endpoint}: {source}")]
    Refused { endpoint: ProbeEndpoint, source: io::Error },
}

impl From<Unreachable> for WithOutput {
    fn from(error: Unreachable) -> Self {
        error.to_string().into()
    }
}

/// Finds a probe's port among the component's `addresses`. Port 0 means the first of them.
pub(super) fn resolve_endpoint(port: u16, addresses: &[SocketAddr]) -> Result<ProbeEndpoint, Unreachable> {
    let known = addresses.iter().copied().find(|address| port == 0 || address.port() == port);
    match known {
        // A program that opens such a port itself may choose an address, as Node.js does with ::1.
        Some(address) if address.ip() == Ipv4Addr::UNSPECIFIED => Ok(ProbeEndpoint::Port(address.port())),
        Some(address) => Ok(ProbeEndpoint::Address(connect_address(address))),
        None if port == 0 => Err(Unreachable::NoSocket),
        None => Ok(ProbeEndpoint::Port(port)),
    }
}

impl ProbeEndpoint {
    /// Addresses to try one after the other.
    pub(super) fn candidates(self) -> impl Iterator<Item = SocketAddr> {
        let first = match self {
            Self::Address(address) => address,
            Self::Port(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        };
        // Lazy: the kernel is queried only if loopback does not answer.
        let others = std::iter::once(self).flat_map(move |endpoint| match endpoint {
            Self::Address(_) => Vec::new(),
            Self::Port(port) => listening_addresses(port),
        });
        let others = others.map(connect_address).filter(move |other| *other != first);
        std::iter::once(first).chain(others)
    }
}

impl fmt::Display for ProbeEndpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) if address.ip() == Ipv4Addr::LOCALHOST => {
                write!(formatter, "port {}", address.port())
            }
            Self::Address(address) => write!(formatter, "{address}"),
            Self::Port(port) => write!(formatter, "port {port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_resolves_to_the_address_that_listens_on_it() {
        let addresses: Vec<SocketAddr> =
            ["192.0.2.10:8080", "[::]:81", "0.0.0.0:82"].map(|text| text.parse().expect("address")).to_vec();
        let at = |text: &str| Some(ProbeEndpoint::Address(text.parse().expect("address")));
        assert_eq!(resolve_endpoint(0, &addresses).ok(), at("192.0.2.10:8080"));
        assert_eq!(resolve_endpoint(8080, &addresses).ok(), at("192.0.2.10:8080"));
        assert_eq!(resolve_endpoint(81, &addresses).ok(), at("[::1]:81"));
        assert_eq!(resolve_endpoint(82, &addresses).ok(), Some(ProbeEndpoint::Port(82)));
        assert_eq!(resolve_endpoint(83, &addresses).ok(), Some(ProbeEndpoint::Port(83)));
        assert!(resolve_endpoint(0, &[]).is_err());
    }
}
