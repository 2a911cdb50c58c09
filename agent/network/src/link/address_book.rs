//! The address book: each node's known addresses and dial backoff.
//!
//! No IO: the caller supplies time and randomness, and polls [`AddressBook::due`]. Admission is in `gate`, open links
//! in `connections`. A wrong address only costs a dial that fails the key check.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use groundswell_config::addresses::{node_of, transport_of};
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::identity::NodeId;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use super::dial_limits::{AddressChangeLimiter, HostBackoff, LONG_ABSENCE_FAILURES, stretched};
use super::settings::{ADDRESSES_MAX, ip_of, other_transport, port_of};

/// How many nodes the book holds. Beyond this, a new node evicts another.
pub(super) const NODES_MAX: usize = 16_384;
/// A search that has found enough nodes ends after so many entries.
const SEARCHED_ENOUGH: usize = 128;
/// Longest address, bytes in its binary form; a DNS name has at most 253.
const ADDRESS_BYTES_MAX: usize = 320;
/// Per node: remembered addresses at which a different node answered.
const WRONG_ADDRESSES_MAX: usize = 16;
/// The first backoff. It is short, because a fleet's agents often start together in any order.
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
    /// The latest dial has failed.
    has_failed: bool,
    /// How many dials were begun since the backoff was last reset.
    failures: u32,
    /// When the node may be dialled next.
    due: Instant,
}

/// A bootstrap peer whose dials keep failing.
pub(super) struct UnreachablePeer {
    pub(super) node: NodeId,
    pub(super) addresses: Vec<Multiaddr>,
    pub(super) last_error: String,
}

/// Addresses of nodes and the state of their dials.
pub(super) struct AddressBook {
    own: NodeId,
    entries: BTreeMap<NodeId, AddressEntry>,
    bootstrap: BTreeSet<NodeId>,
    host_backoff: HostBackoff,
}

