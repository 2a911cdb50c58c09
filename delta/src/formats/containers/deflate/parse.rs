//! A strict deflate parser that reports every token and block. Rejects encodings that no known encoder produces.

use super::bits::BitReader;
use super::token::{BlockCoding, Codes, DISTANCES, DeflateBlock, LENGTHS, SYMBOL_ORDER, Token, fixed_codes};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParseError {
    /// Not a deflate stream, or one that no known encoder would produce.
    Malformed,
    /// The output exceeds the limit.
    TooLarge,
}

pub(super) trait TokenSink {
    fn token(&mut self, token: Token);
    /// Called at the end of each block.
    fn block(&mut self, block: DeflateBlock);
}

/// Discards everything.
impl TokenSink for () {
    fn token(&mut self, _: Token) {}
    fn block(&mut self, _: DeflateBlock) {}
}

/// Parses the stream at the start of `bytes`, appending its output to `plain`, which may grow to `limit`. Returns the
/// compressed size.
pub(super) fn parse(
    bytes: &[u8],
    plain: &mut Vec<u8>,
    limit: usize,
    sink: &mut impl TokenSink,
) -> Result<usize, ParseError> {
    let mut bits = BitReader::new(bytes);
    let start = plain.len();
    loop {
        let last = bits.take(1) == 1;
        let kind = bits.take(2);
        let (coding, tokens) = match kind {
            0 => (read_stored_block(&mut bits, plain, limit)?, 0),
            1 => {
                let (literals, distances) = fixed_codes();
                let tables = (HuffmanTable::new(&literals), HuffmanTable::new(&distances));
                (BlockCoding::Fixed, read_compressed_block(&mut bits, &tables, start, plain, limit, sink)?)
            }
            2 => {
                let codes = read_codes(&mut bits).ok_or(ParseError::Malformed)?;
                let tables = (HuffmanTable::new(&codes.literals), HuffmanTable::new(&codes.distances));
                let tokens = read_compressed_block(&mut bits, &tables, start, plain, limit, sink)?;
                (BlockCoding::Dynamic(Box::new(codes)), tokens)
            }
            _ => return Err(ParseError::Malformed),
        };
        if bits.overrun() {
            return Err(ParseError::Malformed);
        }
        sink.block(DeflateBlock { coding, tokens, last });
        if last {
            bits.align().ok_or(ParseError::Malformed)?;
            return Ok(bits.position());
        }
    }
}

fn read_stored_block(
    bits: &mut BitReader<'_>,
    plain: &mut Vec<u8>,
    limit: usize,
) -> Result<BlockCoding, ParseError> {
    bits.align().ok_or(ParseError::Malformed)?;
    let size = bits.take(16);
    let inverse = bits.take(16);
    if size != !inverse & 0xffff {
        return Err(ParseError::Malformed);
    }
    let part = bits.bytes(size as usize).ok_or(ParseError::Malformed)?;
    if part.len() > limit.saturating_sub(plain.len()) {
        return Err(ParseError::TooLarge);
    }
    plain.extend_from_slice(part);
    Ok(BlockCoding::Stored(u16::try_from(size).map_err(|_| ParseError::Malformed)?))
}

fn read_compressed_block(
    bits: &mut BitReader<'_>,
    tables: &(HuffmanTable, HuffmanTable),
    start: usize,
    plain: &mut Vec<u8>,
    limit: usize,
    sink: &mut impl TokenSink,
) -> Result<usize, ParseError> {
    let mut tokens = 0;
    loop {
        bits.refill();
        let symbol = tables.0.symbol(bits).ok_or(ParseError::Malformed)?;
        if symbol == 256 {
            return Ok(tokens);
        }
        // Check on every token: the zeros past the end could decode for ever.
        if bits.overrun() {
            return Err(ParseError::Malformed);
        }
        tokens += 1;
        if let Ok(byte) = u8::try_from(symbol) {
            if plain.len() >= limit {
                return Err(ParseError::TooLarge);
            }
            plain.push(byte);
            sink.token(Token::literal(byte));
            continue;
        }
        let (base, extra) = *LENGTHS.get(usize::from(symbol) - 257).ok_or(ParseError::Malformed)?;
        let more = bits.take(u32::from(extra));
        // Length 258 has its own code; no encoder uses this alternative.
        if symbol == 284 && more == 31 {
            return Err(ParseError::Malformed);
        }
        let length = u32::from(base) + more;
        let code = tables.1.symbol(bits).ok_or(ParseError::Malformed)?;
        let (base, extra) = *DISTANCES.get(usize::from(code)).ok_or(ParseError::Malformed)?;
        let distance = u32::from(base) + bits.take(u32::from(extra));
        if distance as usize > plain.len() - start {
            return Err(ParseError::Malformed);
        }
        if length as usize > limit.saturating_sub(plain.len()) {
            return Err(ParseError::TooLarge);
        }
        copy(plain, distance as usize, length as usize);
        sink.token(Token::copy(length, distance));
    }
}

