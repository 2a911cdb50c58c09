//! Parses instructions and their immediates. Covers WebAssembly 3.0 (SIMD, threads, old and new exceptions, tail calls,
//! references, garbage collection, multiple memories) and wide arithmetic.

use super::transcoder::{FieldKind, Transcoder};

/// Maximum list length in an instruction. A body with a longer list is left raw.
pub(super) const LIST_MAX: u32 = 1 << 13;

/// Verbatim instructions are copied in runs of about this size.
const VERBATIM_RUN_BYTES: usize = 64;

/// Per opcode: the instruction's size, and the largest second and third bytes for which it holds. The size is 0 unless
/// the instruction is the same in both forms and neither opens nor closes a block.
const VERBATIM: [[u8; 3]; 256] = {
    let mut copied = [[0; 3]; 256];
    let mut opcode = 0;
    while opcode < 256 {
        copied[opcode] = match opcode {
            0x00 | 0x01 | 0x05 | 0x0f | 0x1a | 0x1b | 0x45..=0xc4 | 0xd1 => [1, 0xff, 0xff],
            0x0c | 0x0d | 0x20..=0x22 | 0x41 | 0x42 => [2, 0x7f, 0xff],
            0x28..=0x3e => [3, 0x1f, 0x7f],
            _ => [0; 3],
        };
        opcode += 1;
    }
    copied
};

/// The size of the leading instructions that can be copied verbatim. Visits the offset of each local index in them.
#[inline]
pub(super) fn verbatim_prefix(bytes: &[u8], mut visit_local: impl FnMut(usize)) -> usize {
    let mut at = 0;
    while at < VERBATIM_RUN_BYTES
        && let Some([opcode, second, third]) = bytes.get(at..).and_then(<[u8]>::first_chunk)
    {
        let [size, max_second, max_third] = VERBATIM[usize::from(*opcode)];
        if size == 0 || *second > max_second || *third > max_third {
            break;
        }
        if matches!(opcode, 0x20..=0x22) {
            visit_local(at + 1);
        }
        at += usize::from(size);
    }
    at
}

/// The distinctions that the expression parser needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParsedInstruction {
    Other,
    /// An `i32.const`.
    Constant(u32),
    /// Contains a list, which may be long.
    List,
    /// The end of the expression.
    End,
}

/// Transcodes one instruction. `depth` counts the open blocks.
#[inline]
pub(super) fn instruction<T: Transcoder>(transcoder: &mut T, depth: &mut u32) -> Option<ParsedInstruction> {
    transcoder.refill();
    let opcode = transcoder.opcode()?;
    match opcode {
        0x20..=0x22 => transcoder.local()?,
        0x28..=0x3e => transcoder.memory_argument()?,
        0x41 => return Some(ParsedInstruction::Constant(transcoder.constant()?)),
        0x00 | 0x01 | 0x05 | 0x0a | 0x0f | 0x19..=0x1b | 0x45..=0xc4 | 0xd1 | 0xd3 | 0xd4 => {}
        0x0b => {
            if *depth == 0 {
                return Some(ParsedInstruction::End);
            }
            *depth -= 1;
        }
        0x02..=0x04 | 0x06 => {
            *depth += 1;
            transcoder.any_number()?;
        }
        0x07..=0x09 | 0x0c | 0x0d | 0x25 | 0x26 | 0x3f | 0x40 | 0xd5 | 0xd6 => _ = transcoder.number()?,
        0x10 | 0x12 | 0xd2 => _ = transcoder.field(FieldKind::Function, 0)?,
        0x11 | 0x13 => {
            transcoder.field(FieldKind::Type, 0)?;
            transcoder.number()?;
        }
        0x23 | 0x24 => _ = transcoder.field(FieldKind::Global, 0)?,
        0x42 => transcoder.long_constant()?,
        0x0e | 0x1c | 0x1f => return list_instruction(transcoder, depth, opcode),
        other => rare_instruction(transcoder, depth, other)?,
    }
    Some(ParsedInstruction::Other)
}

