//! Works out the IP addresses at which an instance is reached from this machine.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use groundswell_api::discovery::{Distance, NamedPort};
use groundswell_api::network::Route;
use groundswell_protocol::identity::NodeId;

/// Returns the IP addresses in a machine's multiaddresses, once each and without those of relays.
pub(crate) fn direct_ips(multiaddresses: &[String]) -> Vec<IpAddr> {
    let mut ips = Vec::new();
    for address in multiaddresses.iter().filter(|address| !address.contains("/p2p-circuit")) {
        // It begins like `/ip4/10.0.0.5/`.
        let Some(Ok(ip)) = address.split('/').nth(2).map(str::parse) else { continue };
        if !ips.contains(&ip) {
            ips.push(ip);
        }
    }
    ips
}

/// Returns the address from which this machine reaches its peers.
pub(super) fn own_address(routes: &[Route]) -> Option<IpAddr> {
    source_for(routes.iter().find_map(|route| route.ip)?)
}

/// Returns the address from which this machine would connect. No packet is sent.
pub(crate) fn source_for(peer: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect((peer, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Returns the address of the link with a member. One without a link is taken to share this host if all peers do.
pub(crate) fn link_address(routes: &[Route], node: &NodeId) -> Option<IpAddr> {
    if let Some(route) = routes.iter().find(|route| route.node == *node) {
        return route.ip;
    }
    let mut ips = routes.iter().filter_map(|route| route.ip);
    if ips.clone().all(|ip| ip.is_loopback()) { ips.next() } else { None }
}

/// Gives a machine's ports the addresses at which they are reached from here. `link_ip` is that of the link to it.
pub(super) fn reachable(
    ports: &[NamedPort],
    addresses: &[IpAddr],
    link_ip: Option<IpAddr>,
    distance: Distance,
) -> Vec<NamedPort> {
    let is_same_host = distance == Distance::Machine || link_ip.is_some_and(|ip| ip.is_loopback());
    let is_usable = |ip: &IpAddr| is_same_host || !ip.is_loopback();

    // The link's address is known to work, unless it is that of a NAT.
    let proven = link_ip.filter(|ip| addresses.is_empty() || addresses.contains(ip));
    let candidates: Vec<IpAddr> = proven.iter().chain(addresses).copied().filter(is_usable).collect();
    let v4 = candidates.iter().copied().find(IpAddr::is_ipv4);
    let v6 = candidates.iter().copied().find(IpAddr::is_ipv6);

    let mut reachable = Vec::new();
    for port in ports {
        let ips = match port.address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => [v4, None],
            IpAddr::V6(ip) if ip.is_unspecified() => [v4, v6],
            ip if is_usable(&ip) => [Some(ip), None],
            _ => continue,
        };
        for ip in ips.into_iter().flatten() {
            reachable.push(NamedPort {
                name: port.name.clone(),
                address: SocketAddr::new(ip, port.address.port()),
            });
        }
    }
    reachable
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_port_gets_the_addresses_at_which_it_can_be_reached() {
        let addresses = ["172.17.0.1", "10.0.0.5", "fd00::5"].map(|ip| ip.parse().unwrap());
        let found = |bound: &str, way: &str, distance| {
            let port = NamedPort { name: "http".to_owned(), address: bound.parse().unwrap() };
            let all = reachable(&[port], &addresses, way.parse().ok(), distance);
            all.iter().map(|port| port.address.to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(found("0.0.0.0:80", "10.0.0.5", Distance::Fleet), "10.0.0.5:80");
        assert_eq!(found("[::]:80", "10.0.0.5", Distance::Fleet), "10.0.0.5:80 [fd00::5]:80");
        assert_eq!(
            found("0.0.0.0:80", "192.0.2.1", Distance::Fleet),
            "172.17.0.1:80",
            "a NAT's address is not the machine's"
        );
        assert_eq!(found("10.1.1.1:80", "10.0.0.5", Distance::Fleet), "10.1.1.1:80");
        assert_eq!(found("127.0.0.1:80", "10.0.0.5", Distance::Fleet), "", "another machine's loopback");
        assert_eq!(found("127.0.0.1:80", "10.0.0.5", Distance::Machine), "127.0.0.1:80");
    }
}
