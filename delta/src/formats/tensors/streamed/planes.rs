//! Codes records as the differences of their numbers, field by field.
//!
//! The digits of a field's differences are sorted into planes, lowest first. Each plane is its size and a zstd frame.
//! Half the range of each lower digit is added, so that a small difference of either sign leaves the higher planes zero.
//! Floats are subtracted as integers, which counts units in the last place.

use std::io;

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::CParameter;

use crate::error::Reason;
use crate::formats::tensors::record::{Field, Width, record_bytes};
use crate::numbers;

const BYTE_BIAS: u8 = 0x08;
const HALF_BIAS: u16 = 0x80;
const WORD_BIAS: u32 = 0x80_8080;

/// Keeps its buffers between blocks. Otherwise a third of the time goes to page faults.
pub(super) struct Encoder {
    compressor: Compressor<'static>,
    old: Vec<u8>,
    new: Vec<u8>,
    planes: Vec<u8>,
}

impl Encoder {
    pub(super) fn new() -> io::Result<Self> {
        // Matches in noise cost time and bytes. These settings leave little but runs and the Huffman stage.
        let mut compressor = Compressor::new(1)?;
        compressor.set_parameter(CParameter::MinMatch(7))?;
        compressor.set_parameter(CParameter::HashLog(6))?;
        Ok(Self { compressor, old: Vec::new(), new: Vec::new(), planes: Vec::new() })
    }

    /// `old` and `new` hold the same whole number of records.
    pub(super) fn encode(&mut self, record: &[Field], old: &[u8], new: &[u8]) -> io::Result<Vec<u8>> {
        let mut coded = Vec::new();
        for column in columns(record) {
            column.gather(old, &mut self.old);
            column.gather(new, &mut self.new);
            self.planes.resize(self.new.len(), 0);
            subtract(column.width, &self.old, &self.new, &mut self.planes);
            for plane in self.planes.chunks_exact(self.planes.len() / column.width.planes()) {
                let frame = self.compressor.compress(plane)?;
                numbers::put(&mut coded, frame.len() as u64);
                coded.extend_from_slice(&frame);
            }
        }
        Ok(coded)
    }
}

/// Turns the old records in `block` into the new ones. `coded` is untrusted.
pub(super) fn decode(record: &[Field], mut coded: &[u8], block: &mut [u8]) -> Result<(), Reason> {
    let mut decompressor = Decompressor::new().map_err(Reason::Unpack)?;
    let mut values = Vec::with_capacity(block.len());
    for column in columns(record) {
        column.gather(block, &mut values);
        let plane_bytes = values.len() / column.width.planes();
        let mut planes = vec![0; values.len()];
        for plane in planes.chunks_exact_mut(plane_bytes) {
            let length = usize::try_from(numbers::take(&mut coded)?).map_err(|_| Reason::Truncated)?;
            let frame = coded.split_off(..length).ok_or(Reason::Truncated)?;
            if decompressor.decompress_to_buffer(frame, plane).map_err(Reason::Unpack)? != plane_bytes {
                return Err(Reason::Malformed("a plane of differences is too short"));
            }
        }
        add(column.width, &planes, &mut values);
        column.scatter(&values, block);
    }
    if !coded.is_empty() {
        return Err(Reason::Malformed("bytes follow the planes of a block"));
    }
    Ok(())
}

/// One field of all records.
struct Column {
    width: Width,
    offset: usize,
    bytes: usize,
    stride: usize,
}

fn columns(record: &[Field]) -> impl Iterator<Item = Column> {
    record.iter().enumerate().map(|(index, &(width, bytes))| Column {
        width,
        offset: record_bytes(&record[..index]),
        bytes: bytes.into(),
        stride: record_bytes(record),
    })
}

impl Column {
    fn gather(&self, records: &[u8], values: &mut Vec<u8>) {
        values.clear();
        if self.bytes == self.stride {
            return values.extend_from_slice(records);
        }
        for record in records.chunks_exact(self.stride) {
            values.extend_from_slice(&record[self.offset..][..self.bytes]);
        }
    }

