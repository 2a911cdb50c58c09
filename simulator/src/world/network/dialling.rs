//! How a link begins, is refused, lingers and ends.
//!
//! Both ends come up at the same moment, and know each other's version at once. They go down separately.

use groundswell_protocol::node::Input;
use groundswell_protocol::overlay::Dialled;

use super::direct::LINKS_TARGET;
use super::host::{Dial, End, LinkId};
use super::{NetworkEvent, World};

// These are the agent's, from `dialer`, `relaying` and `pings`.
const DIAL_TIMEOUT_MILLISECONDS: u64 = 9_000;
const DIRECT_FIRST_MILLISECONDS: u64 = 2_500;
pub(super) const PING_EVERY_MILLISECONDS: u64 = 20_000;
const PING_TIMEOUT_MILLISECONDS: u64 = 8_000;
/// QUIC repeats its first packet after this long, and then ever later.
const REPEAT_MILLISECONDS: u64 = 1_000;
/// One-way trips until a link carries frames.
const HANDSHAKE_TRIPS: u64 = 4;

impl World {
    pub(super) fn dial(&mut self, node: u32, peer: u32, is_for_frames: bool) {
        if node == peer || self.host(node).ends.contains_key(&peer) {
            return;
        }
        if let Some(dial) = self.host_mut(node).dials.get_mut(&peer) {
            dial.is_for_frames |= is_for_frames;
            return;
        }
        self.network.last_link += 1;
        let link = self.network.last_link;
        let dial = Dial { link, began: self.now, is_for_frames, is_unanswered: false };
        self.host_mut(node).dials.insert(peer, dial);
        self.network.spent[node as usize].dials += 1;
        let begins = self.now.max(self.host(node).busy_until).max(self.host(peer).busy_until);
        let at = begins.after_micros(HANDSHAKE_TRIPS * self.links.latency_micros(node, peer));
        self.push_network(at, node, NetworkEvent::Handshake { peer, link });
    }

    pub(super) fn finish_handshake(&mut self, node: u32, peer: u32, link: LinkId) {
        let Some(dial) = self.host(node).dials.get(&peer).copied().filter(|dial| dial.link == link) else {
            return;
        };
        if self.is_awake(peer) && self.host(node).book.knows(peer) && self.links.can_dial(node, peer) {
            return self.accept_or_refuse(node, peer, dial, None);
        }
        let waited = self.now.milliseconds_since(dial.began);
        if dial.is_for_frames
            && waited >= DIRECT_FIRST_MILLISECONDS
            && let Some(relay) = self.common_neighbour(node, peer)
        {
            return self.accept_or_refuse(node, peer, dial, Some(relay));
        }
        if waited >= DIAL_TIMEOUT_MILLISECONDS {
            return self.fail_dial(node, peer);
        }
        self.charge_unanswered_packet(node);
        self.host_mut(node).dials.insert(peer, Dial { is_unanswered: true, ..dial });
        let pause = (waited + REPEAT_MILLISECONDS).min(DIAL_TIMEOUT_MILLISECONDS - waited);
        self.push_network(self.now.after_milliseconds(pause), node, NetworkEvent::Handshake { peer, link });
        if dial.is_for_frames && !dial.is_unanswered {
            self.look_up(node, peer);
        }
    }

    fn common_neighbour(&self, node: u32, peer: u32) -> Option<u32> {
        if !self.is_awake(peer) {
            return None;
        }
        let relays = |relay: &u32| !self.withholds(*relay) && self.has_path(node, peer, Some(*relay));
        self.host(node).ends.keys().copied().find(relays)
    }

    /// Whether packets pass both ways, as a stream needs.
    pub(super) fn has_path(&self, node: u32, peer: u32, relay: Option<u32>) -> bool {
        let Some(relay) = relay else { return self.links.connected(node, peer) };
        [node, peer]
            .iter()
            .all(|end| self.host(relay).has_direct_link(*end) && self.links.connected(relay, *end))
    }

    /// As in the agent, the limit is checked after the handshake, and counts both directions.
    fn accept_or_refuse(&mut self, node: u32, peer: u32, dial: Dial, relay: Option<u32>) {
        self.charge_handshake(node);
        self.charge_handshake(peer);
        // The peer may still hold a link from before this machine's restart.
        self.drop_end(peer, node);
        let is_full = |machine| self.host(machine).ends.len() >= self.network.links_max;
        if is_full(node) || is_full(peer) || !self.is_awake(peer) {
            self.network.spent[node as usize].refused_dials += 1;
            return self.fail_dial(node, peer);
        }
        let end =
            End { link: dial.link, relay, is_on_demand: false, used_at: self.now, drained_at: self.now };
        let is_on_demand = dial.is_for_frames && self.host(node).ends.len() >= LINKS_TARGET;
        self.add_end(node, peer, End { is_on_demand, ..end });
        self.add_end(peer, node, end);
        if relay.is_some() {
            self.report_link(node, peer, Dialled::ThroughRelay);
            self.report_link(peer, node, Dialled::ThroughRelay);
        } else {
            self.gossip.link_up(node, peer);
            self.report_link(node, peer, Dialled::ByMe);
            self.report_link(peer, node, Dialled::ByPeer);
        }
    }

