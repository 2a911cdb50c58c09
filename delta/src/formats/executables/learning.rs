//! Remembers where targets actually moved, to predict later references to them or their neighbours.
//!
//! The input is untrusted, so all tables have a fixed size and new entries evict old ones.

use crate::block_filter::BlockFilter;

/// Log2 of the entries in the exception table and in each neighbour table.
#[derive(Clone, Copy)]
pub(super) struct TableSizes {
    pub(super) exceptions_log: u32,
    pub(super) near_log: u32,
}

/// For reference targets: 2.9 MB.
pub(super) const FOR_TARGETS: TableSizes = TableSizes { exceptions_log: 18, near_log: 14 };
/// For one class of ids: 600 kB.
pub(super) const FOR_IDS: TableSizes = TableSizes { exceptions_log: 16, near_log: 10 };

/// Log2 of each neighbour table's block size, finest first.
const NEAR_SHIFTS: [u32; 5] = [6, 9, 12, 16, 20];

/// `(!old, new)`. The complement makes an empty entry all zeros, so untouched pages cost neither memory nor
/// initialisation.
type MoveEntry = (u32, u32);

/// A position that no layout assigns.
const NO_POSITION: u32 = u32::MAX;

pub(super) struct LearnedMoves {
    sizes: TableSizes,
    exceptions: Vec<MoveEntry>,
    /// A 32 KiB filter of the 256-position blocks that may contain an exception. Most contain none.
    blocks: BlockFilter<18, 8>,
    /// A hash tag per exception, or zero. Rejects most lookups without a cache miss.
    tags: Vec<u8>,
    near: [Vec<MoveEntry>; NEAR_SHIFTS.len()],
}

impl LearnedMoves {
    pub(super) fn new(sizes: TableSizes) -> Self {
        let table = |log: u32| vec![(!NO_POSITION, 0); 1 << log];
        Self {
            sizes,
            exceptions: table(sizes.exceptions_log),
            blocks: BlockFilter::new(),
            tags: vec![0; 1 << sizes.exceptions_log],
            near: NEAR_SHIFTS.map(|_| table(sizes.near_log)),
        }
    }

    /// The target's observed new position, if it differed from the projection.
    #[inline]
    pub(super) fn exception(&self, old: u32) -> Option<u32> {
        if !self.blocks.may_contain(old) {
            return None;
        }
        let slot = slot(old, self.sizes.exceptions_log);
        if self.tags.get(slot) != Some(&tag(old)) {
            return None;
        }
        let (known, new) = self.exceptions.get(slot)?;
        (!known == old).then_some(*new)
    }

    /// Records an exception if `new` differs from the projection, and clears it otherwise.
    #[inline]
    pub(super) fn learn(&mut self, old: u32, projected: Option<u32>, new: u32) {
        let slot = slot(old, self.sizes.exceptions_log);
        let Some(known) = self.tags.get_mut(slot) else { return };
        if projected != Some(new) {
            *known = tag(old);
            self.blocks.add(old);
        } else if *known != tag(old) {
            return;
        }
        if let Some(entry) = self.exceptions.get_mut(slot) {
            if projected != Some(new) {
                *entry = (!old, new);
            } else if !entry.0 == old {
                entry.0 = !NO_POSITION;
                *known = 0;
            }
        }
    }

    /// Shifts `old` like its nearest known neighbour, searching block sizes up to `farthest`.
    pub(super) fn neighbour(&self, old: u32, farthest: u32) -> Option<u32> {
        for (table, shift) in self.near.iter().zip(NEAR_SHIFTS) {
            if 1 << shift > farthest {
                break;
            }
            let block = old >> shift;
            let around = [block.wrapping_sub(1), block, block.wrapping_add(1)];
            let known = around.iter().filter_map(|block| {
                let (known, new) = table.get(slot(*block, self.sizes.near_log))?;
                (!known != NO_POSITION && !known >> shift == *block).then_some((!known, *new))
            });
            let nearest = known.min_by_key(|(known, _)| (known.abs_diff(old), *known));
            if let Some((known, new)) = nearest {
                return Some(old.wrapping_sub(known).wrapping_add(new));
            }
        }
        None
    }

    pub(super) fn learn_near(&mut self, old: u32, new: u32) {
        for (table, shift) in self.near.iter_mut().zip(NEAR_SHIFTS) {
            if let Some(entry) = table.get_mut(slot(old >> shift, self.sizes.near_log)) {
                *entry = (!old, new);
            }
        }
    }
}

/// Uses different hash bits from `slot`. Never zero.
#[inline]
fn tag(key: u32) -> u8 {
    key.wrapping_mul(0x9e37_79b1).to_le_bytes()[0] | 1
}

#[inline]
fn slot(key: u32, log: u32) -> usize {
    (key.wrapping_mul(0x9e37_79b1) >> (32 - log)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_holds_until_the_projection_is_right_again() {
        let mut learned = LearnedMoves::new(FOR_TARGETS);
        learned.learn(7, Some(10), 20);
        assert_eq!(learned.exception(7), Some(20));
        learned.learn(7, Some(10), 10);
        assert_eq!(learned.exception(7), None);
        learned.learn(8, Some(11), 11);
        assert_eq!(learned.exception(8), None);
    }

    #[test]
    fn target_moves_like_its_nearest_neighbour() {
        let mut learned = LearnedMoves::new(FOR_TARGETS);
        assert_eq!(learned.neighbour(5000, u32::MAX), None);
        learned.learn_near(5000, 6000);
        learned.learn_near(5100, 6200);
        assert_eq!(learned.neighbour(5010, 4096), Some(6010));
        assert_eq!(learned.neighbour(5090, 4096), Some(6190));
        assert_eq!(learned.neighbour(90_000, 4096), None);
        assert_eq!(learned.neighbour(90_000, u32::MAX), Some(91_100));
    }
}
