//! Tracks established connections and resolves duplicates. No IO: the caller supplies the time and acts on the result.
//!
//! A pair of nodes should have one connection. A second arises in three ways:
//! - One is relayed and one is direct. The direct one stays.
//! - Both dialled simultaneously. Both keep the one dialled by the smaller key, and close the other after in-flight
//!   data has arrived.
//! - The peer restarted before its old connection timed out. Its subscriptions and streams are stale, so all its
//!   connections are closed and the link starts again.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use groundswell_api::network::RouteKind;
use groundswell_protocol::identity::NodeId;
use libp2p::swarm::ConnectionId;

use super::gate::Direction;
use super::transport::HANDSHAKE_TIMEOUT;

/// Two connections opened within this time count as simultaneous dials.
const SIMULTANEOUS_WINDOW: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) direction: Direction,
    pub(super) kind: RouteKind,
    pub(super) since: Instant,
    /// Time of the last ping reply; initially `since`.
    pub(super) last_pong: Instant,
    /// The peer's IP address, unless it is relayed.
    pub(super) ip: Option<IpAddr>,
}

/// What a new connection means.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OpenOutcome {
    /// The first one to this node.
    NewLink,
    /// Simultaneous dials: close this connection shortly.
    Duplicate(ConnectionId),
    /// The older ones are dead: close all.
    Restarted,
}

/// What the end of a connection means.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CloseOutcome {
    /// Another one to this node remains, or it was never in the table.
    Remains,
    /// It was the last one; the link lasted this long.
    Last(Duration),
}

pub(super) struct Connections {
    own: NodeId,
    by_node: BTreeMap<NodeId, Vec<Connection>>,
    expects_crossing_dials: bool,
}

