//! A patch: the bytes in which a segment of a file differs from its earlier content.
//!
//! It is stored as the number of ranges, the gap before and the length of each, and then their new bytes. All numbers
//! have four bytes, little-endian.

use std::ops::Range;

/// Pages that are equal are skipped at the speed of memory.
const PAGE: usize = 4096;
/// Within a page, differences are found in steps that cost more than a range's entry in the table.
const STEP: usize = 32;

/// Ranges in rising order that neither overlap nor touch.
#[derive(Default)]
pub(super) struct Ranges {
    ranges: Vec<Range<usize>>,
    covered: usize,
}

impl Ranges {
    /// Finds where two contents of the same length differ. Gives up once a patch would exceed `bytes_max`.
    pub(super) fn between(old: &[u8], new: &[u8], bytes_max: usize) -> Option<Self> {
        let mut found = Self::default();
        for (page, (old, new)) in old.chunks(PAGE).zip(new.chunks(PAGE)).enumerate() {
            if old == new {
                continue;
            }
            for (step, (old, new)) in old.chunks(STEP).zip(new.chunks(STEP)).enumerate() {
                if old != new {
                    let start = page * PAGE + step * STEP;
                    found.push(start..start + new.len());
                }
            }
            if found.patch_bytes() > bytes_max {
                return None;
            }
        }
        Some(found)
    }

    /// Reads the ranges of a patch, and returns them with their bytes. Returns `None` if it is malformed.
    pub(super) fn of_patch(patch: &[u8]) -> Option<(Self, &[u8])> {
        let (count, mut rest) = split_number(patch)?;
        let mut ranges = Self::default();
        let mut end = 0_usize;
        for _ in 0..count {
            let (gap, after_gap) = split_number(rest)?;
            let (length, after_length) = split_number(after_gap)?;
            let start = end.checked_add(gap)?;
            end = start.checked_add(length)?;
            ranges.push(start..end);
            rest = after_length;
        }
        (rest.len() == ranges.covered).then_some((ranges, rest))
    }

    pub(super) fn union(self, other: Self) -> Self {
        let mut all = self.ranges;
        all.extend(other.ranges);
        all.sort_by_key(|range| range.start);
        let mut union = Self::default();
        for range in all {
            union.push(range);
        }
        union
    }

    pub(super) fn patch_bytes(&self) -> usize {
        4 + 8 * self.ranges.len() + self.covered
    }

    /// Makes the patch that puts these ranges of `content` in place.
    pub(super) fn to_patch(&self, content: &[u8]) -> Option<Vec<u8>> {
        let mut patch = Vec::with_capacity(self.patch_bytes());
        patch.extend(u32::try_from(self.ranges.len()).ok()?.to_le_bytes());
        let mut end = 0;
        for range in &self.ranges {
            patch.extend(u32::try_from(range.start - end).ok()?.to_le_bytes());
            patch.extend(u32::try_from(range.len()).ok()?.to_le_bytes());
            end = range.end;
        }
        for range in &self.ranges {
            patch.extend_from_slice(content.get(range.clone())?);
        }
        Some(patch)
    }

    /// Adds a range that starts no earlier than the last.
    fn push(&mut self, range: Range<usize>) {
        if let Some(last) = self.ranges.last_mut()
            && range.start <= last.end
        {
            self.covered += range.end.saturating_sub(last.end);
            last.end = last.end.max(range.end);
            return;
        }
        self.covered += range.len();
        self.ranges.push(range);
    }
}

/// Returns `None` if the patch is malformed, or reaches beyond `content`.
pub(super) fn apply(patch: &[u8], content: &mut [u8]) -> Option<()> {
    let (ranges, mut bytes) = Ranges::of_patch(patch)?;
    for range in ranges.ranges {
        let (own, rest) = bytes.split_at_checked(range.len())?;
        content.get_mut(range)?.copy_from_slice(own);
        bytes = rest;
    }
    Some(())
}

fn split_number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u32::from_le_bytes(*number) as usize, rest))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn edited(content: &[u8], edits: &[(usize, u8)]) -> Vec<u8> {
        let mut content = content.to_vec();
        for (offset, byte) in edits {
            content[*offset] = *byte;
        }
        content
    }

    proptest! {
        #[test]
        fn one_patch_does_the_work_of_two(
            first in vec((0..9_001_usize, any::<u8>()), 0..40),
            second in vec((0..9_001_usize, any::<u8>()), 0..40),
        ) {
            let mut base = vec![0; 9_001];
            let middle = edited(&base, &first);
            let last = edited(&middle, &second);
            let earlier = Ranges::between(&base, &middle, usize::MAX).unwrap().to_patch(&middle).unwrap();
            let later = Ranges::between(&middle, &last, usize::MAX).unwrap();
            let both = later.union(Ranges::of_patch(&earlier).unwrap().0);
            let patch = both.to_patch(&last).unwrap();
            prop_assert_eq!(patch.len(), both.patch_bytes());
            apply(&patch, &mut base).unwrap();
            prop_assert!(base == last);
        }

        #[test]
        fn a_malformed_patch_causes_no_panic(patch in vec(0..3_u8, 0..40)) {
            let _ = apply(&patch, &mut [0; 2]);
        }
    }
}
