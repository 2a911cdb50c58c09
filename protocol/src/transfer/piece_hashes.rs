//! Splits a blob into pieces and verifies each against the blob's digest. No I/O.
//!
//! The digest is the root of a BLAKE3 tree, and pieces are subtrees of it. Their chaining values merge to the digest,
//! so they can come from an untrusted peer. A one-piece blob has no such values and is checked against the digest
//! directly.

use blake3::hazmat::{self, ChainingValue, HasherExt, Mode};

use super::groups::group_count;
use crate::digest::Digest;

/// Size of every piece but the last. A power-of-two multiple of BLAKE3's 1 KiB chunk, so that a piece is a subtree. The
/// hashes take 1/2048 of the blob's size.
pub const PIECE_BYTES: u32 = 64 * 1024;

/// Keeps the set of a blob's pieces within one message, and their hashes within 15 MiB.
pub const BLOB_BYTES_MAX: u64 = 30 << 30;

const _: () = assert!(PIECE_BYTES.is_power_of_two() && PIECE_BYTES as usize >= blake3::CHUNK_LEN);
const _: () = assert!(BLOB_BYTES_MAX / PIECE_BYTES as u64 <= u32::MAX as u64);

/// How many pieces a blob of `bytes` has: at least one, also when empty. Sizes above
/// [`BLOB_BYTES_MAX`] are treated as that maximum; callers refuse them before.
pub const fn piece_count(bytes: u64) -> u32 {
    let bytes = if bytes > BLOB_BYTES_MAX { BLOB_BYTES_MAX } else { bytes };
    let pieces = bytes.div_ceil(PIECE_BYTES as u64);
    #[allow(clippy::cast_possible_truncation, reason = "at most BLOB_BYTES_MAX / PIECE_BYTES = 491,520")]
    let pieces = pieces as u32;
    if pieces == 0 { 1 } else { pieces }
}

/// Where `piece` of a blob of `bytes` begins, and its length; `None` if there is no such piece.
pub const fn piece_range(bytes: u64, piece: u32) -> Option<(u64, u32)> {
    if bytes > BLOB_BYTES_MAX || piece >= piece_count(bytes) {
        return None;
    }
    let offset = piece as u64 * PIECE_BYTES as u64;
    let rest = bytes - offset;
    #[allow(clippy::cast_possible_truncation, reason = "less than PIECE_BYTES")]
    let length = if rest < PIECE_BYTES as u64 { rest as u32 } else { PIECE_BYTES };
    Some((offset, length))
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PieceHashesError {
    #[error("a blob of {0} bytes is larger than the limit of {BLOB_BYTES_MAX} bytes")]
    TooLarge(u64),
    #[error("{got} piece hashes do not fit a blob of {needed} pieces")]
    WrongCount { needed: usize, got: usize },
    /// The source of the hashes is at fault.
    #[error("the piece hashes do not match blob {0:?}")]
    WrongRoot(Digest),
    #[error("the content is shorter or longer than its declared {0} bytes")]
    WrongLength(u64),
}

/// The verified piece hashes of one blob.
#[derive(Clone, PartialEq, Eq)]
pub struct PieceHashes {
    blob: Digest,
    bytes: u64,
    /// One value a piece; empty for a blob of one piece.
    values: Vec<ChainingValue>,
}

impl PieceHashes {
    /// Hashes `content`. Fails if it is larger than [`BLOB_BYTES_MAX`].
    pub fn of(content: &[u8]) -> Result<Self, PieceHashesError> {
        let mut builder = PieceHashesBuilder::new(content.len() as u64)?;
        for piece in content.chunks(PIECE_BYTES as usize) {
            builder.push(piece)?;
        }
        builder.finish()
    }

    /// The number of hashes for a blob of `bytes`: zero if it has one piece.
    pub fn values_needed(bytes: u64) -> usize {
        match piece_count(bytes) {
            1 => 0,
            pieces => pieces as usize,
        }
    }

    /// For a one-piece blob, which needs no values. `None` if the blob is larger.
    pub fn single(blob: Digest, bytes: u64) -> Option<Self> {
        (Self::values_needed(bytes) == 0).then_some(Self { blob, bytes, values: Vec::new() })
    }

    /// Accepts untrusted `values` if they merge to `blob`.
    pub fn checked(blob: Digest, bytes: u64, values: Vec<ChainingValue>) -> Result<Self, PieceHashesError> {
        if bytes > BLOB_BYTES_MAX {
            return Err(PieceHashesError::TooLarge(bytes));
        }
        let needed = Self::values_needed(bytes);
        if values.len() != needed {
            return Err(PieceHashesError::WrongCount { needed, got: values.len() });
        }
        if needed > 0 && merge_root(&values) != blob {
            return Err(PieceHashesError::WrongRoot(blob));
        }
        Ok(Self { blob, bytes, values })
    }

    pub fn blob(&self) -> Digest {
        self.blob
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn pieces(&self) -> u32 {
        piece_count(self.bytes)
    }

    /// The values, one a piece; none for a blob of one piece.
    pub fn values(&self) -> &[ChainingValue] {
        &self.values
    }

    /// Whether `data` is exactly piece number `piece` of the blob.
    pub fn verify(&self, piece: u32, data: &[u8]) -> bool {
        let Some((offset, length)) = piece_range(self.bytes, piece) else { return false };
        if data.len() != length as usize {
            return false;
        }
        match self.values.get(piece as usize) {
            Some(value) => subtree_value(offset, data) == *value,
            None => Digest::of(data) == self.blob,
        }
    }

    /// Whether `values` are those of all groups of piece number `piece`, in order.
    pub(super) fn verify_groups(&self, piece: u32, values: &[ChainingValue]) -> bool {
        let Some((_, length)) = piece_range(self.bytes, piece) else { return false };
        if values.len() != usize::from(group_count(length)) {
            return false;
        }
        match (self.values.get(piece as usize), values) {
            (Some(value), _) => merge_inner(values) == *value,
            // The only group of the only piece is the root, which has no chaining value of its own.
            (None, [_]) => false,
            (None, _) => merge_root(values) == self.blob,
        }
    }
}

impl std::fmt::Debug for PieceHashes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PieceHashes({:?}, {} bytes, {} values)", self.blob, self.bytes, self.values.len())
    }
}

