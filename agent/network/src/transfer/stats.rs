//! Statistics that the engine writes and callers read: progress, totals, shortages and budgets.

use std::collections::BTreeMap;

use groundswell_api::network::Offence;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::egress::EgressReport;
use groundswell_protocol::transfer::shortage::Shortage;
use groundswell_protocol::trust::lane::Lane;
use parking_lot::Mutex;

use super::offences::Offences;

/// Progress of one blob's download.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DownloadProgress {
    pub blob: Digest,
    pub bytes: u64,
    /// How many bytes were received and verified.
    pub done_bytes: u64,
    /// Responsive peers that have at least one piece.
    pub peers: usize,
}

/// Payload bytes and events since the transfer started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferCounters {
    /// Payload handed to the network.
    pub uploaded_bytes: u64,
    /// Payload received, useful or not.
    pub downloaded_bytes: u64,
    /// The part of `downloaded_bytes` that came from this node's site.
    pub site_bytes: u64,
    /// The part of `downloaded_bytes` that was duplicate or corrupt.
    pub wasted_bytes: u64,
    /// Times a peer served a corrupt piece or piece hashes.
    pub corrupt_pieces: u64,
}

/// The statistics, shared between the engine and the handles.
#[derive(Default)]
pub(super) struct TransferStats(Mutex<StatsInner>);

#[derive(Default)]
struct StatsInner {
    progress: BTreeMap<Digest, DownloadProgress>,
    shortages: BTreeMap<Digest, Shortage>,
    counters: TransferCounters,
    offences: Offences,
    budgets: Vec<EgressReport>,
    leading_lane: Option<Lane>,
}

impl TransferStats {
    pub(super) fn progress(&self) -> Vec<DownloadProgress> {
        self.0.lock().progress.values().cloned().collect()
    }

    /// Returns whether downloads of this priority wait for more urgent ones.
    pub(super) fn holds_back(&self, lane: Lane) -> bool {
        self.0.lock().leading_lane > Some(lane)
    }

    pub(super) fn set_leading_lane(&self, lane: Lane) {
        self.0.lock().leading_lane = Some(lane);
    }

    pub(super) fn offences(&self) -> Offences {
        self.0.lock().offences
    }

    pub(super) fn count_offence(&self, offence: Offence) {
        self.0.lock().offences.count(offence);
    }

    pub(super) fn counters(&self) -> TransferCounters {
        self.0.lock().counters
    }

    pub(super) fn shortages(&self) -> Vec<(Digest, Shortage)> {
        self.0.lock().shortages.iter().map(|(blob, shortage)| (*blob, shortage.clone())).collect()
    }

    pub(super) fn set_shortage(&self, blob: Digest, shortage: Option<Shortage>) {
        let mut stats = self.0.lock();
        match shortage {
            Some(shortage) => stats.shortages.insert(blob, shortage),
            None => stats.shortages.remove(&blob),
        };
    }

    pub(super) fn budgets(&self) -> Vec<EgressReport> {
        self.0.lock().budgets.clone()
    }

    pub(super) fn set_budgets(&self, budgets: Vec<EgressReport>) {
        self.0.lock().budgets = budgets;
    }

    pub(super) fn set_progress(&self, progress: DownloadProgress) {
        self.0.lock().progress.insert(progress.blob, progress);
    }

    pub(super) fn remove_progress(&self, blob: &Digest) {
        let mut stats = self.0.lock();
        stats.progress.remove(blob);
        stats.shortages.remove(blob);
    }

    pub(super) fn count_upload(&self, bytes: u64) {
        self.0.lock().counters.uploaded_bytes += bytes;
    }

    pub(super) fn count_download(&self, bytes: u64, from_site: bool) {
        let mut stats = self.0.lock();
        stats.counters.downloaded_bytes += bytes;
        if from_site {
            stats.counters.site_bytes += bytes;
        }
    }

    pub(super) fn count_wasted(&self, bytes: u64) {
        self.0.lock().counters.wasted_bytes += bytes;
    }

    pub(super) fn count_corrupt(&self) {
        self.0.lock().counters.corrupt_pieces += 1;
    }
}
