//! Which links carry streams for calls, pieces or circuits, so that none of them is closed as idle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;
use parking_lot::Mutex;

/// A stream ends here when its last bytes are queued. Closing its connection would discard them for about this long.
const DELIVERY_TIME: Duration = Duration::from_secs(5);

struct Streams {
    open: usize,
    /// Those of the open streams whose work goes on over another if they are cut.
    resumable: usize,
    /// Those of the open streams whose work is lost if they are cut.
    irreplaceable: usize,
    /// Those of the open streams on which the peer has yet to say what it wants.
    unread: usize,
    /// When the last bytes of the irreplaceable streams that have ended will have arrived.
    delivered_at: Option<Instant>,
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
    is_irreplaceable: bool,
    is_unread: bool,
}

impl Usage {
    /// Counts one more stream with `node`, until the guard is dropped.
    pub(super) fn begin(&self, node: NodeId) -> InUse {
        let mut by_node = self.0.lock();
        let now = Instant::now();
        let unused = Streams {
            open: 0,
            resumable: 0,
            irreplaceable: 0,
            unread: 0,
            delivered_at: None,
            last_change: now,
            last_bytes: now,
        };
        let streams = by_node.entry(node).or_insert(unused);
        streams.open += 1;
        InUse { usage: self.clone(), node, is_resumable: false, is_irreplaceable: false, is_unread: false }
    }

    /// Like [`Self::begin`], for a stream that `node` has opened. It may turn out to be irreplaceable when it is read.
    pub(super) fn accept(&self, node: NodeId) -> InUse {
        let mut in_use = self.begin(node);
        in_use.is_unread = true;
        if let Some(streams) = self.0.lock().get_mut(&node) {
            streams.unread += 1;
        }
        in_use
    }

    /// Whether a stream with the node is open, or has ended `within` that time.
    pub(super) fn was_used_within(&self, node: &NodeId, within: Duration, now: Instant) -> bool {
        self.0.lock().get(node).is_some_and(|streams| streams.open > 0 || now < streams.last_change + within)
    }

    /// Whether closing the link would cut a call, a circuit, or a transfer that has carried bytes `within` that time.
    pub(super) fn is_busy(&self, node: &NodeId, within: Duration, now: Instant) -> bool {
        let by_node = self.0.lock();
        let Some(streams) = by_node.get(node) else { return false };
        streams.open > streams.resumable || now < streams.last_bytes.max(streams.last_change) + within
    }

    /// Whether closing a connection with the node could lose a request or an answer that cannot be repeated.
    pub(super) fn may_have_irreplaceable(&self, node: &NodeId, now: Instant) -> bool {
        let by_node = self.0.lock();
        let Some(streams) = by_node.get(node) else { return false };
        let is_delivering = streams.delivered_at.is_some_and(|delivered_at| now < delivered_at);
        streams.irreplaceable > 0 || streams.unread > 0 || is_delivering
    }

    /// Returns the nodes, sorted, with a stream that is open or has ended `within` that time, and forgets the others.
    pub(super) fn prune_and_list(&self, within: Duration, now: Instant) -> Vec<NodeId> {
        let mut by_node = self.0.lock();
        by_node.retain(|_, streams| streams.open > 0 || now < streams.last_change + within);
        by_node.keys().copied().collect()
    }
}

impl InUse {
    pub(super) fn mark_irreplaceable(&mut self) {
        if self.is_irreplaceable {
            return;
        }
        self.is_irreplaceable = true;
        if let Some(streams) = self.usage.0.lock().get_mut(&self.node) {
            streams.irreplaceable += 1;
        }
    }

    pub(super) fn mark_resumable(&mut self) {
        if self.is_resumable {
            return;
        }
        self.is_resumable = true;
        if let Some(streams) = self.usage.0.lock().get_mut(&self.node) {
            streams.resumable += 1;
            streams.last_bytes = Instant::now();
        }
    }

    pub(super) fn mark_read(&mut self) {
        if !self.is_unread {
            return;
        }
        self.is_unread = false;
        if let Some(streams) = self.usage.0.lock().get_mut(&self.node) {
            streams.unread -= 1;
        }
    }

    pub(super) fn note_bytes(&self) {
        if self.is_resumable
            && let Some(streams) = self.usage.0.lock().get_mut(&self.node)
        {
            streams.last_bytes = Instant::now();
        }
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if let Some(streams) = self.usage.0.lock().get_mut(&self.node) {
            streams.open -= 1;
            streams.unread -= usize::from(self.is_unread);
            streams.resumable -= usize::from(self.is_resumable);
            streams.last_change = Instant::now();
            if self.is_irreplaceable {
                streams.irreplaceable -= 1;
                streams.delivered_at = Some(streams.last_change + DELIVERY_TIME);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn a_marked_stream_is_irreplaceable_until_its_last_bytes_have_arrived() {
        let node = PublicKey([1; 32]);
        let usage = Usage::default();
        let mut transfer = usage.begin(node);
        transfer.mark_resumable();
        let mut call = usage.begin(node);
        let now = Instant::now();
        assert!(!usage.may_have_irreplaceable(&node, now));

        call.mark_irreplaceable();
        assert!(usage.may_have_irreplaceable(&node, now));
        drop(call);
        assert!(usage.may_have_irreplaceable(&node, now));
        assert!(!usage.may_have_irreplaceable(&node, Instant::now() + DELIVERY_TIME));
    }

    #[test]
    fn an_accepted_stream_may_be_irreplaceable_until_it_is_read() {
        let node = PublicKey([1; 32]);
        let usage = Usage::default();
        drop(usage.accept(node));
        let mut call = usage.accept(node);
        assert!(usage.may_have_irreplaceable(&node, Instant::now()));

        call.mark_read();
        assert!(!usage.may_have_irreplaceable(&node, Instant::now()));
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
