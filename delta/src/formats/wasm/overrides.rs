//! Remembers observed old-to-new mappings that contradict the hinted shifts.

use crate::block_filter::BlockFilter;

const SLOTS_LOG: u32 = 17;

/// A fixed-size hash table in which colliding entries evict each other.
pub(super) struct OverrideTable {
    slots: Vec<(u32, u32)>,
    /// A 16 KiB filter with one bit per block of 32 numbers that may be in the table.
    blocks: BlockFilter<17, 5>,
}

impl OverrideTable {
    pub(super) fn new() -> Self {
        // An empty slot matches only the number 0, and maps it to itself.
        let mut blocks = BlockFilter::new();
        blocks.add(0);
        Self { slots: vec![(0, 0); 1 << SLOTS_LOG], blocks }
    }

    fn slot(number: u32) -> usize {
        (number.wrapping_mul(0x9e37_79b1) >> (32 - SLOTS_LOG)) as usize
    }

    #[inline]
    pub(super) fn get(&self, number: u32) -> Option<u32> {
        if !self.blocks.may_contain(number) {
            return None;
        }
        let (old_value, new_value) = *self.slots.get(Self::slot(number))?;
        (old_value == number).then_some(new_value)
    }

    /// Records a mapping. `expected` is the prediction without this table.
    #[inline]
    pub(super) fn learn(&mut self, old_value: u32, new_value: u32, expected: u32) {
        if new_value == expected && !self.blocks.may_contain(old_value) {
            return;
        }
        if let Some(slot) = self.slots.get_mut(Self::slot(old_value))
            && (slot.0 == old_value || new_value != expected)
        {
            *slot = (old_value, new_value);
            self.blocks.add(old_value);
        }
    }
}
