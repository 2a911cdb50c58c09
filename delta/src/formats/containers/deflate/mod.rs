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
mod corrections;
mod encode;
mod matcher;
mod parse;
#[cfg(test)]
mod tests;
mod token;
mod trees;

pub(crate) use corrections::Corrections;
pub(crate) use encode::Encoder;
pub(crate) use matcher::EncoderSettings;
pub(crate) use parse::ParseError;

use corrections::{CorrectionWriter, TOKENS_MAX};
use matcher::{Matcher, PlainWindow};
use parse::TokenSink;
use token::{BlockCoding, DeflateBlock, Token};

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
pub(crate) fn decompress(bytes: &[u8], plain: &mut Vec<u8>, limit: usize) -> Result<usize, ParseError> {
    parse::parse(bytes, plain, limit, &mut ())
}

/// Finds settings and corrections that reproduce a stream, trying the `previous` stream's settings first. `None` if the
/// corrections would exceed `corrections_max` bytes.
pub(crate) fn infer_settings(
    compressed: &[u8],
    corrections_max: usize,
    previous: Option<EncoderSettings>,
) -> Option<(EncoderSettings, Corrections)> {
    let mut parsed = ParsedStream::default();
    let mut plain = Vec::new();
    parse::parse(compressed, &mut plain, u32::MAX as usize / 2, &mut parsed).ok()?;
    if parsed.blocks.iter().any(|block| block.tokens > TOKENS_MAX) {
        return None;
    }
    let memory = parsed.memory_level().or(previous.map(|previous| previous.memory)).unwrap_or(8);
    let mut tried: Vec<(usize, EncoderSettings)> = Vec::new();
    let all = [false, true].into_iter().flat_map(|hash_four| LEVELS.map(|level| (level, hash_four)));
    for (level, hash_four) in
        previous.map(|previous| (previous.level, previous.hash_four)).into_iter().chain(all)
    {
        let settings = EncoderSettings { level, memory, hash_four };
        if tried.iter().any(|(_, other)| *other == settings) {
            continue;
        }
        let wrong = parsed.count_mispredictions(&plain, settings);
        if wrong == 0
            && let Some(corrections) = parsed.corrections(&plain, settings, corrections_max)
            && corrections.tokens.is_empty()
        {
            return Some((settings, corrections));
        }
        tried.push((wrong, settings));
    }
    // A stable sort, so ties keep their order.
    tried.sort_by_key(|(wrong, _)| *wrong);
    let least = tried.first()?.0;
    let best = tried.iter().take(ROUNDS_MAX).filter(|(wrong, _)| *wrong == least);
    best.filter_map(|(_, settings)| {
        Some((*settings, parsed.corrections(&plain, *settings, corrections_max)?))
    })
    .min_by_key(|(_, corrections)| corrections.bytes())
}

#[derive(Default)]
struct ParsedStream {
    tokens: Vec<Token>,
    blocks: Vec<DeflateBlock>,
}

impl TokenSink for ParsedStream {
    #[inline]
    fn token(&mut self, token: Token) {
        self.tokens.push(token);
    }

    fn block(&mut self, block: DeflateBlock) {
        self.blocks.push(block);
    }
}

impl ParsedStream {
    /// Infers zlib's memory level from the token count of a full block.
    fn memory_level(&self) -> Option<u8> {
        let full = |memory: u8| EncoderSettings { level: 0, memory, hash_four: false }.block_tokens();
        let max = self.blocks.iter().map(|block| block.tokens).max()?;
        (1..=9).find(|memory| full(*memory) == max)
    }

    /// Covers the first `SAMPLE_TOKENS` only.
    fn count_mispredictions(&self, plain: &[u8], settings: EncoderSettings) -> usize {
        let mut wrong = 0;
        let mut left = SAMPLE_TOKENS;
        self.walk(plain, settings, &mut |predicted, actual| {
            wrong += usize::from(predicted != actual);
            left -= 1;
            left > 0
        });
        wrong
    }

    /// Calls `each` with every predicted and actual token until it returns false.
    fn walk(&self, plain: &[u8], settings: EncoderSettings, each: &mut impl FnMut(Token, Token) -> bool) {
        let mut matcher = Matcher::new(settings);
        let text = PlainWindow { bytes: plain, start: 0 };
        let mut position = 0;
        let mut tokens = self.tokens.iter();
        for block in &self.blocks {
            if let BlockCoding::Stored(size) = block.coding {
                matcher.skip_stored(text, position, u32::from(size));
                position += u32::from(size);
            }
            for token in tokens.by_ref().take(block.tokens) {
                let predicted = matcher.predict(text, position);
                matcher.learn(text, position, *token, *token == predicted);
                position += token.length();
                if !each(predicted, *token) {
                    return;
                }
            }
        }
    }

    /// `None` if the corrections exceed `max` bytes.
    fn corrections(&self, plain: &[u8], settings: EncoderSettings, max: usize) -> Option<Corrections> {
        let mut writer = CorrectionWriter::default();
        self.walk(plain, settings, &mut |predicted, actual| {
            writer.token(predicted, actual);
            writer.bytes() <= max
        });
        let mut rest = &self.tokens[..];
        let mut position = 0;
        for block in &self.blocks {
            let (tokens, after) = rest.split_at(block.tokens);
            rest = after;
            position += match block.coding {
                BlockCoding::Stored(size) => usize::from(size),
                _ => tokens.iter().map(|token| token.length() as usize).sum(),
            };
            writer.block(block, tokens, settings.block_tokens(), position == plain.len());
        }
        Some(writer.finish()).filter(|corrections| corrections.bytes() <= max)
    }
}
