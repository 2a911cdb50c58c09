//! Uses what mDNS finds in the local network: hints at members' addresses, and places to send a join request.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use groundswell_config::addresses::{Transport, node_of, transport_of};
use libp2p::{Multiaddr, mdns};

use super::super::address_book::AddressSource;
use super::super::settings::{ip_of, port_of};
use super::SwarmTask;

const DISCOVERED_MAX: usize = 1_024;

impl SwarmTask {
    /// Records the addresses that mDNS has found or lost.
    pub(super) fn on_discovery(&mut self, event: &mdns::Event) {
        let (mdns::Event::Discovered(list) | mdns::Event::Expired(list)) = event;
        for (peer, address) in list {
            let Some((node, address)) = node_of(peer).zip(direct_part(address)) else { continue };
            if matches!(event, mdns::Event::Expired(_)) {
                self.discovered.remove(&(node, address));
            } else if self.discovered.len() < DISCOVERED_MAX {
                self.discovered.insert((node, address));
            }
        }
        self.publish_discovered();
        self.learn_discovered();
    }

    /// Tells the handles where the discovered nodes listen, and the meter which hosts are local.
    fn publish_discovered(&self) {
        let mut sockets = BTreeSet::new();
        for (node, address) in &self.discovered {
            if transport_of(address) != Some(Transport::WebSocket)
                && let Some(ip) = ip_of(address)
                && let Some(port) = port_of(address)
            {
                sockets.insert((*node, SocketAddr::new(ip, port)));
            }
        }
        if let Some(meter) = &self.meter {
            meter.set_nearby(sockets.iter().map(|(_, socket)| socket.ip()).collect());
        }
        self.channels.discovered.send_replace(Vec::from_iter(sockets));
    }

    /// Adds the discovered addresses of members to the address book, as hints.
    pub(super) fn learn_discovered(&mut self) {
        for (node, address) in &self.discovered {
            if self.swarm.behaviour().gate.is_member(node) {
                self.book.learn(*node, [address.clone()].into_iter(), AddressSource::Hint, Instant::now());
            }
        }
        self.upkeep_soon();
    }
}

/// Returns the address without the peer id at its end, or `None` for a circuit.
fn direct_part(address: &Multiaddr) -> Option<Multiaddr> {
    let mut address = address.clone();
    address.pop();
    transport_of(&address).map(|_| address)
}
