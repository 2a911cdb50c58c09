//! Groups: parts of a piece that can be verified and relayed before the piece is complete.
//!
//! A group is a BLAKE3 subtree, so the chaining values of a piece's groups merge to the piece's hash. With those values
//! each group can be verified alone, whoever sent it. Bao uses inline proofs instead, but four values are smaller than
//! four proofs.

use std::collections::BTreeMap;
use std::sync::Arc;

use blake3::hazmat::ChainingValue;
use wincode::{SchemaRead, SchemaWrite};

use super::piece_hashes::{PIECE_BYTES, PieceHashes, piece_range, subtree_value};
use super::upload::Serve;
use super::wire::Answer;

/// Size of every group but the last: a power-of-two multiple of BLAKE3's chunk, and just worth a message.
pub const GROUP_BYTES: u32 = 16 * 1024;

pub const GROUPS_MAX: u8 = 4;

/// Above this many buffered pieces (4 MiB), those no longer requested are evicted.
const BUFFERS_MAX: usize = 64;

const _: () = assert!(PIECE_BYTES == GROUP_BYTES * GROUPS_MAX as u32);

/// Some of the groups of one piece.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct GroupSet(u8);

impl GroupSet {
    pub const NONE: Self = Self(0);

    /// All groups of a piece of `bytes`.
    pub fn all(bytes: u32) -> Self {
        Self((1 << group_count(bytes)) - 1)
    }

    /// Group 0 is the lowest bit. `None` if a bit is out of range.
    pub fn from_bits(bits: u8) -> Option<Self> {
        (bits < 1 << GROUPS_MAX).then_some(Self(bits))
    }

    /// The bits, group 0 being the lowest.
    pub fn bits(self) -> u8 {
        self.0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub fn contains(self, group: u8) -> bool {
        group < GROUPS_MAX && self.0 & (1 << group) != 0
    }

    /// Adds `group`, unless it is out of range.
    #[must_use]
    pub fn with(self, group: u8) -> Self {
        if group < GROUPS_MAX { Self(self.0 | 1 << group) } else { self }
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// In ascending order.
    pub fn iter(self) -> impl Iterator<Item = u8> {
        (0..GROUPS_MAX).filter(move |group| self.contains(*group))
    }

    /// Total size of these groups in a piece of `bytes`.
    pub fn bytes(self, bytes: u32) -> u32 {
        self.iter().filter_map(|group| group_range(bytes, group)).map(|(_, length)| length).sum()
    }
}

/// The groups that a node holds of an incomplete piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct PartialPiece {
    pub piece: u32,
    /// Never empty.
    pub here: GroupSet,
}

impl PartialPiece {
    /// Whether the set is non-empty and in range.
    pub(super) fn is_within_bounds(self) -> bool {
        GroupSet::from_bits(self.here.bits()).is_some_and(|here| !here.is_empty())
    }
}

/// The part of a piece to send to a requester.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// Never empty.
    pub groups: GroupSet,
    /// These groups complete the requester's piece. Otherwise `NoMore` follows them.
    pub completes: bool,
    /// The requester already has a group, and hence all the chaining values.
    pub has_values: bool,
}

impl Share {
    /// The groups that we have (`here`) and the requester (`there`) lacks, if any.
    pub fn of(here: GroupSet, there: GroupSet, bytes: u32) -> Option<Self> {
        let groups = here.without(there);
        let completes = groups.union(there) == GroupSet::all(bytes);
        (!groups.is_empty()).then_some(Self { groups, completes, has_values: !there.is_empty() })
    }
}

/// How many groups a piece of `bytes` has: 1 to [`GROUPS_MAX`].
pub fn group_count(bytes: u32) -> u8 {
    let groups = bytes.min(PIECE_BYTES).div_ceil(GROUP_BYTES).max(1);
    u8::try_from(groups).unwrap_or(GROUPS_MAX)
}

/// Where `group` begins within a piece of `bytes`, and its length; `None` if the piece has no such group.
pub fn group_range(bytes: u32, group: u8) -> Option<(u32, u32)> {
    let from = u32::from(group) * GROUP_BYTES;
    let in_piece = group < group_count(bytes);
    in_piece.then(|| (from, bytes.saturating_sub(from).min(GROUP_BYTES)))
}

/// The values of all groups of a piece that begins at `offset` of its blob.
pub fn group_values(offset: u64, piece: &[u8]) -> Vec<ChainingValue> {
    let groups = piece.chunks(GROUP_BYTES as usize).zip((offset..).step_by(GROUP_BYTES as usize));
    groups.map(|(group, at)| subtree_value(at, group)).collect()
}

/// Builds the answers to a granted request: the piece, or the requested groups. `data` spans the whole piece, and
/// `values` computes its groups' chaining values.
pub fn answers(
    serve: &Serve,
    data: Vec<u8>,
    values: impl FnOnce(&[u8]) -> Vec<ChainingValue>,
) -> Vec<Answer> {
    let (blob, piece) = serve.piece;
    let bytes = u32::try_from(data.len()).unwrap_or(PIECE_BYTES);
    if serve.share.groups == GroupSet::all(bytes) && !serve.as_groups {
        return vec![Answer::Piece { blob, piece, data }];
    }
    let values = if serve.share.has_values { Vec::new() } else { values(&data) };
    group_answers(serve, values, |group| {
        let (from, length) = group_range(bytes, group)?;
        data.get(from as usize..(from + length) as usize).map(Arc::from)
    })
}

