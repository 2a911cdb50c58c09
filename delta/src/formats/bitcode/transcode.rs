//! Transcoders from the bitstream to the wide form and back. Both read a number from one form and append it to the
//! other, so one walker serves both directions.

use super::bits::{BitReader, BitWriter, WIDTH_MAX};

/// Encoding of a number in the bitstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BitCoding {
    /// Fixed width in bits.
    Fixed(u32),
    /// Variable bit rate: chunks of this width, whose top bit is a continuation flag.
    Vbr(u32),
}

impl BitCoding {
    /// None if the width is invalid. A VBR chunk needs at least one bit besides the flag.
    pub(super) fn checked(self) -> Option<Self> {
        let widths = if matches!(self, Self::Fixed(_)) { 1..=WIDTH_MAX } else { 2..=WIDTH_MAX };
        let (Self::Fixed(width) | Self::Vbr(width)) = self;
        widths.contains(&width).then_some(self)
    }
}

/// Encoding of a number in the wide form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ByteCoding {
    /// One byte below `f0`; `f0`, `f1`, `f2`: 2, 4, 8 bytes follow.
    Small,
    /// Two big-endian bytes below `ff00`; `ff00`, `ff01`: 4, 8 bytes follow.
    Code,
}

/// One direction of the conversion. Methods return None on malformed input.
pub(super) trait Transcoder {
    /// Copies a number unchanged.
    #[inline]
    fn number(&mut self, coding: BitCoding, byte_coding: ByteCoding) -> Option<u64> {
        self.mapped(coding, byte_coding, Some, Some).map(|(value, _)| value)
    }

    /// Copies a number, applying `encode` when widening and `decode` when narrowing. Returns the bitstream value and
    /// the wide value.
    fn mapped(
        &mut self,
        coding: BitCoding,
        byte_coding: ByteCoding,
        encode: impl Fn(u64) -> Option<u64>,
        decode: impl Fn(u64) -> Option<u64>,
    ) -> Option<(u64, u64)>;

    /// Current byte offset in the wide form.
    fn wide_offset(&self) -> usize;

    /// Current word offset in the bitstream, not counting the magic. Requires word alignment.
    fn word_offset(&self) -> u64;

    /// Advances the bitstream to a word boundary.
    fn align(&mut self) -> Option<()>;

    /// Copies a word-aligned blob and handles its padding. Applies `encode` or `decode` as `mapped` does.
    fn blob(
        &mut self,
        count: usize,
        encode: impl FnOnce(&mut [u8]),
        decode: impl FnOnce(&mut [u8]),
    ) -> Option<()>;

    /// Handles the length word that precedes a block's contents.
    fn begin_block(&mut self) -> Option<()>;

    /// Closes the innermost block. Requires word alignment.
    fn end_block(&mut self) -> Option<()>;

    fn is_at_end(&self) -> bool;
}

/// Bitstream to wide form.
pub(super) struct Widening<'a> {
    bits: BitReader<'a>,
    size: usize,
    /// Where the open blocks end.
    ends: Vec<usize>,
    wide: Vec<u8>,
    wide_bytes_max: usize,
}

impl<'a> Widening<'a> {
    pub(super) fn new(bitstream: &'a [u8], wide_bytes_max: usize) -> Self {
        let bits = BitReader::new(bitstream);
        Self { bits, size: bitstream.len(), ends: Vec::new(), wide: Vec::new(), wide_bytes_max }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.wide
    }
}

/// Rejects overlong encodings, which would not round-trip.
#[inline]
fn read_vbr(bits: &mut BitReader<'_>, width: u32) -> Option<u64> {
    let more = 1 << (width - 1);
    let first = bits.read(width)?;
    if first < more {
        return Some(first);
    }
    let mut value = first - more;
    let mut shift = width - 1;
    loop {
        let piece = bits.read(width)?;
        let part = piece & (more - 1);
        if shift >= u64::BITS || part << shift >> shift != part {
            return None;
        }
        value |= part << shift;
        shift += width - 1;
        if piece < more {
            return (piece > 0).then_some(value);
        }
    }
}

fn write_vbr(bits: &mut BitWriter, width: u32, mut value: u64) {
    let more = 1 << (width - 1);
    while value >= more {
        bits.write(value & (more - 1) | more, width);
        value >>= width - 1;
    }
    bits.write(value, width);
}

impl Transcoder for Widening<'_> {
    #[inline]
    fn mapped(
        &mut self,
        coding: BitCoding,
        byte_coding: ByteCoding,
        encode: impl Fn(u64) -> Option<u64>,
        _: impl Fn(u64) -> Option<u64>,
    ) -> Option<(u64, u64)> {
        let value = match coding {
            BitCoding::Fixed(width) => self.bits.read(width)?,
            BitCoding::Vbr(width) => read_vbr(&mut self.bits, width)?,
        };
        let wide = encode(value)?;
        write_wide(&mut self.wide, byte_coding, wide);
        (self.wide.len() <= self.wide_bytes_max).then_some((value, wide))
    }

    fn wide_offset(&self) -> usize {
        self.wide.len()
    }

    fn word_offset(&self) -> u64 {
        self.bits.bytes_read() as u64 / 4
    }

    fn align(&mut self) -> Option<()> {
        self.bits.align()
    }

    fn blob(
        &mut self,
        count: usize,
        encode: impl FnOnce(&mut [u8]),
        _: impl FnOnce(&mut [u8]),
    ) -> Option<()> {
        let at = self.wide.len();
        self.wide.extend_from_slice(self.bits.take(count)?);
        encode(&mut self.wide[at..]);
        self.bits.align()?;
        (self.wide.len() <= self.wide_bytes_max).then_some(())
    }

    fn begin_block(&mut self) -> Option<()> {
        let words = usize::try_from(self.bits.read(32)?).ok()?;
        self.ends.push(self.bits.bytes_read().checked_add(words.checked_mul(4)?)?);
        Some(())
    }

    fn end_block(&mut self) -> Option<()> {
        (self.ends.pop()? == self.bits.bytes_read()).then_some(())
    }

    fn is_at_end(&self) -> bool {
        self.bits.bytes_read() == self.size
    }
}

