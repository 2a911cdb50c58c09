//! Chooses which local addresses to advertise.
//!
//! Most are useless to other hosts: each Docker network adds a bridge with the same address everywhere. Only a few fit,
//! so addresses observed by peers come first, then those of default routes, and bridges last.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use groundswell_config::addresses::transport_of;
use libp2p::Multiaddr;

use super::memory::is_in_memory;
use super::settings::{ADDRESSES_MAX, ip_of};
use crate::courtesy::routes::{PROC_NET, default_interfaces};

const OBSERVED_MAX: usize = 16;

/// How likely an address is to be reachable, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reachability {
    Observed,
    DefaultRoute,
    Other,
    Bridge,
}

/// Local addresses at which peers have observed this node.
#[derive(Default)]
pub(super) struct ObservedAddresses(BTreeSet<IpAddr>);

impl ObservedAddresses {
    /// Returns whether `ip` was added.
    pub(super) fn add(&mut self, ip: IpAddr) -> bool {
        !ip.is_loopback() && self.0.len() < OBSERVED_MAX && self.0.insert(ip)
    }
}

/// Returns at most [`ADDRESSES_MAX`] addresses, best first. Loopback ones are used only if there is nothing else (a
/// fleet on one machine), and link-local ones never.
pub(super) fn advertised_addresses(listening: &BTreeSet<Multiaddr>, seen: &ObservedAddresses) -> Vec<String> {
    if listening.iter().all(is_in_memory) {
        return listening.iter().take(ADDRESSES_MAX).map(ToString::to_string).collect();
    }
    choose(listening, seen, &rank_interfaces())
}

/// Ranks each local address by its interface. Empty if interfaces cannot be listed.
fn rank_interfaces() -> BTreeMap<IpAddr, Reachability> {
    let defaults: Vec<String> = default_interfaces(Path::new(PROC_NET)).collect();
    let found = if_addrs::get_if_addrs().unwrap_or_default();
    let rank = |name: &String| {
        if defaults.contains(name) {
            Reachability::DefaultRoute
        } else if Path::new("/sys/class/net").join(name).join("bridge").exists() {
            Reachability::Bridge
        } else {
            Reachability::Other
        }
    };
    found.iter().map(|interface| (interface.ip(), rank(&interface.name))).collect()
}

/// Does the work of [`advertised_addresses`], with the interfaces already ranked.
fn choose(
    listening: &BTreeSet<Multiaddr>,
    seen: &ObservedAddresses,
    interfaces: &BTreeMap<IpAddr, Reachability>,
) -> Vec<String> {
    let link_local = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let rank = |ip: &IpAddr| {
        if seen.0.contains(ip) {
            Reachability::Observed
        } else {
            interfaces.get(ip).copied().unwrap_or(Reachability::Other)
        }
    };
    let mut usable: Vec<_> = listening
        .iter()
        .filter_map(|address| Some((ip_of(address)?, transport_of(address)?, address)))
        .filter(|(ip, ..)| !link_local(ip) && !ip.is_unspecified())
        .collect();
    if usable.iter().any(|(ip, ..)| !ip.is_loopback()) {
        usable.retain(|(ip, ..)| !ip.is_loopback());
    }
    usable.sort_by_key(|(ip, transport, _)| (rank(ip), *ip, *transport));
    // All transports of the best IP, then each other IP once: another route helps more than a second transport on a
    // route that may not work.
    let best = usable.first().map(|(ip, ..)| *ip);
    let mut listed_ips = BTreeSet::new();
    let mut preferred = Vec::new();
    let mut spare = Vec::new();
    for (ip, _, address) in usable {
        let is_new_ip = listed_ips.insert(ip);
        if Some(ip) == best || is_new_ip {
            preferred.push(address);
        } else {
            spare.push(address);
        }
    }
    preferred.into_iter().chain(spare).take(ADDRESSES_MAX).map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(listening: &[&str], seen: &[&str], interfaces: &[(&str, Reachability)]) -> Vec<String> {
        let listening = listening.iter().map(|text| text.parse().unwrap()).collect();
        let seen = ObservedAddresses(seen.iter().map(|text| text.parse().unwrap()).collect());
        let interfaces = interfaces.iter().map(|(text, worth)| (text.parse().unwrap(), *worth)).collect();
        choose(&listening, &seen, &interfaces)
    }

    #[test]
    fn loopback_is_advertised_only_when_there_is_nothing_else() {
        let loopback = "/ip4/127.0.0.1/udp/1/quic-v1";
        assert_eq!(advertised(&[loopback], &[], &[]), [loopback]);
        assert_eq!(advertised(&[loopback, "/ip4/10.0.0.1/tcp/1"], &[], &[]), ["/ip4/10.0.0.1/tcp/1"]);
    }

    #[test]
    fn quic_comes_before_tcp_and_link_local_is_left_out() {
        let all = [
            "/ip4/10.0.0.1/tcp/1",
            "/ip4/10.0.0.1/udp/1/quic-v1",
            "/ip6/fe80::1/udp/1/quic-v1",
            "/ip4/10.0.0.2/tcp/1",
        ];
        let expected = ["/ip4/10.0.0.1/udp/1/quic-v1", "/ip4/10.0.0.1/tcp/1", "/ip4/10.0.0.2/tcp/1"];
        assert_eq!(advertised(&all, &[], &[]), expected);
    }

    #[test]
    fn observed_addresses_come_first_and_bridges_last() {
        let hosts = ["172.17.0.1", "172.18.0.1", "192.168.1.5", "192.168.9.5", "192.168.7.5"];
        let listening: Vec<String> = hosts
            .iter()
            .flat_map(|ip| [format!("/ip4/{ip}/udp/1/quic-v1"), format!("/ip4/{ip}/tcp/1")])
            .collect();
        let listening: Vec<&str> = listening.iter().map(String::as_str).collect();
        let interfaces = [
            ("172.17.0.1", Reachability::Bridge),
            ("172.18.0.1", Reachability::Bridge),
            ("192.168.1.5", Reachability::Other),
            ("192.168.7.5", Reachability::Other),
            ("192.168.9.5", Reachability::DefaultRoute),
        ];
        let quic = |ip: &str| format!("/ip4/{ip}/udp/1/quic-v1");
        let expected =
            [quic("192.168.9.5"), "/ip4/192.168.9.5/tcp/1".into(), quic("192.168.1.5"), quic("192.168.7.5")];
        assert_eq!(advertised(&listening, &[], &interfaces), expected);
        assert_eq!(advertised(&listening, &["192.168.7.5"], &interfaces)[0], quic("192.168.7.5"));
        assert_eq!(
            advertised(&listening[..4], &[], &interfaces).len(),
            4,
            "bridges alone are better than nothing"
        );
    }

    #[test]
    fn observed_addresses_are_bounded() {
        let mut seen = ObservedAddresses::default();
        assert!(!seen.add([127, 0, 0, 1].into()));
        assert!(seen.add([10, 0, 0, 1].into()) && !seen.add([10, 0, 0, 1].into()));
        assert_eq!((0..=255).filter(|last| seen.add([10, 1, 0, *last].into())).count(), OBSERVED_MAX - 1);
    }
}
