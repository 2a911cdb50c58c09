//! Keeps the links within `links_max` by closing those that are worth least, so that a full node locks nobody out.

use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;

use super::SwarmTask;

/// A new link stays this long, so that its peer can learn of other members.
const GRACE: Duration = Duration::from_secs(2);
/// For this long, a node that was evicted has had its turn.
const EVICTION_REMEMBERED: Duration = Duration::from_secs(60);
/// The time that the last bytes of this node's own call get.
const CALL_LINGER: Duration = Duration::from_millis(100);

impl SwarmTask {
    /// Closes a link for the sake of one that has just come up. Returns false if the new one must go instead.
    pub(super) fn make_room_for_new_link(&mut self, new: NodeId, now: Instant) -> bool {
        if self.mesh_links() <= self.links_max as usize || self.close_idle_spare(now) {
            return true;
        }
        // An active overlay makes room by itself within seconds, and knows better what the ring can spare.
        let protected = if self.overlay.is_active() { self.overlay.kept_links() } else { Vec::new() };
        // An evicted node dials again at once, while one that was refused backs off. If the former got a new grace each
        // time, they would hand the places to each other, and a newcomer would hardly ever find one.
        self.evicted.retain(|_, at| now.duration_since(*at) < EVICTION_REMEMBERED);
        let is_newcomer = !self.evicted.contains_key(&new);
        let may_go = |node: &NodeId| {
            let gives_way = is_newcomer && self.evicted.contains_key(node);
            self.is_meshed(node)
                && !protected.contains(node)
                && (gives_way || self.connections.all_older_than(node, GRACE, now))
        };
        let surplus = |node: &NodeId| {
            (
                !self.usage.was_used_within(node, GRACE, now),
                !self.usage.is_busy(node, GRACE, now),
                self.is_guest(node),
                self.frames_idle_for(node, now),
            )
        };
        let Some(evicted) = self.connections.nodes().filter(may_go).max_by_key(surplus) else { return false };
        self.counters.links_evicted.add_one();
        self.evicted.insert(evicted, now);
        self.drop_link(evicted);
        true
    }

    /// Returns whether a link on demand fits beside those `expected`, after closing an idle one if room is short.
    pub(super) fn make_room_for_dial(&mut self, expected: usize, now: Instant) -> bool {
        let links_max = self.links_max as usize;
        if self.mesh_links() + expected >= links_max / 2 {
            self.close_idle_spare(now);
        }
        // The rest is for links that others open.
        let limit = links_max - links_max / 16;
        if self.mesh_links() >= limit {
            self.close_waiting_spare(now);
        }
        self.mesh_links() + expected < limit
    }

    /// The links that neither end needs, apart from their streams.
    fn spare_links(&self) -> Vec<NodeId> {
        let linked = self.connections.nodes();
        if !self.overlay.is_active() {
            return linked.filter(|node| self.on_demand.contains(node)).collect();
        }
        let kept = self.overlay.kept_links();
        linked.filter(|node| self.is_meshed(node) && !kept.contains(node)).collect()
    }

    /// Closes a spare link on which transfers only wait. A fetch holds its streams until it ends, also those with peers
    /// that have nothing, and so could keep itself from ever dialling the peer that has the files.
    fn close_waiting_spare(&mut self, now: Instant) {
        let only_waits = |node: &NodeId| {
            !self.usage.is_busy(node, GRACE, now) && self.connections.all_older_than(node, GRACE, now)
        };
        let waiting = self.spare_links().into_iter().filter(only_waits);
        let Some(node) = waiting.max_by_key(|node| self.frames_idle_for(node, now)) else { return };
        self.counters.links_evicted.add_one();
        self.drop_link(node);
    }

    /// Closes a link that neither end needs and no stream uses. Returns whether there was one.
    fn close_idle_spare(&mut self, now: Instant) -> bool {
        let is_idle = |node: &NodeId| {
            if self.usage.was_used_within(node, GRACE, now) {
                return self.on_demand.contains(node) && !self.usage.was_used_within(node, CALL_LINGER, now);
            }
            self.connections.all_older_than(node, GRACE, now)
        };
        let idle = self.spare_links().into_iter().filter(is_idle);
        let Some(node) = idle.max_by_key(|node| self.frames_idle_for(node, now)) else { return false };
        self.drop_link(node);
        true
    }

    fn frames_idle_for(&self, node: &NodeId, now: Instant) -> Duration {
        self.outgoing.idle_for(node, now).unwrap_or(Duration::MAX)
    }

    /// Closes a link that the overlay has given up, once its calls and transfers have ended.
    pub(super) fn close_after_streams(&mut self, node: NodeId) {
        if self.usage.was_used_within(&node, GRACE, Instant::now()) {
            self.draining.insert(node);
        } else {
            self.drop_link(node);
        }
    }

    pub(super) fn close_drained(&mut self) {
        for node in std::mem::take(&mut self.draining) {
            self.close_after_streams(node);
        }
    }

    /// Ends a link on purpose. Its place is free at once, although its connections take a moment to close.
    fn drop_link(&mut self, node: NodeId) {
        if !self.connections.is_linked(&node) {
            return;
        }
        for connection in self.connections.remove(&node) {
            self.swarm.close_connection(connection.id);
        }
        self.book.record_link_lost(&node, Instant::now(), self.random.next());
        self.on_link_ended(node);
        self.publish_linked();
    }
}
