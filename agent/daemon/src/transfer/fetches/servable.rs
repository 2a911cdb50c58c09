//! What can be served to others of a blob that is still being fetched.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::transfer::groups::GroupSet;
use groundswell_protocol::transfer::news::News;
use groundswell_protocol::transfer::upload::Serve;
use groundswell_protocol::transfer::wire::Answer;
use groundswell_protocol::transfer::{Outline, PieceSet};

use super::{Fetches, Stage};
use crate::store::blobs::PartialBlob;

/// What a fetch can serve meanwhile.
pub(crate) struct Fetching<'a> {
    pub(crate) bytes: u64,
    /// None before the disk was looked at.
    pub(crate) written: Option<&'a PieceSet>,
    pub(crate) partial: Option<&'a Arc<PartialBlob>>,
    pub(crate) outline: Option<&'a Arc<Outline>>,
}

impl Fetches {
    /// What there is of a wanted blob, for those who ask for it.
    pub(crate) fn fetching(&self, blob: &Digest) -> Option<Fetching<'_>> {
        let fetch = self.fetches.get(blob)?;
        Some(match &fetch.stage {
            Stage::Running(running) => Fetching {
                bytes: fetch.bytes,
                written: Some(&running.written),
                partial: Some(&running.partial),
                outline: running.download.outline(),
            },
            Stage::Waiting | Stage::Preparing => {
                Fetching { bytes: fetch.bytes, written: None, partial: None, outline: None }
            }
        })
    }

    /// Whether a peer is known to have a piece that we fetched, so that it need not hear of ours.
    pub(crate) fn knows_to_have(&self, blob: &Digest, peer: &NodeId, piece: u32) -> bool {
        self.running(blob).is_some_and(|running| running.download.knows_to_have(peer, piece))
    }

    /// Which groups of a piece are here that did not come whole.
    pub(crate) fn part(&self, blob: &Digest, piece: u32) -> GroupSet {
        self.running(blob).map_or(GroupSet::NONE, |running| running.download.part(piece))
    }

    /// Pieces of which some is here and that hardly anybody has.
    pub(crate) fn begun_pieces(&self, blob: &Digest) -> News {
        self.running(blob).map(|running| running.download.begun_pieces()).unwrap_or_default()
    }

    /// Whether a piece came and is not on the disk yet.
    pub(crate) fn is_being_written(&self, blob: &Digest, piece: u32) -> bool {
        self.is_not_written(blob, piece)
            && self.running(blob).is_some_and(|running| running.download.held().contains(piece))
    }

    /// Whether the blob is under way and a piece of it not on the disk.
    pub(crate) fn is_not_written(&self, blob: &Digest, piece: u32) -> bool {
        self.running(blob).is_some_and(|running| !running.written.contains(piece))
    }

    /// What goes out of a piece that is not here whole; `None` if it is, or nothing of it.
    pub(crate) fn pass_on(&self, serve: &Serve) -> Option<Vec<Answer>> {
        self.running(&serve.piece.0)?.download.pass_on(serve)
    }
}