/// Wide form to bitstream.
pub(super) struct Narrowing<'a> {
    wide: &'a [u8],
    size: usize,
    /// Offsets of the length words of open blocks.
    sizes: Vec<usize>,
    bits: BitWriter,
}

impl<'a> Narrowing<'a> {
    /// The output starts with `magic`.
    pub(super) fn new(wide: &'a [u8], magic: [u8; 4]) -> Self {
        let mut bits = BitWriter::default();
        bits.extend(&magic, |_| {});
        Self { wide, size: wide.len(), sizes: Vec::new(), bits }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bits.into_bytes()
    }
}

impl Transcoder for Narrowing<'_> {
    #[inline]
    fn mapped(
        &mut self,
        coding: BitCoding,
        byte_coding: ByteCoding,
        _: impl Fn(u64) -> Option<u64>,
        decode: impl Fn(u64) -> Option<u64>,
    ) -> Option<(u64, u64)> {
        let wide = read_wide(&mut self.wide, byte_coding)?;
        let value = decode(wide)?;
        match coding {
            BitCoding::Fixed(width) if value >> width == 0 => self.bits.write(value, width),
            BitCoding::Fixed(_) => return None,
            BitCoding::Vbr(width) => write_vbr(&mut self.bits, width, value),
        }
        Some((value, wide))
    }

    fn align(&mut self) -> Option<()> {
        self.bits.align();
        Some(())
    }

    fn blob(
        &mut self,
        count: usize,
        _: impl FnOnce(&mut [u8]),
        decode: impl FnOnce(&mut [u8]),
    ) -> Option<()> {
        let (bytes, rest) = self.wide.split_at_checked(count)?;
        self.bits.extend(bytes, decode);
        self.wide = rest;
        Some(())
    }

    fn begin_block(&mut self) -> Option<()> {
        self.sizes.push(self.bits.len());
        self.bits.write(0, 32);
        Some(())
    }

    fn end_block(&mut self) -> Option<()> {
        let at = self.sizes.pop()?;
        let words = (self.bits.len() - at) / 4 - 1;
        self.bits.replace(at, u32::try_from(words).ok()?);
        Some(())
    }

    fn wide_offset(&self) -> usize {
        self.size - self.wide.len()
    }

    fn word_offset(&self) -> u64 {
        self.bits.len() as u64 / 4 - 1
    }

    fn is_at_end(&self) -> bool {
        self.wide.is_empty()
    }
}

#[inline]
fn write_wide(wide: &mut Vec<u8>, coding: ByteCoding, value: u64) {
    let bytes = value.to_le_bytes();
    match coding {
        ByteCoding::Small if value < 0xf0 => wide.push(bytes[0]),
        ByteCoding::Code if value < 0xff00 => wide.extend_from_slice(&[bytes[1], bytes[0]]),
        ByteCoding::Small if value <= 0xffff => wide.extend_from_slice(&[0xf0, bytes[0], bytes[1]]),
        _ => {
            let is_short = value <= u64::from(u32::MAX);
            wide.extend_from_slice(match (coding, is_short) {
                (ByteCoding::Small, true) => &[0xf1],
                (ByteCoding::Small, false) => &[0xf2],
                (ByteCoding::Code, true) => &[0xff, 0],
                (ByteCoding::Code, false) => &[0xff, 1],
            });
            wide.extend_from_slice(if is_short { &bytes[..4] } else { &bytes });
        }
    }
}

#[inline]
fn read_wide(wide: &mut &[u8], coding: ByteCoding) -> Option<u64> {
    let (first, rest) = wide.split_first()?;
    *wide = rest;
    let bytes = match (coding, *first) {
        (ByteCoding::Small, 0..0xf0) => return Some(u64::from(*first)),
        (ByteCoding::Small, 0xf0) => 2,
        (ByteCoding::Small, 0xf1) => 4,
        (ByteCoding::Small, 0xf2) => 8,
        (ByteCoding::Small, _) => return None,
        (ByteCoding::Code, _) => {
            let (second, rest) = wide.split_first()?;
            *wide = rest;
            match (*first, *second) {
                (0xff, 0) => 4,
                (0xff, 1) => 8,
                (0xff, _) => return None,
                _ => return Some(u64::from(*first) << 8 | u64::from(*second)),
            }
        }
    };
    let (number, rest) = wide.split_at_checked(bytes)?;
    *wide = rest;
    Some(number.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
}
