//! Classifies the record operands that matter for diffing. Block ids and record codes are from
//! `llvm/Bitcode/LLVMBitCodes.h`.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperandKind {
    /// Not interpreted.
    Plain,
    /// Type id.
    Type,
    /// Absolute value id.
    Value,
    /// Value id relative to the instruction. A forward reference is followed by its type.
    Relative,
    /// Relative value id that is never followed by a type.
    RelativeUntyped,
    /// Relative value id with the sign in the lowest bit.
    Signed,
    /// Basic block id.
    Block,
    /// Offset into the string table.
    Name,
    /// Calling convention and call flags.
    Flags,
    /// Attribute list id; 0 is none.
    Attributes,
    /// Attribute group id; 0 is none.
    Group,
    /// Id of the attribute group being defined.
    NewGroup,
    /// Word offset of the function that the previous operand refers to.
    FunctionOffset,
}

impl OperandKind {
    #[inline]
    pub(super) fn from_letter(letter: u8) -> Self {
        match letter {
            b't' => Self::Type,
            b'v' => Self::Value,
            b'e' => Self::Relative,
            b'b' => Self::RelativeUntyped,
            b's' => Self::Signed,
            b'j' => Self::Block,
            b'n' => Self::Name,
            b'f' => Self::Flags,
            b'a' => Self::Attributes,
            b'g' => Self::Group,
            b'x' => Self::NewGroup,
            b'p' => Self::FunctionOffset,
            _ => Self::Plain,
        }
    }
}

/// Block ids.
pub(super) mod block {
    pub(in super::super) const MODULE: u64 = 8;
    pub(in super::super) const LISTS: u64 = 9;
    pub(in super::super) const GROUPS: u64 = 10;
    pub(in super::super) const CONSTANTS: u64 = 11;
    pub(in super::super) const FUNCTION: u64 = 12;
    pub(in super::super) const SYMBOLS: u64 = 14;
    pub(in super::super) const TYPES: u64 = 17;
    pub(in super::super) const SUMMARY: u64 = 20;
    pub(in super::super) const SYMBOL_TABLE: u64 = 25;
}

/// Returns one letter per operand after the record code, and how many trailing letters repeat.
pub(super) fn operand_pattern(block: u64, code: u64) -> (&'static [u8], usize) {
    match (block, code) {
        (block::MODULE, 7) => (b"n.t.", 1),
        (block::MODULE, 8) => (b"n.t...a.", 1),
        (block::MODULE, 14) => (b"n.t.v.", 1),
        (block::LISTS, 2) => (b"g", 1),
        (block::GROUPS, 3) => (b"x.", 1),
        (block::TYPES, 8) => (b"t.", 1),
        (block::TYPES, 11 | 12 | 18 | 20 | 21) => (b".t", 1),
        (block::CONSTANTS, 1) => (b"t", 1),
        (block::CONSTANTS, 7) => (b"v", 1),
        (block::CONSTANTS, 11) => (b".tv", 1),
        (block::CONSTANTS, 12 | 20) => (b"ttv", 2),
        (block::SYMBOLS, 3) => (b"vp.", 1),
        (block::SUMMARY, 1) => (b"v......v", 1),
        (block::SUMMARY, 3) => (b"v..v", 1),
        (block::SUMMARY, 7) => (b"v.v", 1),
        (block::FUNCTION, code) => instruction_pattern(code),
        _ => (b".", 1),
    }
}

/// Pattern for the rest of a call that has fast-math flags.
pub(super) const FAST_MATH_PATTERN: (&[u8], usize) = (b".teb", 1);

fn instruction_pattern(code: u64) -> (&'static [u8], usize) {
    match code {
        2 | 9 | 28 => (b"eb.", 1),
        3 | 20 | 41 => (b"et.", 1),
        6 => (b"ee", 1),
        7 | 8 => (b"ebe", 1),
        10 | 39 | 58 => (b"e", 1),
        11 => (b"jjb", 1),
        12 => (b"tbjvj", 2),
        13 => (b"a.jjteb", 1),
        16 => (b"tsj", 2),
        19 => (b"ttv.", 1),
        23 => (b"tbt", 1),
        26 | 56 => (b"e.", 1),
        27 | 44 | 45 | 59 => (b"ee.", 1),
        29 => (b"ebe.", 1),
        34 => (b"afteb", 1),
        43 => (b".te", 1),
        46 => (b"eeb.", 1),
        _ => (b".", 1),
    }
}
