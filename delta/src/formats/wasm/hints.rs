//! Encodes the hints in a patch that describe how a module's indices and addresses shifted.
//!
//! | encoding | meaning |
//! |---|---|
//! | 2 numbers | start and length of the range of data word values that may be addresses |
//! | number | for each of the six spaces: the count of runs, each encoded as below |
//! | number, signed number | the run's start and shift, each relative to the previous run |

use std::ops::Range;

use super::spaces::{Moves, Piece, SPACES};
use crate::error::Reason;
use crate::numbers;

/// Maximum runs per space.
pub(super) const PIECES_MAX: usize = 1 << 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hints {
    pub(super) moves: [Moves; SPACES],
    pub(super) words: Range<u32>,
}

impl Hints {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        numbers::put(out, u64::from(self.words.start));
        numbers::put(out, u64::from(self.words.end.saturating_sub(self.words.start)));
        for moves in &self.moves {
            numbers::put(out, moves.pieces.len() as u64);
            let (mut from, mut shift) = (0, 0);
            for piece in &moves.pieces {
                numbers::put(out, u64::from(piece.from - from));
                numbers::put_signed(out, i64::from(piece.shift.wrapping_sub(shift).cast_signed()));
                (from, shift) = (piece.from, piece.shift);
            }
        }
    }

    /// Decodes untrusted hints and advances `bytes` past them.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Result<Self, Reason> {
        let short = |bytes: &mut &[u8], most: u32| {
            let number = numbers::take_at_most(bytes, u64::from(most), "units in a module's renumbering hint")?;
            Ok::<_, Reason>(u32::try_from(number).unwrap_or(most))
        };
        let start = short(bytes, u32::MAX)?;
        let count = short(bytes, u32::MAX - start)?;
        let mut hints = Self { words: start..start + count, ..Self::default() };
        for moves in &mut hints.moves {
            let pieces = numbers::take_at_most(bytes, PIECES_MAX as u64, "runs in a module's renumbering hints")?;
            let (mut from, mut shift) = (0, 0_u32);
            for _ in 0..pieces {
                from += short(bytes, u32::MAX - from)?;
                let more = i32::try_from(numbers::take_signed(bytes)?);
                let more = more.map_err(|_| Reason::Malformed("a module's index shift is out of range"))?;
                shift = shift.wrapping_add(more.cast_unsigned());
                moves.pieces.push(Piece { from, shift });
            }
        }
        Ok(hints)
    }
}
