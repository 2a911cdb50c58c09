//! Tracks a module's types, values and attributes during a walk, and uses them to convert operands to and from the wide
//! form.

use super::codes::CodeTable;
use super::operands::{FAST_MATH_PATTERN, OperandKind, block, operand_pattern};

/// Value operands map to 16 bits, in four ranges: backward distances, forward distances, codes of the function's
/// arguments and constants, and codes of the module's values.
const FORWARD: u64 = 0x3000;
const LOCAL: u64 = 0x4000;
const LOCAL_CODES: usize = 0x2000;
const GLOBAL: u64 = LOCAL + LOCAL_CODES as u64;
const GLOBAL_CODES: usize = 0x9f00;
/// Type and attribute codes also fit in 16 bits.
const TYPE_CODES: usize = 0xff00;
const ATTRIBUTE_CODES: usize = 0x2000;
const NO_ATTRIBUTES: u64 = ATTRIBUTE_CODES as u64;
/// Added to operands that have no code.
const UNCODED: u64 = 0x1_0000;

/// Negative distances are stored modulo 2³².
const DISTANCE_MODULUS: u64 = 1 << 32;

/// Record codes in the attribute, type, module, constant and function blocks.
const LIST: u64 = 2;
const GROUP: u64 = 3;
const TYPE_COUNT: u64 = 1;
const VOID: u64 = 2;
const OPAQUE: u64 = 6;
const TYPE_NAME: u64 = 19;
const NAMED_STRUCT: u64 = 20;
const FUNCTION_TYPE: u64 = 21;
const VARIABLE: u64 = 7;
const FUNCTION: u64 = 8;
const ALIAS: u64 = 14;
const SET_TYPE: u64 = 1;
const INVOKE: u64 = 13;
const CALL: u64 = 34;
/// The call flag that says fast-math flags follow.
const FAST_MATH_BIT: u32 = 17;

/// Further parameters of a function are ignored.
const PARAMETERS_MAX: u64 = 64;

#[derive(Clone, Copy, Debug)]
enum Type {
    Void,
    Function { returns_value: bool, parameters: u64 },
    Other,
}

#[derive(Debug)]
struct Function {
    number: u64,
    type_id: u64,
    /// Word offset of the function's block; 0 until it is reached.
    word: u64,
}

#[derive(Debug)]
pub(super) struct ModuleState {
    /// Number of open blocks.
    depth: u32,
    types: CodeTable,
    type_table: Vec<Type>,
    globals: CodeTable,
    /// Arguments and constants of the current function.
    locals: CodeTable,
    /// Attribute groups, and lists of groups.
    groups: CodeTable,
    lists: CodeTable,
    /// Functions that have a body.
    functions: Vec<Function>,
    functions_done: usize,
    instructions: u64,
    basic_block: u64,
    is_in_function: bool,
    /// End of the last name in the string table.
    names_end: u64,
    /// Digest of the last type name.
    type_name: u64,
    /// Digest of the current type for constants.
    constant_type: u64,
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
    pattern: (&'static [u8], usize),
    /// Index of the next operand in `pattern`.
    index: usize,
    /// The next operand is the type of a forward reference and is not in `pattern`.
    type_follows: bool,
    /// The previous operand.
    last: u64,
    /// Hash of the operands in wide form.
    digest: u64,
    /// Hash of the leading operands. Name length and type identify a global; the rest may change between versions.
    prefix_digest: u64,
}

/// Operands covered by [`Record::prefix_digest`].
const PREFIX_OPERANDS: usize = 4;

impl ModuleState {
    pub(super) fn new() -> Self {
        Self {
            depth: 0,
            types: CodeTable::new(TYPE_CODES),
            type_table: Vec::new(),
            globals: CodeTable::new(GLOBAL_CODES),
            locals: CodeTable::new(LOCAL_CODES),
            groups: CodeTable::new(ATTRIBUTE_CODES),
            lists: CodeTable::new(ATTRIBUTE_CODES),
            functions: Vec::new(),
            functions_done: 0,
            instructions: 0,
            basic_block: 0,
            is_in_function: false,
            names_end: 0,
            type_name: 0,
            constant_type: 0,
            record: Record::default(),
        }
    }

    /// `word` is the block's offset in words.
    pub(super) fn enter_block(&mut self, id: u64, word: u64) -> Option<()> {
        if id == block::MODULE && self.depth == 0 {
            *self = Self::new();
        }
        self.depth += 1;
        if id == block::FUNCTION {
            let function = self.functions.get_mut(self.functions_done).map(|function| {
                function.word = word;
                function.type_id
            });
            self.functions_done += 1;
            self.is_in_function = true;
            self.instructions = 0;
            self.basic_block = 0;
            if let Some(Type::Function { parameters, .. }) = function.and_then(|kind| self.type_by_id(kind)) {
                (0..parameters).try_for_each(|parameter| self.locals.add(parameter))?;
            }
        }
        Some(())
    }

