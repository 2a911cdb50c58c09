//! One clean-up: removes the slots and blobs that a [`RetentionPlan`] does not keep. All of this blocks.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_delta::{EntryKind, Tree};
use groundswell_protocol::digest::Digest;
use groundswell_storage::slots::Slots;
use groundswell_storage::store::blobs::{BlobStore, StoreError};

use super::Arrivals;
use super::releases::RetentionPlan;
use super::sources::Sources;

#[derive(Clone)]
pub(super) struct GarbageCollector {
    pub(super) slots: Arc<Slots>,
    pub(super) store: BlobStore,
    pub(super) arrivals: Arrivals,
    pub(super) sources: Sources,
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
        // Where old versions must go, an interrupted upload has no better claim.
        if self.request.versions == Some(0) && !self.request.dry_run {
            self.store.forget_queries(&self.arrivals.abandon_interrupted(listed_at));
        }
        for (tree, learnt) in &plan.obsolete_trees {
            self.arrivals.forget(&self.chunks(tree), *learnt);
        }
        self.arrivals.forget_obsolete(&plan.obsolete_blobs);
        // The upload of a small release stays for a while, to repair its slot from. That of a large one does not.
        for (tree, learnt) in &plan.finished_large_trees {
            let mut twice = self.chunks(tree);
            twice.retain(|chunk| self.store.is_complete(chunk) && self.slots.locate_chunk(chunk).is_some());
            self.arrivals.forget(&twice, *learnt);
        }

        // A slot stays if it has the only copy here of a chunk that a release or a publisher counts on.
        scarce.retain(|tree| !plan.obsolete_trees.contains_key(tree));
        scarce.extend(&plan.wanted_trees);
        scarce.extend(&plan.trees_in_progress);
        let counted_on = self.store.queried_since(plan.newest);
        let mut needed = self.chunks_to_build_from(plan, &scarce);
        needed.extend(&counted_on);
        needed.retain(|chunk| !self.store.is_complete(chunk));
        let report = self.clean_slots(plan, &scarce, needed, listed_at);
        if report.dry_run {
            return report;
        }

        referenced.retain(|blob| !plan.obsolete_blobs.contains_key(blob));
        referenced.extend(&plan.deltas_in_progress);
        for tree in &plan.trees_in_progress {
            referenced.insert(*tree);
            referenced.extend(self.chunks(tree));
        }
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