/// Computes the piece hashes and digest of a blob, one piece at a time.
pub struct PieceHashesBuilder {
    bytes: u64,
    pushed: u32,
    single: Option<Digest>,
    values: Vec<ChainingValue>,
}

impl PieceHashesBuilder {
    /// For content of exactly `bytes`. Refuses more than [`BLOB_BYTES_MAX`].
    pub fn new(bytes: u64) -> Result<Self, PieceHashesError> {
        if bytes > BLOB_BYTES_MAX {
            return Err(PieceHashesError::TooLarge(bytes));
        }
        Ok(Self {
            bytes,
            pushed: 0,
            single: None,
            values: Vec::with_capacity(PieceHashes::values_needed(bytes)),
        })
    }

    /// Length of the next piece. `None` after the last.
    pub fn next_length(&self) -> Option<u32> {
        piece_range(self.bytes, self.pushed).map(|(_, length)| length)
    }

    /// Adds the next piece, of exactly [`Self::next_length`] bytes.
    pub fn push(&mut self, data: &[u8]) -> Result<(), PieceHashesError> {
        let range = piece_range(self.bytes, self.pushed).filter(|(_, length)| *length as usize == data.len());
        let Some((offset, _)) = range else { return Err(PieceHashesError::WrongLength(self.bytes)) };
        if PieceHashes::values_needed(self.bytes) == 0 {
            self.single = Some(Digest::of(data));
        } else {
            self.values.push(subtree_value(offset, data));
        }
        self.pushed += 1;
        Ok(())
    }

    /// Fails if pieces are missing.
    pub fn finish(self) -> Result<PieceHashes, PieceHashesError> {
        if self.bytes > 0 && self.pushed != piece_count(self.bytes) {
            return Err(PieceHashesError::WrongLength(self.bytes));
        }
        let blob = match self.single {
            Some(digest) => digest,
            None if self.values.is_empty() => Digest::of(&[]),
            None => merge_root(&self.values),
        };
        Ok(PieceHashes { blob, bytes: self.bytes, values: self.values })
    }
}

/// The chaining value of a piece or a group at `offset`. `data` is never empty: only a blob of one piece may be.
pub(super) fn subtree_value(offset: u64, data: &[u8]) -> ChainingValue {
    let mut hasher = blake3::Hasher::new();
    hasher.set_input_offset(offset);
    hasher.update(data);
    hasher.finalize_non_root()
}

