//! The hooks of a [`Format`](super::Format). They are called per file, window or stream, never per field.

use std::io::{self, BufRead, Read, Write};

use crate::access::ReadAt;
use crate::codec::SectionReader;
use crate::error::Reason;
use crate::limits::BUFFER_BYTES;
use crate::windows::{BodyApplier, BodyWriter, Inspector};

/// Transforms both files before they are compared. Its body is a header of its own, then windows between the transformed files.
pub(crate) trait BodyCodec {
    /// Makes a body. None if the files are not of this format, or it gains nothing.
    fn make(
        &self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        body: BodyWriter<'_, '_>,
    ) -> io::Result<Option<Candidate>>;

    /// Reads the header, which is untrusted, and leaves `section` at the windows.
    fn read(
        &self,
        section: &mut SectionReader<'_>,
        delta: &dyn ReadAt,
        old_bytes: u64,
        new_bytes: u64,
    ) -> Result<Box<dyn BodyHeader>, Reason>;
}

/// Writes a body while it reads the files. No other method is tried for a file that it accepts.
pub(crate) trait StreamCodec {
    /// A file up to `slow_bytes_max` is refused if a [`BodyCodec`] does better.
    fn accepts(&self, file: &dyn ReadAt, slow_bytes_max: u64) -> bool;

    /// Whether the file is of this format, and ends too early.
    fn is_truncated(&self, file: &dyn ReadAt) -> bool;

    /// Estimates the body's size from samples.
    fn estimate(&self, old: &dyn ReadAt, new: &dyn ReadAt) -> io::Result<u64>;

    /// Writes the body after its tag, and reports the bytes of `new` that are done. `old` may be any file.
    fn write(
        &self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        threads: usize,
        on_progress: &mut dyn FnMut(u64),
        out: &mut dyn Write,
    ) -> io::Result<()>;

    /// Like [`BodyCodec::read`].
    fn read(
        &self,
        section: &mut SectionReader<'_>,
        delta: &dyn ReadAt,
        new_bytes: u64,
    ) -> Result<Box<dyn BodyHeader>, Reason>;
}

/// A body that a format has made.
pub(crate) enum Candidate {
    /// Use it without trying other formats or generic windows.
    Final(Vec<u8>),
    /// Use it only if it is smaller than generic windows.
    IfSmaller(Vec<u8>),
}

/// The parsed header of a format's body.
pub(crate) trait BodyHeader {
    /// How many bytes the windows after it must make.
    fn window_bytes(&self) -> u64;

    /// Bytes of transformed files that count against the work budget of a delta between trees.
    fn plain_bytes(&self) -> u64;

    /// Reports its streams and containers, if it has any.
    fn inspect(&self, _inspector: &mut Inspector) {}

    /// Writes the new file, of exactly the size given to [`BodyCodec::read`].
    fn apply(self: Box<Self>, applier: BodyApplier<'_>, new: &mut dyn Write) -> Result<(), Reason>;
}

/// An encoding that `containers` opens like a compressed stream, wherever it occurs.
pub(crate) trait EmbeddedCodec {
    /// Its name in an inspection.
    fn name(&self) -> &'static str;

    /// The byte that every stream starts with.
    fn first_byte(&self) -> u8;

    /// If a stream starts here, the parameter that the delta stores for [`decoder`](Self::decoder).
    fn detect(&self, bytes: &[u8]) -> Option<u8>;

    /// The most memory that decoding or encoding takes.
    fn memory_bytes(&self) -> u64;

    /// Decodes one stream, and reads nothing past its end.
    fn decoder<'a>(&self, packed: &'a mut dyn BufRead, parameter: u8) -> Box<dyn Read + 'a>;

    /// Starts to encode one stream.
    fn encoder(&self) -> Box<dyn EmbeddedEncoder>;
}

/// Restores a stream from its decoded bytes, which are untrusted.
pub(crate) trait EmbeddedEncoder {
    /// Takes the next decoded bytes.
    fn feed(&mut self, plain: &[u8]) -> Result<(), Reason>;

    /// Returns the whole stream.
    fn finish(self: Box<Self>) -> Result<Vec<u8>, Reason>;
}

/// Copies a reader to its end. Fails unless it yields exactly `bytes` bytes.
pub(super) fn copy_all_exact(mut from: impl Read, to: &mut dyn Write, bytes: u64) -> Result<(), Reason> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut left = bytes;
    loop {
        let read = from.read(&mut buffer).map_err(Reason::from_io)?;
        if read == 0 && left == 0 {
            return Ok(());
        }
        left = left
            .checked_sub(read as u64)
            .filter(|_| read > 0)
            .ok_or(Reason::Malformed("the restored file has the wrong size"))?;
        to.write_all(buffer.get(..read).unwrap_or_default()).map_err(Reason::Write)?;
    }
}
