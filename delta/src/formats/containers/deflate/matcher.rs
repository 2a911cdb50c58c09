//! Predicts the next token of a deflate stream by imitating zlib's match finder.
//!
//! The matcher learns the actual token after each prediction, so an encoder that occasionally differs from zlib costs
//! only those tokens.

use super::token::Token;

const LENGTH_MAX: usize = 258;
/// zlib's maximum match distance.
const DISTANCE_MAX: u32 = 32768 - 262;
/// zlib discards three-byte matches from further back.
const SHORT_DISTANCE_MAX: u32 = 4096;
const RING: usize = 32768;
/// History needed before a token.
pub(super) const HISTORY_BYTES: usize = 32768;
pub(super) const LOOKAHEAD_BYTES: usize = LENGTH_MAX + 6;

/// zlib's search parameters for one level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SearchConfig {
    /// After a match this long, the search for a longer one is cut short.
    good: u32,
    /// A match this long is taken at once. Without lazy matching, the inside of a longer one is not hashed.
    lazy: u32,
    /// A match this long ends the search.
    nice: usize,
    /// Maximum hash chain entries to try.
    chain: u32,
    /// Whether to try the next position before accepting a match.
    is_lazy: bool,
}

const fn search_config(good: u32, lazy: u32, nice: usize, chain: u32, is_lazy: bool) -> SearchConfig {
    SearchConfig { good, lazy, nice, chain, is_lazy }
}

/// Indexed by zlib level. Level 0 does not search.
const SEARCH_CONFIGS: [SearchConfig; 10] = [
    search_config(0, 0, 0, 0, false),
    search_config(4, 4, 8, 4, false),
    search_config(4, 5, 16, 8, false),
    search_config(4, 6, 32, 32, false),
    search_config(4, 4, 16, 16, true),
    search_config(8, 16, 32, 32, true),
    search_config(8, 16, 128, 128, true),
    search_config(8, 32, 128, 256, true),
    search_config(32, 128, 258, 1024, true),
    search_config(32, 258, 258, 4096, true),
];

/// The inferred settings of the encoder that wrote a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EncoderSettings {
    /// zlib's level, 0 to 9.
    pub(crate) level: u8,
    /// zlib's memory level, 1 to 9. Sets the block and hash table sizes.
    pub(crate) memory: u8,
    /// Chromium's zlib, also used by Node, hashes four bytes instead of three.
    pub(crate) hash_four: bool,
}

impl EncoderSettings {
    /// Validates untrusted values.
    pub(crate) fn checked(level: u8, memory: u8, hash_four: bool) -> Option<Self> {
        (level <= 9 && (1..=9).contains(&memory)).then_some(Self { level, memory, hash_four })
    }

    /// How many tokens fill a block.
    pub(super) fn block_tokens(self) -> usize {
        (1 << (self.memory + 6)) - 1
    }

    fn hash_bits(self) -> u32 {
        let bits = u32::from(self.memory) + 7;
        if self.hash_four { bits.max(15) } else { bits }
    }
}

/// Positions count from the start of the plain stream.
pub(super) struct Matcher {
    config: SearchConfig,
    hash_four: bool,
    shift: u32,
    mask: u32,
    /// The latest position for each hash; 0 means none, as in zlib.
    heads: Vec<u32>,
    /// Hash chains: for each of the last 32,768 positions, the previous one with the same hash.
    earlier: Vec<u32>,
    /// Positions before this have been inserted or skipped.
    inserted: u32,
    /// The match (length, distance) that lazy matching found for the next position.
    pending: Option<(usize, u32)>,
}

/// A slice of the plain stream and its start position.
#[derive(Clone, Copy)]
pub(super) struct PlainWindow<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) start: u32,
}

impl<'a> PlainWindow<'a> {
    #[inline]
    fn from(&self, position: u32) -> &'a [u8] {
        &self.bytes[(position - self.start) as usize..]
    }
}

impl Matcher {
    pub(super) fn new(settings: EncoderSettings) -> Self {
        let bits = settings.hash_bits();
        let config = SEARCH_CONFIGS[usize::from(settings.level.min(9))];
        let (heads, ring) = if config.chain == 0 { (0, 0) } else { (1 << bits, RING) };
        Self {
            config,
            hash_four: settings.hash_four,
            shift: bits.div_ceil(3),
            mask: (1 << bits) - 1,
            heads: vec![0; heads],
            earlier: vec![0; ring],
            inserted: 0,
            pending: None,
        }
    }