/// One answer per group, the first carrying `values`, then `NoMore` if the piece remains incomplete.
fn group_answers(
    serve: &Serve,
    mut values: Vec<ChainingValue>,
    data: impl Fn(u8) -> Option<Arc<[u8]>>,
) -> Vec<Answer> {
    let (blob, piece) = serve.piece;
    let mut answers: Vec<Answer> = Vec::with_capacity(usize::from(GROUPS_MAX) + 1);
    for group in serve.share.groups.iter() {
        let Some(data) = data(group) else { continue };
        let values = std::mem::take(&mut values);
        answers.push(Answer::Group { blob, piece, group, values, data });
    }
    if !serve.share.completes {
        answers.push(Answer::NoMore { blob, piece });
    }
    answers
}

/// Some groups of one piece, verified.
pub(super) struct PieceBuffer {
    offset: u64,
    bytes: u32,
    values: Vec<ChainingValue>,
    here: GroupSet,
    /// Empty where a group is missing.
    groups: [Arc<[u8]>; GROUPS_MAX as usize],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupOutcome {
    /// Verified and stored.
    New,
    Duplicate,
    /// Failed verification. The sender is at fault.
    Corrupt,
    /// The piece's chaining values are missing.
    Unverifiable,
}

/// The incomplete pieces of one blob.
#[derive(Default)]
pub(super) struct PieceBuffers(BTreeMap<u32, PieceBuffer>);

impl PieceBuffers {
    pub(super) fn held_groups(&self, piece: u32) -> GroupSet {
        self.0.get(&piece).map_or(GroupSet::NONE, |buffer| buffer.here)
    }

    pub(super) fn get(&self, piece: u32) -> Option<&PieceBuffer> {
        self.0.get(&piece)
    }

