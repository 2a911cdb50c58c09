//! Finds out whether a delta will be of use, before time is spent on it.

use std::collections::HashSet;

use groundswell_delta::{EntryKind, ReadAt, ReadTree, Tree, WINDOW_BYTES_MAX, is_streamed};
use groundswell_units::formatting::bytes;

pub(crate) const DELTA_BYTES_MAX: u64 = 4 << 30;
/// A delta of weights must save this part of their size, since it is made and applied by reading all of them.
const SAVING_DIVISOR: u64 = 10;
const NOISE_SAMPLES: u64 = 16;
const NOISE_SAMPLE_BYTES: usize = 64 << 10;

/// Why no delta is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoDelta {
    #[error("it would have about {}, and a delta can have at most 4 GiB", bytes(*.0))]
    TooLarge(u64),
    #[error("it would save little over the {} of changed chunks", bytes(*.0))]
    SavesLittle(u64),
    #[error("{} of its files are all new, and do not compress", bytes(*.0))]
    Unrelated(u64),
    #[error("comparing {} of changed files would take too long", bytes(*.0))]
    TooSlow(u64),
    #[error("making it needs {} of free disk here", bytes(*.0))]
    NoSpace(u64),
    #[error("its only machine gets the files by the upload")]
    NoReceiver,
}

/// The size of the files whose content the old version lacks.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangedBytes {
    /// These are weights, whose delta is quick at any size.
    pub streamed: u64,
    /// This much of them is in no chunk of the old version.
    new_in_streamed: u64,
    /// These are all other files.
    pub compared: u64,
    /// This much of those is in large files that are all new and do not compress.
    noise: u64,
}

impl ChangedBytes {
    pub fn between(old: &Tree, new: &Tree, new_files: &impl ReadTree) -> Self {
        let mut old_files = HashSet::new();
        let mut old_chunks: HashSet<&blake3::Hash> = HashSet::new();
        for entry in old.entries() {
            if let EntryKind::File { digest, chunks, .. } = &entry.kind {
                old_files.insert(digest);
                old_chunks.extend(chunks.iter().map(|chunk| &chunk.digest));
            }
        }

        let mut changed = Self::default();
        for entry in new.entries() {
            let EntryKind::File { digest, chunks, bytes, .. } = &entry.kind else { continue };
            if old_files.contains(digest) {
                continue;
            }
            let Ok(file) = new_files.open(&entry.path) else { continue };
            let new_chunks = chunks.iter().filter(|chunk| !old_chunks.contains(&chunk.digest));
            let new_bytes: u64 = new_chunks.map(|chunk| u64::from(chunk.bytes)).sum();
            if is_streamed(&file) {
                changed.streamed += bytes;
                changed.new_in_streamed += new_bytes;
                continue;
            }
            changed.compared += bytes;
            // A smaller file may be an archive that the delta opens.
            if *bytes > u64::from(WINDOW_BYTES_MAX) && new_bytes == *bytes && is_noise(&file) {
                changed.noise += bytes;
            }
        }
        changed
    }

    /// Samples the weights, and returns about how much they add to the delta.
    pub fn forecast(
        self,
        old: &Tree,
        old_files: &impl ReadTree,
        new: &Tree,
        new_files: &impl ReadTree,
    ) -> Result<u64, NoDelta> {
        if self.noise > (self.compared + self.streamed) / 2 {
            return Err(NoDelta::Unrelated(self.noise));
        }
        if self.streamed == 0 {
            return Ok(0);
        }
        // A file that cannot be read is reported by whoever needs it next.
        let expected = groundswell_delta::forecast(old, old_files, new, new_files).unwrap_or(0);
        self.check(expected)?;
        Ok(expected)
    }

    fn check(self, expected: u64) -> Result<(), NoDelta> {
        let chunks = self.new_in_streamed + self.compared;
        if chunks.saturating_sub(expected) < self.streamed / SAVING_DIVISOR {
            return Err(NoDelta::SavesLittle(chunks));
        }
        if expected > DELTA_BYTES_MAX {
            return Err(NoDelta::TooLarge(expected));
        }
        Ok(())
    }
}

fn is_noise(file: &impl ReadAt) -> bool {
    let mut sample = vec![0; NOISE_SAMPLE_BYTES];
    (1..NOISE_SAMPLES).all(|number| {
        file.read_exact_at(&mut sample, file.size() / NOISE_SAMPLES * number).is_ok()
            && zstd::bulk::compress(&sample, 1).is_ok_and(|packed| packed.len() >= sample.len())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_get_a_delta_if_it_beats_their_chunks_and_can_travel() {
        const GB: u64 = 1_000_000_000;
        let all_new = ChangedBytes { streamed: 13 * GB, new_in_streamed: 13 * GB, ..ChangedBytes::default() };
        assert_eq!(all_new.check(4 * GB), Ok(()));
        assert_eq!(all_new.check(5 * GB), Err(NoDelta::TooLarge(5 * GB)));
        assert_eq!(all_new.check(12 * GB), Err(NoDelta::SavesLittle(13 * GB)));
        let new_header = ChangedBytes { new_in_streamed: 70_000, ..all_new };
        assert_eq!(new_header.check(0), Err(NoDelta::SavesLittle(70_000)));
    }
}
