//! Decodes common instructions with two table lookups and almost no branches. This is a hot path: applying a patch
//! decodes all moved code.
//!
//! One table maps an opcode to a class; another maps class and ModRM byte to length and flags. Multiple legacy
//! prefixes, vector instructions and three-byte opcodes fall back to the general decoder.

use super::decode::{
    BRANCH, DISPLACEMENT, IMMEDIATE, INSTRUCTION_BYTES_MAX, Instruction, LOADS, MOVES, RELATIVE,
    SHORT_BRANCH, SLOT, STACK, STACK_POINTER, opcode_flags, stack_adjust_flags,
};
use super::opcodes::{ESCAPE, Form, ONE_BYTE, TWO_BYTE};

/// The properties of an opcode that do not depend on the ModRM byte.
#[derive(Clone, Copy)]
struct OpcodeClass {
    /// Bytes of the immediate.
    immediate: u32,
    flags: u16,
    has_modrm: bool,
    /// The immediate is there only where the ModRM byte says TEST.
    is_test: bool,
    may_adjust_stack: bool,
    /// Conditions that require the general decoder.
    fallback: u32,
}

const BARE: OpcodeClass = OpcodeClass {
    immediate: 0,
    flags: 0,
    has_modrm: false,
    is_test: false,
    may_adjust_stack: false,
    fallback: 0,
};
const MODRM: OpcodeClass = OpcodeClass { has_modrm: true, ..BARE };

pub(super) const CLASSES: usize = 16;

/// Indexed by class. Class 0 always falls back.
const CLASS_OF: [OpcodeClass; CLASSES] = [
    OpcodeClass { fallback: UNKNOWN, ..BARE },
    BARE,
    OpcodeClass { immediate: 1, ..BARE },
    OpcodeClass { immediate: 2, ..BARE },
    OpcodeClass { immediate: 4, flags: IMMEDIATE, fallback: SHORT, ..BARE },
    OpcodeClass { immediate: 4, flags: IMMEDIATE | MOVES, fallback: SHORT | WIDE, ..BARE },
    OpcodeClass { immediate: 4, flags: BRANCH, ..BARE },
    OpcodeClass { immediate: 1, flags: SHORT_BRANCH, ..BARE },
    MODRM,
    OpcodeClass { immediate: 1, ..MODRM },
    OpcodeClass { immediate: 4, flags: IMMEDIATE, fallback: SHORT, ..MODRM },
    OpcodeClass { immediate: 1, is_test: true, ..MODRM },
    OpcodeClass { immediate: 4, flags: IMMEDIATE, is_test: true, fallback: SHORT, ..MODRM },
    OpcodeClass { immediate: 1, may_adjust_stack: true, ..MODRM },
    OpcodeClass { immediate: 4, flags: IMMEDIATE, may_adjust_stack: true, fallback: SHORT, ..MODRM },
    OpcodeClass { flags: LOADS, ..MODRM },
];

/// `is_first` selects the one-byte opcode map.
const fn class_of(form: Form, opcode: u8, is_first: bool) -> u16 {
    match (form, opcode, is_first) {
        // PUSH imm32 needs its own flag; 0x38 and 0x3a start three-byte opcodes.
        (_, 0x68, true) | (_, 0x38 | 0x3a, false) => 0,
        (_, 0x81, true) => 14,
        (_, 0x83, true) => 13,
        (_, 0x8d, true) => 15,
        (Form::Bare, ..) => 1,
        (Form::Byte, _, true) if opcode_flags(opcode) == SHORT_BRANCH => 7,
        (Form::Byte, ..) => 2,
        (Form::Word, ..) => 3,
        (Form::Immediate, ..) => 4,
        (Form::Wide, ..) => 5,
        (Form::Branch, ..) => 6,
        (Form::Modrm, ..) => 8,
        (Form::ModrmByte, ..) => 9,
        (Form::ModrmImmediate, ..) => 10,
        (Form::TestByte, ..) => 11,
        (Form::TestImmediate, ..) => 12,
        _ => 0,
    }
}

/// Indexed by opcode, plus 256 for the two-byte map. The high byte is the class; the low byte is 0xff if a ModRM byte
/// follows.
const OPCODES: [u16; 512] = opcodes();

const fn opcodes() -> [u16; 512] {
    let mut table = [0; 512];
    let mut at = 0;
    while at < 512 {
        let form = if at < 256 { ONE_BYTE[at] } else { TWO_BYTE[at - 256] };
        let class = class_of(form, low(at as u64), at < 256);
        let modrm = if CLASS_OF[class as usize].has_modrm { 0xff } else { 0 };
        table[at] = class << 8 | modrm;
        at += 1;
    }
    table
}

/// In a [`FORMS`] entry: the bytes before the immediate, excluding prefixes.
const LENGTH_MASK: u32 = 0xf;
/// Locates the immediate's size in an entry.
const IMMEDIATE_SHIFT: u32 = 4;
const IMMEDIATE_MASK: u32 = 7;
/// The SIB byte decides whether the base is RSP or R12.
const MAYBE_STACK: u32 = 0x80;
/// The SIB byte decides whether there is a displacement.
const MAYBE_BASELESS: u32 = 0x100;
/// Always fall back.
const UNKNOWN: u32 = 0x200;
/// Fall back with REX.W.
const WIDE: u32 = 0x400;
/// Fall back with an operand-size prefix.
const SHORT: u32 = 0x800;
/// The instruction flags occupy the upper half of an entry.
const FLAGS_SHIFT: u32 = 16;

/// Indexed by class and ModRM byte.
static FORMS: [u32; 4096] = forms();

