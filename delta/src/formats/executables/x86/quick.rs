//! Decodes common instructions with two table lookups and almost no branches. This is a hot path: applying a patch
//! decodes all moved code.
//!
//! One table maps an opcode to a class; another maps class and ModRM byte to length and flags. Multiple legacy
//! prefixes, vector instructions and three-byte opcodes fall back to the general decoder.

use super::decode::{
    BRANCH, DISPLACEMENT, IMMEDIATE, INSTRUCTION_BYTES_MAX, Instruction, LOADS, MOVES, RELATIVE,
    SHORT_BRANCH, SLOT, STACK, STACK_POINTER, facts_of_adding, facts_of_opcode,
};
use super::opcodes::{ESCAPE, Form, ONE_BYTE, TWO_BYTE};

/// The properties of an opcode that do not depend on the ModRM byte.
#[derive(Clone, Copy)]
struct Class {
    /// Bytes of the immediate.
    immediate: u32,
    facts: u16,
    has_modrm: bool,
    /// The immediate is there only where the ModRM byte says TEST.
    is_test: bool,
    is_adding: bool,
    /// Conditions that require the general decoder.
    unless: u32,
}

const BARE: Class =
    Class { immediate: 0, facts: 0, has_modrm: false, is_test: false, is_adding: false, unless: 0 };
const MODRM: Class = Class { has_modrm: true, ..BARE };

pub(super) const CLASSES: usize = 16;

/// Indexed by class. Class 0 always falls back.
const CLASS_OF: [Class; CLASSES] = [
    Class { unless: UNKNOWN, ..BARE },
    BARE,
    Class { immediate: 1, ..BARE },
    Class { immediate: 2, ..BARE },
    Class { immediate: 4, facts: IMMEDIATE, unless: SHORT, ..BARE },
    Class { immediate: 4, facts: IMMEDIATE | MOVES, unless: SHORT | WIDE, ..BARE },
    Class { immediate: 4, facts: BRANCH, ..BARE },
    Class { immediate: 1, facts: SHORT_BRANCH, ..BARE },
    MODRM,
    Class { immediate: 1, ..MODRM },
    Class { immediate: 4, facts: IMMEDIATE, unless: SHORT, ..MODRM },
    Class { immediate: 1, is_test: true, ..MODRM },
    Class { immediate: 4, facts: IMMEDIATE, is_test: true, unless: SHORT, ..MODRM },
    Class { immediate: 1, is_adding: true, ..MODRM },
    Class { immediate: 4, facts: IMMEDIATE, is_adding: true, unless: SHORT, ..MODRM },
    Class { facts: LOADS, ..MODRM },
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
        (Form::Byte, _, true) if facts_of_opcode(opcode) == SHORT_BRANCH => 7,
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
const BEFORE: u32 = 0xf;
/// Locates the immediate's size in an entry.
const AFTER_SHIFT: u32 = 4;
const AFTER: u32 = 7;
/// The SIB byte decides whether the base is RSP or R12.
const MAYBE_STACK: u32 = 0x80;
/// The SIB byte decides whether there is a displacement.
const SCALED: u32 = 0x100;
/// Always fall back.
const UNKNOWN: u32 = 0x200;
/// Fall back with REX.W.
const WIDE: u32 = 0x400;
/// Fall back with an operand-size prefix.
const SHORT: u32 = 0x800;
/// The instruction flags occupy the upper half of an entry.
const FACTS_SHIFT: u32 = 16;

/// Indexed by class and ModRM byte.
static FORMS: [u32; 4096] = forms();

const fn forms() -> [u32; 4096] {
    let mut table = [0; 4096];
    let mut at = 0;
    while at < 4096 {
        let class = CLASS_OF[at / 256];
        let modrm = at % 256;
        let mut facts = class.facts;
        let mut immediate = class.immediate;
        if class.is_test && modrm & 0x30 != 0 {
            immediate = 0;
            facts &= !IMMEDIATE;
        }
        if class.is_adding {
            facts |= facts_of_adding(low(modrm as u64));
        }
        let mut known = 1 | class.unless;
        if class.has_modrm {
            known += 1;
            let (mode, register) = (modrm >> 6, modrm & 7);
            match (mode, register) {
                (3, _) => {}
                (0, 5) => {
                    known += 4;
                    facts |= RELATIVE;
                }
                (0, 4) => known = (known + 1) | SCALED,
                (0, _) => {}
                (1, 4) => known = (known + 2) | MAYBE_STACK,
                (1, 5) => {
                    known += 1;
                    facts |= SLOT;
                }
                (1, _) => known += 1,
                (_, 4) => {
                    known = (known + 5) | MAYBE_STACK;
                    facts |= DISPLACEMENT;
                }
                (_, 5) => {
                    known += 4;
                    facts |= DISPLACEMENT | SLOT;
                }
                _ => {
                    known += 4;
                    facts |= DISPLACEMENT;
                }
            }
        }
        table[at] = known | immediate << AFTER_SHIFT | (facts as u32) << FACTS_SHIFT;
        at += 1;
    }
    table
}

/// The instruction layout implied by an opcode and the next byte.
pub(super) struct Measure {
    /// Length from the opcode on, excluding the escape byte.
    pub(super) bytes: u8,
    /// Size of the immediate.
    pub(super) immediate: u8,
    pub(super) facts: u16,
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
pub(super) fn measure(opcode: usize, next: u8) -> Option<Measure> {
    let of_opcode = *OPCODES.get(opcode)?;
    let known = FORMS[usize::from(of_opcode & (0xff00 | u16::from(next))) & 0xfff];
    let immediate = (known >> AFTER_SHIFT) & AFTER;
    (known & UNKNOWN == 0).then(|| Measure {
        bytes: low(((known & BEFORE) + immediate).into()),
        immediate: low(immediate.into()),
        facts: u16::try_from(known >> FACTS_SHIFT).unwrap_or_default(),
        maybe_stack: known & MAYBE_STACK != 0,
        baseless: known & SCALED != 0,
        unless_wide: known & WIDE != 0,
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
    let known = FORMS[usize::from(of_opcode & (0xff00 | u16::from(modrm))) & 0xfff];
    let unless = UNKNOWN | (((rex >> 3) & has_rex) * WIDE) | (is_short * SHORT);
    if known & unless != 0 {
        return None;
    }
    let scaled = u32::from(low(word >> 16));
    let on_stack = (known / MAYBE_STACK) & u32::from(scaled & 0x3f == u32::from(STACK_POINTER));
    let based = (known / SCALED) & u32::from(scaled & 7 == 5);
    let stack = u32::from(SLOT | STACK);
    let facts = (known >> FACTS_SHIFT) | (on_stack * stack) | (based * u32::from(DISPLACEMENT));
    let facts = facts & !((rex & has_rex) * stack);
    let before_immediate = low(u64::from((known & BEFORE) + prefix + has_rex + escaped + 4 * based));
    Some(Instruction {
        bytes: before_immediate + low(((known >> AFTER_SHIFT) & AFTER).into()),
        before_immediate,
        facts: u16::try_from(facts).unwrap_or_default(),
    })
}

#[inline(always)]
const fn low(word: u64) -> u8 {
    word.to_le_bytes()[0]
}
