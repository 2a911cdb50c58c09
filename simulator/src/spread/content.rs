//! The simulated blob's bytes, shared by all machines to save memory.
//!
//! Every piece has the same bytes. Their hashes still differ, because they depend on the offset.

use std::sync::Arc;

use groundswell_protocol::transfer::groups::{GROUP_BYTES, group_range, group_values};
use groundswell_protocol::transfer::{
    PIECE_BYTES, PieceHashes, PieceHashesBuilder, piece_count, piece_range,
};

use crate::generator::mix;

pub(super) struct Content {
    bytes: u64,
    piece: Vec<u8>,
    groups: Vec<Arc<[u8]>>,
    /// The chaining values of each piece's groups.
    values: Vec<Vec<[u8; 32]>>,
}

impl Content {
    pub(super) fn new(bytes: u64) -> Self {
        let words = 0..u64::from(PIECE_BYTES) / 8;
        let piece: Vec<u8> = words.flat_map(|word| mix(word).to_le_bytes()).collect();
        let groups = piece.chunks(GROUP_BYTES as usize).map(Arc::from).collect();
        let ranges = (0..piece_count(bytes)).filter_map(|number| piece_range(bytes, number));
        let values = ranges.map(|(offset, length)| group_values(offset, &piece[..length as usize])).collect();
        Self { bytes, piece, groups, values }
    }

    pub(super) fn length(&self, piece: u32) -> u32 {
        piece_range(self.bytes, piece).map_or(0, |(_, length)| length)
    }

    pub(super) fn piece(&self, piece: u32) -> &[u8] {
        &self.piece[..self.length(piece) as usize]
    }

    pub(super) fn values(&self, piece: u32) -> Vec<[u8; 32]> {
        self.values[piece as usize].clone()
    }

    pub(super) fn group(&self, piece: u32, group: u8) -> Arc<[u8]> {
        match group_range(self.length(piece), group) {
            Some((_, GROUP_BYTES)) => self.groups[usize::from(group)].clone(),
            range => range.map_or_else(Arc::default, |(from, length)| {
                self.piece[from as usize..(from + length) as usize].into()
            }),
        }
    }

    pub(super) fn piece_hashes(&self) -> PieceHashes {
        let mut builder = PieceHashesBuilder::new(self.bytes).expect("BUG: the plan's blob is within bounds");
        for piece in 0..piece_count(self.bytes) {
            builder.push(self.piece(piece)).expect("BUG: pieces have their lengths");
        }
        builder.finish().expect("BUG: every piece was handed in")
    }
}
