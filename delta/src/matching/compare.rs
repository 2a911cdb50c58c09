//! Byte comparison primitives.

pub(super) fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    const STEP: usize = size_of::<u64>();
    let mut at = 0;
    for (one, other) in one.as_chunks::<STEP>().0.iter().zip(other.as_chunks::<STEP>().0) {
        let different = word(one) ^ word(other);
        if different != 0 {
            return at + different.trailing_zeros() as usize / 8;
        }
        at += STEP;
    }
    at + one[at.min(one.len())..]
        .iter()
        .zip(&other[at.min(other.len())..])
        .take_while(|(one, other)| one == other)
        .count()
}

pub(super) fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    one.iter().rev().zip(other.iter().rev()).take_while(|(one, other)| one == other).count()
}

pub(super) fn count_mismatches(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).filter(|(one, other)| one != other).count()
}

/// The first eight bytes, little-endian; 0 if there are fewer.
pub(super) fn word(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |chunk| u64::from_le_bytes(*chunk))
}

/// Two files aligned so that `new[at]` corresponds to `old[at + diagonal]`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Alignment<'a> {
    pub(super) old: &'a [u8],
    pub(super) new: &'a [u8],
    pub(super) diagonal: isize,
}

impl<'a> Alignment<'a> {
    /// The old bytes aligned with `new[at..]`; empty if out of range.
    pub(super) fn old_from(&self, at: usize) -> &'a [u8] {
        at.checked_add_signed(self.diagonal).and_then(|at| self.old.get(at..)).unwrap_or_default()
    }

    /// The first mismatch in `at..end`.
    pub(super) fn next_mismatch(&self, at: usize, end: usize) -> Option<usize> {
        let wrong = at + common_prefix(self.old_from(at), &self.new[at..end]);
        (wrong < end).then_some(wrong)
    }
}
