//! Finds [`Region`]s: ranges of the new file that approximately match the old one.
//!
//! The method is bsdiff's (Percival, "Naive differences of executable code", 2003). The scan stays on a **diagonal**, a
//! constant offset between old and new positions, until an exact match elsewhere is clearly better. Neighbouring
//! matches are then extended towards each other while most bytes agree. Unlike bsdiff:
//!
//! - A better match must span several mismatches, so the positions between them are skipped (`scan`).
//! - A Bloom filter rules out absent strings before the search (`bloom`), and the sorting if all are absent (`unrelated`).
//! - The finished list is optimised by cost (`optimise`).
//!
//! The old file is indexed by a suffix array (`suffixes`, [`MatchEffort::Best`]) or a sampled hash table (`seeds`,
//! [`MatchEffort::Fast`]). Threads scan fixed pieces of the new file, so their number does not affect the result (`pieces`).
//! Files above 256 MiB are first split into windows (`window`).

mod bloom;
mod compare;
mod grow;
mod optimise;
mod pieces;
mod scan;
mod seeds;
mod suffixes;
#[cfg(test)]
mod tests;
mod unrelated;
mod window;

use bloom::BloomFilter;
use pieces::Pieces;
use seeds::Seeds;
use suffixes::Suffixes;

pub(crate) use optimise::{Prices, optimise};
pub(crate) use window::{MatchWindow, windows};

/// An approximate match between the old and the new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Region {
    /// Offset in the old file.
    pub(crate) old: u32,
    /// Offset in the new file.
    pub(crate) new: u32,
    pub(crate) bytes: u32,
}

impl Region {
    /// Where it ends in the new file.
    pub(crate) fn end(&self) -> u32 {
        self.new + self.bytes
    }

    /// Old offset minus new offset.
    pub(crate) fn diagonal(&self) -> isize {
        (self.old as usize).cast_signed() - (self.new as usize).cast_signed()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchEffort {
    /// An index of every few bytes: quick, but short matches are missed.
    Fast,
    /// An index of all suffixes: takes some five times the old file's size in memory.
    Best,
}

/// Returns non-empty regions, sorted and disjoint in the new file. Each file must be under 2 GiB.
pub(crate) fn find(old: &[u8], new: &[u8], effort: MatchEffort, threads: usize) -> Vec<Region> {
    find_in(old, new, effort, Pieces::default(), threads)
}

fn find_in(old: &[u8], new: &[u8], effort: MatchEffort, pieces: Pieces, threads: usize) -> Vec<Region> {
    match effort {
        MatchEffort::Fast => pieces::scan(old, new, &Seeds::new(old), pieces, threads),
        MatchEffort::Best => match BloomFilter::new(old) {
            filter if unrelated::share_nothing(old, &filter, new) => {
                pieces::scan(old, new, &unrelated::Nothing, pieces, threads)
            }
            filter => pieces::scan(old, new, &Suffixes::new(old, filter), pieces, threads),
        },
    }
}
