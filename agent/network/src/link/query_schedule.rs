//! Schedules peer exchange: when to ask linked peers for other nodes' addresses.
//!
//! No IO: the caller supplies time and randomness. A new peer is asked several times in quick succession, because nodes
//! that start together become known one by one; later one peer is asked occasionally. Queries that fall due while no
//! link is missing are skipped.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;

use super::dial_limits::stretched;

/// After a link is up, its peer is asked at these times.
const INITIAL_DELAYS: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(300), Duration::from_secs(1), Duration::from_secs(3)];
/// Afterwards one peer is asked this often, and ever less while that brings no link.
const STEADY_INTERVAL: Duration = Duration::from_secs(30);

struct ScheduledPeer {
    since: Instant,
    /// How many of the [`INITIAL_DELAYS`] have passed.
    passed: usize,
    in_flight: bool,
}

impl ScheduledPeer {
    fn next(&self) -> Option<Instant> {
        INITIAL_DELAYS.get(self.passed).map(|wait| self.since + *wait)
    }
}

pub(super) struct QuerySchedule {
    peers: BTreeMap<NodeId, ScheduledPeer>,
    steady_due: Instant,
    /// How many of the occasional queries were made since the last new link.
    steady_queries: u32,
}

impl QuerySchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self { peers: BTreeMap::new(), steady_due: now + STEADY_INTERVAL, steady_queries: 0 }
    }

    /// Starts the schedule of a newly linked peer.
    pub(super) fn linked(&mut self, node: NodeId, now: Instant) {
        self.steady_queries = 0;
        self.steady_due = self.steady_due.min(now + STEADY_INTERVAL);
        self.peers.insert(node, ScheduledPeer { since: now, passed: 0, in_flight: false });
    }

    pub(super) fn unlinked(&mut self, node: &NodeId) {
        self.peers.remove(node);
    }

    /// Records that a query has finished, successfully or not.
    pub(super) fn answered(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.in_flight = false;
        }
    }

    /// Restarts the schedule after a census change: earlier answers about new members were ignored.
    pub(super) fn restart(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.since = now;
            peer.passed = 0;
        }
    }

    /// Returns the peers to ask now, and marks their queries as in flight. Those with one in flight already are left
    /// out.
    pub(super) fn due(&mut self, now: Instant, lacks_links: bool, random: u64) -> Vec<NodeId> {
        let mut due = Vec::new();
        for (node, peer) in &mut self.peers {
            let passed = INITIAL_DELAYS.iter().filter(|wait| peer.since + **wait <= now).count();
            if passed > peer.passed && !peer.in_flight {
                due.push(*node);
            }
            peer.passed = passed;
        }
        if lacks_links && self.steady_due <= now {
            self.steady_queries = self.steady_queries.saturating_add(1);
            self.steady_due = now + stretched(STEADY_INTERVAL, self.steady_queries);
            if let Some(node) = self.random_idle_peer(random)
                && !due.contains(&node)
            {
                due.push(node);
            }
        }
        if !lacks_links {
            due.clear();
        }
        for node in &due {
            if let Some(peer) = self.peers.get_mut(node) {
                peer.in_flight = true;
            }
        }
        due
    }

    /// Picks one of the peers that have no query in flight.
    fn random_idle_peer(&self, random: u64) -> Option<NodeId> {
        let idle: Vec<_> =
            self.peers.iter().filter(|(_, peer)| !peer.in_flight).map(|(node, _)| *node).collect();
        let index = random.checked_rem(idle.len() as u64)?;
        idle.get(usize::try_from(index).ok()?).copied()
    }

    /// When the next query is due.
    pub(super) fn next_due(&self) -> Instant {
        let quick = self.peers.values().filter_map(ScheduledPeer::next).min();
        quick.map_or(self.steady_due, |quick| quick.min(self.steady_due))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::identity::PublicKey;

    const ONE: NodeId = PublicKey([1; 32]);
    const OTHER: NodeId = PublicKey([2; 32]);

    /// The milliseconds at which `ONE` is asked within a minute, when it answers at once.
    fn asked_at(asking: &mut QuerySchedule, begin: Instant, lacks_links: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut times = Vec::new();
        for millisecond in 0..60_000 {
            let now = begin + Duration::from_millis(millisecond);
            for node in asking.due(now, lacks_links(millisecond), millisecond) {
                asking.answered(&node);
                times.push(millisecond);
            }
        }
        times
    }

    #[test]
    fn new_peer_is_asked_quickly_and_then_rarely() {
        let begin = Instant::now();
        let mut asking = QuerySchedule::new(begin);
        asking.linked(ONE, begin);
        assert_eq!(asked_at(&mut asking, begin, |_| true), [0, 300, 1000, 3000, 30_000]);
    }

    #[test]
    fn queries_are_skipped_while_no_link_is_missing() {
        let begin = Instant::now();
        let mut asking = QuerySchedule::new(begin);
        asking.linked(ONE, begin);
        assert_eq!(asked_at(&mut asking, begin, |millisecond| millisecond >= 40_000), [40_000]);
    }

    #[test]
    fn a_peer_that_does_not_answer_is_not_asked_again() {
        let begin = Instant::now();
        let mut asking = QuerySchedule::new(begin);
        asking.linked(ONE, begin);
        asking.linked(OTHER, begin);
        assert_eq!(asking.due(begin, true, 0), [ONE, OTHER]);
        asking.answered(&OTHER);
        let later = begin + Duration::from_secs(1);
        assert_eq!(asking.due(later, true, 0), [OTHER]);
        assert!(asking.due(begin + STEADY_INTERVAL, true, 0).is_empty(), "neither has answered");
    }

    #[test]
    fn only_one_peer_is_asked_per_steady_interval() {
        let begin = Instant::now();
        let mut asking = QuerySchedule::new(begin);
        for byte in 1..=9 {
            asking.linked(PublicKey([byte; 32]), begin);
        }
        asking.due(begin + Duration::from_secs(4), false, 0);
        assert_eq!(asking.next_due(), begin + STEADY_INTERVAL);
        assert_eq!(asking.due(begin + STEADY_INTERVAL, true, 7).len(), 1);
        assert_eq!(asking.next_due(), begin + STEADY_INTERVAL * 2);
    }

    #[test]
    fn new_census_restarts_the_schedule() {
        let begin = Instant::now();
        let mut asking = QuerySchedule::new(begin);
        asking.linked(ONE, begin);
        asked_at(&mut asking, begin, |_| false);
        let later = begin + Duration::from_secs(61);
        asking.restart(later);
        assert_eq!(asking.due(later, true, 0), [ONE]);
        assert_eq!(asking.next_due(), later + INITIAL_DELAYS[1]);
    }
}
