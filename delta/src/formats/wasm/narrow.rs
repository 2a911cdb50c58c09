//! Converts a wide form back to the original module.

use std::io::{self, Read};

use super::buffered::{self, LookaheadReader};
use super::leb;
use super::module::{BODY_BYTES_MAX, ModuleParser};
use super::transcoder;
use super::wide_reader::{Listener, WideField, WideReader};

/// Approximate output per refill.
const BATCH_BYTES: usize = 64 << 10;

/// Streams the module, buffering one body at a time.
pub(crate) struct NarrowingReader<R> {
    module: ModuleParser,
    reader: WideReader<R, ModuleWriter>,
    /// Bytes of buffered output already returned.
    consumed: usize,
}

impl<R: Read> NarrowingReader<R> {
    /// Reads `wide` to its end.
    pub(crate) fn new(wide: R) -> Self {
        let writer = ModuleWriter { out: Vec::with_capacity(2 * BATCH_BYTES), body: None };
        let reader = WideReader::new(LookaheadReader::new(wide, 0, buffered::READ_BYTES), writer);
        Self { module: ModuleParser::new(), reader, consumed: 0 }
    }

    fn refill(&mut self) -> io::Result<()> {
        self.consumed = 0;
        self.reader.listener.out.clear();
        let is_full = |out: &ModuleWriter| out.out.len() >= BATCH_BYTES && out.body.is_none();
        while !self.module.is_at_end() && !is_full(&self.reader.listener) {
            let step = self.module.step(&mut self.reader);
            if let Some(error) = self.reader.source.take_failure() {
                return Err(error);
            }
            if step.is_none() || self.reader.listener.is_too_long() {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "malformed wide form of a module"));
            }
        }
        Ok(())
    }
}

impl<R: Read> Read for NarrowingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.reader.listener.out.len() {
            self.refill()?;
        }
        let read = self.reader.listener.out.get(self.consumed..).unwrap_or_default().read(buffer)?;
        self.consumed += read;
        Ok(read)
    }
}

struct ModuleWriter {
    out: Vec<u8>,
    /// The current body's start, after the space reserved for its size, and its size tag.
    body: Option<(usize, u8)>,
}

impl ModuleWriter {
    fn is_too_long(&self) -> bool {
        self.body.is_some_and(|(begin, _)| self.out.len() - begin > BODY_BYTES_MAX)
    }
}

impl Listener for ModuleWriter {
    #[inline]
    fn verbatim(&mut self, bytes: &[u8]) {
        if let [byte] = bytes {
            self.out.push(*byte);
        } else {
            self.out.extend_from_slice(bytes);
        }
    }

    #[inline]
    fn number(&mut self, value: i64, bytes: usize) {
        let (encoded, bytes) = leb::encode(value, bytes);
        self.out.extend_from_slice(encoded.get(..bytes).unwrap_or_default());
    }

    #[inline]
    fn field(&mut self, _: WideField) {}

    fn data(&mut self, _: u64, _: u32, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    fn begin_body(&mut self, size_tag: u8) {
        self.out.extend_from_slice(&[0; leb::BYTES_32_MAX]);
        self.body = Some((self.out.len(), size_tag));
    }

    fn end_body(&mut self) -> Option<()> {
        let (begin, size_tag) = self.body.take()?;
        let bytes = self.out.len() - begin;
        let value = u32::try_from(bytes).ok().filter(|_| bytes <= BODY_BYTES_MAX)?;
        let (encoded, size) = leb::encode(i64::from(value), transcoder::size_from_tag(value, size_tag)?);
        let size_at = begin - leb::BYTES_32_MAX;
        self.out.get_mut(size_at..size_at + size)?.copy_from_slice(encoded.get(..size)?);
        self.out.copy_within(begin.., size_at + size);
        self.out.truncate(size_at + size + bytes);
        Some(())
    }
}
