//! A cache-sized bit filter in front of the prediction tables.
//!
//! The tables are queried for every field and nearly always miss. Related numbers tend to be close, so one bit covers a
//! block of them. Blocks share bits modulo the filter size, so false positives are possible.

/// A set of blocks: `2^BITS_LOG` bits, each for blocks of `2^BLOCK_LOG` numbers.
pub(crate) struct BlockFilter<const BITS_LOG: u32, const BLOCK_LOG: u32>(Vec<u64>);

impl<const BITS_LOG: u32, const BLOCK_LOG: u32> BlockFilter<BITS_LOG, BLOCK_LOG> {
    pub(crate) fn new() -> Self {
        Self(vec![0; (1 << BITS_LOG) / u64::BITS as usize])
    }

    /// The word and the bit of a number's block.
    #[inline]
    fn bit_position(number: u32) -> (usize, u64) {
        let block = (number >> BLOCK_LOG) as usize % (1 << BITS_LOG);
        (block / u64::BITS as usize, 1 << (block % u64::BITS as usize))
    }

    /// Whether the number's block, or another that shares its bit, was added.
    #[inline]
    pub(crate) fn may_contain(&self, number: u32) -> bool {
        let (word, bit) = Self::bit_position(number);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Adds the number's block.
    #[inline]
    pub(crate) fn add(&mut self, number: u32) {
        let (word, bit) = Self::bit_position(number);
        if let Some(word) = self.0.get_mut(word) {
            *word |= bit;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_a_number_marks_its_block() {
        let mut blocks = BlockFilter::<7, 5>::new();
        assert!((0..10_000).all(|number| !blocks.may_contain(number)));
        blocks.add(70);
        let held: Vec<u32> = (0..4096).filter(|number| blocks.may_contain(*number)).collect();
        assert_eq!(held, (64..96).collect::<Vec<u32>>());
        assert!(blocks.may_contain(4096 + 64), "blocks wrap around");
        blocks.add(u32::MAX);
        assert!(blocks.may_contain(u32::MAX));
    }
}
