//! One clean-up: removes the slots and blobs that a [`RetentionPlan`] does not keep. All of this blocks.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_delta::{EntryKind, Tree};
use groundswell_protocol::digest::Digest;
use groundswell_storage::slots::{Component, Slots};
use groundswell_storage::store::blobs::{BlobStore, StoreError};

use super::Arrivals;
use super::releases::RetentionPlan;

#[derive(Clone)]
pub(super) struct GarbageCollector {
    pub(super) slots: Arc<Slots>,
    pub(super) store: BlobStore,
    pub(super) arrivals: Arrivals,
    pub(super) data: PathBuf,
    pub(super) request: CleanRequest,
}

impl GarbageCollector {
    /// Removes unneeded slots and deltas, and chunks that are also in a slot or belong to obsolete releases.
    ///
    /// `referenced` are the blobs that releases refer to, `scarce` the trees of which this node may have the last copy.
    /// Anything that arrived after `listed_at` stays.
    pub(super) fn clean(
        &self,
        plan: &RetentionPlan,
        mut referenced: BTreeSet<Digest>,
        mut scarce: BTreeSet<Digest>,
        listed_at: Instant,
    ) -> CleanReport {
        let _turn = self.arrivals.turn.blocking_lock();
        for (tree, learnt) in &plan.obsolete_trees {
            self.arrivals.forget(&self.chunks(tree), *learnt);
        }
        self.arrivals.forget_obsolete(&plan.obsolete_blobs);

        // A slot stays if it has the only copy here of a chunk that a release or a publisher counts on.
        scarce.retain(|tree| !plan.obsolete_trees.contains_key(tree));
        scarce.extend(&plan.wanted_trees);
        let counted_on = self.store.queried_since(plan.newest);
        let mut needed: BTreeSet<Digest> = scarce.iter().flat_map(|tree| self.chunks(tree)).collect();
        needed.extend(&counted_on);
        needed.retain(|chunk| !self.store.is_complete(chunk));
        let report = self.clean_slots(plan, &needed, listed_at);
        if report.dry_run {
            return report;
        }

        referenced.retain(|blob| !plan.obsolete_blobs.contains_key(blob));
        let in_slot = |chunk: &_| self.slots.locate_chunk(chunk).is_some();
        referenced.extend(counted_on);
        referenced.extend(retained_blobs(&self.store, &self.arrivals, &scarce, &in_slot, Instant::now()));
        if let Err(error) = self.store.retain_as_of(&referenced, listed_at) {
            tracing::warn!("Old blobs were not cleaned up: {error}.");
        }
        report
    }

    /// Returns the chunks of a tree, or none if its index is in neither the store nor a slot.
    fn chunks(&self, tree: &Digest) -> BTreeSet<Digest> {
        let index = self.store.read(tree).ok().flatten().or_else(|| self.slots.read_index(tree));
        let tree = index.and_then(|index| Tree::decode(&index).ok());
        tree.iter().flat_map(chunks_of).map(|(chunk, _)| chunk).collect()
    }

    /// Extends `keep` by the slots that a pending release needs as a source of chunks.
    pub(super) fn with_sources(
        &self,
        slots: &Component,
        keep: &[Digest],
        mut needed: BTreeSet<Digest>,
    ) -> Vec<Digest> {
        let mut keep = keep.to_vec();
        if needed.is_empty() {
            return keep;
        }
        for tree in &keep {
            let held = self.chunks(tree);
            needed.retain(|chunk| !held.contains(chunk));
        }
        if needed.is_empty() {
            return keep;
        }

        for slot in slots.slots() {
            if !keep.contains(&slot.tree)
                && self.chunks(&slot.tree).iter().any(|chunk| needed.contains(chunk))
            {
                keep.push(slot.tree);
            }
        }
        keep
    }
}

/// Returns the blobs to retain besides those that rollouts refer to: recent uploads, and chunks of `scarce` trees
/// that are in no slot. Reads indexes from disk.
fn retained_blobs(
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
        kept.extend(chunks_of(&tree).map(|(chunk, _)| chunk).filter(|chunk| !in_slot(chunk)));
    }
    kept
}

