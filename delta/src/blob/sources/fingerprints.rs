//! Content fingerprints, for finding the old files that share bytes with a new one.
//!
//! Chunk digests are free fingerprints, since trees list them. For finer matches, every 16-byte window is hashed and
//! hashes with at least **level** leading zero bits are kept, so the sample depends only on content. The level grows
//! with size, capping a file at about 2,000 fingerprints and the old tree at about 2 million.

use std::io::{self, Read};

use crate::access::ReadTree;
use crate::limits::BUFFER_BYTES;
use crate::reading::Reading;
use crate::tree::{ChunkRef, Entry, Tree};

use super::super::files::{File, files};
use super::super::make::DiffError;
use super::open;

const WINDOW_BYTES: usize = 16;
/// Approximate limits per file and for the whole old tree.
const FILE_FINGERPRINTS_MAX: u64 = 2048;
const TREE_FINGERPRINTS_MAX: u64 = 2 << 20;
/// Small files are sampled at one position in eight.
const LEVEL_MIN: u32 = 3;
/// A fingerprint found in more old files than this is ignored.
const OCCURRENCES_MAX: usize = 32;

/// A fingerprint that a new file shares with old files.
pub(super) struct Hit {
    pub(super) occurrences: Vec<Occurrence>,
}

/// An old file that contains a fingerprint.
#[derive(Clone, Copy)]
pub(super) struct Occurrence {
    pub(super) entry: u32,
    /// Estimated bytes that the fingerprint represents.
    pub(super) bytes: u64,
}

/// Sorted pairs of fingerprint and old entry index.
struct FingerprintIndex(Vec<(u64, u32)>);

impl FingerprintIndex {
    fn new(mut entries: Vec<(u64, u32)>) -> Self {
        entries.sort_unstable();
        entries.dedup();
        Self(entries)
    }

    /// The old files with this fingerprint; empty if it is too common.
    fn files_with(&self, fingerprint: u64) -> impl Iterator<Item = u32> {
        let start = self.0.partition_point(|(other, _)| *other < fingerprint);
        let found = self.0.get(start..).unwrap_or_default();
        let count =
            found.iter().take(OCCURRENCES_MAX + 1).take_while(|(other, _)| *other == fingerprint).count();
        let count = if count > OCCURRENCES_MAX { 0 } else { count };
        found.iter().take(count).map(|(_, entry)| *entry)
    }
}

pub(super) struct ChunkFingerprints(FingerprintIndex);

impl ChunkFingerprints {
    pub(super) fn new(old: &Tree) -> Self {
        let entries = files(old)
            .flat_map(|file| file.chunks.iter().map(move |chunk| (chunk_fingerprint(chunk), file.at)));
        Self(FingerprintIndex::new(entries.collect()))
    }

    pub(super) fn hits(&self, chunks: &[ChunkRef]) -> Vec<Hit> {
        let hits = chunks.iter().map(|chunk| {
            let bytes = u64::from(chunk.bytes);
            Hit {
                occurrences: self
                    .0
                    .files_with(chunk_fingerprint(chunk))
                    .map(|entry| Occurrence { entry, bytes })
                    .collect(),
            }
        });
        hits.filter(|hit| !hit.occurrences.is_empty()).collect()
    }
}

fn chunk_fingerprint(chunk: &ChunkRef) -> u64 {
    chunk.digest.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
}

pub(super) struct TreeFingerprints {
    index: FingerprintIndex,
    /// Each entry's level.
    levels: Vec<u32>,
    level_min: u32,
}

pub(super) struct FileFingerprints {
    hashes: Vec<u64>,
    level: u32,
}

