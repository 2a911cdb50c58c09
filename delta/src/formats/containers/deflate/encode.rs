//! Reproduces a deflate stream from its plain bytes, the original encoder's settings and the corrections.

use super::bits::BitWriter;
use super::corrections::{BlockCorrection, CodingCorrection, CorrectionReader, Corrections};
use super::matcher::{EncoderSettings, HISTORY_BYTES, LOOKAHEAD_BYTES, Matcher, PlainWindow};
use super::token::{Codes, DISTANCES, LENGTHS, SYMBOL_ORDER, Token, distance_code, fixed_codes, length_code};
use super::trees::{self, SymbolCounts, run_bits};
use crate::error::Reason;

/// A streaming encoder that emits each block as soon as the input determines it.
pub(crate) struct Encoder {
    matcher: Matcher,
    corrections: CorrectionReader,
    block_tokens: usize,
    /// Plain bytes around the next token, from position `start`.
    window: Vec<u8>,
    start: u32,
    /// Position of the next token.
    position: u32,
    end: u32,
    block: Option<BlockCorrection>,
    tokens: Vec<Token>,
    writer: BitWriter,
    is_done: bool,
}

impl Encoder {
    pub(crate) fn new(
        settings: EncoderSettings,
        corrections: Corrections,
        plain_bytes: u32,
    ) -> Result<Self, Reason> {
        Ok(Self {
            matcher: Matcher::new(settings),
            corrections: CorrectionReader::new(corrections)?,
            block_tokens: settings.block_tokens(),
            window: Vec::new(),
            start: 0,
            position: 0,
            end: plain_bytes,
            block: None,
            tokens: Vec::new(),
            writer: BitWriter::default(),
            is_done: false,
        })
    }

    /// All calls together must supply exactly `plain_bytes`.
    pub(crate) fn feed(&mut self, plain: &[u8], out: &mut Vec<u8>) -> Result<(), Reason> {
        self.window.extend_from_slice(plain);
        self.advance(out)?;
        let passed = (self.position - self.start) as usize;
        if passed > 4 * HISTORY_BYTES {
            self.window.drain(..passed - HISTORY_BYTES);
            self.start = self.position - HISTORY_BYTES as u32;
        }
        Ok(())
    }

