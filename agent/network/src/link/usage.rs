//! Which links carry streams for calls, pieces or circuits, so that none of them is closed as idle.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;

struct Streams {
    open: usize,
    last_change: Instant,
}

/// Counts the open streams with each node. Clones share the counts.
#[derive(Clone, Default)]
pub(super) struct Usage(Arc<Mutex<BTreeMap<NodeId, Streams>>>);

/// Counts as an open stream until it is dropped.
pub(super) struct InUse {
    usage: Usage,
    node: NodeId,
}

impl Usage {
    fn by_node(&self) -> MutexGuard<'_, BTreeMap<NodeId, Streams>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts one more stream with `node`, until the guard is dropped.
    pub(super) fn begin(&self, node: NodeId) -> InUse {
        let mut by_node = self.by_node();
        let streams = by_node.entry(node).or_insert(Streams { open: 0, last_change: Instant::now() });
        streams.open += 1;
        InUse { usage: self.clone(), node }
    }

    /// Whether a stream with the node is open, or has ended `within` that time.
    pub(super) fn was_used_within(&self, node: &NodeId, within: Duration, now: Instant) -> bool {
        self.by_node().get(node).is_some_and(|streams| streams.open > 0 || now < streams.last_change + within)
    }

    /// Returns the nodes, sorted, with a stream that is open or has ended `within` that time, and forgets the others.
    pub(super) fn prune_and_list(&self, within: Duration, now: Instant) -> Vec<NodeId> {
        let mut by_node = self.by_node();
        by_node.retain(|_, streams| streams.open > 0 || now < streams.last_change + within);
        by_node.keys().copied().collect()
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if let Some(streams) = self.usage.by_node().get_mut(&self.node) {
            *streams = Streams { open: streams.open - 1, last_change: Instant::now() };
        }
    }
}
