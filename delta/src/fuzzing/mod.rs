//! Fuzz entries. Each takes arbitrary bytes and panics only if a property of this crate is violated.
//!
//! They need the `fuzzing` feature and are not a stable API. `fuzz/targets/` calls them, and a unit test replays
//! `fuzz/seeds/`. A new entry needs a line in [`ENTRIES`], a target with a `[[bin]]` in `fuzz/Cargo.toml`, and seeds in
//! `seeds.rs`.
//!
//! Digests and compression reject most mutations before the inner parsers see them, so some entries feed those parsers
//! directly.

mod files;
mod parsers;
mod parts;
mod patches;
mod seeds;
mod trees;

pub use crate::formats::fuzzing::{bitcode, containers, references, shells};
pub use files::{changed_patch, round_trip, round_trip_edited, round_trip_pair};
pub use parsers::{chunks, streams, tree};
pub use parts::{body, windows};
pub use seeds::seeds;
pub use trees::{changed_delta, delta_parts};

pub type Entry = fn(&[u8]);

/// All entries, by the name of their target.
pub const ENTRIES: [(&str, Entry); 15] = [
    ("bitcode", bitcode),
    ("body", body),
    ("changed_delta", changed_delta),
    ("changed_patch", changed_patch),
    ("chunks", chunks),
    ("containers", containers),
    ("delta_parts", delta_parts),
    ("references", references),
    ("round_trip", round_trip),
    ("round_trip_edited", round_trip_edited),
    ("round_trip_pair", round_trip_pair),
    ("shells", shells),
    ("streams", streams),
    ("tree", tree),
    ("windows", windows),
];

#[cfg(test)]
mod tests;
