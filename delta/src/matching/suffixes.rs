//! The exhaustive index: a suffix array of the old file.
//!
//! Built by libsais (Grebnov) in linear time. Per byte of the old file, the array takes four bytes, the sampled
//! prefixes that start a search a quarter, and the Bloom filter one.

use std::cmp::Reverse;

use libsais::SuffixArrayConstruction;

use super::bloom::{BloomFilter, SHORT_BYTES};
use super::compare::common_prefix;
use super::scan::{Index, MatchPoint};

/// One suffix in this many has its prefix cached.
const SAMPLE: usize = 32;
/// Longer matches are not compared with others.
const LONG_BYTES: usize = 1 << 16;
/// Equally long matches to compare on each side in suffix order.
const TIES_MAX: usize = 8;
/// Context on each side of a match that is used to break ties.
const CONTEXT_BYTES: usize = 48;

pub(super) struct Suffixes<'a> {
    text: &'a [u8],
    /// Start offsets in suffix order.
    sorted: Vec<i32>,
    /// The first eight bytes of every [`SAMPLE`]th suffix.
    heads: Vec<u64>,
    filter: BloomFilter,
}

impl<'a> Suffixes<'a> {
    /// Sorts the suffixes of a text of less than 2 GiB. `filter` is that text's.
    pub(super) fn new(text: &'a [u8], filter: BloomFilter) -> Self {
        let sorted = SuffixArrayConstruction::for_text(text)
            .in_owned_buffer32()
            .single_threaded()
            .run()
            .expect("BUG: a text of 2 GiB or more to sort, or no memory left")
            .into_vec();
        let heads =
            sorted.iter().step_by(SAMPLE).map(|at| head(&text[at.cast_unsigned() as usize..])).collect();
        Self { text, sorted, heads, filter }
    }

    fn suffix(&self, rank: usize) -> usize {
        self.sorted[rank].cast_unsigned() as usize
    }

    /// The rank of the suffix with the longest common prefix, and that length.
    fn longest(&self, wanted: &[u8]) -> (usize, usize) {
        let first = head(wanted);
        let low = self.heads.partition_point(|head| *head < first);
        let high = low + self.heads[low..].partition_point(|head| *head <= first);
        // Suffixes before `low` sort before `wanted`; those from `high` on do not. `below` and `above` hold the
        // nearest one's rank and common prefix length.
        let mut low = low.saturating_sub(1) * SAMPLE;
        let mut high = (high * SAMPLE).min(self.sorted.len());
        let mut below = (0, 0);
        let mut above = (0, 0);
        while low < high {
            let middle = low + (high - low) / 2;
            let at = self.suffix(middle);
            let known = below.1.min(above.1);
            let suffix = &self.text[at..];
            let shared = known + common_prefix(&suffix[known..], &wanted[known..]);
            if suffix.get(shared) < wanted.get(shared) {
                low = middle + 1;
                below = (middle, shared);
            } else {
                high = middle;
                above = (middle, shared);
            }
        }
        if above.1 > below.1 { above } else { below }
    }
}

/// The first eight bytes, zero-padded and big-endian to preserve order.
fn head(text: &[u8]) -> u64 {
    let mut head = [0; 8];
    let length = text.len().min(8);
    head[..length].copy_from_slice(&text[..length]);
    u64::from_be_bytes(head)
}

impl Index for Suffixes<'_> {
    const SHORTEST: usize = SHORT_BYTES;

    fn match_reaching(&self, new: &[u8], from: usize, _fresh: usize, end: usize) -> Option<MatchPoint> {
        let last = end - SHORT_BYTES;
        let absent = (from..=last).rev().find(|at| !self.filter.contains(&new[*at..*at + SHORT_BYTES]));
        // The first start is in low..=high, or nowhere if that is beyond the last.
        let mut low = absent.map_or(from, |at| at + 1);
        let mut high = last + 1;
        let mut found = None;
        let mut middle = low;
        while low < high {
            let (rank, shared) = self.longest(&new[middle..end]);
            if shared == end - middle {
                found = Some(MatchPoint { old: self.suffix(rank), new: middle });
                high = middle;
            } else {
                low = middle + 1;
            }
            middle = low + (high - low) / 2;
        }
        found
    }

    fn best(&self, new: &[u8], point: MatchPoint, diagonal: isize) -> MatchPoint {
        let wanted = &new[point.new..];
        let wanted = &wanted[..wanted.len().min(LONG_BYTES)];
        let (rank, shared) = self.longest(wanted);
        let equal = |rank: &usize| common_prefix(&self.text[self.suffix(*rank)..], wanted) == shared;
        let before = (rank.saturating_sub(TIES_MAX)..rank).rev().take_while(equal);
        let after = (rank + 1..self.sorted.len().min(rank + 1 + TIES_MAX)).take_while(equal);
        let rivals = std::iter::once(rank).chain(before).chain(after);
        let rivals = rivals.map(|rank| MatchPoint { old: self.suffix(rank), new: point.new });
        let best = rivals.max_by_key(|rival| {
            let distance = rival.diagonal().abs_diff(diagonal);
            (context_score(self.text, new, *rival, shared), Reverse(distance), Reverse(rival.old))
        });
        best.unwrap_or(point)
    }
}

/// How many bytes agree before and after an exact match.
fn context_score(old: &[u8], new: &[u8], point: MatchPoint, shared: usize) -> usize {
    let before = old[..point.old].iter().rev().zip(new[..point.new].iter().rev());
    let after = old[point.old + shared..].iter().zip(&new[point.new + shared..]);
    let agreeing = |(old, new): &(&u8, &u8)| old == new;
    before.take(CONTEXT_BYTES).filter(agreeing).count() + after.take(CONTEXT_BYTES).filter(agreeing).count()
}