    pub(super) fn exit_block(&mut self, id: u64) {
        self.depth -= 1;
        if id == block::FUNCTION {
            self.is_in_function = false;
            self.locals.clear();
        }
    }

    pub(super) fn names_end(&self) -> u64 {
        self.names_end
    }

    fn type_by_id(&self, number: u64) -> Option<Type> {
        self.type_table.get(usize::try_from(number).ok()?).copied()
    }

    pub(super) fn begin_record(&mut self, block: u64) {
        self.record = Record { block, ..Record::default() };
    }

    #[inline]
    pub(super) fn next_operand_kind(&self) -> OperandKind {
        let Record { pattern: (letters, _), index: operand_index, type_follows, .. } = self.record;
        if type_follows {
            return OperandKind::Type;
        }
        letters.get(operand_index).map_or(OperandKind::Plain, |letter| OperandKind::from_letter(*letter))
    }

    /// Advances past an operand, given in both forms.
    #[inline]
    pub(super) fn push_operand(&mut self, kind: OperandKind, value: u64, wide: u64) {
        let is_forward = kind == OperandKind::Relative && (value == 0 || value > self.next_id());
        let record = &mut self.record;
        record.digest = (record.digest ^ wide).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        record.last = value;
        record.count += 1;
        if record.count == 1 {
            record.pattern = operand_pattern(record.block, value);
            return;
        }
        if record.count == PREFIX_OPERANDS {
            record.prefix_digest = record.digest;
        }
        if !record.type_follows {
            let (letters, repeated) = record.pattern;
            record.index += 1;
            if record.index == letters.len() {
                record.index -= repeated;
            }
        }
        record.type_follows = is_forward;
        if kind == OperandKind::Flags && value >> FAST_MATH_BIT & 1 == 1 {
            record.pattern = FAST_MATH_PATTERN;
            record.index = 0;
        }
    }

    /// The id of the next instruction's result.
    #[inline]
    fn next_id(&self) -> u64 {
        self.globals.len() + self.locals.len() + self.instructions
    }

    /// Converts an operand to the wide form.
    #[inline]
    pub(super) fn encode(&self, kind: OperandKind, value: u64) -> Option<u64> {
        let coded = match kind {
            OperandKind::Plain | OperandKind::Flags => return Some(value),
            OperandKind::Name => return Some(value.wrapping_sub(self.names_end)),
            OperandKind::Block => {
                let ahead = value.wrapping_sub(self.basic_block).cast_signed();
                return Some(((ahead << 1) ^ (ahead >> 63)).cast_unsigned());
            }
            OperandKind::NewGroup => return Some(value.wrapping_sub(self.groups.len())),
            OperandKind::FunctionOffset => return Some(value.wrapping_sub(self.function_offset())),
            OperandKind::Type => self.types.code(value),
            OperandKind::Attributes => {
                value.checked_sub(1).map_or(Some(NO_ATTRIBUTES), |list| self.lists.code(list))
            }
            OperandKind::Group => {
                value.checked_sub(1).map_or(Some(NO_ATTRIBUTES), |group| self.groups.code(group))
            }
            OperandKind::Value => self.code(value),
            OperandKind::Relative | OperandKind::RelativeUntyped => {
                self.encode_backward(value).or_else(|| encode_forward(DISTANCE_MODULUS.checked_sub(value)?))
            }
            OperandKind::Signed if value & 1 == 0 => self.encode_backward(value >> 1),
            OperandKind::Signed => encode_forward(value >> 1),
        };
        coded.or_else(|| value.checked_add(UNCODED))
    }

    /// Converts an operand back from the wide form.
    #[inline]
    pub(super) fn decode(&self, kind: OperandKind, wide: u64) -> Option<u64> {
        match kind {
            OperandKind::Plain | OperandKind::Flags => Some(wide),
            OperandKind::Name => Some(wide.wrapping_add(self.names_end)),
            OperandKind::Block => {
                let ahead = (wide >> 1) ^ (wide & 1).wrapping_neg();
                Some(self.basic_block.wrapping_add(ahead))
            }
            OperandKind::NewGroup => Some(wide.wrapping_add(self.groups.len())),
            OperandKind::FunctionOffset => Some(wide.wrapping_add(self.function_offset())),
            _ if wide >= UNCODED => Some(wide - UNCODED),
            OperandKind::Type => self.types.id(wide),
            OperandKind::Attributes | OperandKind::Group if wide == NO_ATTRIBUTES => Some(0),
            OperandKind::Attributes => Some(self.lists.id(wide)? + 1),
            OperandKind::Group => Some(self.groups.id(wide)? + 1),
            OperandKind::Value => self.id_of_code(wide),
            OperandKind::Relative | OperandKind::RelativeUntyped => match wide {
                ..FORWARD => Some(wide),
                FORWARD..LOCAL => Some(DISTANCE_MODULUS - (wide - FORWARD)),
                _ => self.next_id().checked_sub(self.id_of_code(wide)?),
            },
            OperandKind::Signed => match wide {
                ..FORWARD => Some(wide << 1),
                FORWARD..LOCAL => Some((wide - FORWARD) << 1 | 1),
                _ => Some(self.next_id().checked_sub(self.id_of_code(wide)?)? << 1),
            },
        }
    }

