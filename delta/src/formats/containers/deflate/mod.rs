//! Splits a deflate stream into its plain bytes and a few corrections, and reproduces it bit for bit from them.
//!
//! Nearly all encoders choose matches, block boundaries and codes much as zlib does at some level. We predict those
//! choices ([`matcher`], [`trees`]) and record only the mispredictions ([`corrections`]). zlib's own streams need none.
//!
//! The existing library for this can panic or use unbounded memory on hostile input. It also needs larger corrections
//! and more memory.

#![expect(
    clippy::cast_possible_truncation,
    reason = "the format bounds every number here far below its type, and the loops are hot"
)]

mod bits;
mod encode;
mod matcher;
mod notes;
mod parse;
#[cfg(test)]
mod tests;
mod token;
mod trees;

pub(crate) use encode::Encoder;
pub(crate) use matcher::Habits;
pub(crate) use notes::Notes;
pub(crate) use parse::Refused;

use matcher::{Matcher, Text};
use notes::{NotesWriter, TOKENS_MAX};
use parse::Sink;
use token::{Block, Coding, Token};

/// Memory for re-encoding: the window, hash tables, and one block's tokens and corrections.
pub(crate) const ENCODER_BYTES: u64 = 8 << 20;

/// Tokens sampled to identify the encoder.
const SAMPLE_TOKENS: usize = 30_000;
/// Levels to try, most common first.
const LEVELS: [u8; 10] = [6, 9, 1, 8, 5, 7, 4, 3, 2, 0];
/// Maximum candidates tried on the full stream when they tie on the sample.
const ROUNDS_MAX: usize = 3;

/// Decompresses the stream at the start of `bytes` into `plain`, which may grow to `limit`. Returns the compressed
/// size.
pub(crate) fn unpack(bytes: &[u8], plain: &mut Vec<u8>, limit: usize) -> Result<usize, Refused> {
    parse::parse(bytes, plain, limit, &mut ())
}

/// Finds settings and corrections that reproduce a stream, trying the `previous` stream's settings first. `None` if the
/// corrections would exceed `corrections_max` bytes.
pub(crate) fn study(packed: &[u8], notes_max: usize, like: Option<Habits>) -> Option<(Habits, Notes)> {
    let mut parts = Parts::default();
    let mut plain = Vec::new();
    parse::parse(packed, &mut plain, u32::MAX as usize / 2, &mut parts).ok()?;
    if parts.blocks.iter().any(|block| block.tokens > TOKENS_MAX) {
        return None;
    }
    let memory = parts.memory_level().or(like.map(|like| like.memory)).unwrap_or(8);
    let mut tried: Vec<(usize, Habits)> = Vec::new();
    let all = [false, true].into_iter().flat_map(|by_four| LEVELS.map(|level| (level, by_four)));
    for (level, by_four) in like.map(|like| (like.level, like.by_four)).into_iter().chain(all) {
        let habits = Habits { level, memory, by_four };
        if tried.iter().any(|(_, other)| *other == habits) {
            continue;
        }
        let wrong = parts.count_wrong(&plain, habits);
        if wrong == 0
            && let Some(notes) = parts.notes(&plain, habits, notes_max)
            && notes.tokens.is_empty()
        {
            return Some((habits, notes));
        }
        tried.push((wrong, habits));
    }
    // A stable sort, so ties keep their order.
    tried.sort_by_key(|(wrong, _)| *wrong);
    let least = tried.first()?.0;
    let best = tried.iter().take(ROUNDS_MAX).filter(|(wrong, _)| *wrong == least);
    best.filter_map(|(_, habits)| Some((*habits, parts.notes(&plain, *habits, notes_max)?)))
        .min_by_key(|(_, notes)| notes.bytes())
}

#[derive(Default)]
struct Parts {
    tokens: Vec<Token>,
    blocks: Vec<Block>,
}

impl Sink for Parts {
    #[inline]
    fn token(&mut self, token: Token) {
        self.tokens.push(token);
    }

    fn block(&mut self, block: Block) {
        self.blocks.push(block);
    }
}

impl Parts {
    /// Infers zlib's memory level from the token count of a full block.
    fn memory_level(&self) -> Option<u8> {
        let full = |memory: u8| Habits { level: 0, memory, by_four: false }.block_tokens();
        let most = self.blocks.iter().map(|block| block.tokens).max()?;
        (1..=9).find(|memory| full(*memory) == most)
    }

    /// Covers the first `SAMPLE_TOKENS` only.
    fn count_wrong(&self, plain: &[u8], habits: Habits) -> usize {
        let mut wrong = 0;
        let mut left = SAMPLE_TOKENS;
        self.walk(plain, habits, &mut |foretold, real| {
            wrong += usize::from(foretold != real);
            left -= 1;
            left > 0
        });
        wrong
    }

    /// Calls `each` with every predicted and actual token until it returns false.
    fn walk(&self, plain: &[u8], habits: Habits, each: &mut impl FnMut(Token, Token) -> bool) {
        let mut matcher = Matcher::new(habits);
        let text = Text { bytes: plain, start: 0 };
        let mut place = 0;
        let mut tokens = self.tokens.iter();
        for block in &self.blocks {
            if let Coding::Stored(size) = block.coding {
                matcher.pass(text, place, u32::from(size));
                place += u32::from(size);
            }
            for token in tokens.by_ref().take(block.tokens) {
                let foretold = matcher.foretell(text, place);
                matcher.learn(text, place, *token, *token == foretold);
                place += token.length();
                if !each(foretold, *token) {
                    return;
                }
            }
        }
    }

    /// `None` if the corrections exceed `max` bytes.
    fn notes(&self, plain: &[u8], habits: Habits, most: usize) -> Option<Notes> {
        let mut writer = NotesWriter::default();
        self.walk(plain, habits, &mut |foretold, real| {
            writer.token(foretold, real);
            writer.bytes() <= most
        });
        let mut rest = &self.tokens[..];
        let mut place = 0;
        for block in &self.blocks {
            let (tokens, after) = rest.split_at(block.tokens);
            rest = after;
            place += match block.coding {
                Coding::Stored(size) => usize::from(size),
                _ => tokens.iter().map(|token| token.length() as usize).sum(),
            };
            writer.block(block, tokens, habits.block_tokens(), place == plain.len());
        }
        Some(writer.finish()).filter(|notes| notes.bytes() <= most)
    }
}
