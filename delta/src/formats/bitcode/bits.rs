//! Bit-level reader and writer, least significant bit first.

/// Maximum bits per read or write.
pub(super) const WIDTH_MAX: u32 = 32;
/// Alignment unit of the bitstream.
const WORD_BITS: usize = 32;

pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    /// Bits read.
    at: usize,
}

impl<'a> BitReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Whole bytes read.
    pub(super) fn bytes_read(&self) -> usize {
        self.at / 8
    }

    /// Reads at most [`WIDTH_MAX`] bits. None past the end.
    #[inline]
    pub(super) fn read(&mut self, width: u32) -> Option<u64> {
        let from = self.at / 8;
        let eight = match self.bytes.get(from..).and_then(|rest| rest.first_chunk::<8>()) {
            Some(eight) => u64::from_le_bytes(*eight),
            None => self.last_bytes(from, width)?,
        };
        let value = eight >> (self.at % 8) & ((1 << width) - 1);
        self.at += width as usize;
        Some(value)
    }

    /// Slow path for when fewer than eight bytes remain.
    #[cold]
    fn last_bytes(&self, from: usize, width: u32) -> Option<u64> {
        let rest = self.bytes.get(from..).filter(|_| self.at + width as usize <= self.bytes.len() * 8)?;
        Some(rest.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    /// Skips to the next word boundary. None if the padding is not zero.
    pub(super) fn align(&mut self) -> Option<()> {
        let left = self.at.next_multiple_of(WORD_BITS) - self.at;
        (self.read(u32::try_from(left).ok()?)? == 0).then_some(())
    }

    /// Reads `count` bytes. The reader must be word-aligned.
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let from = self.at / 8;
        let taken = self.bytes.get(from..from.checked_add(count)?)?;
        self.at += count * 8;
        Some(taken)
    }
}

#[derive(Default)]
pub(super) struct BitWriter {
    bytes: Vec<u8>,
    /// Bits that do not fill a word yet.
    pending: u64,
    pending_bits: u32,
}

impl BitWriter {
    /// `value` must fit in `width` bits, which is at most [`WIDTH_MAX`].
    #[inline]
    pub(super) fn write(&mut self, value: u64, width: u32) {
        self.pending |= value << self.pending_bits;
        self.pending_bits += width;
        if self.pending_bits >= 32 {
            self.bytes.extend_from_slice(&self.pending.to_le_bytes()[..4]);
            self.pending >>= 32;
            self.pending_bits -= 32;
        }
    }

    /// Pads to a word boundary with zeros.
    pub(super) fn align(&mut self) {
        if self.pending_bits > 0 {
            self.write(0, 32 - self.pending_bits);
        }
    }

    /// Appends bytes, transforms them in place and pads the last word. The writer must be word-aligned.
    pub(super) fn extend(&mut self, bytes: &[u8], transform: impl FnOnce(&mut [u8])) {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        transform(&mut self.bytes[at..]);
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    /// Bytes written, not counting pending bits.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Overwrites the word at byte offset `at`.
    pub(super) fn replace(&mut self, at: usize, word: u32) {
        if let Some(target) = self.bytes.get_mut(at..).and_then(|rest| rest.first_chunk_mut()) {
            *target = word.to_le_bytes();
        }
    }

    /// Discards pending bits.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}
