//! Numbers of so many bits, one after another, the lowest bit first.

/// The widest number that is read or written at a time.
pub(super) const WIDTH_MAX: u32 = 32;
/// Everything that is aligned begins at a multiple of so many bits.
const WORD_BITS: usize = 32;

/// Reads numbers off bytes.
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

    /// The next number of at most [`WIDTH_MAX`] bits. None past the end.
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

    /// What is left where it is less than eight bytes.
    #[cold]
    fn last_bytes(&self, from: usize, width: u32) -> Option<u64> {
        let rest = self.bytes.get(from..).filter(|_| self.at + width as usize <= self.bytes.len() * 8)?;
        Some(rest.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    /// Passes on to the next word, if there are only zeros before it.
    pub(super) fn align(&mut self) -> Option<()> {
        let left = self.at.next_multiple_of(WORD_BITS) - self.at;
        (self.read(u32::try_from(left).ok()?)? == 0).then_some(())
    }

    /// So many bytes, from where a word begins.
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let from = self.at / 8;
        let taken = self.bytes.get(from..from.checked_add(count)?)?;
        self.at += count * 8;
        Some(taken)
    }
}

/// Appends numbers to bytes.
#[derive(Default)]
pub(super) struct BitWriter {
    bytes: Vec<u8>,
    /// What is not a word yet, and how many bits of it there are.
    rest: u64,
    rest_bits: u32,
}

impl BitWriter {
    /// Appends a number of at most [`WIDTH_MAX`] bits that has no more than those.
    #[inline]
    pub(super) fn write(&mut self, value: u64, width: u32) {
        self.rest |= value << self.rest_bits;
        self.rest_bits += width;
        if self.rest_bits >= 32 {
            self.bytes.extend_from_slice(&self.rest.to_le_bytes()[..4]);
            self.rest >>= 32;
            self.rest_bits -= 32;
        }
    }

    /// Fills the word up with zeros.
    pub(super) fn align(&mut self) {
        if self.rest_bits > 0 {
            self.write(0, 32 - self.rest_bits);
        }
    }

    /// Appends bytes where a word begins, changes them there, and fills up the last word.
    pub(super) fn extend(&mut self, bytes: &[u8], change: impl FnOnce(&mut [u8])) {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        change(&mut self.bytes[at..]);
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    /// Bytes written, where a word begins.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Replaces the word that begins at a byte.
    pub(super) fn replace(&mut self, at: usize, word: u32) {
        if let Some(place) = self.bytes.get_mut(at..).and_then(|rest| rest.first_chunk_mut()) {
            *place = word.to_le_bytes();
        }
    }

    /// What was written, up to the last whole word.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}
