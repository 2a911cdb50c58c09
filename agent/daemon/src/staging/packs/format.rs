//! Which chunks go into which pack, and its bytes: one zstd frame of the chunks, in the order of the index.
//!
//! Both ends cut the groups for themselves, so [`GROUP_BYTES`] and the order are part of the wire.

use std::collections::BTreeSet;
use std::io;

use groundswell_delta::Tree;
use groundswell_protocol::digest::Digest;
use groundswell_release::compression::{Effort, Level, compress, decompress};

use crate::retention::chunks_of;

/// A group ends with the chunk by which it reaches this size.
const GROUP_BYTES: u64 = 16 << 20;
/// One in so many chunks shows whether a group is worth reading.
const SAMPLE_STEP: usize = 16;

/// The chunks of one pack, with their sizes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) chunks: Vec<(Digest, u64)>,
    pub(super) bytes: u64,
}

fn distinct_chunks(tree: &Tree) -> Vec<(Digest, u64)> {
    let mut seen = BTreeSet::new();
    chunks_of(tree).filter(|(chunk, _)| seen.insert(*chunk)).collect()
}

/// Names the wanted chunks of a tree in few bytes.
pub(super) fn select(tree: &Tree, wanted: &BTreeSet<Digest>) -> io::Result<Vec<u8>> {
    let marks: Vec<u8> =
        distinct_chunks(tree).iter().map(|(chunk, _)| u8::from(wanted.contains(chunk))).collect();
    compress(&marks, Level::Quick)
}

/// Cuts the selected chunks into groups.
pub(super) fn groups(tree: &Tree, selection: &[u8]) -> io::Result<Vec<Group>> {
    let chunks = distinct_chunks(tree);
    let marks = decompress(selection, chunks.len())?;
    let mut groups = Vec::new();
    let mut group = Group::default();
    for ((chunk, bytes), mark) in chunks.into_iter().zip(marks) {
        if mark == 0 {
            continue;
        }
        group.chunks.push((chunk, bytes));
        group.bytes += bytes;
        if group.bytes >= GROUP_BYTES {
            groups.push(std::mem::take(&mut group));
        }
    }
    if !group.chunks.is_empty() {
        groups.push(group);
    }
    Ok(groups)
}

impl Group {
    /// Returns the pack, or `None` if it would save too little.
    pub(super) fn pack(
        &self,
        effort: Effort,
        mut read: impl FnMut(&Digest) -> io::Result<Vec<u8>>,
    ) -> io::Result<Option<Vec<u8>>> {
        let mut read_every = |step: usize| -> io::Result<Vec<u8>> {
            let mut plain = Vec::new();
            for (chunk, _) in self.chunks.iter().step_by(step) {
                plain.extend_from_slice(&read(chunk)?);
            }
            Ok(plain)
        };
        // The last group may have too few chunks for a sample.
        if self.bytes >= GROUP_BYTES && effort.shrink(&read_every(SAMPLE_STEP)?)?.is_none() {
            return Ok(None);
        }
        effort.shrink(&read_every(1)?)
    }

    /// Passes each chunk of a pack to `store`, which must verify it.
    pub(super) fn unpack(
        &self,
        pack: &[u8],
        mut store: impl FnMut(Digest, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let plain = decompress(pack, usize::try_from(self.bytes).map_err(io::Error::other)?)?;
        let mut rest = plain.as_slice();
        for (chunk, bytes) in &self.chunks {
            let length = usize::try_from(*bytes).map_err(io::Error::other)?;
            let (content, after) = rest.split_at_checked(length).ok_or(io::ErrorKind::UnexpectedEof)?;
            store(*chunk, content)?;
            rest = after;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use groundswell_delta::{ChunkRef, Entry, EntryKind, TreePath};

    use super::*;

    const CHUNK_BYTES: u32 = 256 << 10;

    /// Returns the groups of a file that has the chunks 0 to 99 twice.
    fn groups_of(wanted: std::ops::Range<u8>) -> Vec<Group> {
        let chunk = |number: u8| ChunkRef { digest: [number % 100; 32].into(), bytes: CHUNK_BYTES };
        let kind = EntryKind::File {
            executable: false,
            bytes: 200 * u64::from(CHUNK_BYTES),
            digest: [0_u8; 32].into(),
            chunks: (0..200).map(chunk).collect(),
        };
        let tree =
            Tree::new(vec![Entry { path: TreePath::new("file").unwrap(), kind, private: None }]).unwrap();
        let wanted: BTreeSet<Digest> = wanted.map(|number| Digest([number; 32])).collect();
        groups(&tree, &select(&tree, &wanted).unwrap()).unwrap()
    }

    #[test]
    fn each_chunk_is_in_one_group_and_a_resumed_fetch_has_the_same_groups() {
        let all = groups_of(0..100);
        assert_eq!(all.iter().map(|group| group.chunks.len()).collect::<Vec<_>>(), [64, 36]);
        assert_eq!(groups_of(64..100), all[1..]);
    }

    #[test]
    fn a_pack_yields_its_chunks_and_one_of_another_size_is_refused() {
        let content = |chunk: &Digest| vec![chunk.0[0]; CHUNK_BYTES as usize];
        let group = groups_of(3..5).remove(0);
        let pack = group.pack(Effort::for_total(0), |chunk| Ok(content(chunk))).unwrap().unwrap();
        let mut right = 0;
        let unpacked = group.unpack(&pack, |chunk, bytes| {
            right += usize::from(bytes == content(&chunk));
            Ok(())
        });
        assert!(unpacked.is_ok() && right == 2);
        for other in [3..4, 3..6] {
            assert!(groups_of(other)[0].unpack(&pack, |_, _| Ok(())).is_err());
        }
    }

    #[test]
    fn of_incompressible_chunks_only_a_sample_is_read() {
        let mut reads = 0;
        let pack = groups_of(0..64)[0].pack(Effort::for_total(0), |_| {
            reads += 1;
            let mut noise = vec![0; CHUNK_BYTES as usize];
            getrandom::fill(&mut noise).unwrap();
            Ok(noise)
        });
        assert!(pack.unwrap().is_none());
        assert_eq!(reads, 4);
    }
}
