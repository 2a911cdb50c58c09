//! Gets a link on demand with any member of a large fleet: finds its addresses, dials it, and otherwise goes through the
//! neighbour of it that has answered the search.

use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::overlay::message::Contact;

use super::super::CONNECT_TIMEOUT;
use super::super::dial_limits::doubled;
use super::SwarmTask;

const DEMANDS_MAX: usize = 256;
/// The pause after the first try. It doubles.
const RETRY_FIRST: Duration = Duration::from_millis(300);
const RETRY_MAX: Duration = Duration::from_secs(4);
/// How long direct dials have before a relay is tried, if others have dialled the member with success.
const DIRECT_FIRST: Duration = Duration::from_millis(1_500);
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
    relay: Option<Relay>,
}

struct Relay {
    contact: Contact,
    due: Instant,
    was_dialled: bool,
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
        let demand =
            Demand { node, until, tries: 0, due: now, hints: Vec::new(), has_moved: false, relay: None };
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
        if beside.node != member.node {
            let patience = if member.is_reachable { DIRECT_FIRST } else { RETRY_FIRST };
            let due = demand.relay.as_ref().map_or(now + patience, |relay| relay.due);
            demand.relay = Some(Relay { contact: beside, due, was_dialled: false });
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
        if !has_address || demand.tries > 0 {
            self.overlay.tell(|overlay, now| overlay.look_up(now, node));
        }
        demand.has_moved = false;
        demand.due = now + doubled(RETRY_FIRST, demand.tries).min(RETRY_MAX);
        demand.tries = demand.tries.saturating_add(1);
        true
    }

    /// Links with the relay, and then dials through it. Returns false if it has to wait for room.
    fn try_relay(&mut self, demand: &mut Demand, now: Instant) -> bool {
        let Some(relay) = &mut demand.relay else { return true };
        let via = relay.contact.node;
        if now < relay.due || !self.is_dialable(&via) {
            return true;
        }
        if self.connections.is_direct(&via) {
            relay.due = now + CIRCUIT_PAUSE;
            self.note_use(&via);
            self.dial_through(via, demand.node);
            return true;
        }
        if relay.was_dialled || self.dialling.contains(&via) {
            return true;
        }
        relay.was_dialled = self.dial_if_room(via, &relay.contact.addresses, now);
        relay.was_dialled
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
