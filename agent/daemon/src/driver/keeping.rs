//! What the store must not let go of, beyond what rollouts name: bytes of which this node may have the last copy.
//!
//! A publisher hands the chunks of a release to one agent, piece by piece and before the manifest. Until enough other
//! members hold the release whole, those chunks stay; so does, for an hour, what was handed in and is named by nothing.

mod publications;
mod releases;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use groundswell_delta::{EntryKind, Tree};
use groundswell_protocol::digest::Digest;

use self::publications::Publications;
pub(super) use self::releases::{Needs, Releases};
use crate::slots::{Component, Slots};
use crate::store::blobs::{BlobStore, StoreError};

/// How long what was handed in waits for a manifest that names it: publishing a large release over a slow line takes
/// its time.
const ARRIVALS_KEPT: Duration = Duration::from_secs(3_600);

/// Arrivals that are remembered: more than the largest tree has chunks.
const ARRIVALS_MAX: usize = 1 << 20;

/// What was handed in of late. Clones share it.
#[derive(Clone)]
pub(super) struct Arrivals {
    came: Arc<Mutex<BTreeMap<Digest, Instant>>>,
    publications: Publications,
}

impl Arrivals {
    /// With what is here at the start: nobody knows when it came.
    pub(super) fn new(here: impl Iterator<Item = Digest>) -> Self {
        let now = Instant::now();
        let came = here.take(ARRIVALS_MAX).map(|blob| (blob, now)).collect();
        Self { came: Arc::new(Mutex::new(came)), publications: Publications::default() }
    }

    /// A publisher asks which of these are missing, and will bring those.
    pub(super) fn announce(&self, blobs: &BTreeSet<Digest>) {
        self.publications.ask(blobs);
    }

    /// The manifest of this tree came.
    pub(super) fn published(&self, tree: &Digest) {
        self.publications.end(tree);
    }

    /// There was no room for this blob, so its publisher gives up. Forgets what came for the same release, and gives it.
    pub(super) fn give_up(&self, blob: &Digest) -> BTreeSet<Digest> {
        let blobs = self.publications.give_up(blob);
        self.forget(&blobs, Instant::now());
        blobs
    }

    /// A blob is about to come: to be told before it is in the store.
    pub(super) fn note(&self, blob: Digest) {
        let mut arrivals = self.came.lock().unwrap_or_else(PoisonError::into_inner);
        if arrivals.len() < ARRIVALS_MAX {
            arrivals.insert(blob, Instant::now());
        }
    }

    /// Forgets blobs that came for releases that are over: those that were noted up to the manifest's coming, which is given.
    fn forget_over(&self, over: &BTreeMap<Digest, Instant>) {
        let mut arrivals = self.came.lock().unwrap_or_else(PoisonError::into_inner);
        arrivals.retain(|blob, at| over.get(blob).is_none_or(|until| *at > *until));
    }

    /// The same for all blobs of one release.
    fn forget(&self, blobs: &BTreeSet<Digest>, until: Instant) {
        let mut arrivals = self.came.lock().unwrap_or_else(PoisonError::into_inner);
        arrivals.retain(|blob, at| *at > until || !blobs.contains(blob));
    }

    /// What came within the last [`ARRIVALS_KEPT`] before `now`.
    fn recent(&self, now: Instant) -> BTreeSet<Digest> {
        let mut arrivals = self.came.lock().unwrap_or_else(PoisonError::into_inner);
        arrivals.retain(|_, at| now.saturating_duration_since(*at) < ARRIVALS_KEPT);
        arrivals.keys().copied().collect()
    }
}

/// What is kept at `now` besides what rollouts name: late arrivals, and the chunks of `scarce` trees that are in no slot.
/// Reads indexes from the disk.
fn kept(
    store: &BlobStore,
    arrivals: &Arrivals,
    scarce: &BTreeSet<Digest>,
    in_slot: &dyn Fn(&Digest) -> bool,
    now: Instant,
) -> BTreeSet<Digest> {
    let mut kept = arrivals.recent(now);
    for tree in scarce {
        let index = match store.read(tree) {
            Ok(Some(index)) => index,
            // Unreadable for now, so any blob may belong to it.
            Err(StoreError::Disk { .. }) => return store.digests().into_iter().collect(),
            // Without its index a tree cannot be built from chunks by anybody.
            _ => continue,
        };
        let Ok(tree) = Tree::decode(&index) else { continue };
        kept.extend(chunks_of(&tree).filter(|chunk| !in_slot(chunk)));
    }
    kept
}