    /// Call after all plain bytes have been fed.
    pub(crate) fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), Reason> {
        self.advance(out)?;
        if self.is_done { Ok(()) } else { Err(Reason::Malformed("a deflate stream has no final block")) }
    }

    fn lookahead_bytes(&self) -> usize {
        self.window.len() - (self.position - self.start) as usize
    }

    /// Encodes as far as the buffered input allows.
    fn advance(&mut self, out: &mut Vec<u8>) -> Result<(), Reason> {
        while !self.is_done {
            let correction = match self.block.take() {
                Some(correction) => correction,
                None => self.corrections.block()?,
            };
            let complete = match correction.coding {
                CodingCorrection::Stored(size) => self.has_lookahead(usize::from(size)),
                _ => self.collect_tokens(correction.tokens.unwrap_or(self.block_tokens))?,
            };
            if !complete {
                self.block = Some(correction);
                return Ok(());
            }
            self.write_block(correction, out)?;
        }
        if self.position < self.end {
            return Err(Reason::Malformed("a deflate stream ends too early"));
        }
        Ok(())
    }

    /// Whether the next `count` bytes, or all remaining ones, are buffered.
    fn has_lookahead(&self, count: usize) -> bool {
        self.lookahead_bytes() >= count.min((self.end - self.position) as usize)
    }

    /// Collects tokens until there are `count` or the stream ends. Returns false if more input is needed.
    fn collect_tokens(&mut self, count: usize) -> Result<bool, Reason> {
        while self.tokens.len() < count && self.position < self.end {
            if !self.has_lookahead(LOOKAHEAD_BYTES) {
                return Ok(false);
            }
            let text = PlainWindow { bytes: &self.window, start: self.start };
            let predicted = self.matcher.predict(text, self.position);
            let literal = self.window[(self.position - self.start) as usize];
            let token = self.corrections.token(predicted, literal, self.end - self.position)?;
            self.matcher.learn(text, self.position, token, token == predicted);
            self.position += token.length();
            self.tokens.push(token);
        }
        Ok(true)
    }

    fn write_block(&mut self, correction: BlockCorrection, out: &mut Vec<u8>) -> Result<(), Reason> {
        let counts = SymbolCounts::of(&self.tokens);
        let dynamic = match correction.coding {
            CodingCorrection::Stored(size) => {
                return self.write_stored(size, correction.last == Some(true), out);
            }
            CodingCorrection::Predicted => trees::choose_codes(&counts),
            CodingCorrection::Fixed => None,
            CodingCorrection::Dynamic(changes) => Some(changes.codes(&counts)),
        };
        let last = correction.last.unwrap_or(self.position == self.end);
        self.is_done = last;
        self.writer.put(u32::from(last), 1, out);
        if let Some(codes) = dynamic {
            self.writer.put(2, 2, out);
            self.write_header(&codes, out);
            self.write_tokens(&codes.literals, &codes.distances, out);
        } else {
            self.writer.put(1, 2, out);
            let (literals, distances) = fixed_codes();
            self.write_tokens(&literals, &distances, out);
        }
        if last {
            self.writer.align(out);
        }
        self.tokens.clear();
        Ok(())
    }

    fn write_stored(&mut self, size: u16, last: bool, out: &mut Vec<u8>) -> Result<(), Reason> {
        let count = u32::from(size);
        if count > self.end - self.position {
            return Err(Reason::Malformed("a stored deflate block runs past the end"));
        }
        self.is_done = last;
        self.writer.put(u32::from(last), 3, out);
        self.writer.align(out);
        out.extend_from_slice(&size.to_le_bytes());
        out.extend_from_slice(&(!size).to_le_bytes());
        let from = (self.position - self.start) as usize;
        out.extend_from_slice(&self.window[from..from + usize::from(size)]);
        self.matcher.skip_stored(
            PlainWindow { bytes: &self.window, start: self.start },
            self.position,
            count,
        );
        self.position += count;
        Ok(())
    }

    fn write_header(&mut self, codes: &Codes, out: &mut Vec<u8>) {
        self.writer.put((codes.literals.len() as u32).wrapping_sub(257) & 31, 5, out);
        self.writer.put((codes.distances.len() as u32).wrapping_sub(1) & 31, 5, out);
        self.writer.put((codes.symbols.len() as u32).wrapping_sub(4) & 15, 4, out);
        let mut lengths = [0; 19];
        for (symbol_index, length) in SYMBOL_ORDER.iter().zip(&codes.symbols) {
            self.writer.put(u32::from(*length), 3, out);
            lengths[*symbol_index] = *length;
        }
        let table = canonical_codes(&lengths);
        for (symbol, extra) in &codes.runs {
            let (code, bits) = table[usize::from(*symbol)];
            self.writer.put(code.into(), bits.into(), out);
            self.writer.put(u32::from(*extra), u32::from(run_bits(*symbol)), out);
        }
    }

    fn write_tokens(&mut self, literals: &[u8], distances: &[u8], out: &mut Vec<u8>) {
        let mut literals = canonical_codes(literals);
        let mut distances = canonical_codes(distances);
        // Corrections are untrusted and may omit symbols that are in use.
        literals.resize(288, (0, 0));
        distances.resize(30, (0, 0));
        for token in &self.tokens {
            let Some(distance) = token.distance() else {
                let (code, bits) = literals[token.byte()];
                self.writer.put(code.into(), bits.into(), out);
                continue;
            };
            let symbol = length_code(token.length());
            let (code, bits) = literals[257 + symbol];
            let (base, extra) = LENGTHS[symbol];
            let more = token.length() - u32::from(base);
            self.writer.put(u32::from(code) | more << bits, u32::from(bits + extra), out);
            let symbol = distance_code(distance);
            let (code, bits) = distances[symbol];
            let (base, extra) = DISTANCES[symbol];
            let more = distance - u32::from(base);
            self.writer.put(u32::from(code) | more << bits, u32::from(bits + extra), out);
        }
        let (code, bits) = literals[256];
        self.writer.put(code.into(), bits.into(), out);
    }
}

/// Each symbol's canonical Huffman code (bit-reversed) and its length.
fn canonical_codes(lengths: &[u8]) -> Vec<(u16, u8)> {
    let mut counts = [0u32; 16];
    for length in lengths {
        counts[usize::from(length & 15)] += 1;
    }
    counts[0] = 0;
    let mut next = [0u32; 16];
    for bits in 1..16 {
        next[bits] = (next[bits - 1] + counts[bits - 1]) << 1;
    }
    let code = |length: &u8| {
        let bits = length & 15;
        if bits == 0 {
            return (0, 0);
        }
        let code = next[usize::from(bits)];
        next[usize::from(bits)] += 1;
        // Untrusted lengths may oversubscribe the code; excess bits are dropped.
        ((code as u16).reverse_bits() >> (16 - bits), bits)
    };
    lengths.iter().map(code).collect()
}
