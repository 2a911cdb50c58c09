//! Which links carry streams for calls, pieces or circuits, so that none of them is closed as idle.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;

struct Streams {
    open: usize,
    /// Those of the open streams whose work goes on over another if they are cut.
    resumable: usize,
    /// Those of the open streams that both ends have accepted. Circuits are not among them.
    accepted: usize,
    last_change: Instant,
    /// When a resumable stream last carried bytes.
    last_bytes: Instant,
}

/// Counts the open streams with each node. Clones share the counts.
#[derive(Clone, Default)]
pub(super) struct Usage(Arc<Mutex<BTreeMap<NodeId, Streams>>>);

/// Counts as an open stream until it is dropped.
pub(super) struct InUse {
    usage: Usage,
    node: NodeId,
    is_resumable: bool,
    is_accepted: bool,
}

impl Usage {
    fn by_node(&self) -> MutexGuard<'_, BTreeMap<NodeId, Streams>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts one more stream with `node`, until the guard is dropped.
    pub(super) fn begin(&self, node: NodeId) -> InUse {
        let mut by_node = self.by_node();
        let now = Instant::now();
        let unused = Streams { open: 0, resumable: 0, accepted: 0, last_change: now, last_bytes: now };
        let streams = by_node.entry(node).or_insert(unused);
        streams.open += 1;
        InUse { usage: self.clone(), node, is_resumable: false, is_accepted: false }
    }

    /// Whether a stream with the node is open, or has ended `within` that time.
    pub(super) fn was_used_within(&self, node: &NodeId, within: Duration, now: Instant) -> bool {
        self.by_node().get(node).is_some_and(|streams| streams.open > 0 || now < streams.last_change + within)
    }

    /// Whether closing the link would cut a call, a circuit, or a transfer that has carried bytes `within` that time.
    pub(super) fn is_busy(&self, node: &NodeId, within: Duration, now: Instant) -> bool {
        let by_node = self.by_node();
        let Some(streams) = by_node.get(node) else { return false };
        streams.open > streams.resumable || now < streams.last_bytes.max(streams.last_change) + within
    }

    /// Whether a call with the node is under way. An attempt does not count, since its connection may be dead.
    pub(super) fn has_call(&self, node: &NodeId) -> bool {
        self.by_node().get(node).is_some_and(|streams| streams.accepted > streams.resumable)
    }

    /// Returns the nodes, sorted, with a stream that is open or has ended `within` that time, and forgets the others.
    pub(super) fn prune_and_list(&self, within: Duration, now: Instant) -> Vec<NodeId> {
        let mut by_node = self.by_node();
        by_node.retain(|_, streams| streams.open > 0 || now < streams.last_change + within);
        by_node.keys().copied().collect()
    }
}

impl InUse {
    pub(super) fn mark_accepted(&mut self) {
        if self.is_accepted {
            return;
        }
        self.is_accepted = true;
        if let Some(streams) = self.usage.by_node().get_mut(&self.node) {
            streams.accepted += 1;
        }
    }

    pub(super) fn mark_resumable(&mut self) {
        if self.is_resumable {
            return;
        }
        self.is_resumable = true;
        if let Some(streams) = self.usage.by_node().get_mut(&self.node) {
            streams.resumable += 1;
            streams.last_bytes = Instant::now();
        }
    }

    pub(super) fn note_bytes(&self) {
        if self.is_resumable
            && let Some(streams) = self.usage.by_node().get_mut(&self.node)
        {
            streams.last_bytes = Instant::now();
        }
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if let Some(streams) = self.usage.by_node().get_mut(&self.node) {
            streams.open -= 1;
            streams.accepted -= usize::from(self.is_accepted);
            streams.resumable -= usize::from(self.is_resumable);
            streams.last_change = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn attempts_and_transfers_are_no_calls() {
        let node = PublicKey([1; 32]);
        let usage = Usage::default();
        let mut transfer = usage.begin(node);
        transfer.mark_accepted();
        transfer.mark_resumable();
        let mut call = usage.begin(node);
        assert!(!usage.has_call(&node));

        call.mark_accepted();
        assert!(usage.has_call(&node));
        drop(call);
        assert!(!usage.has_call(&node));
    }

    #[test]
    fn a_silent_call_keeps_its_link_busy_and_a_silent_transfer_does_not() {
        let node = PublicKey([1; 32]);
        let within = Duration::from_secs(2);
        let usage = Usage::default();
        let mut transfer = usage.begin(node);
        transfer.mark_resumable();
        let later = Instant::now() + within;
        assert!(!usage.is_busy(&node, within, later));

        let call = usage.begin(node);
        assert!(usage.is_busy(&node, within, later));
        drop(call);
        assert!(!usage.is_busy(&node, within, Instant::now() + within));
    }
}
