//! Encodes the corrections needed where a deflate stream differs from the prediction.
//!
//! There are two streams of LEB128 numbers. Each token correction is:
//!
//! | number | meaning |
//! |---|---|
//! | run | correctly predicted tokens before this one |
//! | kind | 0 for a literal, otherwise the match length minus 2 |
//! | distance | matches only; 0 if as predicted |
//!
//! Each block correction is:
//!
//! | number | meaning |
//! |---|---|
//! | run | correctly predicted blocks before this one |
//! | flags | bits 0-1: 0 stored, 1 fixed codes, 2 dynamic codes; bit 2: final block; bits 3-6: see below |
//! | size | if stored: byte count |
//! | tokens | if bit 3: token count |
//! | literals, distances, changes, then (gap, length) each | if bit 4: counts of code lengths, and those that differ |
//! | runs, then (symbol, extra) each | if bit 5: run-length coding of the code lengths |
//! | symbols, then each length | if bit 6: code lengths of the run symbols |
//!
//! Everything after the last correction is as predicted.

use super::token::{BlockCoding, Codes, DeflateBlock, Token};
use super::trees::{self, SymbolCounts, run_bits};
use crate::error::Reason;
use crate::numbers;

/// Maximum tokens per block. A block stays in memory until its codes can be written.
pub(super) const TOKENS_MAX: usize = 1 << 20;

/// The encoded corrections for one stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Corrections {
    pub(crate) tokens: Vec<u8>,
    pub(crate) blocks: Vec<u8>,
}

impl Corrections {
    pub(crate) fn bytes(&self) -> usize {
        self.tokens.len() + self.blocks.len()
    }
}

#[derive(Default)]
pub(super) struct CorrectionWriter {
    corrections: Corrections,
    token_run: u64,
    block_run: u64,
}

impl CorrectionWriter {
    #[inline]
    pub(super) fn token(&mut self, predicted: Token, actual: Token) {
        if predicted == actual {
            self.token_run += 1;
            return;
        }
        let out = &mut self.corrections.tokens;
        numbers::put(out, std::mem::take(&mut self.token_run));
        let Some(distance) = actual.distance() else {
            out.push(0);
            return;
        };
        numbers::put(out, u64::from(actual.length() - 2));
        let same = predicted.distance() == Some(distance);
        numbers::put(out, if same { 0 } else { u64::from(distance) });
    }

    /// Records a block. `ends` is true if no plain bytes follow it.
    pub(super) fn block(&mut self, block: &DeflateBlock, tokens: &[Token], block_tokens: usize, ends: bool) {
        let counts = SymbolCounts::of(tokens);
        let predicted_count = tokens.len() == block_tokens || tokens.len() < block_tokens && ends;
        let predicted_codes = || match &block.coding {
            BlockCoding::Stored(_) => false,
            BlockCoding::Fixed => trees::choose_codes(&counts).is_none(),
            BlockCoding::Dynamic(codes) => trees::choose_codes(&counts).as_ref() == Some(codes),
        };
        if block.last == ends && predicted_count && predicted_codes() {
            self.block_run += 1;
            return;
        }
        let out = &mut self.corrections.blocks;
        numbers::put(out, std::mem::take(&mut self.block_run));
        put_block(out, block, &counts, (!predicted_count).then_some(tokens.len()));
    }

    pub(super) fn finish(self) -> Corrections {
        self.corrections
    }

    pub(super) fn bytes(&self) -> usize {
        self.corrections.bytes()
    }
}

fn put_block(out: &mut Vec<u8>, block: &DeflateBlock, counts: &SymbolCounts, count: Option<usize>) {
    let last = u8::from(block.last) << 2;
    let codes = match &block.coding {
        BlockCoding::Stored(size) => {
            out.push(last);
            numbers::put(out, u64::from(*size));
            return;
        }
        BlockCoding::Fixed => None,
        BlockCoding::Dynamic(codes) => Some(codes),
    };
    let count_flag = u8::from(count.is_some()) << 3;
    let Some(codes) = codes else {
        out.push(1 | last | count_flag);
        count.iter().for_each(|count| numbers::put(out, *count as u64));
        return;
    };
    let (literals, distances) = counts.code_lengths();
    let lengths_differ = literals != codes.literals || distances != codes.distances;
    let like_zlib = trees::codes_from_lengths(codes.literals.clone(), codes.distances.clone());
    let runs_differ = like_zlib.runs != codes.runs;
    let symbols_differ = trees::run_symbol_lengths(&codes.runs) != codes.symbols;
    out.push(
        2 | last
            | count_flag
            | u8::from(lengths_differ) << 4
            | u8::from(runs_differ) << 5
            | u8::from(symbols_differ) << 6,
    );
    count.iter().for_each(|count| numbers::put(out, *count as u64));
    if lengths_differ {
        put_changes(out, codes, literals, distances);
    }
    if runs_differ {
        numbers::put(out, codes.runs.len() as u64);
        codes.runs.iter().for_each(|(symbol, extra)| out.extend([*symbol, *extra]));
    }
    if symbols_differ {
        out.push(codes.symbols.len() as u8);
        out.extend_from_slice(&codes.symbols);
    }
}

