//! Finds the length of most instructions with one table lookup.
//!
//! Length decoding is sequential and dominates the scan, and most instructions hold no reference. A table indexed by
//! the opcode and the next byte gives the length and whether the instruction needs decoding. Vector instructions, rare
//! forms and prefixes other than REX, 66, F2 and F3 go to the decoder.

use std::sync::LazyLock;

use super::decode::{
    BRANCH, DISPLACEMENT, FIELDS, IMMEDIATE, LOADS, MOVES, RELATIVE, SHORT_BRANCH, SLOT, STACK_POINTER,
};
use super::opcodes::{ESCAPE, Form, ONE_BYTE};
use super::quick::{CLASSES, OpcodeInfo, class, opcode_info};

/// High nibble of an entry: the length, excluding REX and the escape byte.
const BYTES_MASK: u8 = 0xf0;
const BYTES_SHIFT: u32 = 4;
/// Low nibble: an [`OperandClass`] below 8, or one of the following cases.
const CASE_MASK: u8 = 0x0f;
/// Four bytes longer, and needs decoding, if the SIB byte has no base.
const BASELESS: u8 = 8;
/// A stack slot if the SIB base is RSP.
const MAYBE_STACK: u8 = 9;
/// MOV of an immediate; needs the decoder with REX.W.
const UNLESS_WIDE: u8 = 10;
const NEEDS_DECODER: u8 = 11;
/// Ends in a 32-bit displacement, which is a frame slot unless REX.B is set.
const LONG_FRAME_SLOT: u8 = 12;
/// Ends in a 32-bit displacement, which is a stack slot if the SIB base is RSP.
const MAYBE_LONG_SLOT: u8 = 13;
/// Ends in any other 32-bit displacement.
const DISPLACED: u8 = 14;

/// The kind of field that an instruction ends in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum OperandClass {
    /// No reference.
    Nothing = 0,
    /// A rel32 jump or call target.
    Branch = 1,
    /// A RIP-relative displacement.
    Relative = 2,
    /// An 8-bit displacement from the frame pointer.
    FrameSlot = 3,
    /// An 8-bit displacement from the stack pointer.
    Slot = 4,
    /// A 32-bit immediate that may be an absolute address.
    Address = 5,
    /// A rel8 jump target.
    ShortBranch = 6,
    /// Needs the decoder.
    Other = 7,
    /// A 32-bit displacement from the stack pointer.
    LongSlot = 8,
    /// A 32-bit displacement from the frame pointer.
    LongFrameSlot = 9,
    /// A 32-bit displacement from another register.
    Displacement = 10,
    /// A 32-bit immediate moved to a register.
    Number = 11,
}

impl OperandClass {
    /// Indexed by discriminant.
    pub(super) const ALL: [Self; 12] = [
        Self::Nothing,
        Self::Branch,
        Self::Relative,
        Self::FrameSlot,
        Self::Slot,
        Self::Address,
        Self::ShortBranch,
        Self::Other,
        Self::LongSlot,
        Self::LongFrameSlot,
        Self::Displacement,
        Self::Number,
    ];
}

/// Legacy prefixes, which also select SSE instructions.
const OPERAND_SIZE: usize = 0x66;
const REPNE: usize = 0xf2;
const REP: usize = 0xf3;

const ENTRIES: usize = 1 << 17;

/// Indexed by opcode map, opcode and next byte.
static TABLE: LazyLock<Box<[u8; ENTRIES]>> = LazyLock::new(table);

/// Bits 0-3 hold the [`OperandClass`] and bits 4-7 the length. The high byte holds two flags.
#[derive(Clone, Copy)]
pub(super) struct DecodeStep(u16);

impl DecodeStep {
    /// The instruction passes the filter.
    const CANDIDATE: u16 = 1 << 8;
    const UNKNOWN: u16 = 1 << 15;

    /// If false, the instruction needs the decoder.
    #[inline(always)]
    pub(super) fn is_known(self) -> bool {
        self.0 & Self::UNKNOWN == 0
    }

    /// The length in the high nibble and the operand class in the low one.
    #[inline(always)]
    pub(super) fn low(self) -> u8 {
        self.0.to_le_bytes()[0]
    }

    /// 1 if the instruction passes the filter, otherwise 0.
    #[inline(always)]
    pub(super) fn candidate_count(self) -> usize {
        usize::from((self.0 / Self::CANDIDATE) & 1)
    }
}

/// Selects the operand classes that are reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct OperandFilter(u8);

