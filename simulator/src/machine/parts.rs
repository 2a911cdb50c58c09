//! Tracks which parts of a blob a machine has downloaded. Complete parts survive crashes and cuts.

use std::collections::BTreeMap;

const PARTS_MAX: u64 = 16;
const PART_BYTES_MIN: u64 = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobParts {
    bytes: u64,
    part_bytes: u64,
    have: u32,
    /// Bytes received of each incomplete part.
    partial: BTreeMap<u32, u64>,
}

impl BlobParts {
    /// An empty download of a blob of `bytes` bytes.
    pub fn new(bytes: u64) -> Self {
        let size = bytes.div_ceil(PARTS_MAX).max(PART_BYTES_MIN);
        Self { bytes, part_bytes: size, have: 0, partial: BTreeMap::new() }
    }

    /// The size of the complete blob.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The total number of parts.
    pub fn count(&self) -> u32 {
        u32::try_from(self.bytes.div_ceil(self.part_bytes)).unwrap_or(u32::MAX)
    }

    pub fn has(&self, part: u32) -> bool {
        self.have >> part & 1 == 1
    }

    pub fn is_complete(&self) -> bool {
        self.have.count_ones() == self.count()
    }

    pub fn missing(&self) -> impl Iterator<Item = u32> {
        let have = self.have;
        (0..self.count()).filter(move |part| have >> part & 1 == 0)
    }

    pub fn remaining_bytes(&self, part: u32) -> u64 {
        let begins = u64::from(part) * self.part_bytes;
        let whole = self.bytes.saturating_sub(begins).min(self.part_bytes);
        whole.saturating_sub(self.partial.get(&part).copied().unwrap_or(0))
    }

    pub fn add_received(&mut self, part: u32, bytes: u64) {
        *self.partial.entry(part).or_default() += bytes;
    }

    pub fn mark_complete(&mut self, part: u32) {
        self.partial.remove(&part);
        self.have |= 1 << part;
    }

    /// Drops incomplete parts, which were only in the page cache.
    pub fn crash(&mut self) {
        self.partial.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_sizes_add_up_to_the_blob_size() {
        for bytes in [0, 1, 256 * 1024, 256 * 1024 + 1, 800_000, 20_000_000, 5_000_000_000] {
            let mut parts = BlobParts::new(bytes);
            let sum: u64 = parts.missing().map(|part| parts.remaining_bytes(part)).sum();
            assert_eq!(sum, bytes);
            assert!(u64::from(parts.count()) <= PARTS_MAX);
            let all: Vec<u32> = parts.missing().collect();
            all.into_iter().for_each(|part| parts.mark_complete(part));
            assert!(parts.is_complete());
        }
    }

    #[test]
    fn a_crash_drops_only_incomplete_parts() {
        let mut parts = BlobParts::new(800_000);
        parts.mark_complete(0);
        parts.add_received(1, 1_000);
        parts.add_received(1, 500);
        assert_eq!(parts.remaining_bytes(1), 256 * 1024 - 1_500);
        parts.crash();
        assert_eq!(parts.remaining_bytes(1), 256 * 1024);
        assert!(parts.has(0) && !parts.has(1));
    }
}
