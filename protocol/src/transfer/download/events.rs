//! The inputs and outputs of a download.

use std::sync::Arc;

use crate::identity::NodeId;
use crate::transfer::groups::PartialPiece;
use crate::transfer::piece_hashes::PieceHashes;
use crate::transfer::wire::{Answer, Ask};

#[derive(Debug)]
pub enum DownloadEvent {
    /// A peer may have the blob.
    PeerFound {
        peer: NodeId,
        /// Named by the caller rather than by another peer.
        hinted: bool,
    },
    Answered {
        peer: NodeId,
        answer: Answer,
    },
    /// Part of an answer arrived. Report this periodically so that a slow peer does not time out.
    Alive {
        peer: NodeId,
    },
    /// See [`Ask::is_lease_message`].
    LeaseMessage {
        peer: NodeId,
        ask: Ask,
    },
    /// The stream to a peer could not be opened, or ended.
    Lost {
        peer: NodeId,
    },
    /// The deadline was reached.
    Wake,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Send to a peer, opening a stream if there is none.
    Send { peer: NodeId, ask: Ask },
    /// The piece hashes are verified. Store them before any piece.
    StoreHashes(Arc<PieceHashes>),
    /// Write a new, verified piece, then notify subscribers.
    StorePiece { peer: NodeId, piece: u32, data: Vec<u8> },
    /// Tell subscribers that some groups of a rare piece are available.
    AdvertisePartial(PartialPiece),
    /// Duplicate or corrupt payload arrived.
    Wasted { peer: NodeId, bytes: u64 },
    /// A peer served bytes that do not verify. It is not asked again.
    Corrupt { peer: NodeId },
    /// Every piece has been handed to the driver for storing.
    Complete,
}
