//! Link traffic counters, for the metrics and the demo's table.

use std::sync::atomic::{AtomicU64, Ordering};

use groundswell_protocol::overlay::Counters;
use libp2p::metrics::Registry;

/// Counters since the link started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes written to all connections: every protocol, before encryption and packet headers.
    pub sent_bytes: u64,
    /// Bytes read from all connections: every protocol, after decryption.
    pub received_bytes: u64,
    /// Direct frames written to a peer's stream.
    pub frames_sent: u64,
    /// Direct frames read from a peer's stream.
    pub frames_received: u64,
    /// Direct frames dropped here: no address, no link or tunnel in time, a full queue, a broken stream.
    pub frames_dropped: u64,
    /// Gossip that this node originated.
    pub gossip_published: u64,
    /// Gossip received, each content counted once.
    pub gossip_received: u64,
    /// Gossip received, every copy counted.
    pub gossip_copies: u64,
    /// Times that peers were asked for gossip that they had announced.
    pub gossip_asked: u64,
    /// Current mesh peers, for the topic with the most.
    pub gossip_mesh: u64,
    /// Gossip dropped here: nobody subscribed in time, or the driver too slow.
    pub gossip_dropped: u64,
    /// Commands of the driver dropped because the link's task was behind: addresses and verdicts.
    pub commands_dropped: u64,
    /// Connections refused: a key that is not admitted, or another key than the address promised.
    pub peers_refused: u64,
    /// Times that a peer was asked where other nodes are.
    pub peers_asked: u64,
    /// Links closed because a peer broke the protocol (an oversized frame, a malformed answer).
    pub peers_misbehaved: u64,
    /// Links closed because the peer stopped answering pings.
    pub peers_unresponsive: u64,
    /// Packets of the overlay that were passed on for other members.
    pub packets_relayed: u64,
    /// Messages of the overlay that were malformed, forged or repeated.
    pub packets_refused: u64,
    /// Links that were given up to make room, although they were in use or their peer wanted them.
    pub links_evicted: u64,
    /// Connections that were refused at a limit: of links, of handshakes or of memory.
    pub links_refused: u64,
}

#[derive(Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub(super) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters that the link's tasks keep; [`Traffic`] says what each means.
#[derive(Default)]
pub(super) struct TrafficCounters {
    pub(super) frames_sent: Counter,
    pub(super) frames_received: Counter,
    pub(super) frames_dropped: Counter,
    pub(super) gossip_published: Counter,
    pub(super) gossip_received: Counter,
    pub(super) gossip_dropped: Counter,
    pub(super) commands_dropped: Counter,
    pub(super) peers_asked: Counter,
    pub(super) peers_refused: Counter,
    pub(super) peers_misbehaved: Counter,
    pub(super) peers_unresponsive: Counter,
    pub(super) links_evicted: Counter,
    pub(super) links_refused: Counter,
    /// Those of `links_refused` that a higher `links_max` would have let in.
    pub(super) links_beyond_max: Counter,
    /// Those of `frames_dropped` that met a full queue. Most others were for members that are down.
    pub(super) frames_overflowed: Counter,
}

impl TrafficCounters {
    pub(super) fn count_overflow(&self) {
        self.frames_dropped.add_one();
        self.frames_overflowed.add_one();
    }

    pub(super) fn snapshot(&self, registry: &Registry, overlay: Counters) -> Traffic {
        let text = MetricsText::of(registry);
        Traffic {
            sent_bytes: text.sum("libp2p_bandwidth_bytes_total{", "direction=\"Outbound\""),
            received_bytes: text.sum("libp2p_bandwidth_bytes_total{", "direction=\"Inbound\""),
            gossip_copies: text.sum("topic_msg_recv_counts_unfiltered_total{", ""),
            gossip_asked: text.sum("topic_iwant_msgs_total{", ""),
            gossip_mesh: text.samples("mesh_peer_counts{", "").max().unwrap_or(0),
            frames_sent: self.frames_sent.get(),
            frames_received: self.frames_received.get(),
            frames_dropped: self.frames_dropped.get() + overlay.frames_dropped,
            gossip_published: self.gossip_published.get(),
            gossip_received: self.gossip_received.get(),
            gossip_dropped: self.gossip_dropped.get(),
            commands_dropped: self.commands_dropped.get(),
            peers_asked: self.peers_asked.get(),
            peers_refused: self.peers_refused.get(),
            peers_misbehaved: self.peers_misbehaved.get(),
            peers_unresponsive: self.peers_unresponsive.get(),
            packets_relayed: overlay.relayed,
            packets_refused: overlay.refused,
            links_evicted: self.links_evicted.get() + overlay.links_evicted,
            links_refused: self.links_refused.get(),
        }
    }
}

/// libp2p's counters as text, the only form in which they can be read.
struct MetricsText(String);

impl MetricsText {
    fn of(registry: &Registry) -> Self {
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut text, registry);
        Self(text)
    }

    /// Sums the samples whose lines start with `prefix` and contain `label`.
    fn sum(&self, prefix: &str, label: &str) -> u64 {
        self.samples(prefix, label).sum()
    }

    fn samples(&self, prefix: &str, label: &str) -> impl Iterator<Item = u64> {
        let lines = self.0.lines().filter(move |line| line.starts_with(prefix) && line.contains(label));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok())
    }
}
