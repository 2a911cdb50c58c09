//! Gets a link on demand with any member of a large fleet: finds its addresses, dials it, and otherwise goes through a
//! neighbour of it: first the one that has answered the search, then those that the member names.

use std::time::{Duration, Instant};

use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::overlay::message::Contact;

use super::super::CONNECT_TIMEOUT;
use super::SwarmTask;

const DEMANDS_MAX: usize = 256;
/// The pause after the first try. It doubles.
const RETRY_FIRST: Duration = Duration::from_millis(300);
const RETRY_MAX: Duration = Duration::from_secs(4);
/// How long direct dials have before a relay is tried, if others have dialled the member with success.
const DIRECT_FIRST: Duration = Duration::from_millis(1_500);
/// How long a relay has before the next one is tried beside it.
const NEXT_RELAY_AFTER: Duration = Duration::from_millis(400);
const RELAYS_MAX: usize = 32;
/// libp2p holds the dial of a circuit back for a second.
const CIRCUIT_PATIENCE: Duration = Duration::from_millis(1_300);
const CIRCUIT_PAUSE: Duration = Duration::from_secs(1);
/// How long a dial has a place reserved. One to a dead member lasts much longer, and must not hold up the others.
const RESERVED_FOR: Duration = Duration::from_secs(1);
const RESERVED_MAX: usize = 16;
/// How often demands are looked at, since nothing reports the end of a stream that frees a link.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// The links on demand that are not up yet.
#[derive(Default)]
pub(super) struct Reaching {
    /// The oldest comes first.
    demands: Vec<Demand>,
    /// The latest dials, and when each began.
    reserved: Vec<(NodeId, Instant)>,
}

struct Demand {
    node: NodeId,
    until: Instant,
    tries: u32,
    due: Instant,
    /// The addresses that the search has found.
    hints: Vec<String>,
    /// A dial that is in flight went to outdated addresses.
    has_moved: bool,
    relays: Vec<Relay>,
    /// When the next relay may be dialled.
    next_relay_at: Instant,
}

struct Relay {
    contact: Contact,
    due: Instant,
    dialled_at: Option<Instant>,
    /// When a circuit through it was last begun.
    tried_at: Option<Instant>,
}

impl SwarmTask {
    /// Tries for a few seconds to get a link. Returns false if none is to be expected.
    pub(super) fn demand_link(&mut self, node: NodeId) -> bool {
        let now = Instant::now();
        let until = now + CONNECT_TIMEOUT;
        if let Some(demand) = self.reaching.demands.iter_mut().find(|demand| demand.node == node) {
            demand.until = until;
            return true;
        }
        if !self.is_dialable(&node) || self.reaching.demands.len() >= DEMANDS_MAX {
            return false;
        }
        let demand = Demand {
            node,
            until,
            tries: 0,
            due: now,
            hints: Vec::new(),
            has_moved: false,
            relays: Vec::new(),
            next_relay_at: now,
        };
        self.reaching.demands.push(demand);
        self.upkeep_soon();
        true
    }

    pub(super) fn on_located(&mut self, member: Contact, beside: Contact) {
        let Some(demand) = self.reaching.demands.iter_mut().find(|demand| demand.node == member.node) else {
            return;
        };
        let now = Instant::now();
        if demand.hints.is_empty() && !member.addresses.is_empty() {
            let known = self.book.addresses(&member.node);
            demand.has_moved = !known.iter().any(|address| member.addresses.contains(&address.to_string()));
            demand.due = now;
            demand.tries = 0;
        }
        demand.hints = member.addresses;
        let is_known = demand.relays.iter().any(|relay| relay.contact.node == beside.node);
        if beside.node != member.node && !is_known && demand.relays.len() < RELAYS_MAX {
            let patience = if member.is_reachable { DIRECT_FIRST } else { RETRY_FIRST };
            let due = demand.relays.first().map_or(now + patience, |first| first.due);
            demand.relays.push(Relay { contact: beside, due, dialled_at: None, tried_at: None });
        }
        self.upkeep_soon();
    }

