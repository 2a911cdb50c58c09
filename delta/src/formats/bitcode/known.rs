//! Tracks a module's types, values and attributes during a walk, and uses them to convert operands to and from the wide
//! form.

use super::codes::Codes;
use super::meaning::{AFTER_FLOATS, Meaning, block, letters};

/// Value operands map to 16 bits, in four ranges: backward distances, forward distances, codes of the function's
/// arguments and constants, and codes of the module's values.
const SOON: u64 = 0x3000;
const OWN: u64 = 0x4000;
const OWN_CODES: usize = 0x2000;
const SHARED: u64 = OWN + OWN_CODES as u64;
const SHARED_CODES: usize = 0x9f00;
/// Type and attribute codes also fit in 16 bits.
const TYPE_CODES: usize = 0xff00;
const ATTRIBUTE_CODES: usize = 0x2000;
const NO_CODE: u64 = ATTRIBUTE_CODES as u64;
/// Added to operands that have no code.
const BEYOND: u64 = 0x1_0000;

/// Negative distances are stored modulo 2³².
const SHORT_END: u64 = 1 << 32;

/// Record codes in the attribute, type, module, constant and function blocks.
const LIST: u64 = 2;
const GROUP: u64 = 3;
const TYPE_COUNT: u64 = 1;
const NOTHING: u64 = 2;
const OPAQUE: u64 = 6;
const TYPE_NAME: u64 = 19;
const NAMED: u64 = 20;
const FUNCTION_TYPE: u64 = 21;
const VARIABLE: u64 = 7;
const FUNCTION: u64 = 8;
const ALIAS: u64 = 14;
const SET_TYPE: u64 = 1;
const INVOKE: u64 = 13;
const CALL: u64 = 34;
/// The call flag that says fast-math flags follow.
const FLOATS: u32 = 17;

/// Further parameters of a function are ignored.
const PARAMETERS_MAX: u64 = 64;

#[derive(Clone, Copy, Debug)]
enum Type {
    Nothing,
    Function { gives: bool, parameters: u64 },
    Other,
}

#[derive(Debug)]
struct Function {
    number: u64,
    kind: u64,
    /// Word offset of the function's block; 0 until it is reached.
    word: u64,
}

#[derive(Debug)]
pub(super) struct Known {
    /// Number of open blocks.
    depth: u32,
    types: Codes,
    kinds: Vec<Type>,
    shared: Codes,
    /// Arguments and constants of the current function.
    own: Codes,
    /// Attribute groups, and lists of groups.
    groups: Codes,
    lists: Codes,
    /// Functions that have a body.
    functions: Vec<Function>,
    functions_done: usize,
    instructions: u64,
    at_block: u64,
    is_in_function: bool,
    /// End of the last name in the string table.
    names_end: u64,
    /// Digest of the last type name.
    name: u64,
    /// Digest of the current type for constants.
    constants: u64,
    record: Record,
}

/// The record being processed.
#[derive(Debug, Default)]
struct Record {
    /// Block id.
    block: u64,
    /// Operands seen so far, including the code.
    count: usize,
    /// As returned by `operand_pattern`.
    letters: (&'static [u8], usize),
    /// Index of the next operand in `pattern`.
    place: usize,
    /// The next operand is the type of a forward reference and is not in `pattern`.
    type_follows: bool,
    /// The previous operand.
    last: u64,
    /// Hash of the operands in wide form.
    digest: u64,
    /// Hash of the leading operands. Name length and type identify a global; the rest may change between versions.
    first: u64,
}

/// Operands covered by [`Record::prefix_digest`].
const FIRST: usize = 4;

impl Known {
    pub(super) fn new() -> Self {
        Self {
            depth: 0,
            types: Codes::new(TYPE_CODES),
            kinds: Vec::new(),
            shared: Codes::new(SHARED_CODES),
            own: Codes::new(OWN_CODES),
            groups: Codes::new(ATTRIBUTE_CODES),
            lists: Codes::new(ATTRIBUTE_CODES),
            functions: Vec::new(),
            functions_done: 0,
            instructions: 0,
            at_block: 0,
            is_in_function: false,
            names_end: 0,
            name: 0,
            constants: 0,
            record: Record::default(),
        }
    }

