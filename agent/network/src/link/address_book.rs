//! The address book: each node's known addresses and dial backoff.
//!
//! No IO: the caller supplies time and randomness, and polls [`AddressBook::due`]. Admission is in `gate`, open links
//! in `connections`. A wrong address only costs a dial that fails the key check.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use groundswell_config::addresses::{node_of, transport_of};
use groundswell_protocol::identity::NodeId;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use super::dial_limits::{AddressChangeLimiter, HostBackoff};
use super::settings::{ADDRESSES_MAX, ip_of, other_transport};

/// Beyond this, a new node evicts another.
pub(super) const NODES_MAX: usize = 16_384;
/// Longest address, bytes in its binary form; a DNS name has at most 253.
const ADDRESS_BYTES_MAX: usize = 320;
/// Per node: remembered addresses at which a different node answered.
const WRONG_ADDRESSES_MAX: usize = 16;
/// Short, because a fleet's agents often start together in any order.
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Longest backoff while this node has no link.
const RETRY_ISOLATED_MAX: Duration = Duration::from_secs(5);
/// Head start for the node with the smaller key, to avoid simultaneous dials.
const HEAD_START: Duration = Duration::from_millis(250);

/// Where an address came from. A lower source never overrides a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AddressSource {
    /// Another peer, unsigned. Never forwarded.
    Hint,
    /// The node itself, on a connection with its key.
    SelfReported,
    /// Its signed beacon.
    Beacon,
}

struct AddressEntry {
    /// From the configuration: never forgotten.
    configured: Vec<Multiaddr>,
    /// The last address known to work from here.
    last_working: Option<Multiaddr>,
    /// Reported by `source`; at most [`ADDRESSES_MAX`].
    learned: Vec<Multiaddr>,
    source: AddressSource,
    change_limiter: AddressChangeLimiter,
    /// Addresses at which a different node answered recently.
    wrong_addresses: Vec<Multiaddr>,
    /// When dials began to fail, and the last error. Bootstrap peers only.
    unreachable: Option<(Instant, String)>,
    failures: u32,
    due: Instant,
}

/// Addresses of nodes and the state of their dials.
pub(super) struct AddressBook {
    own: NodeId,
    entries: BTreeMap<NodeId, AddressEntry>,
    host_backoff: HostBackoff,
}