fn put_changes(out: &mut Vec<u8>, codes: &Codes, mut literals: Vec<u8>, mut distances: Vec<u8>) {
    literals.resize(codes.literals.len(), 0);
    distances.resize(codes.distances.len(), 0);
    let predicted = literals.iter().chain(&distances);
    let actual = codes.literals.iter().chain(&codes.distances);
    let changes: Vec<(usize, u8)> = predicted
        .zip(actual)
        .enumerate()
        .filter(|(_, (predicted, actual))| predicted != actual)
        .map(|(position, (_, actual))| (position, *actual))
        .collect();
    numbers::put(out, literals.len() as u64);
    numbers::put(out, distances.len() as u64);
    numbers::put(out, changes.len() as u64);
    let mut after = 0;
    for (position, length) in changes {
        numbers::put(out, (position - after) as u64);
        out.push(length);
        after = position + 1;
    }
}

/// Overrides for one block, read before its tokens. `None` means as predicted.
#[derive(Default)]
pub(super) struct BlockCorrection {
    pub(super) coding: CodingCorrection,
    pub(super) last: Option<bool>,
    pub(super) tokens: Option<usize>,
}

#[derive(Default)]
pub(super) enum CodingCorrection {
    /// Whatever zlib would choose.
    #[default]
    Predicted,
    Stored(u16),
    Fixed,
    Dynamic(CodeChanges),
}

/// How code lengths differ from what zlib would choose.
struct LengthChanges {
    literals: usize,
    distances: usize,
    /// (index, actual length). The index runs over the literals, then the distances.
    changes: Vec<(usize, u8)>,
}

/// How a block's dynamic codes differ from zlib's choice.
#[derive(Default)]
pub(super) struct CodeChanges {
    lengths: Option<LengthChanges>,
    runs: Option<Vec<(u8, u8)>>,
    symbols: Option<Vec<u8>>,
}

impl CodeChanges {
    /// Applies the changes to the codes that zlib would choose.
    pub(super) fn codes(self, counts: &SymbolCounts) -> Codes {
        let (mut literals, mut distances) = counts.code_lengths();
        if let Some(lengths) = self.lengths {
            literals.resize(lengths.literals, 0);
            distances.resize(lengths.distances, 0);
            for (position, length) in lengths.changes {
                if let Some(entry) = literals.iter_mut().chain(&mut distances).nth(position) {
                    *entry = length;
                }
            }
        }
        let mut codes = trees::codes_from_lengths(literals, distances);
        if let Some(runs) = self.runs {
            codes.symbols = trees::run_symbol_lengths(&runs);
            codes.runs = runs;
        }
        if let Some(symbols) = self.symbols {
            codes.symbols = symbols;
        }
        codes
    }
}

/// Decodes untrusted corrections.
pub(super) struct CorrectionReader {
    tokens: Cursor,
    blocks: Cursor,
}

/// A position in one correction stream. `run` counts the items before the next correction; `None` if there is no more.
struct Cursor {
    bytes: Vec<u8>,
    at: usize,
    run: Option<u64>,
}

impl Cursor {
    fn new(bytes: Vec<u8>) -> Result<Self, Reason> {
        let mut cursor = Self { bytes, at: 0, run: None };
        cursor.next_run()?;
        Ok(cursor)
    }

    fn next_run(&mut self) -> Result<(), Reason> {
        self.run = if self.at < self.bytes.len() { Some(self.number(u64::MAX)?) } else { None };
        Ok(())
    }

