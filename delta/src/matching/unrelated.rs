//! Finds out that two files have no short string in common, in much less time than sorting one's suffixes takes.
//!
//! The answer is exact, so the regions are those that the suffix array would have given.

use super::bloom::{BloomFilter, SHORT_BYTES, bucket_index, fingerprint, hash};
use super::compare::common_prefix;
use super::scan::{Index, MatchPoint};

/// The filter passes one absent string in 18. If one in this many passes, some are present.
const PASSING_DIVISOR: usize = 8;
const PASSING_BY_CHANCE: usize = 4_096;
/// Of the second filter, for each string that passed the first.
const SLOTS: usize = 8;

/// `filter` is that of `old`. False may also mean that it was not worth finding out.
pub(super) fn share_nothing(old: &[u8], filter: &BloomFilter, new: &[u8]) -> bool {
    // A scan begins on the diagonal of a common header, and looks for nothing before the first mismatch.
    let new = &new[common_prefix(old, new).saturating_sub(SHORT_BYTES - 1)..];
    let mut passed = Vec::new();
    for (seen, short) in new.windows(SHORT_BYTES).enumerate().filter(|(_, short)| filter.contains(short)) {
        if passed.len() > seen / PASSING_DIVISOR + PASSING_BY_CHANCE {
            return false;
        }
        passed.push(fingerprint(short));
    }
    passed.sort_unstable();
    let slots = SLOTS * passed.len() + 1;
    let slot = |print: u64| bucket_index(hash(print), slots);
    let mut is_taken = vec![false; slots];
    passed.iter().for_each(|print| is_taken[slot(*print)] = true);
    let mut prints = old.windows(SHORT_BYTES).map(fingerprint);
    !prints.any(|print| is_taken[slot(print)] && passed.binary_search(&print).is_ok())
}

/// The index for such files. A scan still finds bytes that agree in the same places.
pub(super) struct Nothing;

impl Index for Nothing {
    /// Longer than any file, so the scan does not ask.
    const SHORTEST: usize = usize::MAX / 2;

    fn match_reaching(&self, _: &[u8], _: usize, _: usize, _: usize) -> Option<MatchPoint> {
        None
    }

    fn best(&self, _: &[u8], point: MatchPoint, _: isize) -> MatchPoint {
        point
    }
}
