//! Deltas between files that contain compressed streams (containers).
//!
//! A small change inside a wheel, a deb or a compressed kernel changes all of its compressed bytes. So we open both
//! files: each stream is replaced, recursively, by its decompressed contents, and other bytes stay as they are. The
//! result is the *plain form*. The new file is recompressed bit for bit from its plain form.
//!
//! - [`open()`] finds the containers of two files when a delta is made. It scans for stream headers and parses no archive
//!   formats. A stream that is identical in both files stays closed, as there is nothing to gain.
//! - [`decompress()`] writes the old file's plain form when a delta is applied.
//! - [`RecompressingReader`] rebuilds the new file from its plain form.
//!
//! The last two use a [`ContainerLayout`] from the delta, which is untrusted. The caller checks its memory cost first
//! ([`ContainerLayout::memory_bytes`]) and verifies the output.

mod buffer;
mod compressor;
mod decompress;
mod deflate;
mod find;
mod format;
#[cfg(any(all(test, feature = "all-formats"), feature = "fuzzing"))]
pub(super) mod fuzzing;
mod headers;
mod infer;
mod layout;
mod method;
mod open;
mod recompress;
#[cfg(test)]
mod tests;

pub(super) use format::Containers;

use self::{
    decompress::decompress,
    layout::ContainerLayout,
    method::Method,
    open::{OpenLimits, open},
    recompress::RecompressingReader,
};

/// Maximum nesting: enough for a kernel module in a tar in a deb in an archive.
pub(crate) const DEPTH_MAX: usize = 4;
/// Maximum containers opened per file: enough for a 16 GiB squashfs.
pub(crate) const CONTAINERS_MAX: usize = 1 << 17;
/// Limit per file. The corrections stay in memory while it is rebuilt.
pub(crate) const CORRECTION_BYTES_MAX: usize = 16 << 20;