    fn number(&mut self, max: u64) -> Result<u64, Reason> {
        let mut rest = &self.bytes[self.at..];
        let number = numbers::take_at_most(&mut rest, max, "units in a deflate correction")?;
        self.at = self.bytes.len() - rest.len();
        Ok(number)
    }

    fn size(&mut self, max: usize) -> Result<usize, Reason> {
        self.number(max as u64).map(|number| number as usize)
    }

    fn byte(&mut self, max: u8) -> Result<u8, Reason> {
        let byte = self.bytes.get(self.at).filter(|byte| **byte <= max);
        self.at += 1;
        byte.copied().ok_or(Reason::Malformed("invalid deflate correction"))
    }

    /// Consumes one item of the current run, if any is left.
    #[inline]
    fn take_predicted(&mut self) -> bool {
        match &mut self.run {
            None => true,
            Some(0) => false,
            Some(run) => {
                *run -= 1;
                true
            }
        }
    }
}

impl CorrectionReader {
    pub(super) fn new(corrections: Corrections) -> Result<Self, Reason> {
        Ok(Self { tokens: Cursor::new(corrections.tokens)?, blocks: Cursor::new(corrections.blocks)? })
    }

    /// Returns the actual token. `left` is the number of plain bytes remaining, at least 1.
    #[inline]
    pub(super) fn token(&mut self, predicted: Token, literal: u8, left: u32) -> Result<Token, Reason> {
        if self.tokens.take_predicted() {
            return Ok(predicted);
        }
        let actual = match self.tokens.number(256)? as u32 {
            0 => Token::literal(literal),
            kind if kind + 2 > left => return Err(Reason::Malformed("a deflate match runs past the end")),
            kind => {
                let encoded = self.tokens.number(32768)? as u32;
                let distance = if encoded == 0 { predicted.distance() } else { Some(encoded) };
                Token::copy(kind + 2, distance.ok_or(Reason::Malformed("a deflate match has no distance"))?)
            }
        };
        self.tokens.next_run()?;
        Ok(actual)
    }

    pub(super) fn block(&mut self) -> Result<BlockCorrection, Reason> {
        let corrections = &mut self.blocks;
        if corrections.take_predicted() {
            return Ok(BlockCorrection::default());
        }
        let flags = corrections.byte(0x7f)?;
        let is = |bit: u8| flags >> bit & 1 == 1;
        let stored = if flags & 3 == 0 { Some(corrections.number(0xffff)? as u16) } else { None };
        let tokens = if is(3) { Some(corrections.size(TOKENS_MAX)?) } else { None };
        let lengths = if is(4) { Some(read_changes(corrections)?) } else { None };
        let runs = if is(5) { Some(read_runs(corrections)?) } else { None };
        let symbols = if is(6) { Some(read_symbols(corrections)?) } else { None };
        let coding = match (flags & 3, stored) {
            (_, Some(size)) => CodingCorrection::Stored(size),
            (1, _) => CodingCorrection::Fixed,
            (2, _) => CodingCorrection::Dynamic(CodeChanges { lengths, runs, symbols }),
            _ => return Err(Reason::Malformed("invalid deflate block correction")),
        };
        corrections.next_run()?;
        Ok(BlockCorrection { coding, last: Some(is(2)), tokens })
    }
}

fn read_changes(corrections: &mut Cursor) -> Result<LengthChanges, Reason> {
    let literals = corrections.size(286)?;
    let distances = corrections.size(30)?;
    let count = corrections.size(literals + distances)?;
    let mut changes = Vec::with_capacity(count);
    let mut after = 0;
    for _ in 0..count {
        let position = after + corrections.size(literals + distances)?;
        changes.push((position, corrections.byte(15)?));
        after = position + 1;
    }
    Ok(LengthChanges { literals, distances, changes })
}

fn read_runs(corrections: &mut Cursor) -> Result<Vec<(u8, u8)>, Reason> {
    let count = corrections.size(286 + 30)?;
    let mut runs = Vec::with_capacity(count);
    for _ in 0..count {
        let symbol = corrections.byte(18)?;
        runs.push((symbol, corrections.byte((1 << run_bits(symbol)) - 1)?));
    }
    Ok(runs)
}

fn read_symbols(corrections: &mut Cursor) -> Result<Vec<u8>, Reason> {
    let count = corrections.byte(19)?;
    (0..count).map(|_| corrections.byte(7)).collect()
}
