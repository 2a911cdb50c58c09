//! Scans along a diagonal, and switches when another matches clearly better.

use super::Region;
use super::agree::{Overlay, common};
use super::grow::grow;

/// Switch to an exact match that covers this many mismatches. Bsdiff uses nine; with the later cost pass, seven gave
/// smaller deltas of programs.
const BETTER_BYTES: usize = 7;

/// Corresponding offsets in both files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) old: usize,
    pub(super) new: usize,
}

impl Place {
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
    fn reaching(&self, new: &[u8], from: usize, fresh: usize, end: usize) -> Option<Place>;

    /// The best old position for a match that starts at `place.new`.
    fn best(&self, new: &[u8], place: Place, diagonal: isize) -> Place;
}

/// Finds the regions of a part of the new file.
pub(super) fn scan(old: &[u8], new: &[u8], index: &impl Index, from: usize, end: usize) -> Vec<Region> {
    let new = &new[..end];
    let mut regions = Vec::new();
    let mut anchor = Place { old: from.min(old.len()), new: from };
    let mut at = from;
    loop {
        let next = leave(old, new, index, anchor, at);
        let (forward, backward) = grow(old, new, anchor, next);
        if forward > 0 {
            regions.push(region(anchor, forward));
        }
        let Some(next) = next else { return regions };
        at = next.new + common(&old[next.old..], &new[next.new..]);
        anchor = Place { old: next.old - backward, new: next.new - backward };
    }
}

fn region(place: Place, bytes: usize) -> Region {
    let short = |number: usize| u32::try_from(number).expect("BUG: a file of 4 GiB or more to match");
    Region { old: short(place.old), new: short(place.new), bytes: short(bytes) }
}

/// The first position from `at` on where another diagonal is clearly better than that of the anchor.
fn leave(old: &[u8], new: &[u8], index: &impl Index, anchor: Place, at: usize) -> Option<Place> {
    let diagonal = anchor.diagonal();
    let mut trail = Trail::new(Overlay { old, new, diagonal }, at);
    let (mut from, mut fresh) = (at, at);
    let mut end = trail.end(from)?.max(from + shortest(index));
    while end <= new.len() {
        match index.reaching(new, from, fresh, end) {
            None => {
                fresh = end - shortest(index) + 1;
                from = fresh;
            }
            Some(place) => {
                from = place.new;
                if trail.end(from)?.max(from + shortest(index)) == end {
                    return Some(index.best(new, place, diagonal));
                }
            }
        }
        end = trail.end(from)?.max(from + shortest(index));
    }
    None
}

fn shortest<I: Index>(_: &I) -> usize {
    I::SHORTEST
}

/// A ring buffer of the next mismatch offsets on a diagonal.
struct Trail<'a> {
    overlay: Overlay<'a>,
    wrong: [usize; BETTER_BYTES],
    /// Index of the oldest entry.
    first: usize,
    /// Number of entries.
    known: usize,
    /// Bytes before this offset have been compared.
    done: usize,
}

impl<'a> Trail<'a> {
    fn new(overlay: Overlay<'a>, at: usize) -> Self {
        Self { overlay, wrong: [0; BETTER_BYTES], first: 0, known: 0, done: at }
    }

    /// End of the shortest range from `at` with [`BETTER_BYTES`] mismatches. `at` must not decrease between calls.
    fn end(&mut self, at: usize) -> Option<usize> {
        while self.known > 0 && self.wrong[self.first] < at {
            self.first = (self.first + 1) % BETTER_BYTES;
            self.known -= 1;
        }
        self.done = self.done.max(at);
        while self.known < BETTER_BYTES {
            let wrong = self.overlay.next_wrong(self.done, self.overlay.new.len())?;
            self.wrong[(self.first + self.known) % BETTER_BYTES] = wrong;
            self.known += 1;
            self.done = wrong + 1;
        }
        Some(self.done)
    }
}
