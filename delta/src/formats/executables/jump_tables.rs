//! Candidate jump table starts: the words whose address is loaded by code.

use super::find::ElfFile;

/// One bit per word, from the start of the window to the end of the last data section.
pub(super) struct JumpTableStarts {
    bits: Vec<u64>,
}

impl JumpTableStarts {
    pub(super) fn new(file: &ElfFile<'_>) -> Self {
        let data = file.sections.iter().filter(|section| section.is_loaded() && !section.is_code());
        let ends = data.filter_map(|section| file.position(file.visible(section).end.saturating_sub(1)));
        let words = ends.max().map_or(0, |last| last as usize / WORD_BYTES + 1);
        Self { bits: vec![0; words.div_ceil(64)] }
    }

    /// Records that code loads the address of `position`.
    pub(super) fn mark(&mut self, position: u32) {
        let word = position as usize / WORD_BYTES;
        if (position as usize).is_multiple_of(WORD_BYTES)
            && let Some(bits) = self.bits.get_mut(word / 64)
        {
            *bits |= 1 << (word % 64);
        }
    }

    /// Words from `position` to the next candidate; `usize::MAX` if there is none.
    pub(super) fn words_until_next(&self, position: u32) -> usize {
        let word = position as usize / WORD_BYTES;
        let mut rest = self.bits.iter().skip(word / 64);
        let Some(first) = rest.next() else { return usize::MAX };
        let first = first >> (word % 64);
        if first != 0 {
            return first.trailing_zeros() as usize;
        }
        let mut skipped = 64 - word % 64;
        for bits in rest {
            if *bits != 0 {
                return skipped + bits.trailing_zeros() as usize;
            }
            skipped += 64;
        }
        usize::MAX
    }

    pub(super) fn may_begin(&self, position: u32) -> bool {
        let word = position as usize / WORD_BYTES;
        self.bits.get(word / 64).is_some_and(|bits| bits >> (word % 64) & 1 == 1)
    }
}

const WORD_BYTES: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn words_until_next_agrees_with_a_linear_search(
            words in proptest::collection::vec(0_usize..400, 0..6),
            position in 0_u32..2000,
        ) {
            let mut tables = JumpTableStarts { bits: vec![0; 7] };
            for word in words {
                tables.bits[word / 64] |= 1 << (word % 64);
            }
            let positions = (position..).step_by(WORD_BYTES);
            let expected = positions.take(600).position(|position| tables.may_begin(position));
            prop_assert_eq!(tables.words_until_next(position), expected.unwrap_or(usize::MAX));
        }
    }
}
