//! Where the files of releases are: blobs in the store, built versions in slots, and the rest with peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_config::TransferConfig;
use groundswell_delta::{ChunkRef, Tree};
use groundswell_network::link::{IncomingPieces, Link};
use groundswell_network::streams::{LinkStreams, opened_by_peers};
use groundswell_network::transfer::{Transfer, TransferEvent, TransferLimits};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::{DriverError, Work};
use groundswell_storage::LARGE_BYTES;
use groundswell_storage::slots::{Component, FileAccess, Sharing, SlotError, Slots, StageError};
use groundswell_storage::store::blobs::BlobStore;
use groundswell_storage::store::{ContentLocation, ContentLocator};
use groundswell_units::clock::unix_ms;
use tokio::sync::mpsc;

use super::StagingError;
use crate::retention::chunks_of;

/// Handles to all three. Clones share them.
#[derive(Clone)]
pub(crate) struct Content {
    pub(crate) store: BlobStore,
    pub(crate) slots: Arc<Slots>,
    pub(crate) transfer: Transfer,
}

impl Content {
    /// Starts the transfer, which serves peers from both the store and the slots.
    pub(crate) fn start(
        config: &TransferConfig,
        store: BlobStore,
        slots: Arc<Slots>,
        link: &Link,
        incoming: IncomingPieces,
    ) -> (Self, mpsc::Receiver<TransferEvent>) {
        let limits = TransferLimits { caps: config.caps_at(unix_ms()), ..TransferLimits::default() };
        let locators: Vec<Arc<dyn ContentLocator>> = vec![Arc::new(SlotContent(Arc::clone(&slots)))];
        let streams = LinkStreams(link.clone());
        let (transfer, events) = Transfer::start(
            link.own_node(),
            store.clone(),
            locators,
            streams,
            opened_by_peers(incoming),
            limits,
        );
        (Self { store, slots, transfer }, events)
    }

    /// Returns the slots of the component that `work` is for.
    pub(super) fn component(&self, work: &Work) -> Result<Component, SlotError> {
        self.slots.component(work.component.as_str())
    }

    pub(super) fn sharing(&self, access: FileAccess) -> Sharing<'_> {
        Sharing { access, slots: &self.slots, store: &self.store }
    }

    /// Checks that the store can take `fetched` more bytes, and the disk both those and the version.
    pub(super) fn check_space(&self, work: &Work, fetched: u64) -> Result<(), StagingError> {
        self.store.check_space(fetched)?;
        let component = self.component(work)?;
        // What a large version shares with others shows only in its index. It is checked once that is known.
        let version_bytes = if work.bytes < LARGE_BYTES { work.bytes } else { 0 };
        component
            .check_space(version_bytes.saturating_add(fetched))
            .map_err(|error| free_space_and_fail(component, error))
    }

    /// Returns the tree's chunks that are in neither the store nor a slot, and begins the assemblies for them. Fails
    /// if they and the tree would not fit on disk.
    pub(super) fn reserve_missing_chunks(
        &self,
        work: &Work,
        access: FileAccess,
    ) -> Result<Vec<(Digest, u64)>, StagingError> {
        let Some(index) = self.store.read(&work.tree)? else {
            return Err(StagingError::local("the tree's index is gone from the store"));
        };
        let tree = Tree::decode(&index)
            .map_err(|error| DriverError::BadBytes(format!("the tree's index is damaged: {error}")))?;

        let component = self.component(work)?;
        let mut missing: Vec<_> = component.missing_chunks(&tree).iter().map(digest_and_size).collect();
        // Check other components too: a publisher omits chunks that any local slot has.
        missing.retain(|(digest, _)| {
            !self.store.is_complete(digest) && self.slots.locate_chunk(digest).is_none()
        });

        let lacking: BTreeSet<Digest> = missing.iter().map(|(chunk, _)| *chunk).collect();
        let to_assemble = self.store.files_to_assemble(&tree, |chunk| !lacking.contains(chunk));
        let unreserved = missing.iter().filter(|(chunk, _)| !self.store.has_place_for(chunk));
        let sizes: Vec<u64> = unreserved.map(|(_, bytes)| *bytes).collect();
        let sharing = self.sharing(access);
        let written = tree.entries().iter().filter(|entry| {
            let is_taken_over = sharing.may_link(entry) && to_assemble.contains(entry);
            !is_taken_over && !sharing.will_link(&tree, entry)
        });
        component
            .check_space_for_entries(written, sizes.iter().copied())
            .map_err(|error| free_space_and_fail(component, error))?;
        if !sizes.is_empty() {
            self.store.check_space(sizes.iter().sum())?;
        }

        for file in to_assemble {
            self.store.begin_assembly(file)?;
        }
        Ok(missing)
    }

    /// Returns those of `files` that are better fetched whole than as these missing `chunks`, each with its size. Also
    /// returns the size of the chunks that are in none of them.
    pub(super) fn files_to_fetch_whole(
        &self,
        files: &[Digest],
        chunks: &[(Digest, u64)],
    ) -> (Vec<(Digest, u64)>, u64) {
        let mut missing_bytes: BTreeMap<Digest, u64> = BTreeMap::new();
        for (chunk, bytes) in chunks {
            if let Some(file) = self.store.file_of(chunk) {
                *missing_bytes.entry(file).or_default() += bytes;
            }
        }
        missing_bytes
            .retain(|file, bytes| files.contains(file) && self.store.is_worth_fetching_whole(file, *bytes));
        let whole =
            missing_bytes.keys().filter_map(|file| Some((*file, self.store.assembled_pieces(file)?.0)));
        let chunk_bytes: u64 = chunks.iter().map(|(_, bytes)| bytes).sum();
        (whole.collect(), chunk_bytes - missing_bytes.values().sum::<u64>())
    }

    /// Returns the chunks that the tree's own slot has lost, and that no other slot has.
    pub(super) fn lost_chunks(&self, work: &Work) -> Result<Vec<(Digest, u64)>, StagingError> {
        let lost = self.component(work)?.lost_chunks(&work.tree)?;
        Ok(lost
            .iter()
            .map(digest_and_size)
            .filter(|(digest, _)| self.slots.read_chunk(digest).is_none())
            .collect())
    }

    /// Returns the tree's chunks that are in no slot, each once. `None` if its index cannot be read.
    pub(super) fn chunks_outside_slots(&self, tree: &Digest) -> Option<Vec<(Digest, u64)>> {
        let tree = Tree::decode(&self.store.read(tree).ok()??).ok()?;
        let mut seen = BTreeSet::new();
        let mut is_wanted = |chunk: &Digest| seen.insert(*chunk) && self.slots.locate_chunk(chunk).is_none();
        Some(chunks_of(&tree).filter(|(chunk, _)| is_wanted(chunk)).collect())
    }
}

fn digest_and_size(chunk: &ChunkRef) -> (Digest, u64) {
    (Digest(*chunk.digest.as_bytes()), u64::from(chunk.bytes))
}

/// Deletes files salvaged from old slots in the background. The fetch fails now and is retried later.
fn free_space_and_fail(component: Component, error: StageError) -> StagingError {
    tokio::task::spawn_blocking(move || component.free_space());
    error.into()
}

/// Lets the transfer find the chunks, indexes and large files of installed versions.
struct SlotContent(Arc<Slots>);

impl ContentLocator for SlotContent {
    fn locate(&self, digest: &Digest) -> Option<ContentLocation> {
        let Some(location) = self.0.locate_blob(digest) else { return self.0.locate_file(digest) };
        Some(ContentLocation {
            path: location.path,
            offset: location.offset,
            bytes: u64::from(location.bytes),
        })
    }
}