fn list_instruction<T: Transcoder>(
    transcoder: &mut T,
    depth: &mut u32,
    opcode: u8,
) -> Option<ParsedInstruction> {
    match opcode {
        0x0e => {
            list(transcoder, T::any_number)?;
            transcoder.any_number()?;
        }
        0x1c => list(transcoder, value_type)?,
        _ => {
            *depth += 1;
            transcoder.any_number()?;
            list(transcoder, catch)?;
        }
    }
    Some(ParsedInstruction::List)
}

fn rare_instruction<T: Transcoder>(transcoder: &mut T, depth: &mut u32, opcode: u8) -> Option<()> {
    match opcode {
        0x14 | 0x15 => _ = transcoder.field(FieldKind::Type, 0)?,
        0x18 => {
            *depth = depth.checked_sub(1)?;
            transcoder.number()?;
        }
        0x43 => transcoder.bytes(4)?,
        0x44 => transcoder.bytes(8)?,
        0xd0 => transcoder.any_number()?,
        0xfb => gc_instruction(transcoder)?,
        0xfc => bulk_instruction(transcoder)?,
        0xfd => vector_instruction(transcoder)?,
        0xfe => atomic_instruction(transcoder)?,
        _ => return None,
    }
    Some(())
}

fn list<T: Transcoder>(transcoder: &mut T, mut step: impl FnMut(&mut T) -> Option<()>) -> Option<()> {
    let (count, _) = transcoder.number()?;
    for _ in 0..(count <= LIST_MAX).then_some(count)? {
        transcoder.refill();
        step(transcoder)?;
    }
    transcoder.refill();
    Some(())
}

/// One byte, followed by a heap type for typed references.
pub(super) fn value_type<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    match transcoder.byte()? {
        0x63 | 0x64 => transcoder.any_number(),
        _ => Some(()),
    }
}

fn catch<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    match transcoder.byte()? {
        0 | 1 => {
            transcoder.number()?;
            transcoder.number()?;
        }
        2 | 3 => _ = transcoder.number()?,
        _ => return None,
    }
    Some(())
}

fn gc_instruction<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    match transcoder.number()?.0 {
        0 | 1 | 6 | 7 | 11..=14 | 16 => _ = transcoder.field(FieldKind::Type, 0)?,
        2..=5 | 8..=10 | 18 | 19 => {
            transcoder.field(FieldKind::Type, 0)?;
            transcoder.number()?;
        }
        17 => {
            transcoder.field(FieldKind::Type, 0)?;
            transcoder.field(FieldKind::Type, 0)?;
        }
        20..=23 => transcoder.any_number()?,
        24 | 25 => {
            transcoder.byte()?;
            transcoder.number()?;
            transcoder.any_number()?;
            transcoder.any_number()?;
        }
        15 | 26..=30 => {}
        _ => return None,
    }
    Some(())
}

fn bulk_instruction<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    match transcoder.number()?.0 {
        0..=7 | 19..=22 => {}
        9 | 11 | 13 | 15..=17 => _ = transcoder.number()?,
        8 | 10 | 12 | 14 => {
            transcoder.number()?;
            transcoder.number()?;
        }
        _ => return None,
    }
    Some(())
}

fn vector_instruction<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    match transcoder.number()?.0 {
        0..=11 | 92 | 93 => transcoder.memory_argument()?,
        84..=91 => {
            transcoder.memory_argument()?;
            transcoder.byte()?;
        }
        12 | 13 => transcoder.bytes(16)?,
        21..=34 => _ = transcoder.byte()?,
        14..=20 | 35..=83 | 94..=0x113 => {}
        _ => return None,
    }
    Some(())
}

fn atomic_instruction<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    match transcoder.number()?.0 {
        0..=2 | 0x10..=0x4e => transcoder.memory_argument()?,
        3 => _ = transcoder.byte()?,
        _ => return None,
    }
    Some(())
}