    /// Takes the next step for each demand, and returns when to look again.
    pub(super) fn pursue_demands(&mut self, now: Instant) -> Option<Instant> {
        self.reaching
            .reserved
            .retain(|(node, since)| self.dialling.contains(node) && now < *since + RESERVED_FOR);
        let mut demands = std::mem::take(&mut self.reaching.demands);
        demands.retain(|demand| now < demand.until && !self.connections.is_linked(&demand.node));
        for demand in &mut demands {
            let had_room = self.try_directly(demand, now) && self.try_relay(demand, now);
            if !had_room {
                break;
            }
        }
        self.reaching.demands = demands;
        (!self.reaching.demands.is_empty()).then_some(now + CHECK_EVERY)
    }

    /// Searches and dials if that is due. Returns false if it has to wait for room.
    fn try_directly(&mut self, demand: &mut Demand, now: Instant) -> bool {
        if now < demand.due {
            return true;
        }
        let node = demand.node;
        let has_address = !demand.hints.is_empty() || !self.book.addresses(&node).is_empty();
        let needs_dial = has_address && (demand.has_moved || !self.dialling.contains(&node));
        if needs_dial && !self.dial_if_room(node, &demand.hints, now) {
            return false;
        }
        let is_located = !demand.hints.is_empty() || !demand.relays.is_empty();
        if is_located && demand.tries > 0 {
            self.overlay.tell(|overlay, now| overlay.look_up_relays(now, node));
        } else if !has_address || demand.tries > 0 {
            self.overlay.tell(|overlay, now| overlay.look_up(now, node));
        }
        demand.has_moved = false;
        demand.due = now + Backoff::new(RETRY_FIRST, RETRY_MAX).after(demand.tries);
        demand.tries = demand.tries.saturating_add(1);
        true
    }

    /// Dials through the linked relay that has waited longest, and links with another. Returns false if it has to
    /// wait for room.
    fn try_relay(&mut self, demand: &mut Demand, now: Instant) -> bool {
        let mut linked = Vec::new();
        let mut unlinked = Vec::new();
        for relay in &mut demand.relays {
            let via = relay.contact.node;
            if now < relay.due || !self.is_dialable(&via) {
                continue;
            }
            if self.connections.is_direct(&via) {
                linked.push(relay);
            } else if !self.dialling.contains(&via) {
                unlinked.push(relay);
            }
        }

        if !self.relaying.is_dialling(&demand.node)
            && let Some(relay) = linked.into_iter().min_by_key(|relay| relay.tried_at)
        {
            // A relay's first circuit is likely to succeed, so it is not worth more links.
            if relay.tried_at.is_none() {
                demand.next_relay_at = now + CIRCUIT_PATIENCE;
            }
            relay.tried_at = Some(now);
            relay.due = now + CIRCUIT_PAUSE;
            self.note_use(&relay.contact.node);
            self.dial_through(relay.contact.node, demand.node);
        }

        if now < demand.next_relay_at {
            return true;
        }
        let Some(relay) = unlinked.into_iter().min_by_key(|relay| relay.dialled_at) else { return true };
        if !self.dial_if_room(relay.contact.node, &relay.contact.addresses, now) {
            return false;
        }
        relay.dialled_at = Some(now);
        demand.next_relay_at = now + NEXT_RELAY_AFTER;
        true
    }

    fn dial_if_room(&mut self, node: NodeId, hints: &[String], now: Instant) -> bool {
        let expected = self.reaching.reserved.len();
        if expected >= RESERVED_MAX || !self.make_room_for_dial(expected, now) {
            return false;
        }
        self.dial_with_hints(node, hints, now);
        if self.dialling.contains(&node) {
            self.on_demand.insert(node);
            self.reaching.reserved.push((node, now));
        }
        true
    }
}