/// Merges at least two values to the digest of their blob.
fn merge_root(values: &[ChainingValue]) -> Digest {
    let (left, right) = values.split_at(left_subtrees(values.len()));
    Digest(*hazmat::merge_subtrees_root(&merge_inner(left), &merge_inner(right), Mode::Hash).as_bytes())
}

fn merge_inner(values: &[ChainingValue]) -> ChainingValue {
    if let [value] = values {
        return *value;
    }
    let (left, right) = values.split_at(left_subtrees(values.len()));
    hazmat::merge_subtrees_non_root(&merge_inner(left), &merge_inner(right), Mode::Hash)
}

/// How many of `pieces`, or groups (at least two), hang below the left child: the largest power of two that leaves
/// at least one to the right.
fn left_subtrees(pieces: usize) -> usize {
    pieces.div_ceil(2).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn content(bytes: usize, seed: u64) -> Vec<u8> {
        let mut content = vec![0; bytes];
        blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut content);
        content
    }

    #[test]
    fn sizes_around_piece_borders_have_the_right_pieces() {
        let piece = u64::from(PIECE_BYTES);
        assert_eq!([0, 1, piece, piece + 1, BLOB_BYTES_MAX].map(piece_count), [1, 1, 1, 2, 491_520]);
        assert_eq!(piece_range(0, 0), Some((0, 0)));
        assert_eq!(piece_range(piece + 1, 1), Some((piece, 1)));
        assert_eq!(piece_range(piece, 1), None);
        assert_eq!(piece_range(BLOB_BYTES_MAX + 1, 0), None);
    }

    #[test]
    fn piece_hashes_merge_to_the_plain_digest() {
        for pieces in 0..=17_usize {
            for extra in [0, 1, 1023, 1024, 1025] {
                let content = content(pieces * PIECE_BYTES as usize + extra, 1);
                let hashes = PieceHashes::of(&content).unwrap();
                assert_eq!(hashes.blob(), Digest::of(&content));
                let again = PieceHashes::checked(hashes.blob(), hashes.bytes(), hashes.values().to_vec());
                assert_eq!(again.unwrap(), hashes);
            }
        }
    }

    #[test]
    fn oversized_blobs_are_refused_before_anything_is_allocated() {
        let too_large = BLOB_BYTES_MAX + 1;
        assert_eq!(PieceHashesBuilder::new(too_large).err(), Some(PieceHashesError::TooLarge(too_large)));
        let refused = PieceHashes::checked(Digest::of(b""), u64::MAX, Vec::new());
        assert_eq!(refused, Err(PieceHashesError::TooLarge(u64::MAX)));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn pieces_verify_alone_and_no_other_bytes_do(
            bytes in 1_usize..600_000, seed: u64, at: prop::sample::Index, bit in 0_u8..8,
        ) {
            let mut content = content(bytes, seed);
            let hashes = PieceHashes::of(&content).unwrap();
            prop_assert_eq!(hashes.blob(), Digest::of(&content));
            for (piece, data) in content.chunks(PIECE_BYTES as usize).enumerate() {
                let piece = u32::try_from(piece).unwrap();
                prop_assert!(hashes.verify(piece, data));
                prop_assert!(!hashes.verify(piece + 1, data), "a piece passes at one place only");
                prop_assert!(!hashes.verify(piece, &data[1..]));
            }
            let at = at.index(bytes);
            content[at] ^= 1 << bit;
            let piece = at / PIECE_BYTES as usize;
            let data = content.chunks(PIECE_BYTES as usize).nth(piece).unwrap();
            prop_assert!(!hashes.verify(u32::try_from(piece).unwrap(), data));
        }

        #[test]
        fn altered_piece_hashes_are_rejected(pieces in 2_usize..40, at: prop::sample::Index, bit in 0_u8..8) {
            let content = content(pieces * PIECE_BYTES as usize, 7);
            let hashes = PieceHashes::of(&content).unwrap();
            let mut values = hashes.values().to_vec();
            values[at.index(pieces)][0] ^= 1 << bit;
            let refused = PieceHashes::checked(hashes.blob(), hashes.bytes(), values.clone());
            prop_assert_eq!(refused, Err(PieceHashesError::WrongRoot(hashes.blob())));
            values.pop();
            let short = PieceHashes::checked(hashes.blob(), hashes.bytes(), values);
            prop_assert!(matches!(short, Err(PieceHashesError::WrongCount { .. })), "too few hashes passed");
        }
    }
}