    fn add_end(&mut self, node: u32, peer: u32, end: End) {
        let host = &mut self.network.hosts[node as usize];
        host.dials.remove(&peer);
        host.book.note_link(peer);
        host.ends.insert(peer, end);
        let spent = &mut self.network.spent[node as usize];
        spent.peak_links = spent.peak_links.max(host.ends.len() as u64);
    }

    fn report_link(&mut self, node: u32, peer: u32, dialled: Dialled) {
        let name = self.name_in_overlay(peer);
        let version = self.machines[peer as usize].version;
        self.drive_overlay(node, |overlay, now| overlay.link_up(now, name, dialled));
        self.send_parked(node, peer);
        let peer = self.fleet.nodes[peer as usize];
        self.deliver(node, Input::LinkUp(peer));
        self.deliver(node, Input::PeerRuns { peer, version });
    }

    fn fail_dial(&mut self, node: u32, peer: u32) {
        let host = &mut self.network.hosts[node as usize];
        host.dials.remove(&peer);
        host.book.note_failure(self.now, peer, host.ends.is_empty());
        let name = self.name_in_overlay(peer);
        self.drive_overlay(node, |overlay, now| overlay.dial_failed(now, name));
    }

    /// Closes a link, and tells the peer. What that has sent meanwhile is lost.
    pub(super) fn close_link(&mut self, node: u32, peer: u32) {
        let Some(end) = self.host(node).ends.get(&peer).copied() else { return };
        if self.has_path(node, peer, end.relay) {
            let at = self.now.after_micros(self.links.latency_micros(node, peer)).max(end.drained_at);
            self.push_network(at, peer, NetworkEvent::Closed { peer: node, link: end.link });
        } else {
            self.await_ping(peer, node, end.link);
        }
        self.drop_end(node, peer);
    }

    pub(super) fn handle_closed(&mut self, node: u32, peer: u32, link: LinkId) {
        if self.host(node).end(peer, link).is_some() {
            self.drop_end(node, peer);
        }
    }

    fn drop_end(&mut self, node: u32, peer: u32) {
        if self.host_mut(node).ends.remove(&peer).is_none() {
            return;
        }
        self.network.stalled.remove(&(node, peer));
        self.gossip.link_down(node, peer);
        let name = self.name_in_overlay(peer);
        self.drive_overlay(node, |overlay, now| overlay.link_down(now, name));
        self.deliver(node, Input::LinkDown(self.fleet.nodes[peer as usize]));
        let relayed = self.host(node).ends.iter().filter(|(_, end)| end.relay == Some(peer));
        for beyond in relayed.map(|(beyond, _)| *beyond).collect::<Vec<_>>() {
            self.close_link(node, beyond);
        }
    }

    /// A broken link stays until its next ping has gone unanswered.
    pub(super) fn await_ping(&mut self, node: u32, peer: u32, link: LinkId) {
        let lingers = self.network.generator.below(PING_EVERY_MILLISECONDS) + PING_TIMEOUT_MILLISECONDS;
        self.push_network(self.now.after_milliseconds(lingers), node, NetworkEvent::PingDue { peer, link });
    }

    pub(super) fn check_ping(&mut self, node: u32, peer: u32, link: LinkId) {
        let Some(end) = self.host(node).end(peer, link) else { return };
        if self.host(peer).end(node, link).is_none() || !self.has_path(node, peer, end.relay) {
            self.close_link(node, peer);
        }
    }

    /// Call after a cut has begun or ended.
    pub(in crate::world) fn review_paths(&mut self) {
        let mut broken = Vec::new();
        for (node, host) in (0..).zip(&self.network.hosts) {
            let cut = host.ends.iter().filter(|(peer, end)| !self.has_path(node, **peer, end.relay));
            broken.extend(cut.map(|(peer, end)| (node, *peer, end.link)));
        }
        for (node, peer, link) in broken {
            self.await_ping(node, peer, link);
        }
        for ((node, _), events) in std::mem::take(&mut self.network.stalled) {
            for event in events {
                self.push_network(self.now, node, event);
            }
        }
    }
}
