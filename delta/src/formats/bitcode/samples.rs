//! Generates modules for tests and fuzzing: nested blocks, every kind of abbreviation, abbreviated and unabbreviated
//! records. The contents of random records are meaningless.

#![expect(clippy::cast_possible_truncation, reason = "every number here is small")]

use super::bits::BitWriter;
use super::{MAGIC, OUTER_BLOCKS};

struct SampleGenerator {
    seed: u64,
    bits: BitWriter,
    /// Remaining record budget.
    left: u32,
    /// Abbreviations that BLOCKINFO defines for constants blocks.
    block_info: Vec<Abbreviation>,
}

/// Id of the constants block.
const CONSTANTS: u64 = 11;

/// Encoding of an abbreviation operand.
#[derive(Clone, Copy)]
enum OperandEncoding {
    Literal,
    Fixed(u32),
    Vbr(u32),
    Char6,
}

#[derive(Clone)]
struct Abbreviation {
    fields: Vec<OperandEncoding>,
    array: Option<OperandEncoding>,
    has_blob: bool,
}

/// A pseudo-random module.
pub(crate) fn module(seed: u64) -> Vec<u8> {
    let mut maker = SampleGenerator { seed, bits: BitWriter::default(), left: 200, block_info: Vec::new() };
    maker.bits.extend(&MAGIC, |_| {});
    for _ in 0..=maker.below(4) {
        let id = OUTER_BLOCKS[maker.below(4) as usize % OUTER_BLOCKS.len()];
        maker.bits.write(1, 2);
        maker.block_info.clear();
        maker.block(id.into(), 1);
    }
    maker.bits.into_bytes()
}

/// One of a few modules and small indexes.
pub(crate) fn any(seed: u8) -> Vec<u8> {
    match seed % 8 {
        6 => function(seed & 8 == 0),
        7 => index(20 + u64::from(seed / 8), 1),
        _ => module(seed.into()),
    }
}

/// A module with a function that adds, calls and returns. `more` prepends an extra type, variable, constant and
/// attribute list.
pub(crate) fn function(more: bool) -> Vec<u8> {
    let first = u64::from(more);
    let [number, pointer, kind] = [first, first + 1, first + 2];
    let mut maker = SampleGenerator { seed: 0, bits: BitWriter::default(), left: 0, block_info: Vec::new() };
    maker.bits.extend(&MAGIC, |_| {});
    maker.bits.write(1, 2);
    let module_at = maker.enter(8, 3);
    let records = |maker: &mut SampleGenerator, id, records: &[(u64, &[u64])]| {
        maker.bits.write(1, 3);
        let at = maker.enter(id, 3);
        records.iter().for_each(|(code, values)| maker.plain(3, *code, values));
        maker.end(3, at);
    };
    // Groups of attributes, then lists of them.
    let groups: [(u64, &[u64]); 2] = [(3, &[1, 0, 0, 33]), (3, &[1 + first, 1, 0, 44])];
    records(&mut maker, 10, &groups[usize::from(!more)..]);
    let lists: [(u64, &[u64]); 2] = [(2, &[1]), (2, &[1 + first])];
    records(&mut maker, 9, &lists[usize::from(!more)..]);
    let types: [(u64, &[u64]); 4] = [(4, &[]), (7, &[32]), (8, &[number, 0]), (21, &[0, number, pointer])];
    records(&mut maker, 17, &types[usize::from(!more)..]);
    if more {
        maker.plain(3, 7, &[0, 9, pointer, 0, 0]);
    }
    let variable = first;
    maker.plain(3, 7, &[9 * first, 5, pointer, 0, 0]);
    maker.plain(3, 8, &[9 * first + 5, 6, kind, 0, 0, 0]);
    let constants: [(u64, &[u64]); 3] = [(1, &[number]), (4, &[77]), (4, &[8])];
    let fewer = [constants[0], constants[2]];
    records(&mut maker, CONSTANTS, if more { &constants } else { &fewer });
    // After the variable, the function, the constants and the argument.
    let constant = variable + 2 + first;
    let next = constant + 2;
    let instructions: [(u64, &[u64]); 6] = [
        (1, &[2]),
        (20, &[next - variable, number, 3, 0]),
        (2, &[1, next + 1 - constant, 0]),
        (34, &[1 + first, 1 << 15, kind, next + 2 - (variable + 1), next + 2 - variable]),
        (11, &[1]),
        (10, &[1]),
    ];
    let word = maker.bits.len() as u64 / 4;
    records(&mut maker, 12, &instructions);
    records(&mut maker, 14, &[(3, &[variable + 1, word])]);
    maker.end(3, module_at);
    maker.bits.into_bytes()
}