const fn forms() -> [u32; 4096] {
    let mut table = [0; 4096];
    let mut at = 0;
    while at < 4096 {
        let class = CLASS_OF[at / 256];
        let modrm = at % 256;
        let mut flags = class.flags;
        let mut immediate = class.immediate;
        if class.is_test && modrm & 0x30 != 0 {
            immediate = 0;
            flags &= !IMMEDIATE;
        }
        if class.may_adjust_stack {
            flags |= stack_adjust_flags(low(modrm as u64));
        }
        let mut entry = 1 | class.fallback;
        if class.has_modrm {
            entry += 1;
            let mode = modrm >> 6;
            let register = modrm & 7;
            match (mode, register) {
                (3, _) => {}
                (0, 5) => {
                    entry += 4;
                    flags |= RELATIVE;
                }
                (0, 4) => entry = (entry + 1) | MAYBE_BASELESS,
                (0, _) => {}
                (1, 4) => entry = (entry + 2) | MAYBE_STACK,
                (1, 5) => {
                    entry += 1;
                    flags |= SLOT;
                }
                (1, _) => entry += 1,
                (_, 4) => {
                    entry = (entry + 5) | MAYBE_STACK;
                    flags |= DISPLACEMENT;
                }
                (_, 5) => {
                    entry += 4;
                    flags |= DISPLACEMENT | SLOT;
                }
                _ => {
                    entry += 4;
                    flags |= DISPLACEMENT;
                }
            }
        }
        table[at] = entry | immediate << IMMEDIATE_SHIFT | (flags as u32) << FLAGS_SHIFT;
        at += 1;
    }
    table
}

/// The instruction layout implied by an opcode and the next byte.
pub(super) struct OpcodeInfo {
    /// Length from the opcode on, excluding the escape byte.
    pub(super) bytes: u8,
    /// Size of the immediate.
    pub(super) immediate: u8,
    pub(super) flags: u16,
    /// The SIB byte decides whether it accesses a stack slot.
    pub(super) maybe_stack: bool,
    /// Has an extra 32-bit displacement if the SIB byte has no base.
    pub(super) baseless: bool,
    /// Valid only without REX.W.
    pub(super) unless_wide: bool,
}

/// `opcode` indexes [`OPCODES`]. Opcodes in a class have the same layout.
pub(super) fn class(opcode: usize) -> usize {
    OPCODES.get(opcode).map_or(0, |of_opcode| usize::from(of_opcode >> 8))
}

/// `opcode` indexes [`OPCODES`]. None if the general decoder is needed.
pub(super) fn opcode_info(opcode: usize, next: u8) -> Option<OpcodeInfo> {
    let of_opcode = *OPCODES.get(opcode)?;
    let entry = FORMS[usize::from(of_opcode & (0xff00 | u16::from(next))) & 0xfff];
    let immediate = (entry >> IMMEDIATE_SHIFT) & IMMEDIATE_MASK;
    (entry & UNKNOWN == 0).then(|| OpcodeInfo {
        bytes: low(((entry & LENGTH_MASK) + immediate).into()),
        immediate: low(immediate.into()),
        flags: u16::try_from(entry >> FLAGS_SHIFT).unwrap_or_default(),
        maybe_stack: entry & MAYBE_STACK != 0,
        baseless: entry & MAYBE_BASELESS != 0,
        unless_wide: entry & WIDE != 0,
    })
}

/// Decodes the first instruction. None if the general decoder is needed.
#[inline(always)]
pub(super) fn decode_quickly(code: &[u8; INSTRUCTION_BYTES_MAX]) -> Option<Instruction> {
    let word = u64::from_le_bytes(*code.first_chunk()?);
    let first = low(word);
    let is_short = u32::from(first == 0x66);
    let prefix = is_short | u32::from(first & 0xfe == 0xf2) | u32::from(first == 0x64);
    let word = word >> (8 * prefix);
    let rex = u32::from(low(word));
    let has_rex = u32::from(rex & 0xf0 == 0x40);
    let word = word >> (8 * has_rex);
    let escaped = u32::from(low(word) == ESCAPE);
    let word = word >> (8 * escaped);
    let opcode = low(word);
    let modrm = low(word >> 8);
    let of_opcode = OPCODES[usize::from(opcode) | (escaped as usize) << 8];
    let entry = FORMS[usize::from(of_opcode & (0xff00 | u16::from(modrm))) & 0xfff];
    let fallback = UNKNOWN | (((rex >> 3) & has_rex) * WIDE) | (is_short * SHORT);
    if entry & fallback != 0 {
        return None;
    }
    let sib = u32::from(low(word >> 16));
    let on_stack = (entry / MAYBE_STACK) & u32::from(sib & 0x3f == u32::from(STACK_POINTER));
    let baseless = (entry / MAYBE_BASELESS) & u32::from(sib & 7 == 5);
    let stack = u32::from(SLOT | STACK);
    let flags = (entry >> FLAGS_SHIFT) | (on_stack * stack) | (baseless * u32::from(DISPLACEMENT));
    let flags = flags & !((rex & has_rex) * stack);
    let before_immediate = low(u64::from((entry & LENGTH_MASK) + prefix + has_rex + escaped + 4 * baseless));
    Some(Instruction {
        bytes: before_immediate + low(((entry >> IMMEDIATE_SHIFT) & IMMEDIATE_MASK).into()),
        before_immediate,
        flags: u16::try_from(flags).unwrap_or_default(),
    })
}

#[inline(always)]
const fn low(word: u64) -> u8 {
    word.to_le_bytes()[0]
}
