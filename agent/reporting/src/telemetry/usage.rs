//! Prometheus metrics of what the agent itself uses: bytes on links, memory and processor time.

use std::sync::atomic::Ordering;

use groundswell_api::messages::Counters;
use groundswell_api::network::Offence;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::series::{CaseCounters, CaseLabel};

#[derive(Clone, Default)]
pub(super) struct UsageMetrics {
    uploaded: Counter,
    downloaded: Counter,
    site: Counter,
    link_sent: Counter,
    link_received: Counter,
    corrupt_pieces: Counter,
    egress_sent: Counter,
    egress_beyond: Counter,
    egress_left: Gauge,
    offences: CaseCounters,
    frames_dropped: Counter,
    packets_relayed: Counter,
    links_evicted: Counter,
    links_refused: Counter,
    links: Gauge,
    resident: Gauge,
    cpu: Counter<f64, std::sync::atomic::AtomicU64>,
}

impl UsageMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        for offence in Offence::ALL {
            drop(self.offences.get_or_create(&CaseLabel { case: offence.metric_label() }));
        }
        registry.register("uploaded_bytes", "Payload of pieces sent to peers", self.uploaded.clone());
        registry.register("downloaded_bytes", "Payload of pieces received", self.downloaded.clone());
        registry.register(
            "site_bytes",
            "Payload of pieces received from the node's own site",
            self.site.clone(),
        );
        registry.register("link_sent_bytes", "Everything sent on links", self.link_sent.clone());
        registry.register("link_received_bytes", "Everything received on links", self.link_received.clone());
        registry.register("corrupt_pieces", "Pieces that failed verification", self.corrupt_pieces.clone());
        registry.register(
            "egress_sent_bytes",
            "Payload sent of releases with a budget",
            self.egress_sent.clone(),
        );
        registry.register(
            "egress_beyond_bytes",
            "Payload sent beyond a budget, because nobody else could be asked for it",
            self.egress_beyond.clone(),
        );
        registry.register("egress_left_bytes", "Remaining egress budget", self.egress_left.clone());
        registry.register("piece_offences", "Piece protocol violations by peers", self.offences.clone());
        registry.register(
            "frames_dropped",
            "Own frames that found no way or no room",
            self.frames_dropped.clone(),
        );
        registry.register(
            "packets_relayed",
            "Packets passed on for other members",
            self.packets_relayed.clone(),
        );
        registry.register(
            "links_evicted",
            "Links closed to make room for others",
            self.links_evicted.clone(),
        );
        registry.register("links_refused", "Links refused for want of room", self.links_refused.clone());
        registry.register("links", "Links to peers that are up", self.links.clone());
        registry.register("resident_bytes", "Memory of the agent's process", self.resident.clone());
        registry.register("cpu_seconds", "Processor time of the agent's process", self.cpu.clone());
    }

    pub(super) fn set(&self, counters: &Counters) {
        raise_to(&self.uploaded, counters.uploaded_bytes);
        raise_to(&self.downloaded, counters.downloaded_bytes);
        raise_to(&self.site, counters.site_bytes);
        raise_to(&self.link_sent, counters.link_sent_bytes);
        raise_to(&self.link_received, counters.link_received_bytes);
        raise_to(&self.corrupt_pieces, counters.corrupt_pieces);
        raise_to(&self.egress_sent, counters.egress_sent_bytes);
        raise_to(&self.egress_beyond, counters.egress_beyond_bytes);
        raise_to(&self.frames_dropped, counters.frames_dropped);
        raise_to(&self.packets_relayed, counters.packets_relayed);
        raise_to(&self.links_evicted, counters.links_evicted);
        raise_to(&self.links_refused, counters.links_refused);
        self.egress_left.set(i64::try_from(counters.egress_left_bytes).unwrap_or(i64::MAX));
        self.links.set(i64::try_from(counters.links).unwrap_or(i64::MAX));
        self.resident.set(i64::try_from(counters.resident_bytes).unwrap_or(i64::MAX));
        let seconds = counters.cpu_ms as f64 / 1_000.0;
        self.cpu.inner().store(seconds.to_bits(), Ordering::Relaxed);
    }

    pub(super) fn set_offences(&self, count_of: impl Fn(Offence) -> u64) {
        for offence in Offence::ALL {
            let case = CaseLabel { case: offence.metric_label() };
            raise_to(&self.offences.get_or_create(&case), count_of(offence));
        }
    }
}

/// Copies a total that is counted elsewhere. A late copy never lowers it.
fn raise_to(counter: &Counter, total: u64) {
    counter.inner().fetch_max(total, Ordering::Relaxed);
}