/// Returns the chunks of a tree's files, with their sizes.
pub(crate) fn chunks_of(tree: &Tree) -> impl Iterator<Item = (Digest, u64)> + use<'_> {
    let files = tree.entries().iter().filter_map(|entry| match &entry.kind {
        EntryKind::File { chunks, .. } => Some(chunks),
        _ => None,
    });
    files.flatten().map(|chunk| (Digest(*chunk.digest.as_bytes()), u64::from(chunk.bytes)))
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeMap;
    use std::time::Duration;

    use groundswell_delta::{ChunkRef, Entry, TreePath};
    use groundswell_storage::store::blobs::StoreLimits;

    use super::*;
    use crate::retention::arrivals::ARRIVAL_RETENTION;

    #[test]
    fn scarce_chunks_are_retained_and_recent_uploads_expire_after_an_hour() {
        let folder = tempfile::tempdir().expect("a place");
        let store = BlobStore::open(&folder.path().join("blobs"), StoreLimits { total_bytes: 1 << 30 });
        let store = store.expect("a store");
        let chunks = BTreeSet::from([Digest::of(b"one"), Digest::of(b"another")]);
        let of_tree = chunks.iter().map(|chunk| ChunkRef { digest: chunk.0.into(), bytes: 7 });
        let path = TreePath::new("program").expect("a path");
        let bytes = 14;
        let digest = Digest::of(b"a file").0.into();
        let kind = EntryKind::File { executable: false, bytes, digest, chunks: of_tree.collect() };
        let tree = Tree::new(vec![Entry { path, kind, private: None }]).expect("a tree");
        let index = store.insert(&tree.encode()).expect("stored");
        let stranger = store.insert(b"handed in, named by nothing").expect("stored");
        let arrivals = Arrivals::new(std::iter::empty());
        arrivals.record(stranger);
        let now = Instant::now();
        let scarce = BTreeSet::from([index]);
        let both: BTreeSet<Digest> = chunks.iter().copied().chain([stranger]).collect();
        assert_eq!(retained_blobs(&store, &arrivals, &scarce, &|_| false, now), both);
        assert_eq!(
            retained_blobs(&store, &arrivals, &BTreeSet::new(), &|_| false, now),
            BTreeSet::from([stranger])
        );
        let later = now + ARRIVAL_RETENTION;
        assert_eq!(retained_blobs(&store, &arrivals, &scarce, &|_| false, later), chunks);
        assert!(retained_blobs(&store, &arrivals, &BTreeSet::new(), &|_| false, later).is_empty());
        assert!(retained_blobs(&store, &arrivals, &scarce, &|_| true, later).is_empty(), "a slot has them");
    }

    /// A tree of one file with this one chunk.
    fn tree_of(content: &[u8]) -> Tree {
        let digest = Digest::of(content).0.into();
        let bytes = u32::try_from(content.len()).expect("small");
        let chunks = vec![ChunkRef { digest, bytes }];
        let kind = EntryKind::File { executable: false, bytes: bytes.into(), digest, chunks };
        let path = TreePath::new("program").expect("a path");
        Tree::new(vec![Entry { path, kind, private: None }]).expect("a tree")
    }

    /// Cleans a store with one obsolete release and one being published. With `counted_on`, the publisher has asked
    /// about a chunk that both share.
    fn blobs_after_clean_up(counted_on: bool) -> Vec<Digest> {
        let folder = tempfile::tempdir().expect("a place");
        let store = BlobStore::open(&folder.path().join("blobs"), StoreLimits { total_bytes: 1 << 30 });
        let store = store.expect("a store");
        let slots = Arc::new(Slots::open(&folder.path().join("components")).expect("slots"));
        let collector = GarbageCollector {
            slots,
            store: store.clone(),
            arrivals: Arrivals::new(std::iter::empty()),
            data: folder.path().to_owned(),
            request: CleanRequest::default(),
        };
        let index = store.insert(&tree_of(OBSOLETE).encode()).expect("stored");
        collector.arrivals.record(index);
        for content in [OBSOLETE, NEXT] {
            collector.arrivals.record(Digest::of(content));
            store.insert(content).expect("stored");
        }
        let learnt = Instant::now();
        let plan = RetentionPlan {
            obsolete_blobs: BTreeMap::from([(index, learnt)]),
            obsolete_trees: BTreeMap::from([(index, learnt)]),
            newest: Some(learnt),
            ..RetentionPlan::default()
        };
        // The clean-up is due while the publisher is being answered.
        let answering = collector.arrivals.turn.blocking_lock();
        std::thread::scope(|scope| {
            scope.spawn(|| collector.clean(&plan, BTreeSet::from([index]), BTreeSet::new(), Instant::now()));
            std::thread::sleep(Duration::from_millis(100));
            assert!(!counted_on || store.query(&Digest::of(OBSOLETE)));
            drop(answering);
        });
        store.digests()
    }

    const OBSOLETE: &[u8] = b"of a release that was stopped";
    const NEXT: &[u8] = b"of one that is being published";

    #[test]
    fn blobs_of_obsolete_release_are_removed_unless_a_publisher_relies_on_them() {
        assert_eq!(blobs_after_clean_up(false), [Digest::of(NEXT)]);
        assert_eq!(blobs_after_clean_up(true).len(), 2);
    }
}
