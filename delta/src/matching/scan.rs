//! Scans along a diagonal, and switches when another matches clearly better.

use super::Region;
use super::compare::{Alignment, common_prefix};
use super::grow::grow;

/// Switch to an exact match that covers this many mismatches. Bsdiff uses nine; with the later cost pass, seven gave
/// smaller deltas of programs.
const BETTER_BYTES: usize = 7;

/// Corresponding offsets in both files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MatchPoint {
    pub(super) old: usize,
    pub(super) new: usize,
}

impl MatchPoint {
    pub(super) fn diagonal(self) -> isize {
        self.old.cast_signed() - self.new.cast_signed()
    }
}

/// A search index of the old file.
pub(super) trait Index: Sync {
    /// Minimum match length.
    const SHORTEST: usize;

    /// The earliest exact match that starts at or after `from` and reaches `end`, which is at least
    /// [`SHORTEST`](Self::SHORTEST) further. Starts before `fresh` have already failed for a smaller `end`.
    fn match_reaching(&self, new: &[u8], from: usize, fresh: usize, end: usize) -> Option<MatchPoint>;

    /// The best old position for a match that starts at `place.new`.
    fn best(&self, new: &[u8], point: MatchPoint, diagonal: isize) -> MatchPoint;
}

/// Finds the regions of a part of the new file.
pub(super) fn scan(old: &[u8], new: &[u8], index: &impl Index, from: usize, end: usize) -> Vec<Region> {
    let new = &new[..end];
    let mut regions = Vec::new();
    let mut anchor = MatchPoint { old: from.min(old.len()), new: from };
    let mut at = from;
    loop {
        let next = next_switch(old, new, index, anchor, at);
        let (forward, backward) = grow(old, new, anchor, next);
        if forward > 0 {
            regions.push(region(anchor, forward));
        }
        let Some(next) = next else { return regions };
        at = next.new + common_prefix(&old[next.old..], &new[next.new..]);
        anchor = MatchPoint { old: next.old - backward, new: next.new - backward };
    }
}

fn region(point: MatchPoint, bytes: usize) -> Region {
    let short = |number: usize| u32::try_from(number).expect("BUG: a file of 4 GiB or more to match");
    Region { old: short(point.old), new: short(point.new), bytes: short(bytes) }
}

/// The first position from `at` on where another diagonal is clearly better than that of the anchor.
fn next_switch(
    old: &[u8],
    new: &[u8],
    index: &impl Index,
    anchor: MatchPoint,
    at: usize,
) -> Option<MatchPoint> {
    let diagonal = anchor.diagonal();
    let mut mismatches = Mismatches::new(Alignment { old, new, diagonal }, at);
    let mut from = at;
    let mut fresh = at;
    let mut end = mismatches.end(from)?.max(from + shortest(index));
    while end <= new.len() {
        match index.match_reaching(new, from, fresh, end) {
            None => {
                fresh = end - shortest(index) + 1;
                from = fresh;
            }
            Some(point) => {
                from = point.new;
                if mismatches.end(from)?.max(from + shortest(index)) == end {
                    return Some(index.best(new, point, diagonal));
                }
            }
        }
        end = mismatches.end(from)?.max(from + shortest(index));
    }
    None
}

fn shortest<I: Index>(_: &I) -> usize {
    I::SHORTEST
}

/// A ring buffer of the next mismatch offsets on a diagonal.
struct Mismatches<'a> {
    alignment: Alignment<'a>,
    offsets: [usize; BETTER_BYTES],
    /// Index of the oldest entry.
    first: usize,
    /// Number of entries.
    known: usize,
    /// Bytes before this offset have been compared.
    done: usize,
}

impl<'a> Mismatches<'a> {
    fn new(alignment: Alignment<'a>, at: usize) -> Self {
        Self { alignment, offsets: [0; BETTER_BYTES], first: 0, known: 0, done: at }
    }

    /// End of the shortest range from `at` with [`BETTER_BYTES`] mismatches. `at` must not decrease between calls.
    fn end(&mut self, at: usize) -> Option<usize> {
        while self.known > 0 && self.offsets[self.first] < at {
            self.first = (self.first + 1) % BETTER_BYTES;
            self.known -= 1;
        }
        self.done = self.done.max(at);
        while self.known < BETTER_BYTES {
            let wrong = self.alignment.next_mismatch(self.done, self.alignment.new.len())?;
            self.offsets[(self.first + self.known) % BETTER_BYTES] = wrong;
            self.known += 1;
            self.done = wrong + 1;
        }
        Some(self.done)
    }
}
