//! The blobs that a fetch job still lacks. Only a window of them is requested at a time, so that handling an arrival or
//! a new holder costs the same for any size of release.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use groundswell_network::transfer::{DownloadProgress, WANTS_MAX, Want};
use groundswell_protocol::digest::Digest;

/// Outstanding requests per job: four times what the transfer fetches at once.
const WINDOW: usize = 1024;
const _: () = assert!(WINDOW * groundswell_protocol::bounds::COMPONENTS_MAX <= WANTS_MAX);

/// Neighbouring chunks are requested together, up to about 4 MiB of them.
const RUN_LENGTH_MAX: usize = 64;

/// Shuffles blobs that are in the order of their files, and puts the first to request last. In a large release, runs
/// of them stay together, or each chunk would cost a seek on both disks.
fn shuffle_runs(mut blobs: Vec<Digest>) -> Vec<Digest> {
    blobs.reverse();
    let length = (blobs.len() / WINDOW).clamp(1, RUN_LENGTH_MAX);
    let mut runs: Vec<&[Digest]> = blobs.chunks(length).collect();
    let order = RandomState::new();
    runs.sort_by_cached_key(|run| order.hash_one(run[0]));
    runs.concat()
}

#[derive(Default)]
pub(super) struct WantedBlobs {
    sizes: BTreeMap<Digest, u64>,
    bytes: u64,
    requested: BTreeSet<Digest>,
    /// The blobs that are not requested yet. They are shuffled, so that peers soon have different ones to share.
    unrequested: Vec<Digest>,
}

impl WantedBlobs {
    pub(super) fn new(blobs: impl IntoIterator<Item = (Digest, u64)>) -> Self {
        let mut sizes = BTreeMap::new();
        let mut in_order = Vec::new();
        for (blob, bytes) in blobs {
            if sizes.insert(blob, bytes).is_none() {
                in_order.push(blob);
            }
        }
        let bytes = sizes.values().copied().fold(0, u64::saturating_add);
        Self { sizes, bytes, requested: BTreeSet::new(), unrequested: shuffle_runs(in_order) }
    }

    /// Undoes the shuffle, so that a machine wants the same window as those that feed it in its site.
    pub(super) fn request_in_order(&mut self) {
        self.unrequested.sort_unstable_by_key(|blob| std::cmp::Reverse(*blob));
    }

    /// Returns whether the blob is new.
    pub(super) fn add(&mut self, blob: Digest, bytes: u64) -> bool {
        if self.sizes.insert(blob, bytes).is_some() {
            return false;
        }
        self.bytes = self.bytes.saturating_add(bytes);
        self.requested.insert(blob);
        true
    }

    /// Returns whether the blob was still missing.
    pub(super) fn remove(&mut self, blob: &Digest) -> bool {
        let Some(bytes) = self.sizes.remove(blob) else { return false };
        self.bytes = self.bytes.saturating_sub(bytes);
        self.requested.remove(blob);
        true
    }

    /// Returns the blobs to request now: none until half of the window has arrived.
    pub(super) fn refill(&mut self) -> Vec<Want> {
        let mut wants = Vec::new();
        if self.requested.len() > WINDOW / 2 {
            return wants;
        }
        while self.requested.len() < WINDOW
            && let Some(blob) = self.unrequested.pop()
        {
            if let Some(&bytes) = self.sizes.get(&blob) {
                self.requested.insert(blob);
                wants.push(Want { blob, bytes });
            }
        }
        wants
    }

    /// Returns the outstanding requests.
    pub(super) fn requested(&self) -> Vec<Want> {
        self.requested
            .iter()
            .filter_map(|&blob| Some(Want { blob, bytes: *self.sizes.get(&blob)? }))
            .collect()
    }

    pub(super) fn is_requested(&self, blob: &Digest) -> bool {
        self.requested.contains(blob)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Digest> {
        self.sizes.keys().copied()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns how much has arrived of the blobs that are requested and not complete yet.
    pub(super) fn partial_bytes(&self, downloads: &[DownloadProgress]) -> u64 {
        let own = downloads.iter().filter(|download| self.is_requested(&download.blob));
        own.map(|download| download.done_bytes).sum()
    }

    /// Returns the size of the blobs that both want.
    pub(super) fn bytes_shared_with(&self, other: &Self) -> u64 {
        self.sizes.keys().filter_map(|blob| other.sizes.get(blob)).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sizes.is_empty()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn each_blob_is_requested_once_unless_it_has_already_arrived() {
        let blob = |number: usize| Digest::of(&number.to_le_bytes());
        let mut wanted = WantedBlobs::new((0..10 * WINDOW).map(|number| (blob(number), 3)));
        assert!(wanted.remove(&blob(7)) && !wanted.remove(&blob(7)));
        let mut in_flight = wanted.refill();
        let mut arrived = 0;
        while let Some(want) = in_flight.pop() {
            assert!(in_flight.len() < WINDOW && wanted.remove(&want.blob));
            arrived += 1;
            in_flight.extend(wanted.refill());
        }
        assert_eq!((arrived, wanted.bytes(), wanted.is_empty()), (10 * WINDOW - 1, 0, true));
    }

    #[test]
    fn a_large_release_is_requested_in_shuffled_runs() {
        let blobs = (0..8 * WINDOW as u64).map(|number| (Digest::of(&number.to_le_bytes()), number));
        let numbers: Vec<u64> = WantedBlobs::new(blobs).refill().iter().map(|want| want.bytes).collect();
        assert!(numbers.chunks(8).all(|run| run[7] == run[0] + 7));
        assert!(!numbers.is_sorted());
    }

    #[test]
    fn in_order_the_first_window_has_the_lowest_digests() {
        let blobs: BTreeSet<Digest> =
            (0..2 * WINDOW).map(|number| Digest::of(&number.to_le_bytes())).collect();
        let mut wanted = WantedBlobs::new(blobs.iter().map(|blob| (*blob, 1)));
        wanted.request_in_order();
        assert!(wanted.refill().iter().map(|want| want.blob).eq(blobs.into_iter().take(WINDOW)));
    }
}
