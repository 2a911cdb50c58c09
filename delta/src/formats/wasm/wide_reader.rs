//! Reads a wide form and reports its contents to a listener. Used for narrowing and for finding fields.

use std::io::Read;

use super::buffered::LookaheadReader;
use super::instructions::verbatim_prefix;
use super::leb;
use super::transcoder::{
    self, BodyEncoding, FieldKind, GLOBAL_GET, I32_CONST, I64_CONST, INDEX_BITS, INDEX_MASK, LOCAL_GET,
    Transcoder, wide,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WideField {
    pub(super) at: u64,
    pub(super) bytes: u8,
    pub(super) kind: FieldKind,
}

pub(super) trait Listener {
    /// Bytes that are the same in both forms.
    fn verbatim(&mut self, bytes: &[u8]);
    /// A widened number whose encoding in the module is `bytes` long.
    fn number(&mut self, value: i64, bytes: usize);
    fn field(&mut self, found: WideField);
    /// Bytes of a data segment.
    fn data(&mut self, at: u64, address: u32, bytes: &[u8]);
    /// `size_tag` is the encoded length of the body's size, or 0 for the shortest.
    fn begin_body(&mut self, size_tag: u8);
    /// `None` if the body is too long.
    fn end_body(&mut self) -> Option<()>;
}

pub(super) struct WideReader<R, L> {
    pub(super) source: LookaheadReader<R>,
    pub(super) listener: L,
    /// The wide-form opcode of the current instruction.
    opcode: u8,
    previous_opcode: u8,
}

impl<R: Read, L: Listener> WideReader<R, L> {
    pub(super) fn new(source: LookaheadReader<R>, listener: L) -> Self {
        Self { source, listener, opcode: 0, previous_opcode: 0 }
    }

    /// Resumes at `position`. `after` is the preceding opcode.
    pub(super) fn restart(&mut self, source: R, position: u64, after: u8) {
        self.source.restart(source, position);
        self.opcode = after;
        self.previous_opcode = 0;
    }

    #[inline]
    fn u32(&mut self) -> Option<u32> {
        self.source.array().map(u32::from_le_bytes)
    }

    #[inline]
    fn report_field(&mut self, kind: FieldKind, bytes: u8) {
        let at = self.source.position() - u64::from(bytes);
        self.listener.field(WideField { at, bytes, kind });
    }

    /// Copies a one-byte number, which is never widened.
    #[inline]
    fn single_byte_number(&mut self) -> Option<u8> {
        let byte = self.source.byte().filter(|byte| *byte < 0x80)?;
        self.listener.verbatim(&[byte]);
        Some(byte)
    }

    #[inline]
    fn constant_kind(&self) -> FieldKind {
        if self.previous_opcode == GLOBAL_GET { FieldKind::Relative } else { FieldKind::Constant }
    }
}

impl<R: Read, L: Listener> Transcoder for WideReader<R, L> {
    fn is_at_end(&mut self) -> bool {
        !self.source.has(1)
    }

    #[inline]
    fn refill(&mut self) {
        self.source.refill();
    }

    #[inline]
    fn byte(&mut self) -> Option<u8> {
        let byte = self.source.byte()?;
        self.listener.verbatim(&[byte]);
        Some(byte)
    }

    fn bytes(&mut self, count: u32) -> Option<()> {
        let mut left = count as usize;
        while left > 0 {
            let some = self.source.read_up_to(left)?;
            self.listener.verbatim(some);
            left -= some.len();
        }
        Some(())
    }

    fn data(&mut self, count: u32, address: u32) -> Option<()> {
        if !self.source.has(count as usize) {
            return None;
        }
        let at = self.source.position();
        let bytes = self.source.read_up_to(count as usize).unwrap_or_default();
        self.listener.data(at, address, bytes);
        Some(())
    }

    #[inline]
    fn number(&mut self) -> Option<(u32, u32)> {
        let rest = self.source.rest();
        let (value, size) = leb::read_u32(rest)?;
        self.listener.verbatim(rest.get(..size)?);
        self.source.skip(size);
        Some((value, u32::try_from(size).ok()?))
    }

    #[inline]
    fn any_number(&mut self) -> Option<()> {
        let rest = self.source.rest();
        let size = leb::length(rest)?;
        self.listener.verbatim(rest.get(..size)?);
        self.source.skip(size);
        Some(())
    }

    #[inline]
    fn field(&mut self, kind: FieldKind, base: u32) -> Option<u32> {
        let field = self.u32()?;
        self.report_field(kind, 4);
        let value = (field & INDEX_MASK).wrapping_add(base) & INDEX_MASK;
        let size_tag = (field >> INDEX_BITS).to_le_bytes()[0];
        self.listener.number(i64::from(value), transcoder::size_from_tag(value, size_tag)?);
        Some(value)
    }

    fn section_size(&mut self) -> Option<u32> {
        let size_tag = self.source.byte()?;
        let value = self.u32()?;
        self.listener.number(i64::from(value), transcoder::size_from_tag(value, size_tag)?);
        Some(value)
    }

    fn end_section(&mut self) -> Option<()> {
        Some(())
    }

    fn begin_body(&mut self) -> Option<BodyEncoding> {
        let size_tag = self.source.byte()?;
        if size_tag & wide::RAW == 0 {
            self.previous_opcode = 0;
            self.listener.begin_body(size_tag);
            return Some(BodyEncoding::Parsed);
        }
        let bytes = self.u32()?;
        self.listener.number(i64::from(bytes), transcoder::size_from_tag(bytes, size_tag & !wide::RAW)?);
        Some(BodyEncoding::Raw(bytes))
    }

    fn end_body(&mut self) -> Option<()> {
        self.listener.end_body()
    }

    #[inline]
    fn copy_verbatim_instructions(&mut self) {
        let position = self.source.position();
        let rest = self.source.rest();
        let listener = &mut self.listener;
        let bytes = verbatim_prefix(rest, |at| {
            listener.field(WideField { at: position + at as u64, bytes: 1, kind: FieldKind::Local });
        });
        if bytes > 0 {
            listener.verbatim(rest.get(..bytes).unwrap_or_default());
            self.source.skip(bytes);
            self.opcode = 0;
        }
    }

    #[inline]
    fn opcode(&mut self) -> Option<u8> {
        self.previous_opcode = self.opcode;
        let opcode = self.source.byte()?;
        self.opcode = opcode;
        let plain = match opcode {
            wide::CONSTANT..=wide::CONSTANT_SIZED => I32_CONST,
            wide::LONG_CONSTANT..=wide::LONG_CONSTANT_SIZED => I64_CONST,
            wide::LOCAL_GET..=wide::LOCAL_TEE => opcode - wide::LOCAL_GET + LOCAL_GET,
            _ => opcode,
        };
        self.listener.verbatim(&[plain]);
        Some(plain)
    }

    #[inline]
    fn constant(&mut self) -> Option<u32> {
        if self.opcode == I32_CONST {
            let value = u32::from(self.single_byte_number()?);
            // Sign-extend from seven bits.
            return Some(if value & 0x40 == 0 { value } else { value | !0x7f });
        }
        let size = match self.opcode {
            wide::CONSTANT_PADDED => leb::BYTES_32_MAX,
            wide::CONSTANT_SIZED => usize::from(self.source.byte()?),
            _ => 0,
        };
        let value = self.u32()?;
        self.report_field(self.constant_kind(), 4);
        let signed = i64::from(value.cast_signed());
        let size = signed_size_from_tag(signed, size, leb::BYTES_32_MAX)?;
        self.listener.number(signed, size);
        Some(value)
    }

    #[inline]
    fn long_constant(&mut self) -> Option<()> {
        if self.opcode == I64_CONST {
            return self.single_byte_number().map(drop);
        }
        let size = match self.opcode {
            wide::LONG_CONSTANT_SIZED => usize::from(self.source.byte()?),
            _ => 0,
        };
        let value = if self.opcode == wide::LONG_CONSTANT {
            let value = self.u32()?.cast_signed();
            self.report_field(self.constant_kind(), 4);
            i64::from(value)
        } else {
            self.source.array().map(i64::from_le_bytes)?
        };
        self.listener.number(value, signed_size_from_tag(value, size, leb::BYTES_64_MAX)?);
        Some(())
    }

    #[inline]
    fn local(&mut self) -> Option<()> {
        if self.opcode < wide::FIRST {
            self.single_byte_number()?;
            self.report_field(FieldKind::Local, 1);
            return Some(());
        }
        let value = u32::from(u16::from_le_bytes(self.source.array()?));
        self.report_field(FieldKind::Local, 2);
        self.listener.number(i64::from(value), leb::unsigned_size(value));
        Some(())
    }

    #[inline]
    fn memory_argument(&mut self) -> Option<()> {
        const MEMORY: u8 = 0x40;
        let alignment = self.source.byte()?;
        self.listener.verbatim(&[alignment & !(wide::OFFSET | wide::OFFSET_PADDED)]);
        if alignment & MEMORY != 0 {
            self.number()?;
        }
        if alignment & wide::OFFSET == 0 {
            return self.single_byte_number().map(drop);
        }
        let value = self.u32()?;
        self.report_field(FieldKind::Offset, 4);
        let size = match alignment & wide::OFFSET_PADDED {
            0 => leb::unsigned_size(value),
            _ => leb::BYTES_32_MAX,
        };
        self.listener.number(i64::from(value), size);
        Some(())
    }
}

/// The encoded size of a signed number. A `size_tag` of 0 means the shortest.
#[inline]
fn signed_size_from_tag(value: i64, size_tag: usize, max: usize) -> Option<usize> {
    let shortest = leb::signed_size(value);
    match size_tag {
        0 => Some(shortest),
        _ => (size_tag >= shortest && size_tag <= max).then_some(size_tag),
    }
}

const _: () = assert!(wide::FIRST > 0xee && wide::LAST < 0xfb);
