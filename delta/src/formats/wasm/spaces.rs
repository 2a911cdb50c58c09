//! The number spaces (functions, types, globals, addresses) and maps of how each shifted from the old module to the
//! new.

use super::tape::{INDEX_MASK, Kind};

pub(super) const SPACES: usize = 6;

/// `None` for locals and unpredicted fields.
pub(super) fn space_of(kind: Kind) -> Option<usize> {
    match kind {
        Kind::Function => Some(0),
        Kind::Type => Some(1),
        Kind::Global => Some(2),
        Kind::Constant | Kind::Offset => Some(3),
        Kind::Relative => Some(4),
        Kind::Word => Some(5),
        Kind::Local | Kind::Plain => None,
    }
}

/// The bits of a field that hold its value. The others are left unchanged.
pub(super) fn mask_of(kind: Kind) -> u32 {
    match kind {
        Kind::Function | Kind::Type | Kind::Global => INDEX_MASK,
        _ => u32::MAX,
    }
}

/// The numbers from `from` up to the next run, which all shift by the same amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) from: u32,
    /// Added modulo 2³².
    pub(crate) shift: u32,
}

/// The shifts of one space, as runs in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Moves {
    pub(super) pieces: Vec<Piece>,
}

impl Moves {
    #[inline]
    pub(super) fn apply(&self, number: u32) -> u32 {
        let next = self.pieces.partition_point(|piece| piece.from <= number);
        let shift = next.checked_sub(1).and_then(|at| self.pieces.get(at)).map_or(0, |piece| piece.shift);
        number.wrapping_add(shift)
    }
}

/// Log2 of the maximum bucket count.
const PARTS_LOG: u32 = 12;

/// A [`ShiftMap`] for frequent lookups: each searches only one bucket's runs.
#[derive(Debug)]
pub(super) struct Sorted {
    moves: Moves,
    /// For each bucket, the count of runs that start before it; then the total.
    before: Vec<u32>,
    /// Log2 of the bucket width.
    part_shift: u32,
}

impl Sorted {
    pub(super) fn new(moves: Moves) -> Self {
        let last = moves.pieces.last().map_or(0, |piece| piece.from);
        let part_shift = (u32::BITS - last.leading_zeros()).saturating_sub(PARTS_LOG);
        let mut before = Vec::with_capacity((last >> part_shift) as usize + 2);
        let mut count = 0;
        for part in 0..=last >> part_shift {
            while moves.pieces.get(count as usize).is_some_and(|piece| piece.from >> part_shift < part) {
                count += 1;
            }
            before.push(count);
        }
        before.push(u32::try_from(moves.pieces.len()).unwrap_or(u32::MAX));
        Self { moves, before, part_shift }
    }

    #[inline]
    pub(super) fn apply(&self, number: u32) -> u32 {
        let part = (number >> self.part_shift) as usize;
        let pieces = &self.moves.pieces;
        let next = match self.before.get(part..part + 2) {
            Some(&[from, until]) => {
                let (from, until) = (from as usize, until as usize);
                let within = pieces.get(from..until).unwrap_or_default();
                from + within.partition_point(|piece| piece.from <= number)
            }
            _ => pieces.len(),
        };
        let shift = next.checked_sub(1).and_then(|at| pieces.get(at)).map_or(0, |piece| piece.shift);
        number.wrapping_add(shift)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sorted_moves_say_the_same(
            mut pieces in proptest::collection::vec((0_u32..30, 0_u32..27, any::<u32>()), 0..40),
            numbers in proptest::collection::vec((any::<u32>(), 0_u32..32), 40),
        ) {
            pieces.sort_unstable_by_key(|(from, scale, _)| from << scale);
            let pieces: Vec<_> =
                pieces.into_iter().map(|(from, scale, shift)| Piece { from: from << scale, shift }).collect();
            let moves = Moves { pieces };
            let sorted = Sorted::new(moves.clone());
            let edges = moves.pieces.iter().flat_map(|piece| [piece.from.wrapping_sub(1), piece.from]);
            for number in numbers.into_iter().map(|(number, shift)| number >> shift).chain(edges) {
                prop_assert_eq!(sorted.apply(number), moves.apply(number));
            }
        }
    }
}
