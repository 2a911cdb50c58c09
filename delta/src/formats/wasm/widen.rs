//! Converts a module to its wide form, recording where the fields are.

use std::io::{self, Read, Write};

use super::buffered::{self, LookaheadReader};
use super::field_cache::{CachedField, Savepoint};
use super::index::BlockMap;
use super::instructions::verbatim_prefix;
use super::leb;
use super::module::{BODY_BYTES_MAX, ModuleParser};
use super::transcoder::{
    self, BodyEncoding, FieldKind, GLOBAL_GET, I32_CONST, I64_CONST, INDEX_BITS, INDEX_MASK, Transcoder, wide,
};

/// Approximate size of each write.
const BATCH_BYTES: usize = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WidenError {
    #[error("not a supported WebAssembly module")]
    Unsupported,
    #[error("reading a module")]
    Read(#[source] io::Error),
    #[error("writing a module's wide form")]
    Write(#[source] io::Error),
}

pub(crate) struct Widened {
    /// The size of the wide form.
    pub(crate) bytes: u64,
    pub(crate) map: BlockMap,
}

/// Widens the next `bytes` of `module`. Buffers one body at a time, up to [`BODY_BYTES_MAX`].
pub(crate) fn widen(module: &mut dyn Read, bytes: u64, out: &mut dyn Write) -> Result<Widened, WidenError> {
    widen_with(BlockMap::new(bytes), module, bytes, out)
}

/// Like [`widen`], but fills the given empty map.
pub(super) fn widen_with(
    map: BlockMap,
    module: &mut dyn Read,
    bytes: u64,
    out: &mut dyn Write,
) -> Result<Widened, WidenError> {
    let mut widener = Widener::new(module.take(bytes), map);
    let mut module = ModuleParser::new();
    while !module.is_at_end() {
        widener.body_id = module.body_id();
        if module.step(&mut widener).is_none() {
            if let Some(error) = widener.source.take_failure() {
                return Err(WidenError::Read(error));
            }
            module.fall_back_to_raw_body(widener.roll_back().ok_or(WidenError::Unsupported)?);
        }
        let at = widener.at();
        if widener.map.checkpoint_if_due(at, &module, widener.opcode) {
            widener.at_block_start = true;
        }
        if widener.out.len() >= BATCH_BYTES && widener.body.is_none() || module.is_at_end() {
            out.write_all(&widener.out).map_err(WidenError::Write)?;
            widener.written = at;
            widener.out.clear();
        }
    }
    widener.map.finish(widener.written, widener.data_end);
    if let Some(error) = widener.source.take_failure() {
        return Err(WidenError::Read(error));
    }
    if widener.source.position() != bytes {
        return Err(WidenError::Read(io::ErrorKind::UnexpectedEof.into()));
    }
    Ok(Widened { bytes: widener.written, map: widener.map })
}

struct Widener<R> {
    source: LookaheadReader<R>,
    out: Vec<u8>,
    /// Bytes already flushed from `out`.
    written: u64,
    map: BlockMap,
    section_end: u64,
    /// The end address of the data in memory; at least the total data size.
    data_end: u64,
    data_bytes: u64,
    body: Option<BodyInProgress>,
    /// The current body's ID, as a parser of the wide form will see it.
    body_id: u32,
    /// The last opcode, or 0 after a verbatim run.
    opcode: u8,
    previous_opcode: u8,
    /// No instruction of the current block has been read yet.
    at_block_start: bool,
    /// The current instruction is the first of its block.
    is_first_in_block: bool,
}

/// The state needed to roll the current body back.
struct BodyInProgress {
    /// Output offset of the body's size tag.
    out: usize,
    /// Source position of the body.
    begin: u64,
    bytes: u32,
    size_tag: u8,
    /// This and the fields below hold the state before the body.
    savepoint: Savepoint,
    opcode: u8,
    at_block_start: bool,
}

impl<R: Read> Widener<R> {
    fn new(source: R, map: BlockMap) -> Self {
        let out = Vec::with_capacity(2 * BATCH_BYTES);
        let source = LookaheadReader::new(source, 0, buffered::READ_BYTES);
        Self {
            source,
            out,
            written: 0,
            map,
            section_end: 0,
            data_end: 0,
            data_bytes: 0,
            body: None,
            body_id: 0,
            opcode: 0,
            previous_opcode: 0,
            at_block_start: false,
            is_first_in_block: false,
        }
    }

    /// Offset of the next byte in the wide form.
    #[inline]
    fn at(&self) -> u64 {
        self.written + self.out.len() as u64
    }

    /// Records the field about to be written.
    #[inline]
    fn record_field(&mut self, kind: FieldKind, bytes: u8) {
        let at = self.at();
        let body = self.body_id;
        self.map.cache().record(CachedField { at, bytes, kind, body, carried: self.is_first_in_block });
    }

    #[inline]
    fn record_constant(&mut self) {
        self.record_field(
            if self.previous_opcode == GLOBAL_GET { FieldKind::Relative } else { FieldKind::Constant },
            4,
        );
    }

    /// Restarts the current body as a raw one and returns its size.
    fn roll_back(&mut self) -> Option<u32> {
        let body = self.body.take()?;
        let consumed = self.source.position() - body.begin;
        self.source.rewind(usize::try_from(consumed).ok()?);
        self.source.lift_fence();
        self.out.truncate(body.out);
        self.map.roll_back(self.at(), body.savepoint);
        self.opcode = body.opcode;
        self.at_block_start = body.at_block_start;
        self.out.push(wide::RAW | body.size_tag);
        self.out.extend_from_slice(&body.bytes.to_le_bytes());
        Some(body.bytes)
    }

    /// Reads a `u32` and its encoded size.
    #[inline]
    fn unsigned(&mut self) -> Option<(u32, usize)> {
        let (value, size) = leb::read_u32(self.source.rest())?;
        self.source.skip(size);
        Some((value, size))
    }

    fn replace_last_opcode(&mut self, opcode: u8) {
        if let Some(last) = self.out.last_mut() {
            *last = opcode;
        }
    }

    fn put_size(&mut self, value: u32, size: usize) {
        self.out.push(transcoder::size_to_tag(value, size));
        self.out.extend_from_slice(&value.to_le_bytes());
    }
}

impl<R: Read> Transcoder for Widener<R> {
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
        self.out.push(byte);
        Some(byte)
    }

    fn bytes(&mut self, count: u32) -> Option<()> {
        let mut left = count as usize;
        while left > 0 {
            let some = self.source.read_up_to(left)?;
            self.out.extend_from_slice(some);
            left -= some.len();
        }
        Some(())
    }

    fn data(&mut self, count: u32, address: u32) -> Option<()> {
        self.data_bytes += u64::from(count);
        let end = u64::from(address) + u64::from(count);
        self.data_end = self.data_end.max(end).max(self.data_bytes);
        self.map.cache().mark_uncacheable();
        self.bytes(count)
    }

    #[inline]
    fn number(&mut self) -> Option<(u32, u32)> {
        let rest = self.source.rest();
        let (value, size) = leb::read_u32(rest)?;
        self.out.extend_from_slice(rest.get(..size)?);
        self.source.skip(size);
        Some((value, u32::try_from(size).ok()?))
    }

    #[inline]
    fn any_number(&mut self) -> Option<()> {
        let rest = self.source.rest();
        let size = leb::length(rest)?;
        self.out.extend_from_slice(rest.get(..size)?);
        self.source.skip(size);
        Some(())
    }

    #[inline]
    fn field(&mut self, kind: FieldKind, base: u32) -> Option<u32> {
        let (value, size) = self.unsigned()?;
        if kind != FieldKind::Plain {
            self.record_field(kind, 4);
        }
        let size_tag = u32::from(transcoder::size_to_tag(value, size)) << INDEX_BITS;
        let distance = value.wrapping_sub(base) & INDEX_MASK;
        self.out.extend_from_slice(&(distance | size_tag).to_le_bytes());
        (value <= INDEX_MASK).then_some(value)
    }

    fn section_size(&mut self) -> Option<u32> {
        let (value, size) = self.unsigned()?;
        self.put_size(value, size);
        self.section_end = self.source.position() + u64::from(value);
        Some(value)
    }

    fn end_section(&mut self) -> Option<()> {
        (self.source.position() == self.section_end).then_some(())
    }

    fn begin_body(&mut self) -> Option<BodyEncoding> {
        let (bytes, size) = self.unsigned()?;
        let is_buffered = bytes as usize <= BODY_BYTES_MAX && self.source.has(bytes as usize);
        let size_tag = transcoder::size_to_tag(bytes, size);
        let begin = self.source.position();
        if !is_buffered || begin + u64::from(bytes) > self.section_end {
            return None;
        }
        self.source.fence(bytes as usize);
        let savepoint = self.map.cache().savepoint();
        let out = self.out.len();
        let opcode = self.opcode;
        let at_block_start = self.at_block_start;
        self.body = Some(BodyInProgress { out, begin, bytes, size_tag, savepoint, opcode, at_block_start });
        self.out.push(size_tag);
        Some(BodyEncoding::Parsed)
    }

    fn end_body(&mut self) -> Option<()> {
        if !self.source.rest().is_empty() {
            return None;
        }
        self.source.lift_fence();
        self.body = None;
        Some(())
    }

    #[inline]
    fn copy_verbatim_instructions(&mut self) {
        let from = self.at();
        let body = self.body_id;
        let rest = self.source.rest();
        let cache = self.map.cache();
        let bytes = verbatim_prefix(rest, |at| {
            let at = from + at as u64;
            cache.record(CachedField { at, bytes: 1, kind: FieldKind::Local, body, carried: false });
        });
        if bytes > 0 {
            self.out.extend_from_slice(rest.get(..bytes).unwrap_or_default());
            self.source.skip(bytes);
            self.opcode = 0;
            self.at_block_start = false;
        }
    }

    #[inline]
    fn opcode(&mut self) -> Option<u8> {
        let opcode = self.byte()?;
        self.previous_opcode = self.opcode;
        self.opcode = opcode;
        self.is_first_in_block = self.at_block_start;
        self.at_block_start = false;
        Some(opcode)
    }

    #[inline]
    fn constant(&mut self) -> Option<u32> {
        let (value, size) = leb::read_i32(self.source.rest())?;
        let shortest = leb::signed_size(i64::from(value));
        self.source.skip(size);
        if size == 1 {
            self.out.push(value.to_le_bytes()[0] & 0x7f);
            return Some(value.cast_unsigned());
        }
        match size {
            _ if size == shortest => self.replace_last_opcode(wide::CONSTANT),
            leb::BYTES_32_MAX => self.replace_last_opcode(wide::CONSTANT_PADDED),
            _ => {
                self.replace_last_opcode(wide::CONSTANT_SIZED);
                self.out.push(u8::try_from(size).ok()?);
            }
        }
        self.record_constant();
        self.out.extend_from_slice(&value.to_le_bytes());
        Some(value.cast_unsigned())
    }

    #[inline]
    fn long_constant(&mut self) -> Option<()> {
        let (value, size) = leb::read_i64(self.source.rest())?;
        let shortest = leb::signed_size(value);
        self.source.skip(size);
        if size == 1 {
            self.out.push(value.to_le_bytes()[0] & 0x7f);
        } else if size != shortest {
            self.replace_last_opcode(wide::LONG_CONSTANT_SIZED);
            self.out.push(u8::try_from(size).ok()?);
            self.out.extend_from_slice(&value.to_le_bytes());
        } else if let Ok(value) = i32::try_from(value) {
            self.replace_last_opcode(wide::LONG_CONSTANT);
            self.record_constant();
            self.out.extend_from_slice(&value.to_le_bytes());
        } else {
            self.replace_last_opcode(wide::LONG_CONSTANT_FULL);
            self.out.extend_from_slice(&value.to_le_bytes());
        }
        Some(())
    }

    #[inline]
    fn local(&mut self) -> Option<()> {
        let (value, size) = self.unsigned()?;
        if size == 1 {
            self.record_field(FieldKind::Local, 1);
            self.out.push(value.to_le_bytes()[0]);
            return Some(());
        }
        let short = u16::try_from(value).ok().filter(|_| size == leb::unsigned_size(value))?;
        let opcode = *self.out.last()?;
        self.replace_last_opcode(opcode - transcoder::LOCAL_GET + wide::LOCAL_GET);
        self.record_field(FieldKind::Local, 2);
        self.out.extend_from_slice(&short.to_le_bytes());
        Some(())
    }

    #[inline]
    fn memory_argument(&mut self) -> Option<()> {
        const MEMORY: u8 = 0x40;
        let alignment = self.source.byte().filter(|byte| byte & (wide::OFFSET | wide::OFFSET_PADDED) == 0)?;
        let at = self.out.len();
        self.out.push(alignment);
        if alignment & MEMORY != 0 {
            self.number()?;
        }
        let (value, size) = self.unsigned()?;
        if size == 1 {
            self.out.push(value.to_le_bytes()[0]);
            return Some(());
        }
        let flags = match size {
            _ if size == leb::unsigned_size(value) => wide::OFFSET,
            leb::BYTES_32_MAX => wide::OFFSET | wide::OFFSET_PADDED,
            _ => return None,
        };
        *self.out.get_mut(at)? |= flags;
        self.record_field(FieldKind::Offset, 4);
        self.out.extend_from_slice(&value.to_le_bytes());
        Some(())
    }
}

const _: () = assert!(wide::LOCAL_TEE - wide::LOCAL_GET == 2 && I64_CONST == I32_CONST + 1);
