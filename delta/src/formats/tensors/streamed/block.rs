//! One block of the new file, coded against as many bytes of the old one.
//!
//! | bytes | what |
//! |---|---|
//! | number | its size in the new file |
//! | number | its offset in the old file, plus 1; or 0 if it is coded against zeros |
//! | number | the size of the coded bytes; if 0, the block is unchanged and ends here |
//! | 1 + 2 n | the number of fields in a record; for each, the bits of its numbers and its bytes |
//! | … | planes (`planes.rs`); without fields, a zstd frame that has the old bytes as its prefix |

use std::io::{self, Read, Write};

use super::planes::{self, Encoder};
use crate::access::{ReadAt, load};
use crate::codec::SectionReader;
use crate::error::Reason;
use crate::formats::tensors::record::{Field, Record, Width, record_bytes};
use crate::numbers;

/// A block and its planes stay in the processor's cache.
pub(super) const BLOCK_BYTES_MAX: u64 = 256 << 10;
const CODED_BYTES_MAX: u64 = 2 * BLOCK_BYTES_MAX;
/// A frame's window covers the old and the new bytes.
const WINDOW_LOG: u32 = BLOCK_BYTES_MAX.ilog2() + 1;
const FIELDS_MAX: u64 = 16;

#[derive(Clone, Copy)]
pub(super) struct Block {
    pub(super) new_at: u64,
    pub(super) old_at: Option<u64>,
    pub(super) bytes: u64,
    /// It is empty outside tensors.
    pub(super) record: Record,
}

/// A block with its bytes, which any thread can encode.
pub(super) struct LoadedBlock {
    block: Block,
    old: Vec<u8>,
    new: Vec<u8>,
}

impl Block {
    pub(super) fn load(self, old: &dyn ReadAt, new: &dyn ReadAt) -> io::Result<LoadedBlock> {
        let new = load(new, self.new_at..self.new_at + self.bytes)?;
        let old = match self.old_at {
            Some(at) => load(old, at..at + self.bytes)?,
            None => vec![0; new.len()],
        };
        Ok(LoadedBlock { block: self, old, new })
    }
}

impl LoadedBlock {
    pub(super) fn encode(mut self, encoder: &mut Encoder) -> io::Result<Vec<u8>> {
        let with_old = self.encode_against_old(encoder)?;
        if self.block.old_at.is_none() || with_old.len() < self.new.len() / 4 * 3 {
            return Ok(with_old);
        }
        // The differences between unrelated weights are larger than the weights.
        self.block.old_at = None;
        self.old.fill(0);
        Ok(std::cmp::min_by_key(with_old, self.encode_against_old(encoder)?, Vec::len))
    }

    fn encode_against_old(&self, encoder: &mut Encoder) -> io::Result<Vec<u8>> {
        let Block { old_at, bytes, record, .. } = self.block;
        let mut out = Vec::new();
        numbers::put(&mut out, bytes);
        numbers::put(&mut out, old_at.map_or(0, |at| at + 1));
        if self.old == self.new {
            numbers::put(&mut out, 0);
            return Ok(out);
        }
        let coded = if record.is_empty() {
            compress(&self.old, &self.new)?
        } else {
            encoder.encode(record, &self.old, &self.new)?
        };
        numbers::put(&mut out, coded.len() as u64);
        numbers::put(&mut out, record.len() as u64);
        out.extend(record.iter().flat_map(|&(width, bytes)| [width as u8, bytes]));
        out.extend_from_slice(&coded);
        Ok(out)
    }
}

/// Reads an untrusted block, and returns its 1 to `left` new bytes.
pub(super) fn decode(
    section: &mut SectionReader<'_>,
    old: &dyn ReadAt,
    left: u64,
) -> Result<Vec<u8>, Reason> {
    let mut block = read_buffer(section, left.min(BLOCK_BYTES_MAX))?;
    if block.is_empty() {
        return Err(Reason::Malformed("a block is empty"));
    }
    if let Some(at) = section.number()?.checked_sub(1) {
        if at.saturating_add(block.len() as u64) > old.size() {
            return Err(Reason::Malformed("a block is outside the old file"));
        }
        old.read_exact_at(&mut block, at).map_err(Reason::from_old)?;
    }
    let mut coded = read_buffer(section, CODED_BYTES_MAX)?;
    if coded.is_empty() {
        return Ok(block);
    }
    let record = read_record(section)?;
    section.read_exact(&mut coded).map_err(Reason::from_delta)?;
    if record.is_empty() {
        return decompress(&block, &coded).map_err(Reason::from_delta);
    }
    if !block.len().is_multiple_of(record_bytes(&record)) {
        return Err(Reason::Malformed("a block ends in the middle of a record"));
    }
    planes::decode(&record, &coded, &mut block)?;
    Ok(block)
}

/// Reads a size, and returns that many zeros.
fn read_buffer(section: &mut SectionReader<'_>, limit: u64) -> Result<Vec<u8>, Reason> {
    let bytes = section.number_at_most(limit, "bytes in a block")?;
    Ok(vec![0; usize::try_from(bytes).unwrap_or_default()])
}

fn read_record(section: &mut SectionReader<'_>) -> Result<Vec<Field>, Reason> {
    let mut record = Vec::new();
    for _ in 0..section.number_at_most(FIELDS_MAX, "fields in a record")? {
        let [bits, bytes] = section.array()?;
        let width = Width::ALL.into_iter().find(|width| *width as u8 == bits);
        let width = width.ok_or(Reason::Malformed("a field has numbers of an unknown width"))?;
        if bytes == 0 || !usize::from(bytes).is_multiple_of(width.planes()) {
            return Err(Reason::Malformed("a field's size does not fit its numbers"));
        }
        record.push((width, bytes));
    }
    Ok(record)
}

fn compress(old: &[u8], new: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::with_ref_prefix(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL, old)?;
    encoder.window_log(WINDOW_LOG)?;
    encoder.set_pledged_src_size(Some(new.len() as u64))?;
    encoder.write_all(new)?;
    encoder.finish()
}

fn decompress(old: &[u8], frame: &[u8]) -> io::Result<Vec<u8>> {
    let mut decoder = zstd::Decoder::with_ref_prefix(frame, old)?.single_frame();
    decoder.window_log_max(WINDOW_LOG)?;
    let mut new = vec![0; old.len()];
    decoder.read_exact(&mut new)?;
    Ok(new)
}
