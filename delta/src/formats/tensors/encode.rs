//! Encodes the differences between old and new tensors.

use std::io;

use super::element::{ELEMENT_TYPES, ElementType};
use super::model::{GROUP_ELEMENTS, Model};
use super::pair::TensorPair;
use super::range::RangeEncoder;
use crate::access::ReadAt;
use crate::numbers;

/// Buffer size; a whole number of groups for every element type.
const READ_BYTES: usize = 64 << 10;

const _: () = assert!(READ_BYTES.is_multiple_of(8 * GROUP_ELEMENTS as usize));

/// Encodes the pairs in the given order. Fails if a pair's bytes cannot be read.
pub(crate) fn encode(old: &dyn ReadAt, new: &dyn ReadAt, pairs: &[TensorPair]) -> io::Result<Vec<u8>> {
    let mut encoder = Encoder::new();
    for pair in pairs {
        let mut done = 0;
        while done < pair.bytes {
            let free = encoder.make_space(pair.element);
            let bytes = usize::try_from(pair.bytes - done).map_or(free, |left| left.min(free));
            let (old_block, new_block) = encoder.grow(bytes);
            old.read_exact_at(old_block, pair.old_at + done)?;
            new.read_exact_at(new_block, pair.new_at + done)?;
            done += bytes as u64;
        }
    }
    Ok(encoder.finish())
}

struct Encoder {
    writer: RangeEncoder,
    models: [Option<Box<Model>>; ELEMENT_TYPES.len()],
    /// Type of the buffered elements. A group's mode depends on all its elements, even across pairs.
    element: ElementType,
    old: Vec<u8>,
    new: Vec<u8>,
}

impl Encoder {
    fn new() -> Self {
        Self {
            writer: RangeEncoder::new(),
            models: [const { None }; ELEMENT_TYPES.len()],
            element: ElementType::Bf16,
            old: Vec::new(),
            new: Vec::new(),
        }
    }

    /// Flushes if the buffers are full or the type changes. Returns the free bytes.
    fn make_space(&mut self, element: ElementType) -> usize {
        if self.element != element || self.old.len() >= READ_BYTES {
            self.flush();
        }
        if self.element != element {
            self.element = element;
            if let Some(model) = &mut self.models[element.index()] {
                model.end_group();
            }
        }
        READ_BYTES - self.old.len()
    }

    /// Extends the old and new buffers and returns the added slices.
    fn grow(&mut self, bytes: usize) -> (&mut [u8], &mut [u8]) {
        let from = self.old.len();
        self.old.resize(from + bytes, 0);
        self.new.resize(from + bytes, 0);
        (&mut self.old[from..], &mut self.new[from..])
    }

    fn flush(&mut self) {
        let Self { writer, models, element, old, new } = self;
        let model = models[element.index()].get_or_insert_with(|| Box::new(Model::new(*element)));
        match element {
            ElementType::I8 => encode_elements::<1>(model, writer, old, new),
            ElementType::Bf16 | ElementType::F16 => encode_elements::<2>(model, writer, old, new),
            ElementType::F32 => encode_elements::<4>(model, writer, old, new),
            ElementType::F64 => encode_elements::<8>(model, writer, old, new),
        }
        old.clear();
        new.clear();
    }

    fn finish(mut self) -> Vec<u8> {
        self.flush();
        let (coded, plain) = self.writer.finish();
        let mut out = Vec::with_capacity(2 * numbers::NUMBER_BYTES_MAX + coded.len() + plain.len());
        numbers::put(&mut out, coded.len() as u64);
        numbers::put(&mut out, plain.len() as u64);
        out.extend_from_slice(&coded);
        out.extend_from_slice(&plain);
        out
    }
}

fn encode_elements<const N: usize>(model: &mut Model, writer: &mut RangeEncoder, old: &[u8], new: &[u8]) {
    let mut elements =
        old.as_chunks::<N>().0.iter().zip(new.as_chunks::<N>().0).map(|(old, new)| (raw(*old), raw(*new)));
    loop {
        if model.group_left() == 0 {
            let ahead = elements.clone().take(GROUP_ELEMENTS as usize);
            if ahead.len() == 0 {
                return;
            }
            let mode = model.best_mode(ahead);
            model.begin_group(writer, mode);
        }
        let Some((old, new)) = elements.next() else { return };
        model.code_element(writer, old, new);
    }
}

/// Zero-extends a little-endian element.
#[inline(always)]
pub(super) fn raw<const N: usize>(bytes: [u8; N]) -> u64 {
    let mut raw = [0; 8];
    raw[..N].copy_from_slice(&bytes);
    u64::from_le_bytes(raw)
}
