//! Bit reader and writer for deflate streams, least significant bit first.

/// Reads bits from a slice. Yields zeros past the end; check with [`overrun`](Self::overrun).
pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    at: usize,
    buffer: u64,
    count: u32,
}

impl<'a> BitReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0, buffer: 0, count: 0 }
    }

    /// Buffers at least 48 bits.
    #[inline]
    pub(super) fn refill(&mut self) {
        if let Some(eight) = self.bytes.get(self.at..self.at + 8).and_then(|part| part.try_into().ok()) {
            self.buffer |= u64::from_le_bytes(eight) << self.count;
            let taken = (63 - self.count) >> 3;
            self.at += taken as usize;
            self.count += taken * 8;
        } else {
            self.refill_slowly();
        }
    }

    fn refill_slowly(&mut self) {
        while self.count <= 55 {
            let byte = self.bytes.get(self.at).copied().unwrap_or(0);
            self.buffer |= u64::from(byte) << self.count;
            self.at += 1;
            self.count += 8;
        }
    }

    /// The buffered bits, the next one lowest.
    #[inline]
    pub(super) fn peek(&self) -> u64 {
        self.buffer
    }

    /// The bits must already be buffered.
    #[inline]
    pub(super) fn skip(&mut self, bits: u32) {
        self.buffer >>= bits;
        self.count -= bits;
    }

    /// Takes up to 16 bits.
    #[inline]
    pub(super) fn take(&mut self, bits: u32) -> u32 {
        if self.count < bits {
            self.refill();
        }
        let value = (self.buffer & ((1 << bits) - 1)) as u32;
        self.skip(bits);
        value
    }

    /// Whether reading has gone past the end.
    pub(super) fn overrun(&self) -> bool {
        self.at.saturating_sub(self.count as usize / 8) > self.bytes.len()
    }

    /// Skips to the next byte boundary. `None` if the padding is not zero.
    pub(super) fn align(&mut self) -> Option<()> {
        let rest = self.count % 8;
        (self.take(rest) == 0).then_some(())
    }

    /// The reader must be at a byte boundary.
    pub(super) fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let start = self.position();
        let part = self.bytes.get(start..start.checked_add(count)?)?;
        self.at = start + count;
        self.buffer = 0;
        self.count = 0;
        Some(part)
    }

    /// Bytes consumed, including a partly read one.
    pub(super) fn position(&self) -> usize {
        self.at - self.count as usize / 8
    }
}

/// Collects bits and appends complete bytes to a buffer.
#[derive(Default)]
pub(super) struct BitWriter {
    buffer: u64,
    count: u32,
}

impl BitWriter {
    /// Writes up to 32 bits.
    #[inline]
    pub(super) fn put(&mut self, value: u32, bits: u32, out: &mut Vec<u8>) {
        self.buffer |= u64::from(value) << self.count;
        self.count += bits;
        if self.count >= 32 {
            out.extend_from_slice(&(self.buffer as u32).to_le_bytes());
            self.buffer >>= 32;
            self.count -= 32;
        }
    }

    /// Fills the last byte with zeros.
    pub(super) fn align(&mut self, out: &mut Vec<u8>) {
        while self.count > 0 {
            out.push(self.buffer as u8);
            self.buffer >>= 8;
            self.count = self.count.saturating_sub(8);
        }
        self.buffer = 0;
    }
}
