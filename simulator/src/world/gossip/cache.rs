//! The gossip layer's duplicate cache, stored per message instead of per machine.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::{ANNOUNCED_HEARTBEATS, HEARTBEAT_MILLISECONDS, IDONTWANT_BYTES};
use crate::machine::message::Payload;
use crate::time::Moment;

/// How long a message is remembered: the agent's duplicate cache time.
const SEEN_MILLISECONDS: u64 = 60_000;

/// The machines that have received a message.
struct Receipts {
    /// One bit per machine.
    bits: Vec<u64>,
    /// Arrival times. Kept for large messages, or for all if validation takes time.
    times: BTreeMap<u32, Moment>,
    last_new: Moment,
    count: usize,
}

struct FlightState {
    message: Payload,
    /// Fleet size.
    nodes: usize,
    began: Moment,
    timed: bool,
    receipts: RefCell<Receipts>,
}

/// A shared handle to a gossip message in flight.
#[derive(Clone)]
pub struct GossipMessage(Rc<FlightState>);

impl std::fmt::Debug for GossipMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0.message.id())
    }
}

impl GossipMessage {
    pub fn message(&self) -> &Payload {
        &self.0.message
    }

    /// Whether `node` has received it.
    pub fn has(&self, node: u32) -> bool {
        self.0.receipts.borrow().bits[node as usize / 64] & (1 << (node % 64)) != 0
    }

    /// The machines that have not received it, in ascending order.
    pub(super) fn lacking(&self) -> Vec<u32> {
        let receipts = self.0.receipts.borrow();
        let mut lacking = Vec::new();
        for (word, bits) in (0..).zip(&receipts.bits) {
            let mut left = !bits;
            while left != 0 {
                lacking.push(word * 64 + left.trailing_zeros());
                left &= left - 1;
            }
        }
        let end = lacking.partition_point(|node| (*node as usize) < self.0.nodes);
        lacking.truncate(end);
        lacking
    }

    /// Whether it is large enough to trigger IDONTWANT.
    pub fn is_large(&self) -> bool {
        self.0.message.length() >= IDONTWANT_BYTES
    }

    /// Whether `node` received it at least `after` microseconds before `now`.
    pub fn received_before(&self, node: u32, now: Moment, after: impl FnOnce() -> u64) -> bool {
        self.0.receipts.borrow().times.get(&node).is_some_and(|at| at.after_micros(after()) <= now)
    }

    /// Returns whether the message is new to `node`.
    pub fn mark_received(&self, now: Moment, node: u32) -> bool {
        let mut receipts = self.0.receipts.borrow_mut();
        let word = &mut receipts.bits[node as usize / 64];
        let bit = 1 << (node % 64);
        if *word & bit != 0 {
            return false;
        }
        *word |= bit;
        receipts.count += 1;
        receipts.last_new = now;
        if self.0.timed {
            receipts.times.insert(node, now);
        }
        true
    }

    fn forget(&self, node: u32) {
        let mut receipts = self.0.receipts.borrow_mut();
        let bit = 1 << (node % 64);
        let word = &mut receipts.bits[node as usize / 64];
        let had = *word & bit != 0;
        *word &= !bit;
        receipts.count -= usize::from(had);
        receipts.times.remove(&node);
    }
}

pub(super) struct MessageCache {
    nodes: usize,
    note_times: bool,
    by_id: BTreeMap<u64, GossipMessage>,
    /// Oldest first.
    order: VecDeque<GossipMessage>,
}

impl MessageCache {
    pub(super) fn new(nodes: usize) -> Self {
        Self { nodes, note_times: false, by_id: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Sets whether arrival times are also kept for small messages.
    pub(super) fn note_times(&mut self, note: bool) {
        self.note_times = note;
    }

    pub(super) fn get_or_insert(&mut self, now: Moment, message: &Payload) -> GossipMessage {
        if let Some(flight) = self.by_id.get(&message.id()) {
            return flight.clone();
        }
        let receipts = Receipts {
            bits: vec![0; self.nodes.div_ceil(64)],
            times: BTreeMap::new(),
            last_new: now,
            count: 0,
        };
        let timed = self.note_times || message.length() >= IDONTWANT_BYTES;
        let message = Payload::clone(message);
        let nodes = self.nodes;
        let state = FlightState { message, nodes, began: now, timed, receipts: RefCell::new(receipts) };
        let flight = GossipMessage(Rc::new(state));
        self.by_id.insert(flight.message().id(), flight.clone());
        self.order.push_back(flight.clone());
        flight
    }

    pub(super) fn forget(&mut self, node: u32) {
        for flight in &self.order {
            flight.forget(node);
        }
    }

    fn since(&self, now: Moment, milliseconds: u64) -> impl Iterator<Item = &GossipMessage> {
        let young = move |flight: &&GossipMessage| now.milliseconds_since(flight.0.began) <= milliseconds;
        self.order.iter().rev().take_while(young)
    }

    /// Recent messages that are at least one heartbeat old and that some machine still lacks.
    pub(super) fn announced(&self, now: Moment) -> Vec<GossipMessage> {
        let settled = |flight: &&GossipMessage| {
            now.milliseconds_since(flight.0.began) >= HEARTBEAT_MILLISECONDS
                && flight.0.receipts.borrow().count < self.nodes
        };
        self.since(now, (ANNOUNCED_HEARTBEATS + 1) * HEARTBEAT_MILLISECONDS)
            .filter(settled)
            .cloned()
            .collect()
    }

    /// The number of messages recent enough to be announced.
    pub(super) fn recent_count(&self, now: Moment) -> u64 {
        self.since(now, ANNOUNCED_HEARTBEATS * HEARTBEAT_MILLISECONDS).count() as u64
    }

    pub(super) fn expire(&mut self, now: Moment) {
        while let Some(oldest) = self.order.front() {
            if now.milliseconds_since(oldest.0.receipts.borrow().last_new) <= SEEN_MILLISECONDS {
                break;
            }
            self.by_id.remove(&oldest.0.message.id());
            self.order.pop_front();
        }
    }
}
