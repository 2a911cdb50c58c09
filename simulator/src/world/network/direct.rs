//! How an agent chooses its links in a fleet that is too small for the overlay: two dozen at random, and one more for
//! each machine that it sends a frame to.

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::overlay::message::Channel;

use super::World;
use super::host::{End, Parked};
use crate::machine::message::Payload;
pub(super) use crate::world::gossip::LINKS_TARGET;

// These are the agent's, from `upkeep`, `settings` and `peers`.
const DIALS_MAX: usize = 16;
const ON_DEMAND_IDLE_MILLISECONDS: u64 = 30_000;
const PARKED_MILLISECONDS: u64 = 5_000;
const HINTS_MAX: usize = 32;

impl World {
    pub(super) fn dial_for_frame(&mut self, from: u32, to: u32, channel: Channel, frame: &Payload) {
        let book = &self.host(from).book;
        // In a small fleet some neighbour can relay, which needs no address.
        let can_be_found = book.knows(to) || self.machines.len() <= JURY_MAX;
        if !can_be_found || book.is_long_absent(self.now, to) {
            self.network.spent[from as usize].dropped_frames += 1;
            return;
        }
        let parked = Parked { since: self.now, to, channel, frame: Payload::clone(frame) };
        self.host_mut(from).parked.push(parked);
        self.dial(from, to, true);
    }

    pub(super) fn send_parked(&mut self, node: u32, peer: u32) {
        let ready: Vec<Parked> =
            self.host_mut(node).parked.extract_if(.., |parked| parked.to == peer).collect();
        for parked in ready {
            self.send_by_network(node, peer, parked.channel, &parked.frame);
        }
    }

    pub(super) fn dial_any(&mut self, node: u32) {
        let host = &self.network.hosts[node as usize];
        if let Some(peer) = host.draw_unlinked(self.now, &mut self.network.generator) {
            self.dial(node, peer, false);
        }
    }

    pub(super) fn maintain_direct_links(&mut self, node: u32) {
        let now = self.now;
        let is_expired = |parked: &mut Parked| now.milliseconds_since(parked.since) >= PARKED_MILLISECONDS;
        let expired = self.host_mut(node).parked.extract_if(.., is_expired).count();
        self.network.spent[node as usize].dropped_frames += expired as u64;
        if self.host(node).active_overlay().is_some() {
            return;
        }
        self.fill_links(node);
        let is_idle = |end: &End| {
            end.is_on_demand && now.milliseconds_since(end.used_at) >= ON_DEMAND_IDLE_MILLISECONDS
        };
        let idle = self.host(node).ends.iter().filter(|(_, end)| is_idle(end));
        for peer in idle.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.close_link(node, peer);
        }
    }

    fn fill_links(&mut self, node: u32) {
        let host = self.host(node);
        let missing = LINKS_TARGET.min(self.network.links_max).saturating_sub(host.ends.len());
        let free = missing.min(DIALS_MAX).saturating_sub(host.dials.len());
        if missing > 0 {
            self.ask_for_hints(node);
        }
        for _ in 0..free {
            self.dial_any(node);
        }
    }

    /// Some neighbour names its own.
    fn ask_for_hints(&mut self, node: u32) {
        let ends = &self.network.hosts[node as usize].ends;
        let Some(&asked) = ends.keys().nth(self.network.generator.index(ends.len())) else { return };
        if !self.links.connected(node, asked) {
            return;
        }
        let mut hints: Vec<u32> = self.host(asked).ends.keys().copied().collect();
        self.network.generator.shuffle(&mut hints);
        for peer in hints.into_iter().take(HINTS_MAX) {
            self.learn_address(node, peer);
        }
    }
}