/// A summary index whose digests depend on `version`.
pub(crate) fn index(values: u64, version: u64) -> Vec<u8> {
    let digest = |value: u64, salt: u64| *blake3::hash(&(value ^ salt << 32).to_le_bytes()).as_bytes();
    let digest = |value, salt| u64::from_le_bytes(*digest(value, salt).first_chunk().expect("BUG: 32 bytes"));
    let mut digests: Vec<_> = (0..values).map(|value| (digest(value, version), value)).collect();
    digests.sort_unstable();
    let number =
        |value| digests.iter().position(|(_, found)| *found == value % values).map_or(0, |at| at as u64 + 1);
    let mut maker = SampleGenerator { seed: 0, bits: BitWriter::default(), left: 0, block_info: Vec::new() };
    maker.bits.extend(&MAGIC, |_| {});
    maker.bits.write(1, 2);
    let module_at = maker.enter(8, 3);
    maker.bits.write(1, 3);
    let names_at = maker.enter(19, 3);
    (0..MODULES).for_each(|module| maker.plain(3, 1, &[module, 97, 98 + module]));
    maker.end(3, names_at);
    maker.bits.write(1, 3);
    let summaries_at = maker.enter(20, 3);
    for (digest, value) in &digests {
        maker.plain(3, 16, &[number(*value), *digest]);
    }
    for (_, value) in &digests {
        let own = number(*value);
        let next = number(value + 1);
        let far = number(value * 7);
        match value % 4 {
            0 => maker.plain(3, 4, &[own, value % MODULES, 64, 9, 0, 0, 1, 0, 0, next, far]),
            1 => maker.plain(3, 8, &[own, value % MODULES, 64, next]),
            _ => maker.plain(3, 6, &[own, value % MODULES, 64, 5, far]),
        }
        maker.plain(3, 9, &[digest(*value, 0)]);
    }
    maker.plain(3, 22, &[0]);
    maker.end(3, summaries_at);
    maker.end(3, module_at);
    maker.bits.into_bytes()
}

/// Number of modules in a sample index.
const MODULES: u64 = 5;

impl SampleGenerator {
    fn below(&mut self, limit: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % limit
    }

    /// Mostly small numbers.
    fn value(&mut self) -> u64 {
        let bits = [3, 5, 6, 8, 10, 16, 32, 63][self.below(8) as usize];
        let high = self.below(1 << 31);
        (high << 32 | self.below(1 << 31)) & ((1 << bits) - 1)
    }

    fn write_vbr(&mut self, mut value: u64, width: u32) {
        let more = 1 << (width - 1);
        while value >= more {
            self.bits.write((value % more) | more, width);
            value >>= width - 1;
        }
        self.bits.write(value, width);
    }

    fn block(&mut self, id: u64, depth: u32) {
        let width = 3 + u32::from(self.below(3) == 0);
        let size_at = self.enter(id, width);
        let mut abbreviations = if id == CONSTANTS { self.block_info.clone() } else { Vec::new() };
        for _ in 0..self.below(30) {
            match self.below(8) {
                0 if abbreviations.len() < 3 => {
                    self.bits.write(2, width);
                    abbreviations.push(self.define());
                }
                1 if depth < 4 && self.left > 0 => {
                    let inner = [8, 9, CONSTANTS, 12, 14, 15, 17, 20][self.below(8) as usize];
                    self.bits.write(1, width);
                    self.block(inner, depth + 1);
                }
                2 if depth == 1 && self.block_info.is_empty() => {
                    self.bits.write(1, width);
                    self.write_block_info();
                }
                3 if !abbreviations.is_empty() => {
                    let which = self.below(abbreviations.len() as u64);
                    self.bits.write(4 + which, width);
                    let abbreviation = abbreviations[which as usize].clone();
                    self.record(&abbreviation);
                }
                _ => self.plain_record(width),
            }
            self.left = self.left.saturating_sub(1);
        }
        self.end(width, size_at);
    }