impl Connections {
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, by_node: BTreeMap::new(), expects_crossing_dials: false }
    }

    /// In the overlay both ends often dial at once, and under load one handshake may end long after the other.
    pub(super) fn expect_crossing_dials(&mut self, expects: bool) {
        self.expects_crossing_dials = expects;
    }

    /// Records a new connection, and returns what to do about it.
    pub(super) fn opened(&mut self, node: NodeId, connection: Connection) -> OpenOutcome {
        let window = |first: &Connection| {
            let may_have_crossed = first.direction != connection.direction || connection.kind.is_relayed();
            if self.expects_crossing_dials && may_have_crossed {
                HANDSHAKE_TIMEOUT
            } else {
                SIMULTANEOUS_WINDOW
            }
        };
        let connections = self.by_node.entry(node).or_default();
        let opened = match connections.first() {
            None => OpenOutcome::NewLink,
            Some(first) if first.kind.is_relayed() && !connection.kind.is_relayed() => {
                OpenOutcome::Duplicate(first.id)
            }
            Some(first) if connection.since.duration_since(first.since) > window(first) => {
                OpenOutcome::Restarted
            }
            Some(first) if connection.kind.is_relayed() && !first.kind.is_relayed() => {
                OpenOutcome::Duplicate(connection.id)
            }
            Some(first) => {
                let kept_direction = if self.own < node { Direction::Outbound } else { Direction::Inbound };
                let surplus = if first.direction == kept_direction { connection.id } else { first.id };
                OpenOutcome::Duplicate(surplus)
            }
        };
        connections.push(connection);
        opened
    }

    /// Removes a connection, and returns whether the link has ended with it.
    pub(super) fn closed(&mut self, node: NodeId, id: ConnectionId, now: Instant) -> CloseOutcome {
        let Some(connections) = self.by_node.get_mut(&node) else { return CloseOutcome::Remains };
        let Some(position) = connections.iter().position(|connection| connection.id == id) else {
            return CloseOutcome::Remains;
        };
        let connection = connections.remove(position);
        if connections.is_empty() {
            self.by_node.remove(&node);
            return CloseOutcome::Last(now.duration_since(connection.since));
        }
        CloseOutcome::Remains
    }

    /// Forgets a link, and returns its connections for closing.
    pub(super) fn remove(&mut self, node: &NodeId) -> Vec<Connection> {
        self.by_node.remove(node).unwrap_or_default()
    }

    pub(super) fn of(&self, node: &NodeId) -> &[Connection] {
        self.by_node.get(node).map_or(&[], Vec::as_slice)
    }

    pub(super) fn is_linked(&self, node: &NodeId) -> bool {
        self.by_node.contains_key(node)
    }

    pub(super) fn is_direct(&self, node: &NodeId) -> bool {
        self.by_node
            .get(node)
            .is_some_and(|connections| connections.iter().any(|connection| !connection.kind.is_relayed()))
    }

    /// Whether `id` is one of several to its node.
    pub(super) fn is_one_of_several(&self, node: &NodeId, id: ConnectionId) -> bool {
        self.by_node.get(node).is_some_and(|connections| {
            connections.len() > 1 && connections.iter().any(|connection| connection.id == id)
        })
    }

    /// The peer's IP address, if the connection is inbound.
    pub(super) fn inbound_ip(&self, node: &NodeId, id: ConnectionId) -> Option<IpAddr> {
        self.by_node
            .get(node)?
            .iter()
            .find(|connection| connection.id == id && connection.direction == Direction::Inbound)?
            .ip
    }

    pub(super) fn record_pong(&mut self, node: &NodeId, id: ConnectionId, now: Instant) {
        let Some(connections) = self.by_node.get_mut(node) else { return };
        for connection in connections.iter_mut().filter(|connection| connection.id == id) {
            connection.last_pong = now;
        }
    }

    /// Treats all pings as answered now. Call after this process was paused, when no reply could have been received.
    pub(super) fn reset_ping_timers(&mut self, now: Instant) {
        for connection in self.by_node.values_mut().flatten() {
            connection.last_pong = now;
        }
    }

    /// Returns the connections without a ping reply for at least `timeout`. QUIC has no pings.
    pub(super) fn unanswered(&self, now: Instant, timeout: Duration) -> Vec<ConnectionId> {
        let pinged = self.by_node.values().flatten().filter(|connection| connection.kind != RouteKind::Quic);
        pinged
            .filter(|connection| now.duration_since(connection.last_pong) >= timeout)
            .map(|connection| connection.id)
            .collect()
    }

    /// Returns whether every connection to the node has been open for at least `age`.
    pub(super) fn all_older_than(&self, node: &NodeId, age: Duration, now: Instant) -> bool {
        let mut connections = self.by_node.get(node).into_iter().flatten();
        connections.all(|connection| now.duration_since(connection.since) >= age)
    }

    /// Returns the linked nodes, in key order.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.by_node.keys().copied()
    }

    /// Returns how many nodes are linked.
    pub(super) fn count(&self) -> usize {
        self.by_node.len()
    }

    /// Linked nodes with their connections, in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &[Connection])> {
        self.by_node.iter().map(|(node, connections)| (node, connections.as_slice()))
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    const SMALL: NodeId = PublicKey([1; 32]);
    const LARGE: NodeId = PublicKey([2; 32]);

    fn connection(id: usize, direction: Direction, since: Instant) -> Connection {
        Connection {
            id: ConnectionId::new_unchecked(id),
            direction,
            since,
            last_pong: since,
            ip: None,
            kind: RouteKind::Tcp,
        }
    }

    #[test]
    fn both_ends_keep_the_same_connection_after_simultaneous_dials() {
        let now = Instant::now();
        // Connection 1 is the call of the smaller key, connection 2 that of the larger.
        for order in [[1, 2], [2, 1]] {
            let at_small = |id| connection(id, [Direction::Outbound, Direction::Inbound][id - 1], now);
            let at_large = |id| connection(id, [Direction::Inbound, Direction::Outbound][id - 1], now);
            let mut small = Connections::new(SMALL);
            let mut large = Connections::new(LARGE);
            assert_eq!(small.opened(LARGE, at_small(order[0])), OpenOutcome::NewLink);
            assert_eq!(large.opened(SMALL, at_large(order[0])), OpenOutcome::NewLink);
            let surplus = OpenOutcome::Duplicate(ConnectionId::new_unchecked(2));
            assert_eq!(small.opened(LARGE, at_small(order[1])), surplus);
            assert_eq!(large.opened(SMALL, at_large(order[1])), surplus);
        }
    }

    #[test]
    fn connection_times_out_unless_ping_timers_were_reset() {
        let begin = Instant::now();
        let most = Duration::from_secs(28);
        let mut table = Connections::new(SMALL);
        table.opened(LARGE, Connection { kind: RouteKind::Tcp, ..connection(1, Direction::Outbound, begin) });
        table
            .opened(SMALL, Connection { kind: RouteKind::Quic, ..connection(2, Direction::Outbound, begin) });
        table.record_pong(&LARGE, ConnectionId::new_unchecked(1), begin + Duration::from_secs(20));
        assert!(table.unanswered(begin + most, most).is_empty());
        let late = begin + Duration::from_secs(48);
        assert_eq!(table.unanswered(late, most), [ConnectionId::new_unchecked(1)]);
        table.reset_ping_timers(late);
        assert!(table.unanswered(late, most).is_empty());
    }

    #[test]
    fn slow_dials_that_cross_in_the_overlay_are_no_restart() {
        let now = Instant::now();
        let mut table = Connections::new(SMALL);
        table.expect_crossing_dials(true);
        table.opened(LARGE, connection(1, Direction::Outbound, now));
        let slow = connection(2, Direction::Inbound, now + Duration::from_secs(4));
        assert_eq!(table.opened(LARGE, slow), OpenOutcome::Duplicate(slow.id));
    }

    #[test]
    fn a_late_second_connection_is_a_restart() {
        let now = Instant::now();
        let mut table = Connections::new(SMALL);
        assert_eq!(table.opened(LARGE, connection(1, Direction::Outbound, now)), OpenOutcome::NewLink);
        let later = now + Duration::from_secs(30);
        assert_eq!(table.opened(LARGE, connection(2, Direction::Inbound, later)), OpenOutcome::Restarted);
        assert_eq!(table.closed(LARGE, ConnectionId::new_unchecked(1), later), CloseOutcome::Remains);
        let end = later + Duration::from_secs(2);
        assert_eq!(
            table.closed(LARGE, ConnectionId::new_unchecked(2), end),
            CloseOutcome::Last(Duration::from_secs(2))
        );
        assert_eq!(table.closed(LARGE, ConnectionId::new_unchecked(2), end), CloseOutcome::Remains);
        assert!(!table.is_linked(&LARGE));
    }
}