    /// At least one byte must remain at `position`.
    #[inline]
    pub(super) fn predict(&mut self, text: PlainWindow<'_>, position: u32) -> Token {
        let rest = text.from(position);
        let literal = Token::literal(rest[0]);
        if self.config.chain == 0 {
            return literal;
        }
        let found = match self.pending.take() {
            Some(found) => Some(found),
            None => self.search(text, position, 2, self.config.chain),
        };
        let Some((length, distance)) = found else { return literal };
        if self.config.is_lazy && (length as u32) < self.config.lazy && rest.len() > length {
            let shorter = length as u32 >= self.config.good;
            let chain = if shorter { self.config.chain >> 2 } else { self.config.chain };
            self.pending = self.search(text, position + 1, length, chain);
            if self.pending.is_some() {
                return literal;
            }
        }
        Token::copy(length as u32, distance)
    }

    /// Updates the hash chains with the actual token at `position`.
    #[inline]
    pub(super) fn learn(&mut self, text: PlainWindow<'_>, position: u32, token: Token, was_predicted: bool) {
        if !was_predicted {
            self.pending = None;
        }
        if self.config.chain == 0 {
            return;
        }
        let after = position + token.length();
        if self.config.is_lazy || token.length() <= self.config.lazy {
            self.insert_until(text, after);
        } else {
            self.insert_until(text, position + 1);
            self.inserted = after;
        }
    }

    pub(super) fn skip_stored(&mut self, text: PlainWindow<'_>, position: u32, count: u32) {
        self.pending = None;
        if self.config.chain != 0 {
            self.insert_until(text, position + count);
        }
    }

    /// Inserts all outstanding positions before `end` into the hash chains.
    #[inline]
    fn insert_until(&mut self, text: PlainWindow<'_>, end: u32) {
        while self.inserted < end {
            let Some(hash) = self.hash(text.from(self.inserted)) else { break };
            self.earlier[self.inserted as usize % RING] = self.heads[hash];
            self.heads[hash] = self.inserted;
            self.inserted += 1;
        }
    }

    #[inline]
    fn hash(&self, bytes: &[u8]) -> Option<usize> {
        let hash = if self.hash_four {
            let four = u32::from_le_bytes(*bytes.first_chunk()?);
            four.wrapping_add(1).wrapping_mul(66521) >> 16
        } else {
            let [first, second, third] = bytes.first_chunk()?.map(u32::from);
            (first << self.shift ^ second) << self.shift ^ third
        };
        Some((hash & self.mask) as usize)
    }

    /// Finds the nearest of the longest matches at `position`, if it is longer than `length`.
    #[inline]
    fn search(
        &mut self,
        text: PlainWindow<'_>,
        position: u32,
        length: usize,
        chain: u32,
    ) -> Option<(usize, u32)> {
        self.insert_until(text, position + 1);
        let rest = text.from(position);
        let rest = &rest[..rest.len().min(LENGTH_MAX)];
        if self.inserted <= position || rest.len() < 3 || rest.len() <= length {
            return None;
        }
        let nice = self.config.nice.min(rest.len());
        let furthest = position.saturating_sub(DISTANCE_MAX);
        let mut at = self.earlier[position as usize % RING];
        if at == 0 || position - at > DISTANCE_MAX {
            return None;
        }
        let mut best = (length, 0);
        let mut end = end_bytes(rest, length);
        for _ in 0..chain {
            let other = text.from(at);
            if end_bytes(other, best.0) == end && other[0] == rest[0] {
                let same = common_prefix_length(rest, other);
                if same > best.0 {
                    best = (same, position - at);
                    if same >= nice {
                        break;
                    }
                    end = end_bytes(rest, same);
                }
            }
            let before = self.earlier[at as usize % RING];
            if before <= furthest || before >= at {
                break;
            }
            at = before;
        }
        let far = best.0 == 3 && best.1 > SHORT_DISTANCE_MAX && self.config.is_lazy;
        (best.1 > 0 && !far).then_some(best)
    }
}

/// The two bytes to compare first when looking for a match longer than `length`.
#[inline]
fn end_bytes(bytes: &[u8], length: usize) -> [u8; 2] {
    [bytes[length - 1], bytes[length]]
}

/// `other` must be at least as long as `bytes`.
#[inline]
fn common_prefix_length(bytes: &[u8], other: &[u8]) -> usize {
    let mut same = 0;
    while let (Some(left), Some(right)) = (bytes[same..].first_chunk::<8>(), other[same..].first_chunk::<8>())
    {
        let differs = u64::from_le_bytes(*left) ^ u64::from_le_bytes(*right);
        if differs != 0 {
            return same + differs.trailing_zeros() as usize / 8;
        }
        same += 8;
    }
    same + bytes[same..].iter().zip(&other[same..]).take_while(|(left, right)| left == right).count()
}