impl AddressBook {
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, entries: BTreeMap::new(), host_backoff: HostBackoff::default() }
    }

    /// Adds an address from the configuration, without its `/p2p` part.
    pub(super) fn add_bootstrap(&mut self, node: NodeId, address: Multiaddr, now: Instant) {
        if node == self.own {
            return;
        }
        let due = now + self.head_start(&node);
        self.entry(node, due).configured.push(address);
    }

    /// Adds addresses cached by an earlier run. The first is the one that worked.
    pub(super) fn add_cached(
        &mut self,
        node: NodeId,
        addresses: impl Iterator<Item = Multiaddr>,
        now: Instant,
    ) {
        let addresses: Vec<_> = addresses.filter_map(|address| usable(&node, address)).collect();
        if let Some(first) = addresses.first().cloned() {
            self.learn(node, addresses.into_iter(), AddressSource::SelfReported, now);
            self.record_success(&node, first);
        }
    }

    /// Records a successful dial.
    pub(super) fn record_success(&mut self, node: &NodeId, address: Multiaddr) {
        self.host_backoff.answered(&address);
        if let Some(entry) = self.entries.get_mut(node) {
            entry.unreachable = None;
            entry.wrong_addresses.clear();
            if let Some(address) = usable(node, address) {
                entry.last_working = Some(address);
            }
        }
    }

    /// The node connected from `ip`, so it is probably reachable there on a port it advertised.
    pub(super) fn record_inbound(&mut self, node: &NodeId, ip: IpAddr) {
        self.host_backoff.answered(&Multiaddr::from(ip));
        if let Some(entry) = self.entries.get_mut(node)
            && entry.last_working.is_none()
            && let Some(named) = entry.learned.first().or(entry.configured.first())
        {
            entry.last_working = named.replace(0, |_| Some(ip.into()));
        }
    }

    pub(super) fn record_failure(&mut self, node: &NodeId, why: String, now: Instant) {
        if let Some(entry) = self.entries.get_mut(node).filter(|entry| !entry.configured.is_empty()) {
            let since = entry.unreachable.as_ref().map_or(now, |(since, _)| *since);
            entry.unreachable = Some((since, why));
        }
    }

    /// A different node answered at this address. The remaining addresses become due immediately.
    pub(super) fn record_wrong_peer(&mut self, node: &NodeId, address: &Multiaddr, now: Instant) {
        let address: Multiaddr = address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect();
        let known = self.addresses(node);
        if let Some(entry) = self.entries.get_mut(node)
            && known.contains(&address)
        {
            entry.last_working = entry.last_working.take().filter(|reached| *reached != address);
            entry.wrong_addresses.push(address);
            if known.iter().any(|address| !entry.wrong_addresses.contains(address)) {
                entry.due = entry.due.min(now);
            }
        }
    }

    /// Replaces addresses from the same or a lower source; for a bootstrap peer only beacons count. Ignores unusable
    /// addresses, empty lists and too frequent changes. New addresses reset the backoff, unless they are just another
    /// hint.
    pub(super) fn learn(
        &mut self,
        node: NodeId,
        addresses: impl Iterator<Item = Multiaddr>,
        source: AddressSource,
        now: Instant,
    ) {
        let mut usable: Vec<_> =
            addresses.filter_map(|address| usable(&node, address)).take(ADDRESSES_MAX).collect();
        usable.sort_by_key(transport_of);
        usable.dedup();
        if node == self.own || usable.is_empty() || !self.accepts_source(&node, source) {
            return;
        }
        if !self.entries.contains_key(&node) && self.entries.len() >= NODES_MAX {
            self.evict_next(&node);
        }
        let due = now + self.head_start(&node);
        let entry = self.entry(node, due);
        let reset_backoff = entry.learned.is_empty() || source > AddressSource::Hint;
        entry.source = source;
        if entry.learned != usable && entry.change_limiter.allow_change(now) {
            entry.learned = usable;
            if reset_backoff {
                entry.failures = 0;
                entry.due = due;
            }
        }
    }

    fn accepts_source(&self, node: &NodeId, source: AddressSource) -> bool {
        match (self.entries.get(node), source) {
            (_, AddressSource::Beacon) => true,
            // A hint never causes an eviction.
            (None, AddressSource::Hint) => self.entries.len() < NODES_MAX,
            (None, AddressSource::SelfReported) => true,
            (Some(entry), _) if !entry.configured.is_empty() => false,
            // Another hint can correct a wrong one, but only after it has been tried.
            (Some(entry), AddressSource::Hint) => entry.source == AddressSource::Hint && entry.failures > 0,
            (Some(entry), AddressSource::SelfReported) => entry.source <= AddressSource::SelfReported,
        }
    }

    /// Drops the learned addresses of nodes that are no longer admitted.
    pub(super) fn retain_admitted(&mut self, is_admitted: impl Fn(&NodeId) -> bool) {
        self.entries.retain(|node, entry| {
            let keep = is_admitted(node);
            if !keep {
                entry.learned.clear();
                entry.last_working = None;
                entry.source = AddressSource::Hint;
            }
            keep || !entry.configured.is_empty()
        });
    }

    /// Resets all backoffs: peers that refused this node may accept it now.
    pub(super) fn retry_all(&mut self, now: Instant) {
        let own = self.own;
        for (node, entry) in &mut self.entries {
            if entry.failures > 0 {
                entry.failures = 0;
                entry.due = entry.due.min(now + head_start(&own, node));
            }
        }
    }

    /// A node's addresses, best first: last working, learned, configured.
    pub(super) fn addresses(&self, node: &NodeId) -> Vec<Multiaddr> {
        let Some(entry) = self.entries.get(node) else { return Vec::new() };
        let mut all: Vec<Multiaddr> = Vec::new();
        for address in entry.last_working.iter().chain(&entry.learned).chain(&entry.configured) {
            if !all.contains(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// After a failure, includes the other transport for each address: a firewall may drop UDP, and QUIC needs a
    /// correct clock. Unresponsive hosts are rate-limited unless the address is configured or has worked.
    pub(super) fn addresses_to_dial(&mut self, node: &NodeId, now: Instant) -> Vec<Multiaddr> {
        let mut all = self.addresses(node);
        let Some(entry) = self.entries.get_mut(node) else { return all };
        if entry.failures > 1 {
            let others: Vec<_> = all.iter().filter_map(other_transport).collect();
            for other in others {
                if !all.contains(&other) {
                    all.push(other);
                }
            }
        }
        if all.iter().all(|address| entry.wrong_addresses.contains(address))
            || entry.wrong_addresses.len() > WRONG_ADDRESSES_MAX
        {
            entry.wrong_addresses.clear();
        }
        all.retain(|address| !entry.wrong_addresses.contains(address));
        let is_proven = |address: &Multiaddr| {
            entry.configured.contains(address) || entry.last_working.as_ref() == Some(address)
        };
        all.retain(|address| is_proven(address) || self.host_backoff.allow_dial(address, now));
        all
    }

    /// Omits loopback addresses unless there are no others.
    pub(super) fn addresses_to_share(&self, node: &NodeId) -> Vec<Multiaddr> {
        let mut all = self.addresses(node);
        if !all.iter().all(is_loopback) {
            all.retain(|address| !is_loopback(address));
        }
        all.truncate(ADDRESSES_MAX);
        all
    }

    /// Bootstrap peers unreachable for at least `least`, with their configured addresses and last error.
    pub(super) fn unreachable_bootstrap_peers(
        &self,
        now: Instant,
        least: Duration,
    ) -> impl Iterator<Item = (&NodeId, &[Multiaddr], &str)> {
        self.entries.iter().filter_map(move |(node, entry)| {
            let (since, why) = entry.unreachable.as_ref()?;
            (now.duration_since(*since) >= least).then_some((node, entry.configured.as_slice(), why.as_str()))
        })
    }

    /// Nodes whose addresses may be shared: configured or self-reported.
    pub(super) fn shareable_nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.entries
            .iter()
            .filter(|(_, entry)| !entry.configured.is_empty() || entry.source > AddressSource::Hint)
            .map(|(node, _)| node)
    }

    /// Starts the backoff when a dial begins, whatever its outcome.
    pub(super) fn record_dial(&mut self, node: &NodeId, now: Instant, is_isolated: bool, random: u64) {
        let own = self.own;
        if let Some(entry) = self.entries.get_mut(node) {
            entry.due = now + backoff(entry.failures, is_isolated, random) + head_start(&own, node);
            entry.failures = entry.failures.saturating_add(1);
        }
    }

    /// A stable link ended: restarts the backoff.
    pub(super) fn record_link_lost(&mut self, node: &NodeId, now: Instant, random: u64) {
        let own = self.own;
        if let Some(entry) = self.entries.get_mut(node) {
            entry.failures = 0;
            entry.due = now + backoff(0, false, random) + head_start(&own, node);
        }
    }

    /// Up to `limit` wanted nodes that are due for a dial, and when the next one is. `random` picks the starting key,
    /// so that the nodes of a large fleet choose different peers.
    pub(super) fn due(
        &self,
        now: Instant,
        limit: usize,
        random: u64,
        wanted: impl Fn(&NodeId) -> bool,
    ) -> (Vec<NodeId>, Option<Instant>) {
        let mut start = self.own;
        start.0[..8].copy_from_slice(&random.to_be_bytes());
        let around = self.entries.range(start..).chain(self.entries.range(..start));
        let mut due = Vec::new();
        let mut next: Option<Instant> = None;
        for (node, entry) in around.filter(|(node, _)| wanted(node)) {
            if entry.due > now {
                next = Some(next.map_or(entry.due, |next| next.min(entry.due)));
            } else if due.len() < limit {
                due.push(*node);
            }
        }
        (due, next)
    }

    /// Whether the other node still has its head start for dialling first.
    pub(super) fn defers_to(&self, node: &NodeId, now: Instant) -> bool {
        let waits =
            |entry: &AddressEntry| entry.failures == 0 && now < entry.due && entry.due <= now + HEAD_START;
        self.own > *node && self.entries.get(node).is_some_and(waits)
    }

    fn head_start(&self, node: &NodeId) -> Duration {
        head_start(&self.own, node)
    }

    fn entry(&mut self, node: NodeId, due: Instant) -> &mut AddressEntry {
        self.entries.entry(node).or_insert_with(|| AddressEntry {
            configured: Vec::new(),
            last_working: None,
            learned: Vec::new(),
            source: AddressSource::Hint,
            change_limiter: AddressChangeLimiter::default(),
            wrong_addresses: Vec::new(),
            unreachable: None,
            failures: 0,
            due,
        })
    }

    /// Evicts the next non-bootstrap node in key order. Keys are random, so nobody can choose the victim.
    fn evict_next(&mut self, node: &NodeId) {
        let neighbour = self
            .entries
            .range(node..)
            .chain(self.entries.range(..node))
            .find(|(_, entry)| entry.configured.is_empty())
            .map(|(neighbour, _)| *neighbour);
        if let Some(neighbour) = neighbour {
            self.entries.remove(&neighbour);
        }
    }
}

fn head_start(own: &NodeId, node: &NodeId) -> Duration {
    if own < node { Duration::ZERO } else { HEAD_START }
}

/// Doubles from [`RETRY_FIRST`], with ±25% jitter.
fn backoff(failures: u32, is_isolated: bool, random: u64) -> Duration {
    let longest = if is_isolated { RETRY_ISOLATED_MAX } else { RETRY_MAX };
    let base = RETRY_FIRST.saturating_mul(1 << failures.min(16)).min(longest);
    let percent = 75 + u32::try_from(random % 51).unwrap_or(0);
    base * percent / 100
}

fn is_loopback(address: &Multiaddr) -> bool {
    ip_of(address).is_some_and(|ip| ip.is_loopback())
}

/// A dialable address without its `/p2p` part, if it names no other node.
fn usable(node: &NodeId, mut address: Multiaddr) -> Option<Multiaddr> {
    if address.len() > ADDRESS_BYTES_MAX {
        return None;
    }
    if let Some(Protocol::P2p(peer)) = address.iter().last() {
        if node_of(&peer)? != *node {
            return None;
        }
        address.pop();
    }
    let unspecified = match address.iter().next()? {
        Protocol::Ip4(ip) => ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast(),
        Protocol::Ip6(ip) => ip.is_unspecified() || ip.is_multicast(),
        _ => false,
    };
    let port = address.iter().find_map(|part| match part {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(port),
        _ => None,
    });
    (!unspecified && port != Some(0) && transport_of(&address).is_some()).then_some(address)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;
    use proptest::prelude::*;

    use super::*;

    fn node(byte: u8) -> NodeId {
        PublicKey([byte; 32])
    }

    fn address(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    fn quic(port: u16) -> Multiaddr {
        address(&format!("/ip4/10.0.0.1/udp/{port}/quic-v1"))
    }

    #[test]
    fn larger_key_defers_only_during_the_head_start() {
        let (small, large, now) = (node(2), node(7), Instant::now());
        for (own, other, waits) in [(large, small, true), (small, large, false)] {
            let mut book = AddressBook::new(own);
            assert!(!book.defers_to(&other, now), "nothing is known of it");
            book.learn(other, std::iter::once(quic(1)), AddressSource::Beacon, now);
            assert_eq!(book.defers_to(&other, now), waits);
            assert!(!book.defers_to(&other, now + HEAD_START));
            book.record_dial(&other, now, false, 0);
            assert!(!book.defers_to(&other, now), "it did not call");
        }
    }

    #[test]
    fn hostile_addresses_are_left_out() {
        let other = groundswell_config::addresses::peer_of(node(9));
        let now = Instant::now();
        let mut book = AddressBook::new(node(1));
        let hostile = [
            "/ip4/0.0.0.0/udp/1/quic-v1".to_owned(),
            "/ip4/10.0.0.1/udp/0/quic-v1".to_owned(),
            "/ip4/224.0.0.1/tcp/1".to_owned(),
            "/memory/7".to_owned(),
            format!("/ip4/10.0.0.1/tcp/1/p2p/{other}"),
            format!("/dns/{}/tcp/1", "a".repeat(400)),
        ];
        book.learn(node(2), hostile.iter().map(|text| address(text)), AddressSource::Beacon, now);
        assert!(book.addresses(&node(2)).is_empty());
        book.learn(node(1), std::iter::once(quic(1)), AddressSource::Beacon, now);
        assert!(book.addresses(&node(1)).is_empty(), "this node does not dial itself");
    }

    #[test]
    fn addresses_per_node_are_bounded_and_quic_comes_first() {
        let mut book = AddressBook::new(node(1));
        let many = [address("/ip4/10.0.0.1/tcp/1")].into_iter().chain((1..100).map(quic));
        book.learn(node(2), many, AddressSource::Beacon, Instant::now());
        let kept = book.addresses(&node(2));
        assert_eq!(kept.len(), ADDRESSES_MAX);
        assert_eq!(kept[0], quic(1));
        assert_eq!(kept[ADDRESSES_MAX - 1], address("/ip4/10.0.0.1/tcp/1"));
    }

    #[test]
    fn nodes_are_bounded_and_bootstrap_peers_stay() {
        let now = Instant::now();
        let mut book = AddressBook::new(node(1));
        book.add_bootstrap(node(2), quic(1), now);
        for number in 0..=u32::try_from(NODES_MAX).unwrap() {
            let mut key = [0; 32];
            key[..4].copy_from_slice(&number.to_le_bytes());
            book.learn(PublicKey(key), std::iter::once(quic(2)), AddressSource::Beacon, now);
        }
        assert_eq!(book.entries.len(), NODES_MAX);
        assert_eq!(book.addresses(&node(2)), [quic(1)]);
    }

    #[test]
    fn a_new_address_is_tried_at_once_and_a_repeated_one_changes_nothing() {
        let now = Instant::now();
        let mut book = AddressBook::new(node(1));
        book.learn(node(2), std::iter::once(quic(1)), AddressSource::Beacon, now);
        for _ in 0..10 {
            book.record_dial(&node(2), now, false, 0);
        }
        let soon = now + Duration::from_secs(1);
        book.learn(node(2), std::iter::once(quic(1)), AddressSource::Beacon, soon);
        assert!(book.due(soon, 9, 0, |_| true).0.is_empty());
        book.learn(node(2), std::iter::once(quic(2)), AddressSource::Beacon, soon);
        assert_eq!(book.due(soon, 9, 0, |_| true).0, [node(2)]);
    }

    #[test]
    fn frequent_address_changes_are_ignored() {
        let (mut book, now) = (AddressBook::new(node(1)), Instant::now());
        for port in 1..100 {
            book.learn(node(2), std::iter::once(quic(port)), AddressSource::Beacon, now);
        }
        assert_eq!(book.addresses(&node(2)), [quic(8)]);
    }

    #[test]
    fn larger_key_dials_later() {
        let now = Instant::now();
        let mut book = AddressBook::new(node(5));
        book.learn(node(2), std::iter::once(quic(1)), AddressSource::Beacon, now);
        book.learn(node(7), std::iter::once(quic(1)), AddressSource::Beacon, now);
        let (due, next) = book.due(now, 9, 0, |_| true);
        assert_eq!((due, next), (vec![node(7)], Some(now + HEAD_START)));
    }

    fn learn_port(book: &mut AddressBook, about: u8, port: u16, source: AddressSource) -> Vec<Multiaddr> {
        book.learn(node(about), std::iter::once(quic(port)), source, Instant::now());
        book.addresses(&node(about))
    }

    #[test]
    fn hint_never_replaces_a_configured_or_self_reported_address() {
        let mut book = AddressBook::new(node(1));
        book.add_bootstrap(node(2), quic(1), Instant::now());
        assert_eq!(learn_port(&mut book, 2, 9, AddressSource::Hint), [quic(1)]);
        for source in [AddressSource::Hint, AddressSource::SelfReported, AddressSource::Beacon] {
            assert_eq!(learn_port(&mut book, 3, 5, source), [quic(5)], "each replaces a hint");
        }
        assert_eq!(learn_port(&mut book, 3, 9, AddressSource::Hint), [quic(5)]);
        assert_eq!(learn_port(&mut book, 3, 9, AddressSource::SelfReported), [quic(5)]);
        assert_eq!(learn_port(&mut book, 3, 6, AddressSource::Beacon), [quic(6)]);
        assert_eq!(learn_port(&mut book, 4, 7, AddressSource::SelfReported), [quic(7)]);
        assert_eq!(learn_port(&mut book, 4, 9, AddressSource::Hint), [quic(7)]);
    }

    #[test]
    fn a_hint_is_corrected_by_another_only_after_it_was_tried_and_keeps_its_backoff() {
        let now = Instant::now();
        let mut book = AddressBook::new(node(1));
        assert_eq!(learn_port(&mut book, 3, 5, AddressSource::Hint), [quic(5)]);
        assert_eq!(learn_port(&mut book, 3, 6, AddressSource::Hint), [quic(5)]);
        book.record_dial(&node(3), now, false, 0);
        assert_eq!(learn_port(&mut book, 3, 6, AddressSource::Hint), [quic(6)]);
        assert!(book.due(now, 9, 0, |_| true).0.is_empty());
    }

    #[test]
    fn hints_are_not_shared_and_never_evict() {
        let mut book = AddressBook::new(node(1));
        book.add_bootstrap(node(2), quic(1), Instant::now());
        learn_port(&mut book, 3, 1, AddressSource::Hint);
        learn_port(&mut book, 4, 1, AddressSource::SelfReported);
        learn_port(&mut book, 5, 1, AddressSource::Beacon);
        assert_eq!(book.shareable_nodes().copied().collect::<Vec<_>>(), [node(2), node(4), node(5)]);
        for number in 0..u32::try_from(NODES_MAX).unwrap() {
            let mut key = [0; 32];
            key[..4].copy_from_slice(&number.to_le_bytes());
            book.learn(PublicKey(key), std::iter::once(quic(2)), AddressSource::Beacon, Instant::now());
        }
        let before: Vec<_> = book.entries.keys().copied().collect();
        learn_port(&mut book, 200, 1, AddressSource::Hint);
        assert!(book.entries.keys().eq(&before));
    }

    #[test]
    fn unadmitted_nodes_keep_only_configured_addresses() {
        let now = Instant::now();
        let mut book = AddressBook::new(node(1));
        book.add_bootstrap(node(2), quic(1), now);
        book.learn(node(2), std::iter::once(quic(2)), AddressSource::Beacon, now);
        book.learn(node(3), std::iter::once(quic(3)), AddressSource::Beacon, now);
        book.retain_admitted(|_| false);
        assert_eq!(book.addresses(&node(2)), [quic(1)]);
        assert!(book.addresses(&node(3)).is_empty());
    }

    proptest! {
        #[test]
        fn waits_grow_and_stay_within_their_bounds(failures: u32, random: u64) {
            let wait = backoff(failures, false, random);
            prop_assert!(wait >= RETRY_FIRST * 3 / 4 && wait <= RETRY_MAX * 5 / 4);
            prop_assert!(backoff(failures, true, random) <= RETRY_ISOLATED_MAX * 5 / 4);
            prop_assert!(backoff(0, false, random) <= Duration::from_millis(300));
        }

        #[test]
        fn no_more_than_the_limit_are_due(limit in 0usize..5, random: u64) {
            let now = Instant::now();
            let mut book = AddressBook::new(node(0));
            for byte in 1..20 {
                book.learn(node(byte), std::iter::once(quic(1)), AddressSource::Beacon, now);
            }
            prop_assert_eq!(book.due(now, limit, random, |_| true).0.len(), limit);
        }
    }
}