    /// Starts a block and returns the offset of its length word.
    fn enter(&mut self, id: u64, width: u32) -> usize {
        self.write_vbr(id, 8);
        self.write_vbr(width.into(), 4);
        self.bits.align();
        let size_at = self.bits.len();
        self.bits.write(0, 32);
        size_at
    }

    fn end(&mut self, width: u32, size_at: usize) {
        self.bits.write(0, width);
        self.bits.align();
        let words = (self.bits.len() - size_at) / 4 - 1;
        self.bits.replace(size_at, words as u32);
    }

    fn write_block_info(&mut self) {
        let size_at = self.enter(0, 2);
        self.plain(2, 1, &[CONSTANTS]);
        for _ in 0..2 {
            self.bits.write(2, 2);
            let abbreviation = self.define();
            self.block_info.push(abbreviation);
        }
        self.end(2, size_at);
    }

    fn define(&mut self) -> Abbreviation {
        let count = 1 + self.below(4);
        let rest = self.below(3);
        self.write_vbr(count + [0, 2, 1][rest as usize], 5);
        let fields = (0..count).map(|_| self.field(true)).collect();
        let mut abbreviation = Abbreviation { fields, array: None, has_blob: false };
        match rest {
            0 => {}
            1 => {
                self.bits.write(0b0110, 4);
                abbreviation.array = Some(self.field(false));
            }
            _ => {
                self.bits.write(0b1010, 4);
                abbreviation.has_blob = true;
            }
        }
        abbreviation
    }

    fn field(&mut self, allow_literal: bool) -> OperandEncoding {
        let width = 2 + self.below(31);
        match self.below(if allow_literal { 4 } else { 3 }) {
            0 => {
                self.bits.write(0b0010, 4);
                self.write_vbr(width, 5);
                OperandEncoding::Fixed(width as u32)
            }
            1 => {
                self.bits.write(0b0100, 4);
                self.write_vbr(width, 5);
                OperandEncoding::Vbr(width as u32)
            }
            2 => {
                self.bits.write(0b1000, 4);
                OperandEncoding::Char6
            }
            _ => {
                let value = self.value();
                self.bits.write(1, 1);
                self.write_vbr(value, 8);
                OperandEncoding::Literal
            }
        }
    }

    fn put(&mut self, field: OperandEncoding) {
        match field {
            OperandEncoding::Literal => {}
            OperandEncoding::Fixed(width) => {
                let value = self.value() & ((1 << width) - 1);
                self.bits.write(value, width);
            }
            OperandEncoding::Vbr(width) => {
                let value = self.value();
                self.write_vbr(value, width);
            }
            OperandEncoding::Char6 => {
                let letter = self.below(64);
                self.bits.write(letter, 6);
            }
        }
    }

    fn record(&mut self, abbreviation: &Abbreviation) {
        abbreviation.fields.iter().for_each(|field| self.put(*field));
        let count = self.below(20);
        if let Some(field) = abbreviation.array {
            self.write_vbr(count, 6);
            (0..count).for_each(|_| self.put(field));
        }
        if abbreviation.has_blob {
            self.write_vbr(count, 6);
            self.bits.align();
            let bytes: Vec<u8> = (0..count).map(|_| self.below(256) as u8).collect();
            self.bits.extend(&bytes, |_| {});
        }
    }

    fn plain_record(&mut self, width: u32) {
        let values: Vec<u64> = (0..self.below(9)).map(|_| self.value()).collect();
        let code = self.below(60);
        self.plain(width, code, &values);
    }

    fn plain(&mut self, width: u32, code: u64, values: &[u64]) {
        self.bits.write(3, width);
        self.write_vbr(code, 6);
        self.write_vbr(values.len() as u64, 6);
        values.iter().for_each(|value| self.write_vbr(*value, 6));
    }
}