    fn scatter(&self, values: &[u8], records: &mut [u8]) {
        if self.bytes == self.stride {
            return records.copy_from_slice(values);
        }
        for (record, field) in records.chunks_exact_mut(self.stride).zip(values.chunks_exact(self.bytes)) {
            record[self.offset..][..self.bytes].copy_from_slice(field);
        }
    }
}

fn subtract(width: Width, old: &[u8], new: &[u8], planes: &mut [u8]) {
    match width {
        Width::Bit => split(old, new, planes, |[old], [new]| [old ^ new]),
        Width::Nibble => split(old, new, planes, |[old], [new]| {
            [new.wrapping_sub(old) & 0x0f | new.wrapping_sub(old & 0xf0) & 0xf0]
        }),
        Width::Byte => split(old, new, planes, |old: [u8; 2], new| {
            let difference = |at: usize| new[at].wrapping_sub(old[at]).wrapping_add(BYTE_BIAS);
            transpose_nibbles([difference(0), difference(1)])
        }),
        Width::Half => split(old, new, planes, |old, new| {
            let difference = u16::from_le_bytes(new).wrapping_sub(u16::from_le_bytes(old));
            difference.wrapping_add(HALF_BIAS).to_le_bytes()
        }),
        Width::Word => split(old, new, planes, |old, new| {
            let difference = u32::from_le_bytes(new).wrapping_sub(u32::from_le_bytes(old));
            difference.wrapping_add(WORD_BIAS).to_le_bytes()
        }),
    }
}

fn add(width: Width, planes: &[u8], values: &mut [u8]) {
    match width {
        Width::Bit => join(planes, values, |[old], [digits]| [old ^ digits]),
        Width::Nibble => join(planes, values, |[old], [digits]| {
            [old.wrapping_add(digits) & 0x0f | old.wrapping_add(digits & 0xf0) & 0xf0]
        }),
        Width::Byte => join(planes, values, |old, digits| {
            let differences = transpose_nibbles(digits);
            let sum = |at: usize| old[at].wrapping_add(differences[at]).wrapping_sub(BYTE_BIAS);
            [sum(0), sum(1)]
        }),
        Width::Half => join(planes, values, |old, digits| {
            let difference = u16::from_le_bytes(digits).wrapping_sub(HALF_BIAS);
            u16::from_le_bytes(old).wrapping_add(difference).to_le_bytes()
        }),
        Width::Word => join(planes, values, |old, digits| {
            let difference = u32::from_le_bytes(digits).wrapping_sub(WORD_BIAS);
            u32::from_le_bytes(old).wrapping_add(difference).to_le_bytes()
        }),
    }
}

/// Puts both low nibbles into one byte and both high ones into the other, or back. A Huffman code spends whole bits on
/// a symbol, so it wastes half as much on pairs.
#[inline]
fn transpose_nibbles([first, second]: [u8; 2]) -> [u8; 2] {
    [first & 0x0f | second << 4, first >> 4 | second & 0xf0]
}

fn split<const N: usize>(
    old: &[u8],
    new: &[u8],
    planes: &mut [u8],
    digits: impl Fn([u8; N], [u8; N]) -> [u8; N],
) {
    let old = old.as_chunks::<N>().0;
    let new = &new.as_chunks::<N>().0[..old.len()];
    let mut planes = planes.chunks_exact_mut(old.len());
    let mut planes: [&mut [u8]; N] = std::array::from_fn(|_| planes.next().expect("BUG: too few planes"));
    for (at, (old, new)) in old.iter().zip(new).enumerate() {
        for (plane, digit) in planes.iter_mut().zip(digits(*old, *new)) {
            plane[at] = digit;
        }
    }
}

fn join<const N: usize>(planes: &[u8], values: &mut [u8], sum: impl Fn([u8; N], [u8; N]) -> [u8; N]) {
    let values = values.as_chunks_mut::<N>().0;
    let planes: [&[u8]; N] = std::array::from_fn(|plane| &planes[plane * values.len()..][..values.len()]);
    for (at, value) in values.iter_mut().enumerate() {
        *value = sum(*value, std::array::from_fn(|plane| planes[plane][at]));
    }
}