    /// `word` is the block's offset in words.
    pub(super) fn enter(&mut self, id: u64, word: u64) -> Option<()> {
        if id == block::MODULE && self.depth == 0 {
            *self = Self::new();
        }
        self.depth += 1;
        if id == block::FUNCTION {
            let function = self.functions.get_mut(self.functions_done).map(|function| {
                function.word = word;
                function.kind
            });
            self.functions_done += 1;
            self.is_in_function = true;
            self.instructions = 0;
            self.at_block = 0;
            if let Some(Type::Function { parameters, .. }) = function.and_then(|kind| self.kind(kind)) {
                (0..parameters).try_for_each(|parameter| self.own.add(parameter))?;
            }
        }
        Some(())
    }

    pub(super) fn leave(&mut self, id: u64) {
        self.depth -= 1;
        if id == block::FUNCTION {
            self.is_in_function = false;
            self.own.clear();
        }
    }

    pub(super) fn names_end(&self) -> u64 {
        self.names_end
    }

    fn kind(&self, number: u64) -> Option<Type> {
        self.kinds.get(usize::try_from(number).ok()?).copied()
    }

    pub(super) fn begin(&mut self, block: u64) {
        self.record = Record { block, ..Record::default() };
    }

    #[inline]
    pub(super) fn meaning(&self) -> Meaning {
        let Record { letters: (letters, _), place, type_follows, .. } = self.record;
        if type_follows {
            return Meaning::Type;
        }
        letters.get(place).map_or(Meaning::Plain, |letter| Meaning::of(*letter))
    }

    /// Advances past an operand, given in both forms.
    #[inline]
    pub(super) fn took(&mut self, is: Meaning, value: u64, wide: u64) {
        let later = is == Meaning::Earlier && (value == 0 || value > self.next());
        let record = &mut self.record;
        record.digest = (record.digest ^ wide).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        record.last = value;
        record.count += 1;
        if record.count == 1 {
            record.letters = letters(record.block, value);
            return;
        }
        if record.count == FIRST {
            record.first = record.digest;
        }
        if !record.type_follows {
            let (letters, again) = record.letters;
            record.place += 1;
            if record.place == letters.len() {
                record.place -= again;
            }
        }
        record.type_follows = later;
        if is == Meaning::Flags && value >> FLOATS & 1 == 1 {
            record.letters = AFTER_FLOATS;
            record.place = 0;
        }
    }

    /// The id of the next instruction's result.
    #[inline]
    fn next(&self) -> u64 {
        self.shared.len() + self.own.len() + self.instructions
    }

    /// Converts an operand to the wide form.
    #[inline]
    pub(super) fn hide(&self, is: Meaning, value: u64) -> Option<u64> {
        let coded = match is {
            Meaning::Plain | Meaning::Flags => return Some(value),
            Meaning::Name => return Some(value.wrapping_sub(self.names_end)),
            Meaning::Block => {
                let ahead = value.wrapping_sub(self.at_block).cast_signed();
                return Some(((ahead << 1) ^ (ahead >> 63)).cast_unsigned());
            }
            Meaning::NewGroup => return Some(value.wrapping_sub(self.groups.len())),
            Meaning::Place => return Some(value.wrapping_sub(self.place())),
            Meaning::Type => self.types.code(value),
            Meaning::Attributes => value.checked_sub(1).map_or(Some(NO_CODE), |list| self.lists.code(list)),
            Meaning::Group => value.checked_sub(1).map_or(Some(NO_CODE), |group| self.groups.code(group)),
            Meaning::Value => self.code(value),
            Meaning::Earlier | Meaning::EarlierBare => {
                self.earlier(value).or_else(|| soon(SHORT_END.checked_sub(value)?))
            }
            Meaning::Signed if value & 1 == 0 => self.earlier(value >> 1),
            Meaning::Signed => soon(value >> 1),
        };
        coded.or_else(|| value.checked_add(BEYOND))
    }

    /// Converts an operand back from the wide form.
    #[inline]
    pub(super) fn show(&self, is: Meaning, wide: u64) -> Option<u64> {
        match is {
            Meaning::Plain | Meaning::Flags => Some(wide),
            Meaning::Name => Some(wide.wrapping_add(self.names_end)),
            Meaning::Block => {
                let ahead = (wide >> 1) ^ (wide & 1).wrapping_neg();
                Some(self.at_block.wrapping_add(ahead))
            }
            Meaning::NewGroup => Some(wide.wrapping_add(self.groups.len())),
            Meaning::Place => Some(wide.wrapping_add(self.place())),
            _ if wide >= BEYOND => Some(wide - BEYOND),
            Meaning::Type => self.types.number(wide),
            Meaning::Attributes | Meaning::Group if wide == NO_CODE => Some(0),
            Meaning::Attributes => Some(self.lists.number(wide)? + 1),
            Meaning::Group => Some(self.groups.number(wide)? + 1),
            Meaning::Value => self.coded(wide),
            Meaning::Earlier | Meaning::EarlierBare => match wide {
                ..SOON => Some(wide),
                SOON..OWN => Some(SHORT_END - (wide - SOON)),
                _ => self.next().checked_sub(self.coded(wide)?),
            },
            Meaning::Signed => match wide {
                ..SOON => Some(wide << 1),
                SOON..OWN => Some((wide - SOON) << 1 | 1),
                _ => Some(self.next().checked_sub(self.coded(wide)?)? << 1),
            },
        }
    }

