//! The files of releases as tools see them: a publisher uploads blobs, and a backup or an export reads them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use axum::body::Bytes;
use groundswell_api::calls::message::{self, fill_batch};
use groundswell_api::calls::space::{Space, SpaceRequest};
use groundswell_api::calls::upcoming::FileHashes;
use groundswell_api::messages::EgressRequest;
use groundswell_components::file_access;
use groundswell_delta::{TREE_ENCODING_BYTES_MAX, Tree};
use groundswell_network::transfer::UploadBudget;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::PieceHashes;
use groundswell_storage::blocking;
use groundswell_storage::slots::{Component, FileAccess};
use groundswell_storage::store::blobs::StoreError;
use tokio::io::{AsyncRead, BufReader};
use tokio_util::io::SyncIoBridge;

use crate::control::{EgressError, ImportError};
use crate::mailbox::{Mailbox, Request};
use crate::retention::{Arrivals, Shortage};
use crate::staging::Content;

/// The buffer between an upload's connection and the thread that stores it.
const UPLOAD_BUFFER_BYTES: usize = 256 * 1024;

#[derive(Clone)]
pub(crate) struct Blobs {
    content: Content,
    arrivals: Arrivals,
    mailbox: Mailbox,
}

impl Blobs {
    pub(crate) fn new(content: Content, arrivals: Arrivals, mailbox: Mailbox) -> Self {
        Self { content, arrivals, mailbox }
    }

    /// Says how much room there is for a release. It errs towards too much, since staging checks again.
    pub(crate) async fn space_for(&self, asked: SpaceRequest) -> io::Result<Space> {
        let config = self.mailbox.ask(Request::Config).await?;
        let moves_files = config.component(&asked.component).is_some_and(|settings| {
            file_access::of_release(asked.definition.as_deref(), &settings) == FileAccess::ReadOnly
        });
        let Content { store, slots, .. } = self.content.clone();
        blocking(move || {
            let components = slots.opened();
            let spare_bytes: u64 = components.iter().map(Component::spare_bytes).sum();
            let disk_bytes = slots.usable_bytes().map_err(io::Error::other)? + spare_bytes;
            let mut space =
                Space { disk_bytes, store_bytes: store.unused_quota(), moves_files, ..Space::default() };
            for (file, bytes) in &asked.files {
                if store.assembly_path(file).is_some() {
                    space.reserved_bytes = space.reserved_bytes.saturating_add(*bytes);
                } else if moves_files && !slots.find_files(file).is_empty() {
                    space.shared_bytes = space.shared_bytes.saturating_add(*bytes);
                }
            }
            let own = components.iter().find(|component| *component.name() == asked.component);
            if let Some(bytes) = own.and_then(|component| component.bytes(&asked.tree)) {
                space.shared_bytes = bytes;
            }
            Ok(space)
        })
        .await
    }

    /// Returns the blobs that a publisher must upload, and keeps the others for its release.
    pub(crate) async fn begin_upload(&self, digests: Vec<Digest>) -> Vec<Digest> {
        let digests = BTreeSet::from_iter(digests);
        let _turn = self.arrivals.turn.lock().await;
        self.arrivals.announce(&digests);

        let Content { store, slots, .. } = &self.content;
        let unstored: Vec<Digest> = digests.into_iter().filter(|digest| !store.query(digest)).collect();
        let (slots, asked) = (Arc::clone(slots), unstored.clone());
        blocking(move || Ok(slots.lacking_chunks(&asked))).await.unwrap_or(unstored)
    }

    /// Stores one blob of `bytes` bytes. It goes through a bounded pipe, because the store reads on a blocking thread.
    pub(crate) async fn upload(
        &self,
        digest: Digest,
        bytes: u64,
        body: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<(), ImportError> {
        self.arrivals.record(digest);
        let content = self.content.clone();
        let (mut writer, reader) = tokio::io::duplex(UPLOAD_BUFFER_BYTES);
        let storing = tokio::task::spawn_blocking(move || {
            content.store.import(SyncIoBridge::new(reader), digest, bytes)?;
            prepare_for_chunks(&content, &digest, bytes)
        });
        let copied =
            tokio::io::copy_buf(&mut BufReader::with_capacity(UPLOAD_BUFFER_BYTES, body), &mut writer).await;
        drop(writer);
        let stored = storing.await.map_err(|panic| panic_error(&panic))?;

        // A broken pipe means that the store gave up first, and then its error says why.
        if stored.is_err()
            && let Err(error) = copied
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            return Err(ImportError::Incomplete(error.to_string()));
        }
        self.finish_upload(vec![digest], stored).await
    }