impl OperandFilter {
    /// Absolute addresses and short branches are optional; other fields are always reported.
    pub(super) fn new(addresses: bool, short_branches: bool) -> Self {
        Self(if addresses { ADDRESSES } else { 0 } | if short_branches { SHORT_BRANCHES } else { 0 })
    }

    pub(super) fn accepts(self, operand: OperandClass) -> bool {
        passes_filter(self.0, operand as u8)
    }
}

const ADDRESSES: u8 = 1;
const SHORT_BRANCHES: u8 = 2;

const fn passes_filter(filter: u8, operand: u8) -> bool {
    const NOTHING: u8 = OperandClass::Nothing as u8;
    const ADDRESS: u8 = OperandClass::Address as u8;
    const SHORT_BRANCH: u8 = OperandClass::ShortBranch as u8;
    match operand {
        NOTHING => false,
        ADDRESS => filter & ADDRESSES != 0,
        SHORT_BRANCH => filter & SHORT_BRANCHES != 0,
        _ => true,
    }
}

/// A handle to the initialised length table.
#[derive(Clone, Copy)]
pub(super) struct StepTable(&'static [u8; ENTRIES]);

impl StepTable {
    pub(super) fn new() -> Self {
        Self(&TABLE)
    }

    /// `word` holds the instruction's first eight bytes. A prefix that does not affect the layout is a step of its own.
    #[inline(always)]
    pub(super) fn step(self, word: u64, filter: OperandFilter) -> DecodeStep {
        let rex = REX[usize::from(low(word))];
        let word = word >> (rex & 8);
        let escaped = u8::from(low(word) == ESCAPE);
        let word = word >> (8 * escaped);
        let index = u16::from_be_bytes([low(word), low(word >> 8)]);
        let entry = self.0[usize::from(index) | usize::from(escaped) << 16];
        let key = entry & CASE_MASK | SIB[usize::from(low(word >> 16))] | rex & !0xf;
        let resolved = RESOLVED[usize::from(u16::from_le_bytes([key, filter.0])) & (RESOLVED.len() - 1)];
        let bytes = (entry & BYTES_MASK) + (rex << 1 & 0x10) + (escaped << BYTES_SHIFT);
        DecodeStep(resolved + u16::from(bytes))
    }
}

/// Indexed by the first byte. Bit 3: it is a REX prefix. Bit 6: REX.B, which turns RSP and RBP into R12 and R13. Bit 7:
/// REX.W.
static REX: [u8; 256] = {
    let mut table = [0; 256];
    let mut byte = 0x40;
    while byte < 0x50 {
        let other_base = byte & 1;
        let wide = byte >> 3 & 1;
        table[byte] = 8 | low((other_base << 6 | wide << 7) as u64);
        byte += 1;
    }
    table
};

/// Indexed by the SIB byte. Bit 4: the base is RSP with no index. Bit 5: there is no base.
static SIB: [u8; 256] = {
    let mut table = [0; 256];
    let mut byte = 0_usize;
    while byte < 256 {
        let on_stack = byte & 0x3f == STACK_POINTER as usize;
        table[byte] = (on_stack as u8) << 4 | ((byte & 7 == 5) as u8) << 5;
        byte += 1;
    }
    table
};

/// Maps an entry's case, the [`SIB`] and [`REX`] bits and the filter to a step. The entry's length must still be added.
static RESOLVED: [u16; 1024] = resolve_cases();

const fn resolve_cases() -> [u16; 1024] {
    let mut table = [0; 1024];
    let mut at = 0_usize;
    while at < 1024 {
        let case = low(at as u64 & 0xf);
        let on_stack = at & 16 != 0;
        let baseless = at & 32 != 0;
        let other_base = at & 64 != 0;
        let wide = at & 128 != 0;
        let operand = match case {
            BASELESS if baseless => OperandClass::Other as u8,
            MAYBE_STACK if on_stack && !other_base => OperandClass::Slot as u8,
            BASELESS | MAYBE_STACK => OperandClass::Nothing as u8,
            UNLESS_WIDE if !wide => OperandClass::Number as u8,
            UNLESS_WIDE | NEEDS_DECODER => OperandClass::Other as u8,
            LONG_FRAME_SLOT if !other_base => OperandClass::LongFrameSlot as u8,
            MAYBE_LONG_SLOT if on_stack && !other_base => OperandClass::LongSlot as u8,
            LONG_FRAME_SLOT.. => OperandClass::Displacement as u8,
            case if case == OperandClass::FrameSlot as u8 && other_base => OperandClass::Nothing as u8,
            case => case,
        };
        let is_unknown = case == NEEDS_DECODER || case == UNLESS_WIDE && wide;
        let more: u16 = if case == BASELESS && baseless { 4 } else { 0 };
        table[at] = operand as u16
            | more << BYTES_SHIFT
            | if passes_filter(low(at as u64 >> 8), operand) { DecodeStep::CANDIDATE } else { 0 }
            | if is_unknown { DecodeStep::UNKNOWN } else { 0 };
        at += 1;
    }
    table
}

/// Builds [`TABLE`], computing one row per opcode class.
fn table() -> Box<[u8; ENTRIES]> {
    let mut table = Box::new([0; ENTRIES]);
    let mut rows: [Option<[u8; 256]>; CLASSES] = [None; CLASSES];
    for (opcode, entries) in table.as_chunks_mut::<256>().0.iter_mut().enumerate() {
        let Some(row) = rows.get_mut(class(opcode)) else { continue };
        let row = row.get_or_insert_with(|| std::array::from_fn(|next| entry_of(opcode, low(next as u64))));
        entries.copy_from_slice(row);
        for (next, entry) in (0..=u8::MAX).zip(entries) {
            if is_skippable_prefix(opcode, next) {
                *entry = 1 << BYTES_SHIFT;
            }
        }
    }
    table
}

/// Whether the prefix leaves the layout of the following instruction unchanged.
fn is_skippable_prefix(prefix: usize, next: u8) -> bool {
    match prefix {
        REPNE | REP => true,
        OPERAND_SIZE => matches!(ONE_BYTE[usize::from(next)], Form::Bare | Form::Modrm | Form::Escape),
        _ => false,
    }
}

fn entry_of(opcode: usize, next: u8) -> u8 {
    let Some(measure) = opcode_info(opcode, next) else { return NEEDS_DECODER };
    let case = match measure {
        OpcodeInfo { unless_wide: true, flags: facts, .. }
            if facts & !MOVES == IMMEDIATE && facts & MOVES != 0 =>
        {
            UNLESS_WIDE
        }
        OpcodeInfo { unless_wide: true, .. } => NEEDS_DECODER,
        OpcodeInfo { baseless: true, immediate: 0, flags: 0 | LOADS, .. } => BASELESS,
        OpcodeInfo { baseless: true, .. } => NEEDS_DECODER,
        OpcodeInfo { maybe_stack: true, immediate: 0, flags: 0 | LOADS, .. } => MAYBE_STACK,
        OpcodeInfo { maybe_stack: true, immediate: 0, flags: facts, .. }
            if facts & FIELDS == DISPLACEMENT =>
        {
            MAYBE_LONG_SLOT
        }
        OpcodeInfo { maybe_stack: true, .. } => OperandClass::Other as u8,
        OpcodeInfo { immediate: 0, flags: facts, .. } if facts & FIELDS == DISPLACEMENT | SLOT => {
            LONG_FRAME_SLOT
        }
        OpcodeInfo { immediate: 0, flags: facts, .. } if facts & FIELDS == DISPLACEMENT => DISPLACED,
        OpcodeInfo { immediate: 0, flags: facts, .. } if facts & FIELDS == SLOT => {
            OperandClass::FrameSlot as u8
        }
        OpcodeInfo { immediate: 0, flags: facts, .. } if facts & FIELDS == RELATIVE => {
            OperandClass::Relative as u8
        }
        OpcodeInfo { flags: BRANCH, .. } => OperandClass::Branch as u8,
        OpcodeInfo { flags: SHORT_BRANCH, .. } => OperandClass::ShortBranch as u8,
        OpcodeInfo { flags: facts, .. } if facts & FIELDS == 0 => OperandClass::Nothing as u8,
        OpcodeInfo { flags: IMMEDIATE, .. } => OperandClass::Address as u8,
        _ => OperandClass::Other as u8,
    };
    measure.bytes << BYTES_SHIFT | case
}

#[inline(always)]
const fn low(word: u64) -> u8 {
    word.to_le_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::super::decode::{INSTRUCTION_BYTES_MAX, PUSHES, STACK, decode};
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn steps_agree_with_the_decoder_on_length_and_operand(
            mut code: [u8; INSTRUCTION_BYTES_MAX],
            prefix in proptest::sample::subsequence(vec![0x66, 0xf3, 0x48, ESCAPE], 0..=4),
        ) {
            code[..prefix.len()].copy_from_slice(&prefix);
            let instruction = decode(&code);
            let mut at = 0;
            let mut is_prefix = true;
            let all = OperandFilter::new(true, true);
            while is_prefix {
                let step = StepTable::new().step(u64::from_le_bytes(*code[at..].first_chunk().unwrap()), all);
                is_prefix = matches!(code[at], 0x66 | 0xf2 | 0xf3);
                if !step.is_known() || at > 4 || instruction.bytes == 1 {
                    return Ok(());
                }
                at += usize::from(step.low() >> BYTES_SHIFT);
                if is_prefix {
                    continue;
                }
                prop_assert_eq!(at, usize::from(instruction.bytes));
                let flags = instruction.flags & FIELDS;
                let ends = |bytes: u8| instruction.before_immediate + bytes == instruction.bytes;
                let operand = OperandClass::ALL[usize::from(step.low() & 0xf)];
                prop_assert_eq!(step.candidate_count() == 1, operand != OperandClass::Nothing);
                let agrees = match operand {
                    OperandClass::Nothing => flags == 0,
                    OperandClass::Branch => flags == BRANCH && ends(4),
                    OperandClass::Relative => flags == RELATIVE && ends(0),
                    OperandClass::FrameSlot => flags == SLOT && instruction.flags & STACK == 0 && ends(0),
                    OperandClass::Slot => flags == SLOT && instruction.flags & STACK != 0 && ends(0),
                    OperandClass::Address => flags == IMMEDIATE && instruction.flags & (MOVES | PUSHES) == 0,
                    OperandClass::ShortBranch => flags == SHORT_BRANCH && ends(1),
                    OperandClass::LongSlot => flags == DISPLACEMENT | SLOT && instruction.flags & STACK != 0 && ends(0),
                    OperandClass::LongFrameSlot => {
                        flags == DISPLACEMENT | SLOT && instruction.flags & STACK == 0 && ends(0)
                    }
                    OperandClass::Displacement => flags == DISPLACEMENT && ends(0),
                    OperandClass::Number => flags == IMMEDIATE && instruction.flags & MOVES != 0 && ends(4),
                    OperandClass::Other => true,
                };
                prop_assert!(agrees, "{:?} {:?}", operand, instruction);
            }
        }
    }

    #[test]
    fn common_instructions_need_one_lookup() {
        // mov rbp, rsp; mov rax, [rsp + 8]; call; lea rdi, [rip + x]; movzx eax, al; jne; movups xmm0, [rsp + rbx]; push r15
        // mov [rsp + 256], rax; mov [rbp + 256], rax; mov [r13 + 256], rax; mov [r12 + 256], rax; mov eax, 300
        let all: [(&[u8], OperandClass); 15] = [
            (&[0x48, 0x89, 0x84, 0x24, 0, 1, 0, 0], OperandClass::LongSlot),
            (&[0x48, 0x89, 0x85, 0, 1, 0, 0], OperandClass::LongFrameSlot),
            (&[0x49, 0x89, 0x85, 0, 1, 0, 0], OperandClass::Displacement),
            (&[0x49, 0x89, 0x84, 0x24, 0, 1, 0, 0], OperandClass::Displacement),
            (&[0xb8, 0x2c, 1, 0, 0], OperandClass::Number),
            (&[0x74, 1], OperandClass::ShortBranch),
            (&[0x48, 0x89, 0xe5], OperandClass::Nothing),
            (&[0x48, 0x8b, 0x44, 0x24, 8], OperandClass::Slot),
            (&[0x49, 0x8b, 0x45, 8], OperandClass::Nothing),
            (&[0xe8, 1, 2, 3, 4], OperandClass::Branch),
            (&[0x48, 0x8d, 0x3d, 1, 2, 3, 4], OperandClass::Relative),
            (&[0x0f, 0xb6, 0xc0], OperandClass::Nothing),
            (&[0x0f, 0x85, 1, 2, 3, 4], OperandClass::Branch),
            (&[0x0f, 0x10, 0x04, 0x1c], OperandClass::Nothing),
            (&[0x41, 0x57], OperandClass::Nothing),
        ];
        for (code, operand) in all {
            let padded = [code, &[0x90; 8]].concat();
            let word = u64::from_le_bytes(*padded.first_chunk().unwrap());
            let step = StepTable::new().step(word, OperandFilter::new(false, false));
            assert_eq!(
                (usize::from(step.low() >> BYTES_SHIFT), OperandClass::ALL[usize::from(step.low() & 0xf)]),
                (code.len(), operand),
                "{code:02x?}"
            );
            assert_eq!(
                step.candidate_count() == 1,
                !matches!(operand, OperandClass::Nothing | OperandClass::ShortBranch)
            );
        }
    }
}
