//! Reconstructs new tensors from old ones and the coded differences.

use std::ops::Range;

use super::element::{ELEMENT_TYPES, ElementType};
use super::encode::raw;
use super::model::{GroupMode, Model};
use super::range::RangeDecoder;
use crate::access::ReadAt;
use crate::codec::SectionReader;
use crate::error::Reason;

/// Decodes block by block, using at most [`TENSORS_MEMORY_BYTES`](super::TENSORS_MEMORY_BYTES).
pub(crate) struct Decoder<'a> {
    reader: RangeDecoder<'a>,
    models: [Option<Box<Model>>; ELEMENT_TYPES.len()],
    /// Element type of the previous block.
    element: Option<ElementType>,
}

impl<'a> Decoder<'a> {
    /// `range` locates the output of [`encode()`](super::encode()) in the delta.
    pub(crate) fn new(delta: &'a dyn ReadAt, range: Range<u64>) -> Result<Self, Reason> {
        let mut head = SectionReader::new(delta, range.clone())?;
        let coded_bytes = head.number()?;
        let plain_bytes = head.number()?;
        let plain_at = head.position().checked_add(coded_bytes).ok_or(Reason::Truncated)?;
        if plain_at.checked_add(plain_bytes) != Some(range.end) {
            return Err(Reason::Malformed("tensor streams do not match their declared lengths"));
        }
        let coded = SectionReader::new(delta, head.position()..plain_at)?;
        let plain = SectionReader::new(delta, plain_at..range.end)?;
        let models = [const { None }; ELEMENT_TYPES.len()];
        Ok(Self { reader: RangeDecoder::new(coded, plain), models, element: None })
    }

    /// Decodes the next block, in pair order. `old` and `new` must hold the same whole number of elements; pairs may be
    /// split at any element.
    pub(crate) fn decode(&mut self, element: ElementType, old: &[u8], new: &mut [u8]) -> Result<(), Reason> {
        if old.len() != new.len() || !old.len().is_multiple_of(element.bytes()) {
            return Err(Reason::Malformed("a tensor ends in the middle of an element"));
        }
        if old.is_empty() {
            return Ok(());
        }
        let model = self.models[element.index()].get_or_insert_with(|| Box::new(Model::new(element)));
        if self.element.replace(element) != Some(element) {
            model.end_group();
        }
        match element {
            ElementType::I8 => decode_elements::<1>(model, &mut self.reader, old, new),
            ElementType::Bf16 | ElementType::F16 => decode_elements::<2>(model, &mut self.reader, old, new),
            ElementType::F32 => decode_elements::<4>(model, &mut self.reader, old, new),
            ElementType::F64 => decode_elements::<8>(model, &mut self.reader, old, new),
        }
        self.reader.check()
    }

    /// Fails unless both streams were fully consumed.
    pub(crate) fn finish(self) -> Result<(), Reason> {
        self.reader.finish()
    }
}

fn decode_elements<const N: usize>(
    model: &mut Model,
    reader: &mut RangeDecoder<'_>,
    old: &[u8],
    new: &mut [u8],
) {
    for (old, new) in old.as_chunks::<N>().0.iter().zip(new.as_chunks_mut::<N>().0) {
        if model.group_left() == 0 {
            model.begin_group(reader, GroupMode::Unchanged);
        }
        let decoded = model.code_element(reader, raw(*old), 0).to_le_bytes();
        new.copy_from_slice(&decoded[..N]);
    }
}
