//! Frozen machines: their events are buffered and delivered together when they resume.

use std::collections::BTreeMap;

use super::super::{Happening, World};

/// Events buffered per machine. More are dropped, as by full kernel buffers.
const HELD_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct Frozen {
    held: BTreeMap<u32, Held>,
}

#[derive(Default)]
struct Held {
    /// Active freeze faults. The machine resumes when the last one ends.
    faults: u32,
    waiting: Vec<Happening>,
}

impl Frozen {
    pub(super) fn holds(&self, node: u32) -> bool {
        self.held.contains_key(&node)
    }

    pub(super) fn freeze(&mut self, node: u32) {
        self.held.entry(node).or_default().faults += 1;
    }
}

fn addressee(what: &Happening) -> Option<u32> {
    match what {
        Happening::PowerOn { node }
        | Happening::Wake { node, .. }
        | Happening::Link { node, .. }
        | Happening::Links { node, .. }
        | Happening::Commit { node, .. }
        | Happening::Seek { node, .. }
        | Happening::Part { node, .. }
        | Happening::Fetched { node, .. }
        | Happening::Built { node, .. }
        | Happening::Switched { node, .. }
        | Happening::Probe { node, .. }
        | Happening::HostDies { node, .. }
        | Happening::WallClock { node, .. }
        | Happening::Lie { node } => Some(*node),
        Happening::Direct { to, .. } | Happening::Gossip { to, .. } | Happening::Damaged { to, .. } => {
            Some(*to)
        }
        Happening::Heartbeat
        | Happening::Flow { .. }
        | Happening::Step { .. }
        | Happening::Look
        | Happening::FaultEnds { .. }
        | Happening::FaultTurn { .. } => None,
    }
}

impl World {
    /// Buffers the event if its machine is frozen; otherwise returns it.
    pub(in crate::world) fn unless_frozen(&mut self, what: Happening) -> Option<Happening> {
        let frozen = &mut self.faults.frozen.held;
        if frozen.is_empty() {
            return Some(what);
        }
        let Some(held) = addressee(&what).and_then(|node| frozen.get_mut(&node)) else { return Some(what) };
        if held.waiting.len() < HELD_MAX {
            held.waiting.push(what);
        }
        None
    }

    /// Ends one freeze fault, and resumes the machine if it was the last.
    pub(super) fn thaw(&mut self, node: u32) {
        let frozen = &mut self.faults.frozen.held;
        let Some(held) = frozen.get_mut(&node) else { return };
        held.faults -= 1;
        if held.faults > 0 {
            return;
        }
        for what in frozen.remove(&node).map(|held| held.waiting).unwrap_or_default() {
            self.happen(what);
        }
    }

    /// Drops a crashed machine's buffered events, except for power-on.
    pub(in crate::world) fn forget_what_waits(&mut self, node: u32) {
        if let Some(held) = self.faults.frozen.held.get_mut(&node) {
            held.waiting.retain(|what| matches!(what, Happening::PowerOn { .. }));
        }
    }
}