impl TreeFingerprints {
    /// Reads the `sampled` files of the old tree.
    pub(super) fn read(
        old: &Tree,
        sampled: &[File<'_>],
        old_files: &impl ReadTree,
    ) -> Result<Self, DiffError> {
        let total = sampled.iter().map(|file| file.bytes).sum();
        let level_min = level(total, TREE_FINGERPRINTS_MAX).max(LEVEL_MIN);
        let mut levels = vec![0; old.entries().len()];
        let mut entries = Vec::new();
        for file in sampled {
            let level = level(file.bytes, FILE_FINGERPRINTS_MAX).max(level_min);
            let marks = fingerprint_file(old_files, file.entry, level)?;
            entries.extend(marks.hashes.into_iter().map(|name| (name, file.at)));
            levels[file.at as usize] = level;
        }
        Ok(Self { index: FingerprintIndex::new(entries), levels, level_min })
    }

    /// The level for a new file of this size.
    pub(super) fn level_for(&self, bytes: u64) -> u32 {
        level(bytes, FILE_FINGERPRINTS_MAX).max(self.level_min)
    }

    pub(super) fn hits(&self, new: &FileFingerprints) -> Vec<Hit> {
        let occurrence = |entry: u32| {
            let level = self.levels.get(entry as usize).copied().unwrap_or_default();
            Occurrence { entry, bytes: 1 << level.max(new.level) }
        };
        let hits = new
            .hashes
            .iter()
            .map(|name| Hit { occurrences: self.index.files_with(*name).map(occurrence).collect() });
        hits.filter(|hit| !hit.occurrences.is_empty()).collect()
    }
}

/// The number of leading zero bits that keeps about `count` fingerprints of `bytes` bytes.
fn level(bytes: u64, count: u64) -> u32 {
    (bytes / count).checked_ilog2().map_or(0, |level| level + 1)
}

pub(super) fn fingerprint_file(
    files: &impl ReadTree,
    entry: &Entry,
    level: u32,
) -> Result<FileFingerprints, DiffError> {
    let mut hashes = Vec::new();
    read_fingerprints(Reading::new(open(files, entry)?), level, &mut hashes)
        .map_err(|error| DiffError::Read { file: entry.path.clone(), error })?;
    hashes.sort_unstable();
    hashes.dedup();
    Ok(FileFingerprints { hashes, level })
}

fn read_fingerprints(mut from: impl Read, level: u32, hashes: &mut Vec<u64>) -> io::Result<()> {
    let mut buffer = vec![0; WINDOW_BYTES - 1 + BUFFER_BYTES];
    let mut held = 0;
    loop {
        let read = match from.read(buffer.get_mut(held..).unwrap_or_default()) {
            Ok(0) => return Ok(()),
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let filled = buffer.get(..held + read).unwrap_or_default();
        let windows = filled.windows(WINDOW_BYTES).filter_map(|window| window.first_chunk());
        hashes.extend(windows.filter_map(hash).filter(|hash| hash.leading_zeros() >= level));
        let kept = filled.len().min(WINDOW_BYTES - 1);
        let end = filled.len();
        buffer.copy_within(end - kept..end, 0);
        held = kept;
    }
}

/// `None` for windows that repeat the same few bytes, as padding does.
fn hash(window: &[u8; WINDOW_BYTES]) -> Option<u64> {
    let (one, other) = window.split_first_chunk()?;
    let one = u64::from_le_bytes(*one);
    let other = u64::from_le_bytes(*other.first_chunk()?);
    if one == other {
        return None;
    }
    let mixed =
        one.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ other.rotate_left(29).wrapping_mul(0xc2b2_ae3d_27d4_eb4f);
    let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
    Some(mixed ^ (mixed >> 32))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(bytes: usize) -> Vec<u8> {
        let mut out = vec![0; bytes];
        blake3::Hasher::new().finalize_xof().fill(&mut out);
        out
    }

    fn fingerprints(bytes: &[u8], level: u32) -> Vec<u64> {
        let mut names = Vec::new();
        read_fingerprints(bytes, level, &mut names).unwrap();
        names
    }

    #[test]
    fn sampling_matches_the_level_and_spans_read_boundaries() {
        let bytes = noise(400_000);
        let all = fingerprints(&bytes, 0);
        assert_eq!(all.len(), bytes.len() - WINDOW_BYTES + 1);
        let some = fingerprints(&bytes, 6).len();
        assert!((5_800..6_700).contains(&some), "{some}");
        assert!(fingerprints(&[0; 5000], 0).is_empty());
        assert!(fingerprints(&bytes[..WINDOW_BYTES - 1], 0).is_empty());
    }

    #[test]
    fn level_bounds_the_fingerprint_count() {
        assert_eq!((level(0, 2048), level(2047, 2048), level(2048, 2048), level(4096, 2048)), (0, 0, 1, 2));
        assert!(1_u64 << 40 >> level(1 << 40, FILE_FINGERPRINTS_MAX) <= FILE_FINGERPRINTS_MAX);
    }

    #[test]
    fn common_fingerprints_are_ignored() {
        let few = FingerprintIndex::new((0..32).map(|entry| (7, entry)).collect());
        assert_eq!(few.files_with(7).count(), 32);
        let many = FingerprintIndex::new((0..33).map(|entry| (7, entry)).collect());
        assert_eq!(many.files_with(7).count(), 0);
        assert_eq!(many.files_with(8).count(), 0);
    }
}