impl AddressBook {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            own,
            entries: BTreeMap::new(),
            bootstrap: BTreeSet::new(),
            host_backoff: HostBackoff::default(),
        }
    }

    /// Adds an address from the configuration, without its `/p2p` part.
    pub(super) fn add_bootstrap(&mut self, node: NodeId, address: Multiaddr, now: Instant) {
        if node == self.own {
            return;
        }
        let due = now + self.head_start(&node);
        self.entry(node, due).configured.push(address);
        self.bootstrap.insert(node);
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
            entry.has_failed = false;
            entry.wrong_addresses.clear();
            if let Some(address) = usable(node, address) {
                entry.last_working = Some(address);
            }
        }
    }

    /// Records that the node connected from `ip`, so it is probably reachable there on a port it advertised.
    pub(super) fn record_inbound(&mut self, node: &NodeId, ip: IpAddr) {
        self.host_backoff.answered(&Multiaddr::from(ip));
        if let Some(entry) = self.entries.get_mut(node)
            && entry.last_working.is_none()
            && let Some(named) = entry.learned.first().or(entry.configured.first())
        {
            entry.last_working = named.replace(0, |_| Some(ip.into()));
        }
    }

    /// Records that a dial failed, and why if the node is a bootstrap peer.
    pub(super) fn record_failure(&mut self, node: &NodeId, why: String, now: Instant) {
        let Some(entry) = self.entries.get_mut(node) else { return };
        entry.has_failed = true;
        if !entry.configured.is_empty() {
            let since = entry.unreachable.as_ref().map_or(now, |(since, _)| *since);
            entry.unreachable = Some((since, why));
        }
    }

    /// Records that a different node answered at this address. The remaining addresses become due immediately.
    pub(super) fn record_wrong_peer(&mut self, node: &NodeId, address: &Multiaddr, now: Instant) {
        let address: Multiaddr = address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect();
        let known = self.addresses(node);
        if let Some(entry) = self.entries.get_mut(node)
            && known.contains(&address)
        {
            entry.last_working.take_if(|working| *working == address);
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
        let mut addresses: Vec<Multiaddr> = Vec::new();
        for address in entry.last_working.iter().chain(&entry.learned).chain(&entry.configured) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Returns the addresses for one dial, and counts it against their hosts. After a failure, includes the other
    /// transport for each address: a firewall may drop UDP, and QUIC needs a correct clock. Unresponsive hosts are
    /// rate-limited unless the address is configured or has worked.
    pub(super) fn addresses_to_dial(&mut self, node: &NodeId, now: Instant) -> Vec<Multiaddr> {
        let mut addresses = self.addresses(node);
        let Some(entry) = self.entries.get_mut(node) else { return addresses };
        if entry.failures > 1 {
            let others: Vec<_> = addresses.iter().filter_map(other_transport).collect();
            for other in others {
                if !addresses.contains(&other) {
                    addresses.push(other);
                }
            }
        }
        if addresses.iter().all(|address| entry.wrong_addresses.contains(address))
            || entry.wrong_addresses.len() > WRONG_ADDRESSES_MAX
        {
            entry.wrong_addresses.clear();
        }
        addresses.retain(|address| !entry.wrong_addresses.contains(address));
        let is_proven = |address: &Multiaddr| {
            entry.configured.contains(address) || entry.last_working.as_ref() == Some(address)
        };
        addresses.retain(|address| is_proven(address) || self.host_backoff.allow_dial(address, now));
        addresses
    }

    /// Returns the addresses to tell other peers. Omits loopback addresses unless there are no others.
    pub(super) fn addresses_to_share(&self, node: &NodeId) -> Vec<Multiaddr> {
        let mut addresses = self.addresses(node);
        if !addresses.iter().all(is_loopback) {
            addresses.retain(|address| !is_loopback(address));
        }
        addresses.truncate(ADDRESSES_MAX);
        addresses
    }

    /// Returns the bootstrap peers that have been unreachable for at least `duration`.
    pub(super) fn unreachable_bootstrap_peers(
        &self,
        now: Instant,
        duration: Duration,
    ) -> Vec<UnreachablePeer> {
        let mut peers = Vec::new();
        for (node, entry) in self.bootstrap_entries() {
            if let Some((since, why)) = &entry.unreachable
                && now.duration_since(*since) >= duration
            {
                peers.push(UnreachablePeer {
                    node,
                    addresses: entry.configured.clone(),
                    last_error: why.clone(),
                });
            }
        }
        peers
    }

    /// Stops counting a bootstrap peer as unreachable, until another dial fails.
    pub(super) fn forget_unreachable(&mut self, node: &NodeId) {
        if let Some(entry) = self.entries.get_mut(node) {
            entry.unreachable = None;
        }
    }

    /// The one that has been due for longest comes first, so that a dead one does not take every turn.
    pub(super) fn due_bootstrap_peers(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let mut due = Vec::from_iter(self.bootstrap_entries().filter(|(_, entry)| entry.due <= now));
        due.sort_by_key(|(_, entry)| entry.due);
        due.into_iter().map(|(node, _)| node)
    }

    fn bootstrap_entries(&self) -> impl Iterator<Item = (NodeId, &AddressEntry)> {
        self.bootstrap.iter().filter_map(|node| Some((*node, self.entries.get(node)?)))
    }

    /// All entries, from a random key on.
    fn entries_from(&self, random: u64) -> impl Iterator<Item = (&NodeId, &AddressEntry)> {
        let mut start = self.own;
        start.0[..8].copy_from_slice(&random.to_be_bytes());
        self.entries.range(start..).chain(self.entries.range(..start))
    }

    /// Whether the node's addresses may be shared: they are configured or self-reported.
    pub(super) fn is_shareable(&self, node: &NodeId) -> bool {
        self.entries
            .get(node)
            .is_some_and(|entry| !entry.configured.is_empty() || entry.source > AddressSource::Hint)
    }

    /// The nodes whose addresses may be shared, from a random key on.
    pub(super) fn shareable_nodes(&self, random: u64) -> impl Iterator<Item = &NodeId> {
        self.entries_from(random).map(|(node, _)| node).filter(|node| self.is_shareable(node))
    }

    pub(super) fn knows(&self, node: &NodeId) -> bool {
        self.entries.contains_key(node)
    }

    pub(super) fn has_failed(&self, node: &NodeId) -> bool {
        self.entries.get(node).is_some_and(|entry| entry.has_failed)
    }

    /// Whether these earlier addresses agree with what the node has said since, and include the one that works.
    pub(super) fn is_still_at(&self, node: &NodeId, earlier: &[Multiaddr]) -> bool {
        let Some(entry) = self.entries.get(node) else { return false };
        let is_listed = |address: &Multiaddr| earlier.contains(address);
        let agrees = entry.learned.is_empty() || entry.learned.iter().any(is_listed);
        agrees && entry.last_working.iter().all(is_listed)
    }

    /// Returns the hints that may be dialled beside the known addresses, and counts the dial against their hosts.
    pub(super) fn hints_to_dial(
        &mut self,
        node: &NodeId,
        hints: Vec<Multiaddr>,
        now: Instant,
    ) -> Vec<Multiaddr> {
        let known = self.addresses(node);
        let mut hints = Vec::from_iter(hints.into_iter().filter_map(|hint| usable(node, hint)));
        hints.retain(|hint| !known.contains(hint) && self.host_backoff.allow_dial(hint, now));
        hints
    }

    /// Makes the next dial wait at least until then.
    pub(super) fn postpone(&mut self, node: &NodeId, until: Instant) {
        if let Some(entry) = self.entries.get_mut(node) {
            entry.due = entry.due.max(until);
        }
    }

    /// Starts the backoff when a dial begins, whatever its outcome.
    pub(super) fn record_dial(&mut self, node: &NodeId, now: Instant, is_isolated: bool, random: u64) {
        let own = self.own;
        if let Some(entry) = self.entries.get_mut(node) {
            entry.due = now + backoff(entry.failures, is_isolated, random) + head_start(&own, node);
            entry.failures = entry.failures.saturating_add(1);
        }
    }

    /// Resets all backoffs if this newly linked node was long away, since others may be back too.
    pub(super) fn record_return(&mut self, node: &NodeId, now: Instant) {
        if self.entries.get(node).is_some_and(|entry| entry.failures > LONG_ABSENCE_FAILURES) {
            self.retry_all(now);
        }
    }

    /// Whether it has long been away, and its next dial is not due.
    pub(super) fn is_long_absent(&self, node: &NodeId, now: Instant) -> bool {
        self.entries.get(node).is_some_and(|entry| entry.failures > LONG_ABSENCE_FAILURES && now < entry.due)
    }

    /// Restarts the backoff after a stable link has ended.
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
        let mut due = Vec::new();
        let mut next: Option<Instant> = None;
        for (searched, (node, entry)) in
            self.entries_from(random).filter(|(node, _)| wanted(node)).enumerate()
        {
            if due.len() == limit && searched >= SEARCHED_ENOUGH {
                break;
            }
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
            has_failed: false,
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

/// Returns the pause before the next dial. It doubles from [`RETRY_FIRST`], with ±25% jitter. `is_isolated` says that
/// this node has no link.
fn backoff(failures: u32, is_isolated: bool, random: u64) -> Duration {
    let longest = if is_isolated {
        stretched(RETRY_ISOLATED_MAX, failures).min(RETRY_MAX)
    } else {
        stretched(RETRY_MAX, failures)
    };
    let base = Backoff::new(RETRY_FIRST, longest).after(failures);
    // From 75 to 125.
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
    let names_no_host = match address.iter().next()? {
        Protocol::Ip4(ip) => ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast(),
        Protocol::Ip6(ip) => ip.is_unspecified() || ip.is_multicast(),
        _ => false,
    };
    let is_dialable = !names_no_host && port_of(&address) != Some(0) && transport_of(&address).is_some();
    is_dialable.then_some(address)
}

#[cfg(test)]
mod tests;