    /// Stores a batch of small blobs.
    pub(crate) async fn upload_many(&self, blobs: Vec<(Digest, Bytes)>) -> Result<(), ImportError> {
        let digests: Vec<Digest> = blobs.iter().map(|(digest, _)| *digest).collect();
        for digest in &digests {
            self.arrivals.record(*digest);
        }
        let store = self.content.store.clone();
        let storing = tokio::task::spawn_blocking(move || store.import_many(&blobs));
        let stored = storing.await.map_err(|panic| panic_error(&panic))?;

        let files: BTreeSet<Digest> =
            digests.iter().filter_map(|chunk| self.content.store.file_of(chunk)).collect();
        // If the transfer's queue is full, peers will ask again.
        let _ = self.content.transfer.announce(Vec::from_iter(files));
        self.finish_upload(digests, stored).await
    }

    /// Keeps the piece hashes of a file that is being uploaded. They must merge to its digest.
    pub(crate) async fn set_piece_hashes(&self, FileHashes { file, values }: FileHashes) -> io::Result<()> {
        let store = self.content.store.clone();
        blocking(move || {
            let Some((bytes, _)) = store.assembled_pieces(&file) else { return Ok(()) };
            let hashes =
                PieceHashes::checked(file, bytes, values.as_chunks().0.to_vec()).map_err(io::Error::other)?;
            store.set_piece_hashes(hashes).map_err(io::Error::other)
        })
        .await
    }

    /// Tells the loop of the new blobs, or makes room if they did not fit.
    async fn finish_upload(
        &self,
        blobs: Vec<Digest>,
        stored: Result<(), StoreError>,
    ) -> Result<(), ImportError> {
        let Err(error) = stored else {
            if !blobs.is_empty() {
                self.mailbox.tell(Request::Arrived(blobs)).await;
            }
            return Ok(());
        };
        if let Some(shortage) = Shortage::of(&error)
            && let Some(blob) = blobs.first()
        {
            // No manifest will refer to the earlier blobs, and they would block the next release for an hour.
            let abandoned = self.arrivals.abandon(blob);
            self.content.store.forget_queries(&abandoned);
            let _ = self.mailbox.ask(|answer| Request::Clean(shortage.remedy(), answer)).await;
        }
        Err(import_error(&error))
    }

    /// Limits how much of a release this machine sends to its peers.
    pub(crate) async fn set_egress(&self, request: EgressRequest) -> Result<(), EgressError> {
        let blobs = request.digests.iter().filter_map(|digest| Some((*digest, self.size(digest)?))).collect();
        let budget = UploadBudget { release: request.release.0, permille: request.permille, blobs };
        Ok(self.content.transfer.set_budget(budget).await??)
    }

    fn size(&self, digest: &Digest) -> Option<u64> {
        let Content { store, slots, .. } = &self.content;
        let chunk = || slots.locate_chunk(digest).map(|chunk| u64::from(chunk.bytes));
        let file = || store.assembled_pieces(digest).map(|(bytes, _)| bytes);
        store.bytes(digest).or_else(chunk).or_else(file).or_else(|| Some(slots.locate_file(digest)?.bytes))
    }

    /// Reads blobs from the first on, until a batch is full or one is missing.
    pub(crate) async fn read_batch(&self, digests: Vec<Digest>) -> io::Result<Vec<u8>> {
        let blobs = self.clone();
        let (batch, _) = blocking(move || fill_batch(&digests, |digest| blobs.read(digest))).await?;
        Ok(batch)
    }

    fn read(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let Content { store, slots, .. } = &self.content;
        if let Some(chunk) = slots.read_chunk(digest) {
            return Ok(chunk);
        }
        let fits_in_message = store.bytes(digest).is_some_and(|bytes| bytes < message::PART_MAX as u64);
        if fits_in_message && let Ok(Some(blob)) = store.read(digest) {
            return Ok(blob);
        }
        slots
            .read_index(digest)
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "it does not have the files"))
    }
}

/// If the blob is a tree's index, begins the assemblies of its large files. A publisher sends it before the chunks.
fn prepare_for_chunks(content: &Content, blob: &Digest, bytes: u64) -> Result<(), StoreError> {
    let Content { store, slots, .. } = content;
    if bytes > TREE_ENCODING_BYTES_MAX as u64 {
        return Ok(());
    }
    let Some(index) = store.read(blob)? else { return Ok(()) };
    let Ok(tree) = Tree::decode(&index) else { return Ok(()) };
    for file in store.files_to_assemble(&tree, |chunk| slots.locate_chunk(chunk).is_some()) {
        store.begin_assembly(file)?;
    }
    Ok(())
}

fn panic_error(panic: &tokio::task::JoinError) -> ImportError {
    ImportError::Local(format!("BUG: the store ended early: {panic}"))
}

fn import_error(error: &StoreError) -> ImportError {
    if error.is_no_space() {
        ImportError::NoSpace(error.to_string())
    } else if error.is_mismatch() {
        ImportError::Mismatch
    } else {
        ImportError::Local(error.to_string())
    }
}
