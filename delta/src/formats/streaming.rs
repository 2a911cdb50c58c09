//! Finds the format that streams a file's body, so that neither the file nor the body is held in memory.

use std::io::{self, Write};

use super::interface::StreamCodec;
use super::registry;
use crate::access::ReadAt;
use crate::limits::LOADED_BYTES_MAX;

/// The other methods take little time for a smaller file, and every version reads their deltas.
pub(crate) const STREAMED_BYTES_MIN: u64 = 1 << 20;

/// Whether [`diff_trees`](crate::diff_trees) streams this file, as it does with large or quantised weights. That takes
/// a few megabytes of memory for each thread, and time in proportion to the file's size.
pub fn is_streamed(file: &dyn ReadAt) -> bool {
    Streamer::of(file, LOADED_BYTES_MAX).is_some()
}

/// Whether this is a GGUF or safetensors file that is shorter than its header says.
pub fn is_truncated(file: &dyn ReadAt) -> bool {
    registry::stream_codecs().any(|(_, codec)| codec.is_truncated(file))
}

#[derive(Clone, Copy)]
pub(crate) struct Streamer {
    tag: u8,
    codec: &'static dyn StreamCodec,
}

impl Streamer {
    /// A file up to `slow_bytes_max` is left to a slower format, if that makes a smaller body.
    pub(crate) fn of(file: &dyn ReadAt, slow_bytes_max: u64) -> Option<Self> {
        if file.size() < STREAMED_BYTES_MIN {
            return None;
        }
        let (tag, codec) =
            registry::stream_codecs().find(|(_, codec)| codec.accepts(file, slow_bytes_max))?;
        Some(Self { tag, codec })
    }

    pub(crate) fn estimate(self, old: &dyn ReadAt, new: &dyn ReadAt) -> io::Result<u64> {
        self.codec.estimate(old, new)
    }

    pub(crate) fn write(
        self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        threads: usize,
        on_progress: &mut dyn FnMut(u64),
        out: &mut dyn Write,
    ) -> io::Result<()> {
        out.write_all(&[self.tag])?;
        self.codec.write(old, new, threads, on_progress, out)
    }
}
