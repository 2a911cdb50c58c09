//! The lists of packs that this machine has made or learnt. Packs stay in the store for as long as they are on one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::packs::{Pack, PackList, PackRequest};
use groundswell_protocol::digest::Digest;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// How long a finished list stays after the last question. Whoever fetches from it keeps asking.
pub(super) const KEPT_FOR: Duration = Duration::from_secs(300);
const LISTINGS_MAX: usize = 256;
/// Each list may take as much disk as its tree, and every machine of a large fleet may lack other chunks.
const LISTINGS_PER_TREE_MAX: usize = 4;

/// The tree, and the digest of the selection.
type Key = (Digest, Digest);

fn key_of(request: &PackRequest) -> Key {
    (request.tree, Digest::of(&request.selection))
}

struct Listing {
    /// `None` while this machine looks for a source. So no two machines wait for each other's list.
    packs: Option<PackList>,
    is_finished: bool,
    used_at: Instant,
}

/// Clones share the lists.
#[derive(Clone, Default)]
pub(super) struct Listings(Arc<Mutex<BTreeMap<Key, Listing>>>);

impl Listings {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Listing>> {
        let mut listings = self.0.lock();
        listings.retain(|_, listing| !listing.is_finished || listing.used_at.elapsed() < KEPT_FOR);
        listings
    }

    pub(super) fn has(&self, request: &PackRequest) -> bool {
        self.lock().contains_key(&key_of(request))
    }

    /// Returns the packs that the caller does not know yet.
    pub(super) fn answer(&self, request: &PackRequest) -> Option<PackList> {
        let mut listings = self.lock();
        let listing = listings.get_mut(&key_of(request))?;
        listing.used_at = Instant::now();
        let packs = listing.packs.as_ref()?;
        Some(packs.iter().skip(request.known.unwrap_or(packs.len())).copied().collect())
    }

    /// Begins a list, unless it is being written or there are too many.
    pub(super) fn begin(&self, request: &PackRequest, packs: Option<PackList>) -> Option<ListWriter> {
        let key = key_of(request);
        let mut listings = self.lock();
        if listings.len() >= LISTINGS_MAX || listings.get(&key).is_some_and(|listing| !listing.is_finished) {
            return None;
        }
        let others = listings.keys().filter(|other| other.0 == request.tree && **other != key);
        if others.count() >= LISTINGS_PER_TREE_MAX {
            return None;
        }
        listings.insert(key, Listing { packs, is_finished: false, used_at: Instant::now() });
        Some(ListWriter { listings: self.clone(), key, is_whole: false })
    }

    pub(super) fn blobs(&self) -> Vec<Digest> {
        let listings = self.lock();
        let lists = listings.values().filter_map(|listing| listing.packs.as_ref());
        lists.flatten().flatten().map(|pack| pack.blob).collect()
    }

    pub(super) fn forget_finished(&self) {
        self.lock().retain(|_, listing| !listing.is_finished);
    }
}

/// Adds to one list. Dropping it withdraws the list, unless that is whole.
pub(super) struct ListWriter {
    listings: Listings,
    key: Key,
    is_whole: bool,
}

impl ListWriter {
    /// Lets the list outlast this writer. All of its packs must be in the store.
    pub(super) fn keep(&mut self) {
        self.is_whole = true;
    }

    pub(super) fn extend(&self, packs: &[Option<Pack>]) {
        if let Some(listing) = self.listings.lock().get_mut(&self.key) {
            listing.packs.get_or_insert_default().extend_from_slice(packs);
        }
    }

    /// Whether nobody has asked for the list for a long time.
    pub(super) fn is_unwanted(&self) -> bool {
        self.listings.lock().get(&self.key).is_none_or(|listing| listing.used_at.elapsed() >= KEPT_FOR)
    }
}

impl Drop for ListWriter {
    fn drop(&mut self) {
        let mut listings = self.listings.lock();
        if !self.is_whole {
            listings.remove(&self.key);
        } else if let Some(listing) = listings.get_mut(&self.key) {
            listing.is_finished = true;
            listing.used_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::RolloutId;

    use super::*;

    const PACK: Pack = Pack { blob: Digest([2; 32]), bytes: 9 };

    fn request() -> PackRequest {
        let tree = Digest([1; 32]);
        PackRequest { rollout: RolloutId(tree), tree, selection: Vec::new(), known: Some(1) }
    }

    #[test]
    fn a_list_is_offered_once_it_has_a_source_and_withdrawn_if_its_writer_gives_up() {
        let listings = Listings::default();
        let writer = listings.begin(&request(), None).unwrap();
        assert!(listings.begin(&request(), None).is_none());
        assert_eq!(listings.answer(&request()), None);
        writer.extend(&[None, Some(PACK)]);
        assert_eq!(listings.answer(&request()), Some(vec![Some(PACK)]));
        drop(writer);
        assert!(!listings.has(&request()));
    }

    #[test]
    fn one_tree_is_compressed_only_a_few_times() {
        let listings = Listings::default();
        let begin = |mark: u8| listings.begin(&PackRequest { selection: vec![mark], ..request() }, None);
        let writers: Vec<ListWriter> = (0..100).filter_map(begin).collect();
        assert_eq!(writers.len(), LISTINGS_PER_TREE_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn packs_stay_for_as_long_as_somebody_asks() {
        let listings = Listings::default();
        let mut writer = listings.begin(&request(), Some(vec![Some(PACK)])).unwrap();
        writer.keep();
        drop(writer);
        for _ in 0..3 {
            tokio::time::advance(KEPT_FOR / 2).await;
            assert!(listings.answer(&request()).is_some());
        }
        assert_eq!(listings.blobs(), [PACK.blob]);
        tokio::time::advance(KEPT_FOR).await;
        assert!(listings.blobs().is_empty());
    }
}
