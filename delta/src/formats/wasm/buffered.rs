//! A buffered reader for the parser. Reads return `None` when the bytes run out; I/O errors are stored for later.

use std::io::{self, Read};

/// Bytes buffered after [`LookaheadReader::refill`], unless the source ends. Enough for any list item, or any
/// instruction without a list.
pub(super) const LOOKAHEAD_BYTES: usize = 64;
/// The read size for long sources.
pub(super) const READ_BYTES: usize = 64 << 10;

pub(super) struct LookaheadReader<R> {
    source: R,
    bytes: Vec<u8>,
    read_size: usize,
    /// Index of the next byte.
    at: usize,
    /// End of the available bytes: the fence, or else `filled`.
    end: usize,
    /// End of the buffered bytes.
    filled: usize,
    /// Source position of the start of the buffer.
    dropped: u64,
    /// While set, the buffer is neither refilled nor moved.
    fenced: bool,
    ended: bool,
    failure: Option<io::Error>,
}

impl<R: Read> LookaheadReader<R> {
    /// `position` is that of the source's first byte.
    pub(super) fn new(source: R, position: u64, read_size: usize) -> Self {
        Self {
            source,
            bytes: Vec::new(),
            read_size,
            at: 0,
            end: 0,
            filled: 0,
            dropped: position,
            fenced: false,
            ended: false,
            failure: None,
        }
    }

    /// Switches to another source, reusing the buffer.
    pub(super) fn restart(&mut self, source: R, position: u64) {
        let bytes = std::mem::take(&mut self.bytes);
        *self = Self { bytes, ..Self::new(source, position, self.read_size) };
    }

    /// Source position of the next byte.
    pub(super) fn position(&self) -> u64 {
        self.dropped + self.at as u64
    }

    /// The I/O error that ended reading, if any.
    pub(super) fn take_failure(&mut self) -> Option<io::Error> {
        self.failure.take()
    }

    /// Tops the buffer up to at least `LOOKAHEAD_BYTES`.
    #[inline]
    pub(super) fn refill(&mut self) {
        if self.filled - self.at < LOOKAHEAD_BYTES && !self.ended && !self.fenced {
            self.fill(LOOKAHEAD_BYTES);
        }
    }

    /// Whether `bytes` are available, after refilling if necessary.
    pub(super) fn has(&mut self, bytes: usize) -> bool {
        if self.filled - self.at < bytes && !self.ended && !self.fenced {
            self.fill(bytes);
        }
        self.end - self.at >= bytes
    }

    #[cold]
    fn fill(&mut self, bytes: usize) {
        self.bytes.copy_within(self.at..self.filled, 0);
        self.dropped += self.at as u64;
        self.filled -= self.at;
        self.at = 0;
        let size = bytes.max(self.read_size);
        if self.bytes.len() < size {
            self.bytes.resize(size, 0);
        }
        while self.filled < bytes && !self.ended {
            match self.source.read(self.bytes.get_mut(self.filled..).unwrap_or_default()) {
                Ok(0) => self.ended = true,
                Ok(read) => self.filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    self.failure = Some(error);
                    self.ended = true;
                }
            }
        }
        self.end = self.filled;
    }

    /// Restricts reading to the next `bytes`, which must be buffered.
    pub(super) fn fence(&mut self, bytes: usize) {
        self.end = self.filled.min(self.at + bytes);
        self.fenced = true;
    }

    /// Returns false if unread bytes remained before the fence.
    pub(super) fn lift_fence(&mut self) -> bool {
        let reached = self.at == self.end;
        self.end = self.filled;
        self.fenced = false;
        reached
    }

    /// Cannot go back past the last refill.
    pub(super) fn rewind(&mut self, bytes: usize) {
        self.at = self.at.saturating_sub(bytes);
    }

    /// The bytes available without a refill.
    #[inline]
    pub(super) fn rest(&self) -> &[u8] {
        self.bytes.get(self.at..self.end).unwrap_or_default()
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Option<u8> {
        let byte = *self.rest().first()?;
        self.at += 1;
        Some(byte)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let found = *self.rest().first_chunk::<N>()?;
        self.at += N;
        Some(found)
    }

    /// Consumes up to `bytes` buffered bytes. `None` at the end.
    pub(super) fn read_up_to(&mut self, bytes: usize) -> Option<&[u8]> {
        self.refill();
        let taken = bytes.min(self.end - self.at);
        let at = self.at;
        self.at += taken;
        (taken > 0).then(|| self.bytes.get(at..at + taken).unwrap_or_default())
    }

    /// Consumes bytes from [`Self::rest`].
    #[inline]
    pub(super) fn skip(&mut self, bytes: usize) {
        self.at = self.end.min(self.at + bytes);
    }
}
