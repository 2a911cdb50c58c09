//! Drives each machine's [`Overlay`], and performs its actions.

use std::sync::Arc;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{Entropy, Input};
use groundswell_protocol::overlay::message::{Channel, Contact, is_message};
use groundswell_protocol::overlay::{Action, Overlay};
use groundswell_protocol::time::Time;

use super::{Cargo, NetworkEvent, World};
use crate::checkers::tunnels::Postmark;
use crate::machine::message::Message;
use crate::time::Moment;

impl World {
    pub(super) fn name_in_overlay(&self, node: u32) -> NodeId {
        self.network.alias(self.fleet.nodes[node as usize])
    }

    fn machine_named(&self, name: NodeId) -> u32 {
        self.fleet
            .index_of(self.network.alias(name))
            .expect("BUG: the overlay names only machines of the run")
    }

    /// What a machine advertises. Where bytes are counted, the addresses are as long as real ones.
    pub(in crate::world) fn addresses_of(&self, node: u32) -> Vec<String> {
        if !self.network.is_modelled() {
            return vec![format!("/sim/{node}")];
        }
        vec![format!("/sim/{node:011}/udp/7946/quic-v1"), format!("/sim/{node:011}/tcp/7946")]
    }

    pub(super) fn start_overlay(&mut self, node: u32) {
        let name = self.name_in_overlay(node);
        let entropy = Entropy(self.network.generator.bytes32());
        let cipher = self.network.post_office.cipher(name);
        let overlay = Overlay::new(name, self.network.links_max, &entropy, cipher);
        self.host_mut(node).overlay = Some(Box::new(overlay));
        let addresses = self.addresses_of(node);
        self.drive_overlay(node, |overlay, now| overlay.set_addresses(now, addresses));
    }

    /// `census` is a position in the effect buffer's list.
    pub(super) fn set_members(&mut self, node: u32, census: usize) {
        while self.network.rings.len() <= census {
            let members = &self.effects.censuses[self.network.rings.len()];
            let mut ring: Vec<NodeId> = members.iter().map(|member| self.network.alias(*member)).collect();
            ring.sort_unstable();
            self.network.rings.push(ring.into());
        }
        let ring = Arc::clone(&self.network.rings[census]);
        self.drive_overlay(node, |overlay, now| overlay.set_members(now, ring));
    }

    /// Whether the overlay chooses the machine's links.
    pub(in crate::world) fn has_overlay(&self, node: u32) -> bool {
        self.network.is_modelled() && self.host(node).active_overlay().is_some()
    }

    /// For a stream, which no tunnel carries.
    pub(in crate::world) fn connect_if_due(&mut self, node: u32, peer: u32) {
        if node != peer && self.host(node).book.is_due(self.now, peer) {
            self.connect(node, peer);
        }
    }

    fn connect(&mut self, node: u32, peer: u32) {
        if self.host(node).book.knows(peer) {
            self.dial(node, peer, true);
        } else {
            self.look_up(node, peer);
        }
    }

    pub(super) fn look_up(&mut self, node: u32, peer: u32) {
        let name = self.name_in_overlay(peer);
        self.drive_overlay(node, |overlay, now| overlay.look_up(now, name));
    }

    pub(super) fn wake_overlay(&mut self, node: u32, at: Moment) {
        if self.host_mut(node).wakes_at.take_if(|armed| *armed == at).is_some() {
            self.drive_overlay(node, Overlay::wake);
        }
    }

    /// Makes a call on the machine's overlay, if it has one, and does what follows from that.
    pub(super) fn drive_overlay(&mut self, node: u32, call: impl FnOnce(&mut Overlay, Time)) {
        let Some(overlay) = &mut self.network.hosts[node as usize].overlay else { return };
        self.network.post_office.set_time(self.now);
        let dropped = overlay.counters().frames_dropped;
        call(overlay, self.machines[node as usize].core_time(self.now));
        self.network.spent[node as usize].dropped_frames += overlay.counters().frames_dropped - dropped;
        let postmark = self.network.post_office.take_opened();
        let mut actions = overlay.take_actions();
        self.arm_overlay(node);
        // The others may lead to further packets, which must not overtake these.
        actions.sort_by_key(|action| !matches!(action, Action::Transmit { .. }));
        for action in actions {
            if self.machines[node as usize].is_on() {
                self.perform_action(node, action, postmark);
            }
        }
    }

    pub(in crate::world) fn arm_overlay(&mut self, node: u32) {
        let Some(host) = self.network.hosts.get_mut(node as usize) else { return };
        let Some(deadline) = host.overlay.as_ref().and_then(|overlay| overlay.deadline()) else { return };
        let at = self.machines[node as usize].clock.reaches(deadline.0).max(self.now.after_milliseconds(1));
        if host.wakes_at.is_none_or(|armed| at < armed) {
            host.wakes_at = Some(at);
            self.push_network(at, node, NetworkEvent::Wake(at));
        }
    }

    fn perform_action(&mut self, node: u32, action: Action, postmark: Option<Postmark>) {
        match action {
            Action::Transmit { to, bytes } if is_message(&bytes) => {
                let to = self.machine_named(to);
                let bytes = self.mishandle_packet(node, to, bytes);
                self.write_to_link(node, to, Cargo::Overlay(bytes));
            }
            Action::Transmit { to, bytes } => {
                let cargo = Cargo::Plain(Channel::Core, Message::new(bytes));
                self.write_to_link(node, self.machine_named(to), cargo);
            }
            Action::Deliver { from, channel, bytes } => {
                let from = self.machine_named(from);
                if let Some(postmark) = postmark {
                    self.checkers.on_letter(self.now, node, from, postmark);
                }
                self.hand_over(node, from, channel, &Message::new(bytes));
            }
            Action::Dial { node: name, addresses } => match self.find_address(node, name, &addresses) {
                Some(peer) => self.dial(node, peer, false),
                None => self.drive_overlay(node, |overlay, now| overlay.dial_failed(now, name)),
            },
            Action::DialAny => self.dial_any(node),
            Action::Connect(name) => self.connect(node, self.machine_named(name)),
            Action::Located { member, beside } => self.dial_located(node, &member, &beside),
            Action::Close(name) => self.close_link(node, self.machine_named(name)),
            // Every simulated overlay is of this build, whichever version its machine plays.
            Action::Runs { node: name, .. } => {
                let version = self.machines[self.machine_named(name) as usize].version;
                self.deliver(node, Input::PeerRuns { peer: self.network.alias(name), version });
            }
        }
    }

    /// Returns the named machine if this one can dial it, by these hints or by its book.
    fn find_address(&mut self, node: u32, name: NodeId, hints: &[String]) -> Option<u32> {
        let peer = self.machine_named(name);
        if !hints.is_empty() {
            self.learn_address(node, peer);
        }
        self.host(node).book.knows(peer).then_some(peer)
    }

    fn dial_located(&mut self, node: u32, member: &Contact, beside: &Contact) {
        let Some(peer) = self.find_address(node, member.node, &member.addresses) else { return };
        let needs_relay = self.host(node).dials.get(&peer).is_some_and(|dial| dial.is_unanswered);
        if !needs_relay {
            return self.dial(node, peer, true);
        }
        if let Some(relay) = self.find_address(node, beside.node, &beside.addresses) {
            self.dial(node, relay, false);
        }
    }
}