    /// In ascending order.
    pub(super) fn pieces(&self) -> impl Iterator<Item = u32> {
        self.0.keys().copied()
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Verifies and stores the chaining values of a piece's groups. Returns false if they are wrong. Pieces for which
    /// `is_wanted` is false may be evicted.
    pub(super) fn insert_values(
        &mut self,
        hashes: &PieceHashes,
        piece: u32,
        values: Vec<ChainingValue>,
        is_wanted: impl Fn(u32) -> bool,
    ) -> bool {
        if let Some(buffer) = self.0.get(&piece) {
            return buffer.values == values;
        }
        let Some((offset, length)) = piece_range(hashes.bytes(), piece) else { return false };
        if !hashes.verify_groups(piece, &values) {
            return false;
        }
        if self.0.len() >= BUFFERS_MAX {
            let unwanted = self.0.keys().copied().find(|other| !is_wanted(*other));
            if let Some(unwanted) = unwanted {
                self.0.remove(&unwanted);
            } else if !is_wanted(piece) {
                return true;
            }
        }
        let buffer =
            PieceBuffer { offset, bytes: length, values, here: GroupSet::NONE, groups: Default::default() };
        self.0.insert(piece, buffer);
        true
    }

    pub(super) fn insert_group(&mut self, piece: u32, group: u8, data: Arc<[u8]>) -> GroupOutcome {
        let Some(buffer) = self.0.get_mut(&piece) else { return GroupOutcome::Unverifiable };
        let Some(value) = buffer.values.get(usize::from(group)) else { return GroupOutcome::Corrupt };
        let range = group_range(buffer.bytes, group).filter(|(_, length)| *length as usize == data.len());
        let Some((from, _)) = range else { return GroupOutcome::Corrupt };
        if buffer.here.contains(group) {
            return GroupOutcome::Duplicate;
        }
        if subtree_value(buffer.offset + u64::from(from), &data) != *value {
            return GroupOutcome::Corrupt;
        }
        let Some(slot) = buffer.groups.get_mut(usize::from(group)) else { return GroupOutcome::Corrupt };
        *slot = data;
        buffer.here = buffer.here.with(group);
        GroupOutcome::New
    }

    /// Removes and returns the piece if all its groups are present.
    pub(super) fn take_complete(&mut self, piece: u32) -> Option<Vec<u8>> {
        let is_complete = self.0.get(&piece).is_some_and(|buffer| buffer.here == GroupSet::all(buffer.bytes));
        is_complete.then(|| self.0.remove(&piece))?.map(|buffer| buffer.groups.concat())
    }

    /// Drops a piece's buffer and returns how many bytes it held.
    pub(super) fn remove(&mut self, piece: u32) -> u64 {
        let buffer = self.0.remove(&piece);
        buffer.map_or(0, |buffer| u64::from(buffer.here.bytes(buffer.bytes)))
    }
}

impl PieceBuffer {
    /// Builds the answers to a granted request for buffered groups.
    pub(super) fn answers(&self, serve: &Serve) -> Vec<Answer> {
        let values = if serve.share.has_values { Vec::new() } else { self.values.clone() };
        group_answers(serve, values, |group| self.groups.get(usize::from(group)).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn content(bytes: usize) -> Vec<u8> {
        let mut content = vec![0; bytes];
        blake3::Hasher::new().update(&bytes.to_le_bytes()).finalize_xof().fill(&mut content);
        content
    }

    #[test]
    fn sets_count_their_groups_and_bytes() {
        let bytes = 2 * GROUP_BYTES + 7;
        let all = GroupSet::all(bytes);
        assert_eq!((all.bits(), all.count(), all.bytes(bytes)), (7, 3, bytes));
        assert_eq!(all.without(GroupSet::NONE.with(1)).iter().collect::<Vec<_>>(), [0, 2]);
        assert_eq!(all.without(all), GroupSet::NONE);
        assert_eq!(GroupSet::NONE.with(9), GroupSet::NONE);
        assert_eq!([15, 16].map(GroupSet::from_bits), [Some(GroupSet::all(PIECE_BYTES)), None]);
        assert_eq!([0, 1, GROUP_BYTES, GROUP_BYTES + 1, PIECE_BYTES].map(group_count), [1, 1, 1, 2, 4]);
        assert_eq!(group_range(bytes, 2), Some((2 * GROUP_BYTES, 7)));
        assert_eq!(group_range(bytes, 3), None);
    }

    #[test]
    fn buffers_of_unrequested_pieces_are_evicted() {
        let bytes = 200 * PIECE_BYTES as usize;
        let content = content(bytes);
        let hashes = PieceHashes::of(&content).unwrap();
        let mut buffers = PieceBuffers::default();
        let values = |piece: usize| {
            let from = piece * PIECE_BYTES as usize;
            group_values(from as u64, &content[from..from + PIECE_BYTES as usize])
        };
        for piece in 0..150_u32 {
            assert!(buffers.insert_values(&hashes, piece, values(piece as usize), |other| other >= 100));
            assert!(buffers.count() <= BUFFERS_MAX);
        }
        assert!((100..150).all(|piece| buffers.get(piece).is_some()));
        (0..100).for_each(|piece| {
            buffers.remove(piece);
        });
        (150..200).for_each(|piece| {
            buffers.insert_values(&hashes, piece, values(piece as usize), |_| true);
        });
        assert!(buffers.insert_values(&hashes, 0, values(0), |other| other > 0) && buffers.get(0).is_none());
        assert_eq!(
            buffers.insert_group(0, 0, content[..GROUP_BYTES as usize].into()),
            GroupOutcome::Unverifiable
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn groups_assemble_in_any_order_and_corrupt_ones_are_rejected(
            bytes in GROUP_BYTES as usize + 1..200_000, order in Just([0_u8, 1, 2, 3]).prop_shuffle(), wrong in 0_u8..4,
        ) {
            let content = content(bytes);
            let hashes = PieceHashes::of(&content).unwrap();
            for (piece, data) in content.chunks(PIECE_BYTES as usize).enumerate() {
                let mut buffers = PieceBuffers::default();
                let offset = (piece * PIECE_BYTES as usize) as u64;
                let piece = u32::try_from(piece).unwrap();
                let length = u32::try_from(data.len()).unwrap();
                let values = group_values(offset, data);
                let mut lie = values.clone();
                lie[0][3] ^= 1;
                prop_assert!(!buffers.insert_values(&hashes, piece, lie.clone(), |_| true));
                prop_assert!(!buffers.insert_values(&hashes, piece, values[1..].to_vec(), |_| true));
                prop_assert!(buffers.insert_values(&hashes, piece, values.clone(), |_| true));
                prop_assert!(!buffers.insert_values(&hashes, piece, lie, |_| true), "other than what is here");
                for group in order {
                    let Some((from, length)) = group_range(length, group) else {
                        prop_assert_eq!(buffers.insert_group(piece, group, [].into()), GroupOutcome::Corrupt);
                        continue;
                    };
                    let mut group_data = data[from as usize..(from + length) as usize].to_vec();
                    if group == wrong {
                        group_data[0] ^= 1;
                        prop_assert_eq!(buffers.insert_group(piece, group, group_data.as_slice().into()), GroupOutcome::Corrupt);
                        group_data[0] ^= 1;
                    }
                    prop_assert!(buffers.take_complete(piece).is_none());
                    prop_assert_eq!(buffers.insert_group(piece, group, group_data.as_slice().into()), GroupOutcome::New);
                    prop_assert_eq!(buffers.insert_group(piece, group, group_data.as_slice().into()), GroupOutcome::Duplicate);
                    prop_assert!(buffers.held_groups(piece).contains(group));
                }
                prop_assert_eq!(buffers.take_complete(piece), Some(data.to_vec()));
                prop_assert_eq!(buffers.held_groups(piece), GroupSet::NONE);
            }
        }
    }
}
