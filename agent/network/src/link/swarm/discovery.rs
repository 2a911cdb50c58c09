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
        let plain =
            self.discovered.iter().filter(|(_, address)| transport_of(address) != Some(Transport::WebSocket));
        let places = plain
            .filter_map(|(node, address)| Some((*node, SocketAddr::new(ip_of(address)?, port_of(address)?))));
        let places = Vec::from_iter(places.collect::<BTreeSet<_>>());
        self.meter
            .iter()
            .for_each(|meter| meter.set_nearby(places.iter().map(|(_, place)| place.ip()).collect()));
        self.channels.discovered.send_replace(places);
        self.learn_discovered();
    }

    pub(super) fn learn_discovered(&mut self) {
        for (node, address) in
            self.discovered.iter().filter(|(node, _)| self.swarm.behaviour().gate.is_member(node))
        {
            self.book.learn(*node, [address.clone()].into_iter(), AddressSource::Hint, Instant::now());
        }
        self.upkeep_soon();
    }
}

/// Without the peer id at its end. `None` for a circuit.
fn direct_part(address: &Multiaddr) -> Option<Multiaddr> {
    let mut address = address.clone();
    address.pop();
    transport_of(&address).map(|_| address)
}
