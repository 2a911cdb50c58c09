//! Transcoders from the bitstream to the wide form and back. Both read a number from one form and append it to the
//! other, so one walker serves both directions.

use super::bits::{BitReader, BitWriter, WIDTH_MAX};

/// Encoding of a number in the bitstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coding {
    /// Fixed width in bits.
    Fixed(u32),
    /// Variable bit rate: chunks of this width, whose top bit is a continuation flag.
    Pieces(u32),
}

impl Coding {
    /// None if the width is invalid. A VBR chunk needs at least one bit besides the flag.
    pub(super) fn checked(self) -> Option<Self> {
        let widths = if matches!(self, Self::Fixed(_)) { 1..=WIDTH_MAX } else { 2..=WIDTH_MAX };
        let (Self::Fixed(width) | Self::Pieces(width)) = self;
        widths.contains(&width).then_some(self)
    }
}

/// Encoding of a number in the wide form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    /// One byte below `f0`; `f0`, `f1`, `f2`: 2, 4, 8 bytes follow.
    Small,
    /// Two big-endian bytes below `ff00`; `ff00`, `ff01`: 4, 8 bytes follow.
    Code,
}

/// One direction of the conversion. Methods return None on malformed input.
pub(super) trait Way {
    /// Copies a number unchanged.
    #[inline]
    fn number(&mut self, coding: Coding, room: Room) -> Option<u64> {
        self.changed(coding, room, Some, Some).map(|(value, _)| value)
    }

    /// Copies a number, applying `encode` when widening and `decode` when narrowing. Returns the bitstream value and
    /// the wide value.
    fn changed(
        &mut self,
        coding: Coding,
        room: Room,
        hide: impl Fn(u64) -> Option<u64>,
        show: impl Fn(u64) -> Option<u64>,
    ) -> Option<(u64, u64)>;

    /// Current byte offset in the wide form.
    fn at(&self) -> usize;

    /// Current word offset in the bitstream, not counting the magic. Requires word alignment.
    fn word(&self) -> u64;

    /// Advances the bitstream to a word boundary.
    fn align(&mut self) -> Option<()>;

    /// Copies a word-aligned blob and handles its padding. Applies `encode` or `decode` as `mapped` does.
    fn bytes(
        &mut self,
        count: usize,
        hide: impl FnOnce(&mut [u8]),
        show: impl FnOnce(&mut [u8]),
    ) -> Option<()>;

    /// Handles the length word that precedes a block's contents.
    fn begin(&mut self) -> Option<()>;

    /// Closes the innermost block. Requires word alignment.
    fn end(&mut self) -> Option<()>;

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
    pub(super) fn new(packed: &'a [u8], wide_bytes_max: usize) -> Self {
        let bits = BitReader::new(packed);
        Self { bits, size: packed.len(), ends: Vec::new(), wide: Vec::new(), wide_bytes_max }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.wide
    }
}

