//! Resolves a probe's port to the local addresses to connect to.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::service::listening_addresses;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// A socket that the agent opened.
    At(SocketAddr),
    /// A port that the service opened, on loopback or any other local address.
    Port(u16),
}

/// Port 0 means the first of `addresses`.
pub(super) fn place_of(port: u16, addresses: &[SocketAddr]) -> Result<Place, String> {
    let known = addresses.iter().copied().find(|address| port == 0 || address.port() == port);
    match known {
        Some(address) => Ok(Place::At(reached_at(address))),
        None if port == 0 => {
            Err("the probe asks for the component's own socket, but it listens on none".to_owned())
        }
        None => Ok(Place::Port(port)),
    }
}

/// Maps a wildcard listen address to loopback.
pub(super) fn reached_at(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let mut reached = address;
    reached.set_ip(ip);
    reached
}

impl Place {
    /// Addresses to try one after the other.
    pub(super) fn candidates(self) -> impl Iterator<Item = SocketAddr> {
        let first = match self {
            Self::At(address) => address,
            Self::Port(port) => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        };
        // Lazy: the kernel is queried only if loopback does not answer.
        let others = std::iter::once(self).flat_map(move |place| match place {
            Self::At(_) => Vec::new(),
            Self::Port(port) => listening_addresses(port),
        });
        let others = others.map(reached_at).filter(move |other| *other != first);
        std::iter::once(first).chain(others)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(address) if address.ip() == Ipv4Addr::LOCALHOST => {
                write!(formatter, "port {}", address.port())
            }
            Self::At(address) => write!(formatter, "{address}"),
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
        let at = |text: &str| Ok(Place::At(text.parse().expect("address")));
        assert_eq!(place_of(0, &addresses), at("192.0.2.10:8080"));
        assert_eq!(place_of(8080, &addresses), at("192.0.2.10:8080"));
        assert_eq!(place_of(81, &addresses), at("[::1]:81"));
        assert_eq!(place_of(82, &addresses), at("127.0.0.1:82"));
        assert_eq!(place_of(83, &addresses), Ok(Place::Port(83)));
        assert!(place_of(0, &[]).is_err());
    }
}
