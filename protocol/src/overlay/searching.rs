//! Finds the addresses of the members around a position. No machine keeps those of the whole fleet: a search travels to
//! the one that is nearest, which names its own neighbours.

use super::message::{Cargo, Contact, Packet, Position};
use super::ring::{Side, position};
use super::{Action, Overlay};
use crate::bounds::CONTACTS_MAX;
use crate::identity::NodeId;
use crate::small_map::SmallMap;
use crate::time::{Span, Time};

/// An answer names so many neighbours on each side, and so many reachable ones.
const NAMED: usize = 2;
const NAMED_REACHABLE: usize = 3;
const _: () = assert!(2 * (NAMED + NAMED_REACHABLE) < CONTACTS_MAX, "an answer also names its sender");
const LOOKUPS_MAX: usize = 256;
const LOOKUP_TRIES: u8 = 4;
const LOOKUP_PAUSE: Span = Span::seconds(1);

#[derive(Debug)]
struct Lookup {
    wants_relays: bool,
    tries: u8,
    next_at: Time,
}

/// The members whose addresses the driver has asked for.
#[derive(Debug, Default)]
pub(super) struct Lookups(SmallMap<NodeId, Lookup>);

impl Lookups {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.0.values().map(|lookup| lookup.next_at).min()
    }
}

impl Overlay {
    /// Looks for a member's addresses for a few seconds. The answer, if any, is [`Action::Located`]. A guest may ask too.
    pub fn look_up(&mut self, now: Time, node: NodeId) {
        self.begin_lookup(now, node, Lookup { wants_relays: false, tries: 0, next_at: now });
    }

    /// Asks the member itself, which gives an [`Action::Located`] for each of several neighbours. The one that answers
    /// [`Self::look_up`] may be behind the same NAT as the member, and then cannot be its relay.
    pub fn look_up_relays(&mut self, now: Time, node: NodeId) {
        self.begin_lookup(now, node, Lookup { wants_relays: true, tries: 0, next_at: now });
    }

    fn begin_lookup(&mut self, now: Time, node: NodeId, lookup: Lookup) {
        if self.lookups.0.len() < LOOKUPS_MAX && !self.lookups.0.contains_key(&node) {
            self.lookups.0.insert(node, lookup);
            self.repeat_lookups(now);
        }
    }

    pub(super) fn repeat_lookups(&mut self, now: Time) {
        self.lookups.0.retain(|_, lookup| now < lookup.next_at || lookup.tries < LOOKUP_TRIES);
        let mut due = Vec::new();
        for (node, lookup) in self.lookups.0.iter_mut().filter(|(_, lookup)| lookup.next_at <= now) {
            let cargo = if lookup.wants_relays { Cargo::RelayLookup } else { Cargo::Lookup };
            due.push(Packet::new(position(node), cargo).after_losses(lookup.tries));
            lookup.tries += 1;
            lookup.next_at = now + LOOKUP_PAUSE + self.lag.of_route();
        }
        for packet in due {
            self.route(now, packet);
        }
    }

    pub(super) fn search(&mut self, now: Time, sought: Position, detours: bool) {
        self.route(now, Packet { detours, ..Packet::new(sought, Cargo::Search) });
    }

    pub(super) fn search_through(&mut self, now: Time, first_hop: NodeId, sought: Position) {
        self.route(now, Packet { route: vec![position(&first_hop)], ..Packet::new(sought, Cargo::Search) });
    }

    pub(super) fn answer_search(&mut self, now: Time, search: &Packet) {
        let Some(&asker) = search.trail.first() else { return };
        self.send_found(now, search, asker, self.contacts_around(search.to, asker));
    }

    pub(super) fn name_relays(&mut self, now: Time, lookup: &Packet) {
        let Some(&asker) = lookup.trail.first() else { return };
        let mut relays = Vec::new();
        for (node, neighbour) in self.neighbours.iter() {
            if neighbour.is_member && neighbour.is_reachable() {
                relays.extend(self.contact_of(*node));
            }
        }
        // This machine cannot tell whom the asker can dial, so each answer names others.
        while relays.len() >= CONTACTS_MAX {
            relays.swap_remove(self.draw(relays.len()));
        }
        self.send_found(now, lookup, asker, relays);
    }

    fn send_found(&mut self, now: Time, search: &Packet, asker: Position, neighbours: Vec<Contact>) {
        let mut contacts = vec![self.own_contact()];
        contacts.extend(neighbours);
        let cargo = Cargo::Found { position: search.to, contacts };
        self.route(now, Packet { route: search.way_back(), ..Packet::new(asker, cargo) });
    }

    /// Returns the neighbours that are nearest to `centre`, other than the asker.
    pub(super) fn contacts_around(&self, centre: Position, asker: Position) -> Vec<Contact> {
        let mut all = Vec::new();
        let mut reachable = Vec::new();
        for (node, neighbour) in self.neighbours.iter() {
            if neighbour.is_member && position(node) != asker {
                all.push(*node);
                reachable.extend(neighbour.is_reachable().then_some(*node));
            }
        }
        let mut named = Vec::new();
        for side in Side::BOTH {
            named.extend(side.nearest(centre, all.clone(), NAMED));
            named.extend(side.nearest(centre, reachable.clone(), NAMED_REACHABLE));
        }
        named.sort_unstable();
        named.dedup();
        named.into_iter().filter_map(|node| self.contact_of(node)).collect()
    }

    pub(super) fn handle_found(&mut self, now: Time, sought: Position, contacts: Vec<Contact>) {
        let Some((sender, neighbours)) = contacts.split_first() else { return };
        for member in &contacts {
            let Some(lookup) = self.lookups.0.get(&member.node) else { continue };
            let relays = if !lookup.wants_relays {
                std::slice::from_ref(sender)
            } else if member.node == sender.node {
                neighbours
            } else {
                continue;
            };
            self.lookups.0.remove(&member.node);
            for beside in relays {
                self.actions.push(Action::Located { member: member.clone(), beside: beside.clone() });
            }
        }
        if self.is_active() {
            self.dial_into_band(sought, &contacts);
            self.add_candidates(now, contacts);
        }
    }
}
