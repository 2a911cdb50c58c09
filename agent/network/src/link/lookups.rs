//! Schedules the search for members whose address is not known.
//!
//! Above 64 machines no beacon reaches everybody, so a node that must call a certain member asks its links. No IO: the
//! caller supplies the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;

use super::peers::{ANSWER_NODES_MAX, ANSWER_PAUSE};

/// How long until a node may be looked up again: as long as a call waits for its link.
const AGAIN_AFTER: Duration = Duration::from_secs(5);
const WAITING_MAX: usize = 256;

/// The nodes that are yet to be looked up, and those that were lately.
#[derive(Default)]
pub(super) struct Lookups {
    waiting: BTreeSet<NodeId>,
    asked: BTreeMap<NodeId, Instant>,
}

impl Lookups {
    /// Queues a lookup, unless the node was looked up lately.
    pub(super) fn want(&mut self, node: NodeId, now: Instant) {
        self.asked.retain(|_, at| now < *at + AGAIN_AFTER);
        if !self.asked.contains_key(&node) && self.waiting.len() < WAITING_MAX {
            self.waiting.insert(node);
        }
    }

    /// Returns when the next lookup may be sent, if any is queued.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        if self.waiting.is_empty() {
            return None;
        }
        // A peer refuses questions that follow each other more closely.
        let last_asked = self.asked.values().max();
        Some(last_asked.map_or(now, |at| *at + 2 * ANSWER_PAUSE))
    }

    /// Returns the nodes to ask all links for now, and marks them as asked.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<NodeId> {
        if self.next_due(now).is_none_or(|due| due > now) {
            return Vec::new();
        }
        let due = Vec::from_iter(std::iter::from_fn(|| self.waiting.pop_first()).take(ANSWER_NODES_MAX));
        self.asked.extend(due.iter().map(|node| (*node, now)));
        due
    }

    /// Whether a caller may still wait for a link to it.
    pub(super) fn is_awaited(&self, node: &NodeId, now: Instant) -> bool {
        self.waiting.contains(node) || self.asked.get(node).is_some_and(|at| now < *at + AGAIN_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn many_nodes_are_asked_for_in_paced_rounds_and_each_once() {
        let mut lookups = Lookups::default();
        let now = Instant::now();
        let mut round = |after: Duration| {
            (0..40).for_each(|number| lookups.want(PublicKey([number; 32]), now + after));
            lookups.take_due(now + after).len()
        };
        let times = [Duration::ZERO, ANSWER_PAUSE, 2 * ANSWER_PAUSE, 4 * ANSWER_PAUSE, AGAIN_AFTER];
        assert_eq!(times.map(&mut round), [32, 0, 8, 0, 32]);
    }
}