/// What is on the disk for releases.
#[derive(Clone)]
pub(super) struct Stock {
    pub(super) slots: Arc<Slots>,
    pub(super) store: BlobStore,
    pub(super) arrivals: Arrivals,
}

impl Stock {
    /// Removes what no release needs any more: versions in slots, deltas, and chunks that lie in slots or came for releases
    /// that are over. `named` are the blobs that releases name, `scarce` trees of which this node may have the last copy, and
    /// all lists were made at `asked`.
    pub(super) fn clean(
        &self,
        needs: &Needs,
        mut named: BTreeSet<Digest>,
        mut scarce: BTreeSet<Digest>,
        asked: Instant,
    ) {
        for (tree, learnt) in &needs.over_trees {
            self.arrivals.forget(&self.chunks(tree), *learnt);
        }
        self.arrivals.forget_over(&needs.over);
        scarce.retain(|tree| !needs.over_trees.contains_key(tree));
        scarce.extend(&needs.wanted_trees);
        let counted_on = self.store.counted_on(needs.newest);
        let mut needed: BTreeSet<Digest> = scarce.iter().flat_map(|tree| self.chunks(tree)).collect();
        needed.extend(&counted_on);
        needed.retain(|chunk| !self.store.is_whole(chunk));
        for (component, keep) in &needs.slots {
            let collected = self.slots.component(component.as_str()).and_then(|slots| {
                let keep = self.with_sources(&slots, keep, needed.clone());
                slots.collect(&keep, asked)
            });
            match collected {
                Ok(0) => {}
                Ok(bytes) => {
                    tracing::info!(%component, bytes, "Versions that nothing goes back to were removed.");
                }
                Err(error) => tracing::warn!(%component, "Old versions were not cleaned up: {error}."),
            }
        }
        named.retain(|blob| !needs.over.contains_key(blob));
        let in_slot = |chunk: &_| self.slots.locate_chunk(chunk).is_some();
        named.extend(counted_on);
        named.extend(kept(&self.store, &self.arrivals, &scarce, &in_slot, Instant::now()));
        if let Err(error) = self.store.retain_of(&named, asked) {
            tracing::warn!("Old blobs were not cleaned up: {error}.");
        }
    }

    /// The chunks of a tree whose index is in the store or in a slot; none of any other.
    fn chunks(&self, tree: &Digest) -> BTreeSet<Digest> {
        let index = self.store.read(tree).ok().flatten().or_else(|| self.slots.read_index(tree));
        let tree = index.and_then(|index| Tree::decode(&index).ok());
        tree.iter().flat_map(chunks_of).collect()
    }

    /// `keep`, and slots with chunks that are needed and lie in no other: a release that is on its way is built from them.
    fn with_sources(&self, slots: &Component, keep: &[Digest], mut needed: BTreeSet<Digest>) -> Vec<Digest> {
        let mut keep = keep.to_vec();
        if needed.is_empty() {
            return keep;
        }
        for tree in &keep {
            let held = self.chunks(tree);
            needed.retain(|chunk| !held.contains(chunk));
        }
        for slot in slots.slots().into_iter().filter(|_| !needed.is_empty()) {
            if !keep.contains(&slot.tree)
                && self.chunks(&slot.tree).iter().any(|chunk| needed.contains(chunk))
            {
                keep.push(slot.tree);
            }
        }
        keep
    }
}