    /// Returns the chunks of those `trees` that have no slot of their own, or whose slot is being repaired.
    fn chunks_to_build_from(&self, plan: &RetentionPlan, trees: &BTreeSet<Digest>) -> BTreeSet<Digest> {
        let components = self.slots.opened();
        let mut chunks = BTreeSet::new();
        for tree in trees {
            let has_slot = components.iter().any(|slots| slots.has(tree));
            if !has_slot || plan.trees_in_progress.contains(tree) {
                chunks.extend(self.chunks(tree));
            }
        }
        chunks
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
    use std::ops::ControlFlow;
    use std::path::Path;
    use std::time::Duration;

    use groundswell_delta::{ChunkRef, Entry, TreePath};
    use groundswell_protocol::facts::RolloutId;
    use groundswell_protocol::node::record::Installed;
    use groundswell_protocol::node::{DeltaStep, Recipe, Work};
    use groundswell_protocol::trust::names::ComponentName;
    use groundswell_storage::slots::{Component, StagingSource};
    use groundswell_storage::store::blobs::StoreLimits;

    use super::*;
    use crate::retention::arrivals::{ARRIVAL_RETENTION, PUBLISHER_SILENCE};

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

    /// A tree with a file for each of these chunks.
    fn tree_of(contents: &[&[u8]]) -> Tree {
        let mut entries = Vec::new();
        for (number, content) in contents.iter().enumerate() {
            let digest = Digest::of(content).0.into();
            let bytes = u32::try_from(content.len()).expect("small");
            let chunks = vec![ChunkRef { digest, bytes }];
            let kind = EntryKind::File { executable: false, bytes: bytes.into(), digest, chunks };
            let path = TreePath::new(format!("file-{number}")).expect("a path");
            entries.push(Entry { path, kind, private: None });
        }
        Tree::new(entries).expect("a tree")
    }

    fn collector_in(data: &Path) -> GarbageCollector {
        let store = BlobStore::open(&data.join("blobs"), StoreLimits { total_bytes: 1 << 30 });
        GarbageCollector {
            slots: Arc::new(Slots::open(&data.join("components")).expect("slots")),
            store: store.expect("a store"),
            arrivals: Arrivals::new(std::iter::empty()),
            sources: Sources::default(),
            data: data.to_owned(),
            request: CleanRequest::default(),
        }
    }

    /// Cleans a store with one obsolete release and one being published. With `counted_on`, the publisher has asked
    /// about a chunk that both share.
    fn blobs_after_clean_up(counted_on: bool) -> Vec<Digest> {
        let folder = tempfile::tempdir().expect("a place");
        let collector = collector_in(folder.path());
        let store = collector.store.clone();
        let index = store.insert(&tree_of(&[OBSOLETE]).encode()).expect("stored");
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

    #[test]
    fn an_interrupted_upload_gives_way_only_when_space_is_wanted() {
        let folder = tempfile::tempdir().expect("a place");
        let mut collector = collector_in(folder.path());
        let blob = Digest::of(NEXT);
        collector.arrivals.announce(&BTreeSet::from([blob]));
        collector.arrivals.record(blob);
        collector.store.insert(NEXT).expect("stored");
        assert!(collector.store.query(&blob));
        for (versions, silence, stays) in [
            (Some(0), Duration::ZERO, true),
            (None, PUBLISHER_SILENCE, true),
            (Some(0), PUBLISHER_SILENCE, false),
        ] {
            collector.request.versions = versions;
            let now = Instant::now() + silence;
            collector.clean(&RetentionPlan::default(), BTreeSet::new(), BTreeSet::new(), now);
            assert_eq!(collector.store.is_complete(&blob), stays);
        }
    }

    /// Builds a slot of these chunks, and returns its tree.
    fn build(slots: &Component, contents: &[&[u8]]) -> Digest {
        let tree = tree_of(contents);
        let index = tree.encode();
        let blobs = |wanted: &Digest| {
            Ok(contents.iter().find(|content| Digest::of(content) == *wanted).map(|content| content.to_vec()))
        };
        let source = StagingSource::Chunks { index: &index, blobs: &blobs };
        let digest = Digest::of(&index);
        slots.stage(&digest, tree.bytes(), source, &|_| ControlFlow::Continue(())).expect("built");
        digest
    }

    /// Returns a plan that wants one tree of each component.
    fn plan_for(wanted: &[(&Component, Digest)]) -> RetentionPlan {
        let mut plan = RetentionPlan::default();
        for (slots, tree) in wanted {
            plan.installed.insert(slots.name().clone(), Installed::default());
            plan.slots.insert(slots.name().clone(), vec![*tree]);
            plan.wanted_trees.insert(*tree);
        }
        plan
    }

    fn clean(collector: &GarbageCollector, plan: &RetentionPlan) {
        let report = collector.clean(plan, plan.wanted_trees.clone(), BTreeSet::new(), Instant::now());
        assert_eq!(report.errors, [""; 0]);
    }

    #[test]
    fn a_failed_version_stays_until_its_fix_is_built_from_it_and_no_longer() {
        let folder = tempfile::tempdir().expect("a place");
        let collector = collector_in(folder.path());
        let [web, other] = ["web", "other"].map(|name| collector.slots.component(name).expect("slots"));
        let running = build(&other, &[b"licence", b"other"]);
        let failed = build(&web, &[b"licence", b"weights", b"bug"]);
        let files: [&[u8]; 2] = [b"licence", b"weights"];
        let fix = collector.store.insert(&tree_of(&files).encode()).expect("stored");

        clean(&collector, &plan_for(&[(&web, fix), (&other, running)]));
        assert!(web.has(&failed));
        web.remove_unused(&[], Instant::now()).expect("cleaned");
        assert!(web.has(&failed), "the end of an earlier rollout spares it too");

        build(&web, &files);
        clean(&collector, &plan_for(&[(&web, fix), (&other, running)]));
        assert!(web.has(&fix) && !web.has(&failed));
    }

    #[test]
    fn a_failed_version_does_not_stay_for_a_file_that_another_component_keeps() {
        let folder = tempfile::tempdir().expect("a place");
        let collector = collector_in(folder.path());
        let [web, other] = ["web", "other"].map(|name| collector.slots.component(name).expect("slots"));
        let running = build(&other, &[b"licence", b"other"]);
        let failed = build(&web, &[b"licence", b"weights"]);
        let next = collector.store.insert(&tree_of(&[b"licence"]).encode()).expect("stored");
        clean(&collector, &plan_for(&[(&web, next), (&other, running)]));
        assert!(other.has(&running) && !web.has(&failed));
    }

    #[test]
    fn an_upload_goes_early_only_if_its_release_is_large_and_done_and_its_slot_has_it() {
        let folder = tempfile::tempdir().expect("a place");
        let collector = collector_in(folder.path());
        let web = collector.slots.component("web").expect("slots");
        let files: [&[u8]; 2] = [b"weights", b"lost"];
        let [weights, lost] = files.map(|content| collector.store.insert(content).expect("stored"));
        collector.arrivals.record(weights);
        collector.arrivals.record(lost);
        let tree = build(&web, &files);
        std::fs::remove_file(web.slots()[0].path.join("file-1")).expect("removed");

        let mut plan = plan_for(&[(&web, tree)]);
        clean(&collector, &plan);
        assert!(collector.store.is_complete(&weights));
        plan.finished_large_trees.insert(tree, Instant::now());
        clean(&collector, &plan);
        assert_eq!(collector.store.digests(), [lost]);
    }

    #[test]
    fn work_in_progress_keeps_its_base_and_the_deltas_of_obsolete_releases() {
        let folder = tempfile::tempdir().expect("a place");
        let collector = collector_in(folder.path());
        let web = collector.slots.component("web").expect("slots");
        let from = build(&web, &[b"base"]);
        let blob = collector.store.insert(b"a delta").expect("stored");
        let tree = Digest::of(b"the new tree");
        let mut plan = plan_for(&[(&web, tree)]);
        plan.obsolete_blobs.insert(blob, Instant::now());
        plan.spare(&Work {
            rollout: RolloutId(tree),
            component: ComponentName::new("web").expect("a name"),
            tree,
            index_bytes: 0,
            bytes: 0,
            recipe: Recipe::Deltas {
                from,
                steps: vec![DeltaStep { tree, tree_bytes: 0, blob, bytes: 7, is_earlier: false }],
            },
        });
        clean(&collector, &plan);
        assert!(web.has(&from) && collector.store.is_complete(&blob));
    }
}
