//! Reproduces a deflate stream from its plain bytes, the original encoder's settings and the corrections.

use super::bits::BitWriter;
use super::matcher::{AHEAD, BEHIND, Habits, Matcher, Text};
use super::notes::{Notes, NotesReader, Told, ToldCoding};
use super::token::{Codes, DISTANCES, LENGTHS, SYMBOL_ORDER, Token, distance_code, fixed_codes, length_code};
use super::trees::{self, Counts, run_bits};
use crate::error::Reason;

/// A streaming encoder that emits each block as soon as the input determines it.
pub(crate) struct Encoder {
    matcher: Matcher,
    notes: NotesReader,
    block_tokens: usize,
    /// Plain bytes around the next token, from position `start`.
    window: Vec<u8>,
    start: u32,
    /// Position of the next token.
    place: u32,
    end: u32,
    block: Option<Told>,
    tokens: Vec<Token>,
    writer: BitWriter,
    is_done: bool,
}

impl Encoder {
    pub(crate) fn new(habits: Habits, notes: Notes, plain_bytes: u32) -> Result<Self, Reason> {
        Ok(Self {
            matcher: Matcher::new(habits),
            notes: NotesReader::new(notes)?,
            block_tokens: habits.block_tokens(),
            window: Vec::new(),
            start: 0,
            place: 0,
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
        let passed = (self.place - self.start) as usize;
        if passed > 4 * BEHIND {
            self.window.drain(..passed - BEHIND);
            self.start = self.place - BEHIND as u32;
        }
        Ok(())
    }

    /// Call after all plain bytes have been fed.
    pub(crate) fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), Reason> {
        self.advance(out)?;
        if self.is_done { Ok(()) } else { Err(Reason::Malformed("a deflate stream has no final block")) }
    }

    fn ready(&self) -> usize {
        self.window.len() - (self.place - self.start) as usize
    }

    /// Encodes as far as the buffered input allows.
    fn advance(&mut self, out: &mut Vec<u8>) -> Result<(), Reason> {
        while !self.is_done {
            let told = match self.block.take() {
                Some(told) => told,
                None => self.notes.block()?,
            };
            let complete = match told.coding {
                ToldCoding::Stored(size) => self.is_ready(usize::from(size)),
                _ => self.take_tokens(told.tokens.unwrap_or(self.block_tokens))?,
            };
            if !complete {
                self.block = Some(told);
                return Ok(());
            }
            self.write_block(told, out)?;
        }
        if self.place < self.end {
            return Err(Reason::Malformed("a deflate stream ends too early"));
        }
        Ok(())
    }

    /// Whether the next `count` bytes, or all remaining ones, are buffered.
    fn is_ready(&self, count: usize) -> bool {
        self.ready() >= count.min((self.end - self.place) as usize)
    }

    /// Collects tokens until there are `count` or the stream ends. Returns false if more input is needed.
    fn take_tokens(&mut self, count: usize) -> Result<bool, Reason> {
        while self.tokens.len() < count && self.place < self.end {
            if !self.is_ready(AHEAD) {
                return Ok(false);
            }
            let text = Text { bytes: &self.window, start: self.start };
            let foretold = self.matcher.foretell(text, self.place);
            let literal = self.window[(self.place - self.start) as usize];
            let token = self.notes.token(foretold, literal, self.end - self.place)?;
            self.matcher.learn(text, self.place, token, token == foretold);
            self.place += token.length();
            self.tokens.push(token);
        }
        Ok(true)
    }

    fn write_block(&mut self, told: Told, out: &mut Vec<u8>) -> Result<(), Reason> {
        let counts = Counts::of(&self.tokens);
        let own = match told.coding {
            ToldCoding::Stored(size) => return self.write_stored(size, told.last == Some(true), out),
            ToldCoding::Foretold => trees::choose(&counts),
            ToldCoding::Fixed => None,
            ToldCoding::Own(changes) => Some(changes.codes(&counts)),
        };
        let last = told.last.unwrap_or(self.place == self.end);
        self.is_done = last;
        self.writer.put(u32::from(last), 1, out);
        if let Some(codes) = own {
            self.writer.put(2, 2, out);
            self.write_head(&codes, out);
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
        if count > self.end - self.place {
            return Err(Reason::Malformed("a stored deflate block runs past the end"));
        }
        self.is_done = last;
        self.writer.put(u32::from(last), 3, out);
        self.writer.align(out);
        out.extend_from_slice(&size.to_le_bytes());
        out.extend_from_slice(&(!size).to_le_bytes());
        let from = (self.place - self.start) as usize;
        out.extend_from_slice(&self.window[from..from + usize::from(size)]);
        self.matcher.pass(Text { bytes: &self.window, start: self.start }, self.place, count);
        self.place += count;
        Ok(())
    }

    fn write_head(&mut self, codes: &Codes, out: &mut Vec<u8>) {
        self.writer.put((codes.literals.len() as u32).wrapping_sub(257) & 31, 5, out);
        self.writer.put((codes.distances.len() as u32).wrapping_sub(1) & 31, 5, out);
        self.writer.put((codes.symbols.len() as u32).wrapping_sub(4) & 15, 4, out);
        let mut lengths = [0; 19];
        for (place, length) in SYMBOL_ORDER.iter().zip(&codes.symbols) {
            self.writer.put(u32::from(*length), 3, out);
            lengths[*place] = *length;
        }
        let table = codes_of(&lengths);
        for (symbol, extra) in &codes.runs {
            let (code, bits) = table[usize::from(*symbol)];
            self.writer.put(code.into(), bits.into(), out);
            self.writer.put(u32::from(*extra), u32::from(run_bits(*symbol)), out);
        }
    }

    fn write_tokens(&mut self, literals: &[u8], distances: &[u8], out: &mut Vec<u8>) {
        let mut literals = codes_of(literals);
        let mut distances = codes_of(distances);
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
fn codes_of(lengths: &[u8]) -> Vec<(u16, u8)> {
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
