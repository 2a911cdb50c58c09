//! The inputs and outputs of a download.

use std::sync::Arc;

use crate::identity::NodeId;
use crate::transfer::groups::Begun;
use crate::transfer::outline::Outline;
use crate::transfer::wire::{Answer, Ask};

#[derive(Debug)]
pub enum Event {
    /// A peer may have the blob.
    Found {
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
    Said {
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
    Send {
        peer: NodeId,
        ask: Ask,
    },
    /// The piece hashes are verified. Store them before any piece.
    Outlined(Arc<Outline>),
    /// Write a new, verified piece, then notify subscribers.
    Keep {
        peer: NodeId,
        piece: u32,
        data: Vec<u8>,
    },
    /// Tell subscribers that some groups of a rare piece are available.
    Begun(Begun),
    /// Duplicate or corrupt payload arrived.
    Wasted {
        peer: NodeId,
        bytes: u64,
    },
    /// A peer served bytes that do not verify. It is not asked again.
    Corrupt {
        peer: NodeId,
    },
    /// Every piece has been handed to the driver for storing.
    Complete,
}
