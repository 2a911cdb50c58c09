//! Remembers observed old-to-new mappings that contradict the hinted shifts.

use crate::blocks::Blocks;

const SLOTS_LOG: u32 = 17;

/// A fixed-size hash table in which colliding entries evict each other.
pub(super) struct Seen {
    slots: Vec<(u32, u32)>,
    /// A 16 KiB filter with one bit per block of 32 numbers that may be in the table.
    blocks: Blocks<17, 5>,
}

impl Seen {
    pub(super) fn new() -> Self {
        // An empty slot matches only the number 0, and maps it to itself.
        let mut blocks = Blocks::new();
        blocks.add(0);
        Self { slots: vec![(0, 0); 1 << SLOTS_LOG], blocks }
    }

    fn slot(number: u32) -> usize {
        (number.wrapping_mul(0x9e37_79b1) >> (32 - SLOTS_LOG)) as usize
    }

    #[inline]
    pub(super) fn get(&self, number: u32) -> Option<u32> {
        if !self.blocks.may_hold(number) {
            return None;
        }
        let (was, is) = *self.slots.get(Self::slot(number))?;
        (was == number).then_some(is)
    }

    /// Records a mapping. `expected` is the prediction without this table.
    #[inline]
    pub(super) fn learn(&mut self, was: u32, is: u32, expected: u32) {
        if is == expected && !self.blocks.may_hold(was) {
            return;
        }
        if let Some(slot) = self.slots.get_mut(Self::slot(was))
            && (slot.0 == was || is != expected)
        {
            *slot = (was, is);
            self.blocks.add(was);
        }
    }
}