#[inline]
fn copy(plain: &mut Vec<u8>, distance: usize, length: usize) {
    let from = plain.len() - distance;
    if distance >= length {
        plain.extend_from_within(from..from + length);
    } else if distance == 1 {
        let byte = plain[from];
        plain.resize(plain.len() + length, byte);
    } else {
        for at in from..from + length {
            plain.push(plain[at]);
        }
    }
}

fn read_codes(bits: &mut BitReader<'_>) -> Option<Codes> {
    let literals = bits.take(5) as usize + 257;
    let distances = bits.take(5) as usize + 1;
    let symbols = bits.take(4) as usize + 4;
    if literals > 286 || distances > 30 {
        return None;
    }
    let mut codes = Codes::default();
    let mut lengths = [0; 19];
    for symbol_index in &SYMBOL_ORDER[..symbols] {
        let length = bits.take(3) as u8;
        codes.symbols.push(length);
        lengths[*symbol_index] = length;
    }
    if !is_complete(&lengths, false) {
        return None;
    }
    let table = HuffmanTable::new(&lengths);
    let mut all = Vec::with_capacity(literals + distances);
    while all.len() < literals + distances {
        bits.refill();
        let symbol = table.symbol(bits)?;
        let (value, extra, least) = match symbol {
            0..=15 => (symbol as u8, 0, 1),
            16 => (*all.last()?, 2, 3),
            17 => (0, 3, 3),
            _ => (0, 7, 11),
        };
        let more = bits.take(extra);
        codes.runs.push((symbol as u8, more as u8));
        all.resize(all.len() + more as usize + least, value);
    }
    if all.len() > literals + distances || bits.overrun() {
        return None;
    }
    codes.distances = all.split_off(literals);
    codes.literals = all;
    let ends = codes.literals[256] != 0;
    (ends && is_complete(&codes.literals, true) && is_complete(&codes.distances, true)).then_some(codes)
}

/// Whether the lengths form a complete Huffman code. `allow_trivial` also accepts no code or a single one-bit code.
fn is_complete(lengths: &[u8], allow_trivial: bool) -> bool {
    let used = lengths.iter().filter(|length| **length > 0);
    let sum: u32 = used.clone().map(|length| 1 << (15 - length)).sum();
    sum == 1 << 15
        || allow_trivial && (used.clone().count() == 0 || used.clone().count() == 1 && sum == 1 << 14)
}

const FAST_BITS: u32 = 10;

/// Decodes short codes by table lookup and long ones bit by bit.
struct HuffmanTable {
    /// The symbol, with its code length in the top four bits. 0 for a longer or unused code.
    fast: Vec<u16>,
    /// How many codes have each length.
    counts: [u16; 16],
    /// Symbols by code.
    symbols: Vec<u16>,
}

impl HuffmanTable {
    fn new(lengths: &[u8]) -> Self {
        let mut counts = [0u16; 16];
        for length in lengths {
            counts[usize::from(*length)] += 1;
        }
        counts[0] = 0;
        let mut next = [0u16; 16];
        for length in 1..15 {
            next[length + 1] = next[length] + counts[length];
        }
        let mut symbols = vec![0; lengths.len()];
        for (symbol, length) in lengths.iter().enumerate().filter(|(_, length)| **length > 0) {
            let position = &mut next[usize::from(*length)];
            symbols[usize::from(*position)] = symbol as u16;
            *position += 1;
        }
        let mut table = Self { fast: vec![0; 1 << FAST_BITS], counts, symbols };
        table.fill_fast();
        table
    }

    fn fill_fast(&mut self) {
        let mut code = 0u32;
        let mut position = 0;
        for length in 1..=FAST_BITS {
            for _ in 0..self.counts[length as usize] {
                let mut at = (code.reverse_bits() >> (32 - length)) as usize;
                while let Some(entry) = self.fast.get_mut(at) {
                    *entry = (length as u16) << 12 | self.symbols[position];
                    at += 1 << length;
                }
                code += 1;
                position += 1;
            }
            code <<= 1;
        }
    }

    /// At least 15 bits must be buffered.
    #[inline]
    fn symbol(&self, bits: &mut BitReader<'_>) -> Option<u16> {
        let entry = self.fast[(bits.peek() & ((1 << FAST_BITS) - 1)) as usize];
        if entry != 0 {
            bits.skip(u32::from(entry >> 12));
            return Some(entry & 0xfff);
        }
        self.symbol_slowly(bits)
    }

    fn symbol_slowly(&self, bits: &mut BitReader<'_>) -> Option<u16> {
        let mut code = 0;
        let mut first = 0;
        let mut index = 0;
        for length in 1..16 {
            code |= (bits.peek() >> (length - 1) & 1) as u32;
            let count = u32::from(self.counts[length]);
            if code < first + count {
                bits.skip(length as u32);
                return self.symbols.get((index + code - first) as usize).copied();
            }
            index += count;
            first = (first + count) << 1;
            code <<= 1;
        }
        None
    }
}