    /// Word offset of the function that the previous operand refers to.
    fn function_offset(&self) -> u64 {
        let found = self.functions.binary_search_by_key(&self.record.last, |function| function.number);
        found.ok().and_then(|at| self.functions.get(at)).map_or(0, |function| function.word)
    }

    /// The code of a global, argument or constant.
    fn code(&self, number: u64) -> Option<u64> {
        match number.checked_sub(self.globals.len()) {
            None => Some(GLOBAL + self.globals.code(number)?),
            Some(own) => Some(LOCAL + self.locals.code(own)?),
        }
    }

    fn id_of_code(&self, code: u64) -> Option<u64> {
        match code.checked_sub(GLOBAL) {
            Some(shared) => self.globals.id(shared),
            None => Some(self.globals.len() + self.locals.id(code.checked_sub(LOCAL)?)?),
        }
    }

    /// Encodes a backward reference: as a code if the value has one, otherwise as the distance.
    fn encode_backward(&self, distance: u64) -> Option<u64> {
        let code = self.next_id().checked_sub(distance).and_then(|number| self.code(number));
        code.or_else(|| (distance < FORWARD).then_some(distance))
    }

    /// `values` holds the record's code and leading operands.
    pub(super) fn end_record(&mut self, values: &[u64]) -> Option<()> {
        let Record { block, digest, prefix_digest: first, count, .. } = self.record;
        match (block, values) {
            (block::TYPES, [TYPE_COUNT, ..]) => {}
            (block::TYPES, [TYPE_NAME, ..]) => self.type_name = digest,
            (block::TYPES, [code, rest @ ..]) => {
                let named = if matches!(*code, NAMED_STRUCT | OPAQUE) { self.type_name } else { digest };
                self.types.add(named)?;
                self.type_table.push(match (*code, rest) {
                    (VOID, _) => Type::Void,
                    (FUNCTION_TYPE, [_, gives, ..]) => Type::Function {
                        returns_value: !matches!(self.type_by_id(*gives), Some(Type::Void)),
                        parameters: (count as u64 - 3).min(PARAMETERS_MAX),
                    },
                    _ => Type::Other,
                });
            }
            (block::GROUPS, [GROUP, ..]) => self.groups.add(digest)?,
            (block::LISTS, [LIST, ..]) => self.lists.add(digest)?,
            (block::MODULE, [VARIABLE | FUNCTION | ALIAS, begin, size, rest @ ..]) => {
                self.names_end = begin.wrapping_add(*size);
                self.globals.add(first)?;
                if let (FUNCTION, [kind, _, 0, ..]) = (values[0], rest) {
                    self.functions.push(Function { number: self.globals.len() - 1, type_id: *kind, word: 0 });
                }
            }
            (block::CONSTANTS, [SET_TYPE, ..]) => self.constant_type = digest,
            (block::CONSTANTS, _) => {
                let values = if self.is_in_function { &mut self.locals } else { &mut self.globals };
                values.add(digest ^ self.constant_type)?;
            }
            (block::FUNCTION, [code, rest @ ..]) => {
                self.instructions += u64::from(self.has_result(*code, rest));
                self.basic_block += u64::from(matches!(code, 10..=13 | 15 | 31 | 39 | 48 | 49 | 52 | 57));
            }
            _ => {}
        }
        Some(())
    }

    /// Whether an instruction has a result, which takes an id.
    fn has_result(&self, code: u64, rest: &[u64]) -> bool {
        let called = match (code, rest) {
            (CALL, [_, flags, ..]) => rest.get(if flags >> FAST_MATH_BIT & 1 == 1 { 3 } else { 2 }),
            (INVOKE, _) => rest.get(4),
            _ => {
                return matches!(code, 2..=9 | 16 | 19 | 20 | 23 | 26..=30 | 37 | 38 | 40 | 41 | 43 | 46 | 47 | 50..=52 | 56 | 58 | 59);
            }
        };
        !matches!(
            called.and_then(|called| self.type_by_id(*called)),
            Some(Type::Function { returns_value: false, .. })
        )
    }
}

/// Encodes a forward reference. None if it is too far ahead.
fn encode_forward(distance: u64) -> Option<u64> {
    (distance < LOCAL - FORWARD).then_some(FORWARD + distance)
}
