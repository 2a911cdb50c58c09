//! Builds a tree in a slot from blobs that are on this machine. All of this blocks.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use groundswell_delta::{OpenFile, Tree};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::{DeltaStep, Recipe, Work};
use groundswell_storage::slots::{DeltaSource, FileAccess, StageError, StagingSource};
use groundswell_storage::store::blobs::{BlobStore, StoreError};

use super::{Content, StagingError};
use crate::retention::chunks_of;

/// Lets a task follow and cancel a build on another thread.
#[derive(Default)]
pub(super) struct BuildProgress {
    written: AtomicU64,
    cancelled: Arc<AtomicBool>,
}

impl BuildProgress {
    pub(super) fn written_bytes(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    pub(super) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }

    fn advance(&self, written: u64) -> ControlFlow<()> {
        self.written.store(written, Ordering::Relaxed);
        if self.cancelled.load(Ordering::Relaxed) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

/// Builds a tree from its recipe, or restores it if a slot has it. On success it is complete, verified and durable.
pub(super) fn build_tree(
    content: &Content,
    work: &Work,
    access: FileAccess,
    progress: &BuildProgress,
) -> Result<(), StagingError> {
    let Content { store, slots, .. } = content;
    let component = content.component(work)?;
    let read_chunk = |digest: &Digest| {
        let stored = store.read_chunk(digest).map_err(io::Error::other)?;
        Ok(stored.or_else(|| slots.read_chunk(digest)))
    };
    if component.has(&work.tree) {
        return Ok(component.restore(&work.tree, &read_chunk)?);
    }

    let sharing = content.sharing(access);
    let on_progress = |written| progress.advance(written);
    match &work.recipe {
        Recipe::Present => return Err(StagingError::local("the slot that held the tree is gone")),
        Recipe::Deltas { from, steps } => {
            let deltas = steps.iter().map(|step| open_delta(store, step)).collect::<Result<Vec<_>, _>>()?;
            let steps: Vec<_> =
                steps.iter().zip(&deltas).map(|(step, delta)| source_of(step, delta)).collect();
            let source =
                StagingSource::Deltas { old: *from, steps: &steps, cancelled: Some(&progress.cancelled) };
            component.stage_sharing(&work.tree, work.bytes, source, sharing, &on_progress)?;
        }
        Recipe::Chunks => {
            let index = require(store.read(&work.tree), "the tree's index")?;
            let source = StagingSource::Chunks { index: &index, blobs: &read_chunk };
            let staged = component.stage_sharing(&work.tree, work.bytes, source, sharing, &on_progress);
            if staged.as_ref().is_err_and(StageError::lacks_chunk) {
                find_damaged_chunks(content, &index);
            }
            staged?;
        }
    }
    Ok(())
}

/// Reads every chunk of a tree, which makes the store and the slots forget those that are damaged. The next attempt
/// then fetches them all. A build stops at the first, so it would take one attempt for each.
fn find_damaged_chunks(content: &Content, index: &[u8]) {
    let Ok(tree) = Tree::decode(index) else { return };
    let chunks: BTreeSet<Digest> = chunks_of(&tree).map(|(chunk, _)| chunk).collect();
    for chunk in &chunks {
        if content.slots.read_chunk(chunk).is_none() {
            let _ = content.store.read(chunk);
        }
    }
}

fn open_delta(store: &BlobStore, step: &DeltaStep) -> Result<OpenFile, StagingError> {
    let file = require(store.open_blob(&step.blob), "the delta")?;
    OpenFile::new(file).map_err(|error| StagingError::local(error.to_string()))
}

/// Unwraps a blob that the fetch has put into the store.
fn require<T>(blob: Result<Option<T>, StoreError>, what: &str) -> Result<T, StagingError> {
    match blob {
        Ok(Some(blob)) => Ok(blob),
        Ok(None) => Err(StagingError::local(format!("{what} is gone from the store"))),
        Err(error) => Err(StagingError::local(error.to_string())),
    }
}

fn source_of<'a>(step: &DeltaStep, delta: &'a OpenFile) -> DeltaSource<'a> {
    DeltaSource { tree: step.tree, tree_bytes: step.tree_bytes, delta, delta_bytes: step.bytes }
}

/// Puts the tree's index into the store, for peers that build from chunks.
pub(super) fn offer_index(content: &Content, tree: &Digest) -> Result<(), StagingError> {
    if content.store.is_complete(tree) {
        return Ok(());
    }
    let Some(index) = content.slots.read_index(tree) else {
        return Err(StagingError::local("the new slot's index cannot be read"));
    };
    content.store.insert(&index)?;
    Ok(())
}
