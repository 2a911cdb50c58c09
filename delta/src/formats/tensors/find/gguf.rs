//! Locates tensors in GGUF files: magic, version, tensor and metadata counts, metadata, tensor index, data.

use std::io::Read;

use super::{BAD_INDEX, DIMENSIONS_MAX, NAME_BYTES_MAX, TENSORS_MAX, Tensor, bytes_of};
use crate::access::ReadAt;
use crate::codec::SectionReader;
use crate::error::Reason;
use crate::formats::tensors::element::ElementType;
use crate::formats::tensors::record::{self, Record, record_bytes};

/// Real models have a few dozen metadata entries.
const METADATA_ENTRIES_MAX: usize = 1 << 16;
/// Maximum array nesting.
const DEPTH_MAX: u32 = 4;
const ALIGNMENT: &[u8] = b"general.alignment";
const ALIGNMENT_DEFAULT: u64 = 32;
const ALIGNMENT_MAX: u64 = 1 << 20;

/// An entry of the index.
struct TensorEntry {
    name: Vec<u8>,
    weights: u64,
    kind: u32,
    at: u64,
}

pub(super) fn has_magic(file: &dyn ReadAt) -> bool {
    let mut start = [0; 8];
    file.read_exact_at(&mut start, 0).is_ok() && matches!(&start, b"GGUF\x02\0\0\0" | b"GGUF\x03\0\0\0")
}

pub(super) fn find(file: &dyn ReadAt) -> Option<Vec<Tensor>> {
    let mut tensors = Vec::new();
    for TensorEntry { name, weights, kind, at } in index(file).ok()? {
        let Some(element) = element(kind) else { continue };
        tensors.push(Tensor { at, bytes: bytes_of(&[weights], element)?, element, name });
    }
    Some(tensors)
}

pub(super) fn records(file: &dyn ReadAt) -> Result<Vec<Tensor<Record>>, Reason> {
    let mut entries = index(file)?;
    entries.retain(|entry| entry.weights > 0);
    entries.sort_by_key(|entry| entry.at);
    let mut tensors = Vec::new();
    let mut next_at = file.size();
    for TensorEntry { name, weights, kind, at } in entries.into_iter().rev() {
        let (element, bytes) = if let Some(element) = element(kind) {
            (record::of_element(element), bytes_of(&[weights], element))
        } else if let Some((record, weights_each)) = record::of_quantised(kind) {
            (record, (weights / weights_each).checked_mul(record_bytes(record) as u64))
        } else {
            // A tensor of an unknown type reaches to the next one.
            (record::OPAQUE, Some(next_at.saturating_sub(at).max(1)))
        };
        tensors.push(Tensor { at, bytes: bytes.ok_or(BAD_INDEX)?, element, name });
        next_at = at;
    }
    Ok(tensors)
}

fn index(file: &dyn ReadAt) -> Result<Vec<TensorEntry>, Reason> {
    if !has_magic(file) {
        return Err(BAD_INDEX);
    }
    let mut section = SectionReader::new(file, 8..file.size())?;
    let count = at_most(u64(&mut section)?, TENSORS_MAX)?;
    let settings = at_most(u64(&mut section)?, METADATA_ENTRIES_MAX)?;
    let mut alignment = ALIGNMENT_DEFAULT;
    for _ in 0..settings {
        let name = name(&mut section)?;
        let kind = u32(&mut section)?;
        if name == ALIGNMENT && kind == 4 {
            alignment = u32(&mut section)?.into();
        } else {
            skip_value(&mut section, kind, DEPTH_MAX)?;
        }
    }
    if !(1..=ALIGNMENT_MAX).contains(&alignment) {
        return Err(BAD_INDEX);
    }
    let mut entries = Vec::new();
    for _ in 0..count {
        entries.push(entry(&mut section)?);
    }
    let data_at = section.position().checked_next_multiple_of(alignment).ok_or(BAD_INDEX)?;
    for entry in &mut entries {
        entry.at = entry.at.checked_add(data_at).ok_or(BAD_INDEX)?;
    }
    Ok(entries)
}

/// Reads an index entry, whose offset is relative to the data.
fn entry(section: &mut SectionReader<'_>) -> Result<TensorEntry, Reason> {
    let name = name(section)?;
    let mut weights = 1_u64;
    for _ in 0..at_most(u32(section)?.into(), DIMENSIONS_MAX)? {
        weights = weights.saturating_mul(u64(section)?);
    }
    Ok(TensorEntry { name, weights, kind: u32(section)?, at: u64(section)? })
}

fn element(kind: u32) -> Option<ElementType> {
    match kind {
        0 => Some(ElementType::F32),
        1 => Some(ElementType::F16),
        24 => Some(ElementType::I8),
        28 => Some(ElementType::F64),
        30 => Some(ElementType::Bf16),
        _ => None,
    }
}

fn skip_value(section: &mut SectionReader<'_>, kind: u32, depth: u32) -> Result<(), Reason> {
    match (fixed_bytes(kind), kind) {
        (Some(bytes), _) => section.skip(bytes),
        (None, 8) => {
            let bytes = u64(section)?;
            section.skip(bytes)
        }
        (None, 9) if depth > 0 => {
            let kind = u32(section)?;
            let count = u64(section)?;
            if let Some(bytes) = fixed_bytes(kind) {
                return section.skip(bytes.saturating_mul(count));
            }
            // Each item consumes input, so the file size bounds this loop.
            (0..count).try_for_each(|_| skip_value(section, kind, depth - 1))
        }
        _ => Err(BAD_INDEX),
    }
}

/// Size of a metadata value type, if fixed.
fn fixed_bytes(kind: u32) -> Option<u64> {
    match kind {
        0 | 1 | 7 => Some(1),
        2 | 3 => Some(2),
        4..=6 => Some(4),
        10..=12 => Some(8),
        _ => None,
    }
}

fn name(section: &mut SectionReader<'_>) -> Result<Vec<u8>, Reason> {
    let mut name = vec![0; at_most(u64(section)?, NAME_BYTES_MAX)?];
    section.read_exact(&mut name).map_err(Reason::from_delta)?;
    Ok(name)
}

fn at_most(count: u64, limit: usize) -> Result<usize, Reason> {
    usize::try_from(count).ok().filter(|count| *count <= limit).ok_or(BAD_INDEX)
}

fn u32(section: &mut SectionReader<'_>) -> Result<u32, Reason> {
    section.array().map(u32::from_le_bytes)
}

fn u64(section: &mut SectionReader<'_>) -> Result<u64, Reason> {
    section.array().map(u64::from_le_bytes)
}
