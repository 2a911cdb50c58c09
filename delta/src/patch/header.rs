//! The header of a single-file patch: sizes and digests of both files. It is short, so that a patch is never much
//! larger than the compressed file.

use blake3::Hash;

use super::{PATCH_MAGIC, PATCH_VERSION};
use crate::codec::SectionReader;
use crate::error::Reason;
use crate::numbers;

/// A prefix of the old digest is enough to diagnose a wrong old file. The output is checked against the full new
/// digest.
pub(super) const DIGEST_PREFIX_BYTES: usize = 16;
/// A header's size, for files below 32 GiB.
#[cfg(test)]
pub(super) const HEADER_BYTES_MAX: usize = 4 + 1 + DIGEST_PREFIX_BYTES + 5 + 32 + 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) old_bytes: u64,
    pub(super) old_digest_prefix: [u8; DIGEST_PREFIX_BYTES],
    pub(super) new_bytes: u64,
    pub(super) new_digest: Hash,
}

impl Header {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = PATCH_MAGIC.to_vec();
        out.push(PATCH_VERSION);
        out.extend_from_slice(&self.old_digest_prefix);
        numbers::put(&mut out, self.old_bytes);
        out.extend_from_slice(self.new_digest.as_bytes());
        numbers::put(&mut out, self.new_bytes);
        out
    }

    pub(super) fn read(delta: &mut SectionReader<'_>) -> Result<Self, Reason> {
        if delta.array()? != PATCH_MAGIC {
            return Err(Reason::NotADelta);
        }
        let version = delta.byte()?;
        if version != PATCH_VERSION {
            return Err(Reason::Version(u16::from(version)));
        }
        let old_digest_prefix = delta.array()?;
        let old_bytes = delta.number()?;
        let new_digest = Hash::from_bytes(delta.array()?);
        let new_bytes = delta.number()?;
        Ok(Self { old_bytes, old_digest_prefix, new_bytes, new_digest })
    }
}

pub(super) fn digest_prefix(digest: &Hash) -> [u8; DIGEST_PREFIX_BYTES] {
    let mut prefix = [0; DIGEST_PREFIX_BYTES];
    for (to, from) in prefix.iter_mut().zip(digest.as_bytes()) {
        *to = *from;
    }
    prefix
}
