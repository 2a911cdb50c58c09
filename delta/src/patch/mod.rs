//! Patches between two files.
//!
//! [`diff`] and [`apply`] handle a single file. Tree deltas already have sizes and digests, so they use only the
//! [`Body`].
//!
//! A single-file patch, format 6; numbers as in `numbers.rs`:
//!
//! | bytes | what |
//! |---|---|
//! | 4 | `GSPT` |
//! | 1 | format: 6 |
//! | 16 | the beginning of the old file's BLAKE3 |
//! | number | size of the old file |
//! | 32 | BLAKE3 of the new file |
//! | number | size of the new file |
//! | rest | the body: `body.rs` |

mod body;
mod header;
mod inspect;
mod make;

use std::io::{self, Write};

use blake3::Hash;

use crate::access::{ReadAt, Scratch};
use crate::codec::SectionReader;
use crate::error::{ApplyError, Reason};
use crate::formats::streaming::Streamer;
use crate::hashing::HashingWriter;
use crate::limits::{BUFFER_BYTES, Limits};
use crate::options::Options;
use crate::progress::Progress;

pub(crate) use body::Body;
pub(crate) use inspect::{inspect, mapped_bytes};
pub(crate) use make::make;

use header::Header;

pub const PATCH_MAGIC: [u8; 4] = *b"GSPT";
/// The format that this crate writes and reads.
pub const PATCH_VERSION: u8 = 6;

/// Size and digest of the file that [`apply`] wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    pub bytes: u64,
    /// BLAKE3, verified against the patch header.
    pub digest: Hash,
}

/// Writes the patch from `old` to `new` and returns its size in bytes. Deterministic. Needs up to about ten times the
/// larger file in memory, and no more than for files of [`WINDOW_BYTES_MAX`](crate::WINDOW_BYTES_MAX).
pub fn diff(
    old: &dyn ReadAt,
    new: &dyn ReadAt,
    options: &Options,
    on_progress: &mut dyn FnMut(Progress),
    out: impl Write,
) -> io::Result<u64> {
    let header = Header {
        old_bytes: old.size(),
        old_digest_prefix: header::digest_prefix(&digest(old)?),
        new_bytes: new.size(),
        new_digest: digest(new)?,
    };
    let mut out = HashingWriter::new(out);
    out.write_all(&header.encode())?;
    if let Some(streamer) = Streamer::of(new, options.slow_bytes_max()) {
        let report = &mut |done| on_progress(Progress { done, total: new.size() });
        streamer.write(old, new, options.threads, report, &mut out)?;
    } else {
        out.write_all(&make(old, new, options, on_progress)?)?;
    }
    out.flush()?;
    Ok(out.bytes())
}

/// Applies an untrusted patch within [`APPLY_MEMORY_BYTES`](crate::APPLY_MEMORY_BYTES). The output is valid only on
/// success, so the caller must not expose it earlier.
pub fn apply(
    old: &dyn ReadAt,
    delta: &dyn ReadAt,
    new: impl Write,
    scratch: &dyn Scratch,
    limits: &Limits,
) -> Result<Applied, ApplyError> {
    check_limit("bytes of delta", delta.size(), limits.delta_bytes)?;
    let mut section = SectionReader::new(delta, 0..delta.size())?;
    let header = Header::read(&mut section)?;
    check_limit("bytes of new file", header.new_bytes, limits.new_bytes)?;
    if old.size() != header.old_bytes {
        return Err(wrong_old_file(old, &header).into());
    }
    let memory = limits.container_memory_bytes;
    let result = apply_and_verify(old, delta, section, &header, scratch, memory, new);
    match result {
        Ok(()) => Ok(Applied { bytes: header.new_bytes, digest: header.new_digest }),
        Err(reason @ Reason::Write(_)) => Err(reason.into()),
        // Hash the old file only after a failure, to keep the normal path fast.
        Err(reason) => {
            let here = digest(old).map_err(Reason::from_old)?;
            let is_other = header::digest_prefix(&here) != header.old_digest_prefix;
            Err(if is_other { wrong_old_file(old, &header) } else { reason }.into())
        }
    }
}

fn apply_and_verify(
    old: &dyn ReadAt,
    delta: &dyn ReadAt,
    mut section: SectionReader<'_>,
    header: &Header,
    scratch: &dyn Scratch,
    container_memory_bytes: u64,
    new: impl Write,
) -> Result<(), Reason> {
    let body = Body::read(&mut section, delta, header.old_bytes, header.new_bytes)?;
    if !section.is_at_end() {
        return Err(Reason::Malformed("bytes follow the end of the patch"));
    }
    let mut new = HashingWriter::new(new);
    body.apply(old, delta, scratch, container_memory_bytes, &mut new)?;
    if new.digest() != header.new_digest {
        return Err(Reason::Content { made: new.digest(), promised: header.new_digest });
    }
    new.flush().map_err(Reason::Write)
}

fn wrong_old_file(old: &dyn ReadAt, header: &Header) -> Reason {
    Reason::OtherOldFile { found_bytes: header.old_bytes, here_bytes: old.size() }
}

fn check_limit(what: &'static str, found: u64, limit: u64) -> Result<(), Reason> {
    if found > limit { Err(Reason::Limit { what, found, limit }) } else { Ok(()) }
}

fn digest(source: &dyn ReadAt) -> io::Result<Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut at = 0;
    while at < source.size() {
        let bytes = usize::try_from(source.size() - at).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES));
        let part = buffer.get_mut(..bytes).unwrap_or_default();
        source.read_exact_at(part, at)?;
        hasher.update(part);
        at += bytes as u64;
    }
    Ok(hasher.finalize())
}

#[cfg(test)]
mod tests;