/// Rejects overlong encodings, which would not round-trip.
#[inline]
fn read_pieces(bits: &mut BitReader<'_>, width: u32) -> Option<u64> {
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

fn write_pieces(bits: &mut BitWriter, width: u32, mut value: u64) {
    let more = 1 << (width - 1);
    while value >= more {
        bits.write(value & (more - 1) | more, width);
        value >>= width - 1;
    }
    bits.write(value, width);
}

impl Way for Widening<'_> {
    #[inline]
    fn changed(
        &mut self,
        coding: Coding,
        room: Room,
        hide: impl Fn(u64) -> Option<u64>,
        _: impl Fn(u64) -> Option<u64>,
    ) -> Option<(u64, u64)> {
        let value = match coding {
            Coding::Fixed(width) => self.bits.read(width)?,
            Coding::Pieces(width) => read_pieces(&mut self.bits, width)?,
        };
        let wide = hide(value)?;
        put(&mut self.wide, room, wide);
        (self.wide.len() <= self.wide_bytes_max).then_some((value, wide))
    }

    fn at(&self) -> usize {
        self.wide.len()
    }

    fn word(&self) -> u64 {
        self.bits.bytes_read() as u64 / 4
    }

    fn align(&mut self) -> Option<()> {
        self.bits.align()
    }

    fn bytes(&mut self, count: usize, hide: impl FnOnce(&mut [u8]), _: impl FnOnce(&mut [u8])) -> Option<()> {
        let at = self.wide.len();
        self.wide.extend_from_slice(self.bits.take(count)?);
        hide(&mut self.wide[at..]);
        self.bits.align()?;
        (self.wide.len() <= self.wide_bytes_max).then_some(())
    }

    fn begin(&mut self) -> Option<()> {
        let words = usize::try_from(self.bits.read(32)?).ok()?;
        self.ends.push(self.bits.bytes_read().checked_add(words.checked_mul(4)?)?);
        Some(())
    }

    fn end(&mut self) -> Option<()> {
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
    pub(super) fn new(wide: &'a [u8], first: [u8; 4]) -> Self {
        let mut bits = BitWriter::default();
        bits.extend(&first, |_| {});
        Self { wide, size: wide.len(), sizes: Vec::new(), bits }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bits.into_bytes()
    }
}

impl Way for Narrowing<'_> {
    #[inline]
    fn changed(
        &mut self,
        coding: Coding,
        room: Room,
        _: impl Fn(u64) -> Option<u64>,
        show: impl Fn(u64) -> Option<u64>,
    ) -> Option<(u64, u64)> {
        let wide = take(&mut self.wide, room)?;
        let value = show(wide)?;
        match coding {
            Coding::Fixed(width) if value >> width == 0 => self.bits.write(value, width),
            Coding::Fixed(_) => return None,
            Coding::Pieces(width) => write_pieces(&mut self.bits, width, value),
        }
        Some((value, wide))
    }

    fn align(&mut self) -> Option<()> {
        self.bits.align();
        Some(())
    }

    fn bytes(&mut self, count: usize, _: impl FnOnce(&mut [u8]), show: impl FnOnce(&mut [u8])) -> Option<()> {
        let (bytes, rest) = self.wide.split_at_checked(count)?;
        self.bits.extend(bytes, show);
        self.wide = rest;
        Some(())
    }

    fn begin(&mut self) -> Option<()> {
        self.sizes.push(self.bits.len());
        self.bits.write(0, 32);
        Some(())
    }

    fn end(&mut self) -> Option<()> {
        let at = self.sizes.pop()?;
        let words = (self.bits.len() - at) / 4 - 1;
        self.bits.replace(at, u32::try_from(words).ok()?);
        Some(())
    }

    fn at(&self) -> usize {
        self.size - self.wide.len()
    }

    fn word(&self) -> u64 {
        self.bits.len() as u64 / 4 - 1
    }

    fn is_at_end(&self) -> bool {
        self.wide.is_empty()
    }
}

#[inline]
fn put(wide: &mut Vec<u8>, room: Room, value: u64) {
    let bytes = value.to_le_bytes();
    match room {
        Room::Small if value < 0xf0 => wide.push(bytes[0]),
        Room::Code if value < 0xff00 => wide.extend_from_slice(&[bytes[1], bytes[0]]),
        Room::Small if value <= 0xffff => wide.extend_from_slice(&[0xf0, bytes[0], bytes[1]]),
        _ => {
            let is_short = value <= u64::from(u32::MAX);
            wide.extend_from_slice(match (room, is_short) {
                (Room::Small, true) => &[0xf1],
                (Room::Small, false) => &[0xf2],
                (Room::Code, true) => &[0xff, 0],
                (Room::Code, false) => &[0xff, 1],
            });
            wide.extend_from_slice(if is_short { &bytes[..4] } else { &bytes });
        }
    }
}

#[inline]
fn take(wide: &mut &[u8], room: Room) -> Option<u64> {
    let (first, rest) = wide.split_first()?;
    *wide = rest;
    let bytes = match (room, *first) {
        (Room::Small, 0..0xf0) => return Some(u64::from(*first)),
        (Room::Small, 0xf0) => 2,
        (Room::Small, 0xf1) => 4,
        (Room::Small, 0xf2) => 8,
        (Room::Small, _) => return None,
        (Room::Code, _) => {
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
