//! The interface that lets one grammar convert in both directions: the parser asks for each item, and a [`Transcoder`]
//! reads it in one form and emits it in the other. Also defines the wide form's opcodes and size tags.

use super::leb;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum FieldKind {
    Function,
    Type,
    Global,
    /// A constant in code that may be an address or a table index.
    Constant,
    /// A constant after a `global.get`, probably added to that global.
    Relative,
    /// The offset of a load or store.
    Offset,
    /// A word in a data segment.
    Word,
    Local,
    /// Not predicted.
    Plain,
}

pub(super) enum BodyEncoding {
    /// Instructions follow.
    Parsed,
    /// This many bytes follow verbatim.
    Raw(u32),
}

/// Each method converts one item, and returns `None` if the input does not hold one.
pub(super) trait Transcoder {
    fn is_at_end(&mut self) -> bool;
    /// Buffers enough input for one instruction or list item.
    fn refill(&mut self);
    fn byte(&mut self) -> Option<u8>;
    fn bytes(&mut self, count: u32) -> Option<()>;
    /// Bytes of a data segment. `address` is that of the first, as far as it is known.
    fn data(&mut self, count: u32, address: u32) -> Option<()>;
    /// A number that is not widened, and the size of its encoding.
    fn number(&mut self) -> Option<(u32, u32)>;
    /// A number of any size or sign that is not widened.
    fn any_number(&mut self) -> Option<()>;
    /// A widened index or size. The wide form stores it relative to `base`.
    fn field(&mut self, kind: FieldKind, base: u32) -> Option<u32>;
    fn section_size(&mut self) -> Option<u32>;
    /// Fails unless the section has been consumed.
    fn end_section(&mut self) -> Option<()>;
    fn begin_body(&mut self) -> Option<BodyEncoding>;
    /// Fails unless the body has been consumed.
    fn end_body(&mut self) -> Option<()>;
    /// Copies the next run of instructions that are the same in both forms, if any.
    fn copy_verbatim_instructions(&mut self);
    fn opcode(&mut self) -> Option<u8>;
    /// The operand of an `i32.const`.
    fn constant(&mut self) -> Option<u32>;
    /// The operand of an `i64.const`.
    fn long_constant(&mut self) -> Option<()>;
    /// The index of a local.
    fn local(&mut self) -> Option<()>;
    /// The alignment and offset of a load or store.
    fn memory_argument(&mut self) -> Option<()>;
}

/// Opcodes and flags that exist only in the wide form. No WebAssembly proposal uses them.
pub(super) mod wide {
    /// `i32.const`, four bytes.
    pub(in super::super) const CONSTANT: u8 = 0xf0;
    /// `i32.const`, four bytes, for an encoding of five bytes.
    pub(in super::super) const CONSTANT_PADDED: u8 = 0xf1;
    /// `i32.const`, the encoding's size, four bytes.
    pub(in super::super) const CONSTANT_SIZED: u8 = 0xf2;
    /// `i64.const`, four bytes, to be sign-extended.
    pub(in super::super) const LONG_CONSTANT: u8 = 0xf3;
    /// `i64.const`, eight bytes.
    pub(in super::super) const LONG_CONSTANT_FULL: u8 = 0xf4;
    /// `i64.const`, the encoding's size, eight bytes.
    pub(in super::super) const LONG_CONSTANT_SIZED: u8 = 0xf5;
    /// `local.get`, two bytes; `local.set` and `local.tee` follow.
    pub(in super::super) const LOCAL_GET: u8 = 0xf6;
    pub(in super::super) const LOCAL_TEE: u8 = 0xf8;
    /// `FIRST..=LAST` covers the opcodes above.
    pub(in super::super) const FIRST: u8 = CONSTANT;
    pub(in super::super) const LAST: u8 = LOCAL_TEE;
    /// In an alignment: the offset has four bytes.
    pub(in super::super) const OFFSET: u8 = 0x80;
    /// In an alignment: the offset's encoding has five bytes.
    pub(in super::super) const OFFSET_PADDED: u8 = 0x20;
    /// In the byte before a body: it is raw.
    pub(in super::super) const RAW: u8 = 0x80;
}

pub(super) const I32_CONST: u8 = 0x41;
pub(super) const I64_CONST: u8 = 0x42;
pub(super) const LOCAL_GET: u8 = 0x20;
pub(super) const GLOBAL_GET: u8 = 0x23;

/// A widened index holds its value in this many low bits, and its size tag above them.
pub(super) const INDEX_BITS: u32 = 28;
/// Also the largest supported index.
pub(super) const INDEX_MASK: u32 = (1 << INDEX_BITS) - 1;

/// A size tag is 0 for the shortest encoding, otherwise the encoded size.
pub(super) fn size_to_tag(value: u32, size: usize) -> u8 {
    if size == leb::unsigned_size(value) { 0 } else { u8::try_from(size).unwrap_or(0) }
}

/// `None` if `value` has no padded encoding of that size.
pub(super) fn size_from_tag(value: u32, size_tag: u8) -> Option<usize> {
    let shortest = leb::unsigned_size(value);
    let size = usize::from(size_tag);
    match size_tag {
        0 => Some(shortest),
        _ => (size > shortest && size <= leb::BYTES_32_MAX).then_some(size),
    }
}