fn chunks_of(tree: &Tree) -> impl Iterator<Item = Digest> + use<'_> {
    let files = tree.entries().iter().filter_map(|entry| match &entry.kind {
        EntryKind::File { chunks, .. } => Some(chunks),
        _ => None,
    });
    files.flatten().map(|chunk| Digest(*chunk.digest.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_delta::{ChunkRef, Entry, TreePath};

    use crate::store::blobs::StoreLimits;

    #[test]
    fn the_last_full_copy_is_kept_until_enough_others_exist_and_late_arrivals_for_an_hour() {
        let folder = tempfile::tempdir().expect("a place");
        let store = BlobStore::open(&folder.path().join("blobs"), StoreLimits { total_bytes: 1 << 30 });
        let store = store.expect("a store");
        let chunks = BTreeSet::from([Digest::of(b"one"), Digest::of(b"another")]);
        let of_tree = chunks.iter().map(|chunk| ChunkRef { digest: chunk.0.into(), bytes: 7 });
        let path = TreePath::new("program").expect("a path");
        let (bytes, digest) = (14, Digest::of(b"a file").0.into());
        let kind = EntryKind::File { executable: false, bytes, digest, chunks: of_tree.collect() };
        let tree = Tree::new(vec![Entry { path, kind, private: None }]).expect("a tree");
        let index = store.insert(&tree.encode()).expect("stored");
        let stranger = store.insert(b"handed in, named by nothing").expect("stored");
        let arrivals = Arrivals::new(std::iter::empty());
        arrivals.note(stranger);
        let now = Instant::now();
        let scarce = BTreeSet::from([index]);
        let both: BTreeSet<Digest> = chunks.iter().copied().chain([stranger]).collect();
        assert_eq!(kept(&store, &arrivals, &scarce, &|_| false, now), both);
        assert_eq!(kept(&store, &arrivals, &BTreeSet::new(), &|_| false, now), BTreeSet::from([stranger]));
        let later = now + ARRIVALS_KEPT;
        assert_eq!(kept(&store, &arrivals, &scarce, &|_| false, later), chunks);
        assert!(kept(&store, &arrivals, &BTreeSet::new(), &|_| false, later).is_empty());
        assert!(kept(&store, &arrivals, &scarce, &|_| true, later).is_empty(), "a slot has them");
    }

    /// A tree of one file with this one chunk.
    fn tree_of(content: &[u8]) -> Tree {
        let (digest, bytes) = (Digest::of(content).0.into(), u32::try_from(content.len()).expect("small"));
        let chunks = vec![ChunkRef { digest, bytes }];
        let kind = EntryKind::File { executable: false, bytes: bytes.into(), digest, chunks };
        let path = TreePath::new("program").expect("a path");
        Tree::new(vec![Entry { path, kind, private: None }]).expect("a tree")
    }

    /// What is left of a release that is over, and of one that is being published; `counted_on` if its publisher has asked
    /// for a chunk that both have.
    fn left(counted_on: bool) -> Vec<Digest> {
        let folder = tempfile::tempdir().expect("a place");
        let store = BlobStore::open(&folder.path().join("blobs"), StoreLimits { total_bytes: 1 << 30 });
        let store = store.expect("a store");
        let slots = Arc::new(Slots::open(&folder.path().join("components")).expect("slots"));
        let stock = Stock { slots, store: store.clone(), arrivals: Arrivals::new(std::iter::empty()) };
        let index = store.insert(&tree_of(OVER).encode()).expect("stored");
        stock.arrivals.note(index);
        for content in [OVER, NEXT] {
            stock.arrivals.note(Digest::of(content));
            store.insert(content).expect("stored");
        }
        let learnt = Instant::now();
        let needs = Needs {
            over: BTreeMap::from([(index, learnt)]),
            over_trees: BTreeMap::from([(index, learnt)]),
            newest: Some(learnt),
            ..Needs::default()
        };
        assert!(!counted_on || store.has(&Digest::of(OVER)));
        stock.clean(&needs, BTreeSet::from([index]), BTreeSet::new(), Instant::now());
        store.digests()
    }

    const OVER: &[u8] = b"of a release that was stopped";
    const NEXT: &[u8] = b"of one that is being published";

    #[test]
    fn what_came_for_a_release_that_is_over_goes_unless_a_publisher_counts_on_it() {
        assert_eq!(left(false), [Digest::of(NEXT)]);
        assert_eq!(left(true).len(), 2);
    }
}
