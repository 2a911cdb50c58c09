//! Frozen machines: their events are buffered and delivered together when they resume.

use std::collections::BTreeMap;

use super::super::{SimEvent, World};

/// Events buffered per machine. More are dropped, as by full kernel buffers.
const BACKLOG_MAX: usize = 65_536;

#[derive(Default)]
pub(super) struct FrozenMachines {
    backlogs: BTreeMap<u32, Backlog>,
}

#[derive(Default)]
struct Backlog {
    /// Active freeze faults. The machine resumes when the last one ends.
    faults: u32,
    waiting: Vec<SimEvent>,
}

impl FrozenMachines {
    pub(super) fn contains(&self, node: u32) -> bool {
        self.backlogs.contains_key(&node)
    }

    pub(super) fn freeze(&mut self, node: u32) {
        self.backlogs.entry(node).or_default().faults += 1;
    }
}

fn target_machine(event: &SimEvent) -> Option<u32> {
    match event {
        SimEvent::PowerOn { node }
        | SimEvent::Wake { node, .. }
        | SimEvent::Link { node, .. }
        | SimEvent::Links { node, .. }
        | SimEvent::Commit { node, .. }
        | SimEvent::Seek { node, .. }
        | SimEvent::Part { node, .. }
        | SimEvent::Fetched { node, .. }
        | SimEvent::Built { node, .. }
        | SimEvent::Switched { node, .. }
        | SimEvent::Checked { node, .. }
        | SimEvent::Migration { node, .. }
        | SimEvent::Network { node, .. }
        | SimEvent::Probe { node, .. }
        | SimEvent::Measure { node, .. }
        | SimEvent::HostDies { node, .. }
        | SimEvent::WallClock { node, .. }
        | SimEvent::Lie { node } => Some(*node),
        SimEvent::Direct { to, .. } | SimEvent::Gossip { to, .. } | SimEvent::Damaged { to, .. } => Some(*to),
        SimEvent::Heartbeat
        | SimEvent::Flow { .. }
        | SimEvent::Step { .. }
        | SimEvent::Look
        | SimEvent::FaultEnds { .. }
        | SimEvent::FaultTurn { .. } => None,
    }
}

impl World {
    /// Buffers the event if its machine is frozen; otherwise returns it.
    pub(in crate::world) fn defer_if_frozen(&mut self, event: SimEvent) -> Option<SimEvent> {
        let frozen = &mut self.faults.frozen.backlogs;
        if frozen.is_empty() {
            return Some(event);
        }
        let Some(backlog) = target_machine(&event).and_then(|node| frozen.get_mut(&node)) else {
            return Some(event);
        };
        if backlog.waiting.len() < BACKLOG_MAX {
            backlog.waiting.push(event);
        }
        None
    }

    /// Ends one freeze fault, and resumes the machine if it was the last.
    pub(super) fn thaw(&mut self, node: u32) {
        let frozen = &mut self.faults.frozen.backlogs;
        let Some(backlog) = frozen.get_mut(&node) else { return };
        backlog.faults -= 1;
        if backlog.faults > 0 {
            return;
        }
        for event in frozen.remove(&node).map(|backlog| backlog.waiting).unwrap_or_default() {
            self.dispatch(event);
        }
    }

    /// Drops a crashed machine's buffered events, except for power-on.
    pub(in crate::world) fn drop_backlog(&mut self, node: u32) {
        if let Some(backlog) = self.faults.frozen.backlogs.get_mut(&node) {
            backlog.waiting.retain(|event| matches!(event, SimEvent::PowerOn { .. }));
        }
    }
}
