//! Which links carry streams for calls or pieces, so that none of them is closed as idle.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;

struct Streams {
    open: usize,
    last_change: Instant,
}

/// Clones share it.
#[derive(Clone, Default)]
pub(super) struct Usage(Arc<Mutex<BTreeMap<NodeId, Streams>>>);

/// Counts as an open stream until it is dropped.
pub(super) struct InUse(Usage, NodeId);

impl Usage {
    fn by_node(&self) -> MutexGuard<'_, BTreeMap<NodeId, Streams>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin(&self, node: NodeId) -> InUse {
        self.by_node().entry(node).or_insert(Streams { open: 0, last_change: Instant::now() }).open += 1;
        InUse(self.clone(), node)
    }

    /// The nodes, in order, with a stream that is open or has ended `within` that time. It forgets the others.
    pub(super) fn recent(&self, within: Duration, now: Instant) -> Vec<NodeId> {
        let mut all = self.by_node();
        all.retain(|_, streams| streams.open > 0 || now < streams.last_change + within);
        all.keys().copied().collect()
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if let Some(streams) = self.0.by_node().get_mut(&self.1) {
            *streams = Streams { open: streams.open - 1, last_change: Instant::now() };
        }
    }
}
