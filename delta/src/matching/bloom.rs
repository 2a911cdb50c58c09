//! A Bloom filter of the short strings in a file.

use super::compare::word;

/// The length of the strings.
pub(super) const SHORT_BYTES: usize = 9;

/// Blocked: each string sets two bits of one word. Takes as much memory as the file.
pub(super) struct BloomFilter {
    words: Vec<u64>,
}

impl BloomFilter {
    pub(super) fn new(text: &[u8]) -> Self {
        let mut filter = Self { words: vec![0; text.len() / 8 + 1] };
        for short in text.windows(SHORT_BYTES) {
            let (word, bits) = filter.bit_position(short);
            filter.words[word] |= bits;
        }
        filter
    }

    /// Whether the string (of [`SHORT_BYTES`]) may be in the file.
    pub(super) fn contains(&self, short: &[u8]) -> bool {
        let (word, bits) = self.bit_position(short);
        self.words[word] & bits == bits
    }

    fn bit_position(&self, short: &[u8]) -> (usize, u64) {
        let hash = fingerprint(short);
        (bucket_index(hash, self.words.len()), 1 << (hash & 63) | 1 << (hash >> 6 & 63))
    }
}

/// Of a string of [`SHORT_BYTES`].
pub(super) fn fingerprint(short: &[u8]) -> u64 {
    hash(word(short) ^ u64::from(short[SHORT_BYTES - 1]).rotate_left(29))
}

/// Maps a hash to `0..buckets`.
pub(super) fn bucket_index(hash: u64, buckets: usize) -> usize {
    let bucket = (u128::from(hash) * buckets as u128) >> u64::BITS;
    usize::try_from(bucket).expect("BUG: bucket index out of range")
}

/// Spreads a number over all bits.
pub(super) const fn hash(number: u64) -> u64 {
    let number = (number ^ (number >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (number ^ (number >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}