    /// Word offset of the function that the previous operand refers to.
    fn place(&self) -> u64 {
        let found = self.functions.binary_search_by_key(&self.record.last, |function| function.number);
        found.ok().and_then(|at| self.functions.get(at)).map_or(0, |function| function.word)
    }

    /// The code of a global, argument or constant.
    fn code(&self, number: u64) -> Option<u64> {
        match number.checked_sub(self.shared.len()) {
            None => Some(SHARED + self.shared.code(number)?),
            Some(own) => Some(OWN + self.own.code(own)?),
        }
    }

    fn coded(&self, code: u64) -> Option<u64> {
        match code.checked_sub(SHARED) {
            Some(shared) => self.shared.number(shared),
            None => Some(self.shared.len() + self.own.number(code.checked_sub(OWN)?)?),
        }
    }

    /// Encodes a backward reference: as a code if the value has one, otherwise as the distance.
    fn earlier(&self, before: u64) -> Option<u64> {
        let code = self.next().checked_sub(before).and_then(|number| self.code(number));
        code.or_else(|| (before < SOON).then_some(before))
    }

    /// `values` holds the record's code and leading operands.
    pub(super) fn end(&mut self, values: &[u64]) -> Option<()> {
        let Record { block, digest, first, count, .. } = self.record;
        match (block, values) {
            (block::TYPES, [TYPE_COUNT, ..]) => {}
            (block::TYPES, [TYPE_NAME, ..]) => self.name = digest,
            (block::TYPES, [code, rest @ ..]) => {
                let named = if matches!(*code, NAMED | OPAQUE) { self.name } else { digest };
                self.types.add(named)?;
                self.kinds.push(match (*code, rest) {
                    (NOTHING, _) => Type::Nothing,
                    (FUNCTION_TYPE, [_, gives, ..]) => Type::Function {
                        gives: !matches!(self.kind(*gives), Some(Type::Nothing)),
                        parameters: (count as u64 - 3).min(PARAMETERS_MAX),
                    },
                    _ => Type::Other,
                });
            }
            (block::GROUPS, [GROUP, ..]) => self.groups.add(digest)?,
            (block::LISTS, [LIST, ..]) => self.lists.add(digest)?,
            (block::MODULE, [VARIABLE | FUNCTION | ALIAS, begin, size, rest @ ..]) => {
                self.names_end = begin.wrapping_add(*size);
                self.shared.add(first)?;
                if let (FUNCTION, [kind, _, 0, ..]) = (values[0], rest) {
                    self.functions.push(Function { number: self.shared.len() - 1, kind: *kind, word: 0 });
                }
            }
            (block::CONSTANTS, [SET_TYPE, ..]) => self.constants = digest,
            (block::CONSTANTS, _) => {
                let values = if self.is_in_function { &mut self.own } else { &mut self.shared };
                values.add(digest ^ self.constants)?;
            }
            (block::FUNCTION, [code, rest @ ..]) => {
                self.instructions += u64::from(self.gives_value(*code, rest));
                self.at_block += u64::from(matches!(code, 10..=13 | 15 | 31 | 39 | 48 | 49 | 52 | 57));
            }
            _ => {}
        }
        Some(())
    }

    /// Whether an instruction has a result, which takes an id.
    fn gives_value(&self, code: u64, rest: &[u64]) -> bool {
        let called = match (code, rest) {
            (CALL, [_, flags, ..]) => rest.get(if flags >> FLOATS & 1 == 1 { 3 } else { 2 }),
            (INVOKE, _) => rest.get(4),
            _ => {
                return matches!(code, 2..=9 | 16 | 19 | 20 | 23 | 26..=30 | 37 | 38 | 40 | 41 | 43 | 46 | 47 | 50..=52 | 56 | 58 | 59);
            }
        };
        !matches!(called.and_then(|called| self.kind(*called)), Some(Type::Function { gives: false, .. }))
    }
}

/// Encodes a forward reference. None if it is too far ahead.
fn soon(after: u64) -> Option<u64> {
    (after < OWN - SOON).then_some(SOON + after)
}
