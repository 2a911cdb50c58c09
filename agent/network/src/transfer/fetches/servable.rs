//! Read-only access to downloads in progress, for the serving side.
//!
//! A piece consists of *groups* of 16 KiB, which can be relayed from memory before the piece is complete.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::groups::GroupSet;
use groundswell_protocol::transfer::news::News;
use groundswell_protocol::transfer::upload::Serve;
use groundswell_protocol::transfer::wire::Answer;
use groundswell_protocol::transfer::{PieceHashes, PieceSet};
use groundswell_storage::store::blobs::PartialBlob;

use super::{FetchState, Fetches};

/// The servable state of an unfinished blob.
pub(crate) struct UnfinishedBlob<'a> {
    pub bytes: u64,
    /// The pieces on disk, or `None` until the download is running.
    pub written: Option<&'a PieceSet>,
    pub partial: Option<&'a Arc<PartialBlob>>,
    pub(crate) hashes: Option<&'a Arc<PieceHashes>>,
}

impl Fetches {
    /// Returns what there is of a blob so far, or `None` if it is not being fetched.
    pub(crate) fn unfinished(&self, blob: &Digest) -> Option<UnfinishedBlob<'_>> {
        let fetch = self.fetches.get(blob)?;
        Some(match &fetch.state {
            FetchState::Running(running) => UnfinishedBlob {
                bytes: fetch.bytes,
                written: Some(&running.written),
                partial: Some(&running.partial),
                hashes: running.download.piece_hashes(),
            },
            FetchState::Waiting | FetchState::Preparing => {
                UnfinishedBlob { bytes: fetch.bytes, written: None, partial: None, hashes: None }
            }
        })
    }

    /// Returns whether a peer is known to have a piece, and so needs no announcement of it.
    pub(crate) fn peer_has_piece(&self, blob: &Digest, peer: &NodeId, piece: u32) -> bool {
        self.running(blob).is_some_and(|running| running.download.peer_has_piece(peer, piece))
    }

    /// The groups held of an incomplete piece.
    pub(crate) fn held_groups(&self, blob: &Digest, piece: u32) -> GroupSet {
        self.running(blob).map_or(GroupSet::NONE, |running| running.download.held_groups(piece))
    }

    pub(crate) fn rare_partial_pieces(&self, blob: &Digest) -> News {
        self.running(blob).map(|running| running.download.rare_partial_pieces()).unwrap_or_default()
    }

    /// Whether a piece has arrived but is not on disk yet.
    pub(crate) fn is_being_written(&self, blob: &Digest, piece: u32) -> bool {
        self.is_not_written(blob, piece)
            && self.running(blob).is_some_and(|running| running.download.held().contains(piece))
    }

    /// Whether the blob is being downloaded and `piece` is not on disk.
    pub(crate) fn is_not_written(&self, blob: &Digest, piece: u32) -> bool {
        self.running(blob).is_some_and(|running| !running.written.contains(piece))
    }

    /// The answers for a partial piece. `None` if it is complete or not buffered.
    pub(crate) fn relay_groups(&self, grant: &Serve) -> Option<Vec<Answer>> {
        self.running(&grant.piece.0)?.download.relay_groups(grant)
    }
}
