//! Remembers when blobs were uploaded, so that a clean-up spares those whose manifest is still to come.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use parking_lot::Mutex;

use super::publications::Publications;

/// How long an upload waits for its manifest. Publishing a large release over a slow uplink takes time.
pub(super) const ARRIVAL_RETENTION: Duration = Duration::from_secs(3_600);
/// A publisher that has sent nothing for this long is taken for gone, if its space is needed.
pub(super) const PUBLISHER_SILENCE: Duration = Duration::from_secs(60);
/// How many uploads are remembered. This is more than the largest tree has chunks.
const ARRIVALS_MAX: usize = 1 << 20;

/// Recently uploaded blobs. Clones share the state.
#[derive(Clone)]
pub(crate) struct Arrivals {
    arrived_at: Arc<Mutex<BTreeMap<Digest, Instant>>>,
    asked_at: Arc<Mutex<Option<Instant>>>,
    publications: Publications,
    /// Keeps a clean-up and a publisher's query for missing blobs from running at once. Otherwise the publisher could
    /// hear that a chunk is here and skip its upload, just before the clean-up removes it.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
}

impl Arrivals {
    /// Blobs present at start-up count as just arrived, since their age is unknown.
    pub(crate) fn new(present: impl Iterator<Item = Digest>) -> Self {
        let now = Instant::now();
        let arrived = present.take(ARRIVALS_MAX).map(|blob| (blob, now)).collect();
        Self {
            arrived_at: Arc::new(Mutex::new(arrived)),
            asked_at: Arc::default(),
            publications: Publications::default(),
            turn: Arc::default(),
        }
    }

    /// Records that a publisher asked which of these blobs are missing.
    pub(crate) fn announce(&self, blobs: &BTreeSet<Digest>) {
        *self.asked_at.lock() = Some(Instant::now());
        self.publications.record_query(blobs);
    }

    /// Records that the manifest of this tree arrived.
    pub(crate) fn published(&self, tree: &Digest) {
        self.publications.finish(tree);
    }

    /// Abandons the publication that ran out of space at `blob`. Forgets its blobs and returns them.
    pub(crate) fn abandon(&self, blob: &Digest) -> BTreeSet<Digest> {
        let blobs = self.publications.abandon(blob);
        self.forget(&blobs, Instant::now());
        blobs
    }

    /// Abandons all unfinished publications, unless something is being uploaded. Returns their blobs. A publisher that
    /// was only slow asks again before it submits its manifest, and then uploads them again.
    pub(super) fn abandon_interrupted(&self, now: Instant) -> BTreeSet<Digest> {
        let latest = self.arrived_at.lock().values().copied().max();
        let latest = latest.max(*self.asked_at.lock());
        if latest.is_some_and(|at| now < at + PUBLISHER_SILENCE) {
            return BTreeSet::new();
        }
        let blobs = self.publications.abandon_all();
        self.forget(&blobs, now);
        blobs
    }

    /// Records an upload. This must be called before the blob is in the store.
    pub(crate) fn record(&self, blob: Digest) {
        let mut arrivals = self.arrived_at.lock();
        if arrivals.len() < ARRIVALS_MAX {
            arrivals.insert(blob, Instant::now());
        }
    }

    /// Forgets blobs of obsolete releases, unless uploaded again after the given arrival of the manifest.
    pub(super) fn forget_obsolete(&self, obsolete: &BTreeMap<Digest, Instant>) {
        let mut arrivals = self.arrived_at.lock();
        arrivals.retain(|blob, at| obsolete.get(blob).is_none_or(|until| *at > *until));
    }

    /// Forgets those of `blobs` that were last uploaded no later than `until`.
    pub(super) fn forget(&self, blobs: &BTreeSet<Digest>, until: Instant) {
        let mut arrivals = self.arrived_at.lock();
        arrivals.retain(|blob, at| *at > until || !blobs.contains(blob));
    }

    /// Forgets uploads that are older than [`ARRIVAL_RETENTION`], and returns the others.
    pub(super) fn recent(&self, now: Instant) -> BTreeSet<Digest> {
        let mut arrivals = self.arrived_at.lock();
        arrivals.retain(|_, at| now.saturating_duration_since(*at) < ARRIVAL_RETENTION);
        arrivals.keys().copied().collect()
    }
}
