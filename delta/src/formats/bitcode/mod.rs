//! Converts LLVM bitcode to and from a byte-aligned "wide form", so that a number that grows does not shift everything
//! after it by a few bits.
//!
//! [`containers`](super::containers) treats a module as a compressed stream and rebuilds its bits from the wide form.
//! Modules that would not round-trip are not expanded: those with overlong VBR numbers, non-zero padding or wrong block
//! lengths.
//!
//! # The wide form
//! Numbers keep their bitstream order, each in a [`ByteCoding`](transcode::ByteCoding), with these differences:
//!
//! | in a module | in the wide form |
//! |---|---|
//! | magic, block lengths, alignment padding | omitted |
//! | type, value and attribute ids | content-derived codes (`state.rs`) |
//! | basic block ids, name and function offsets | difference from the previous or actual one |
//! | symbol table words | difference from the prediction (`symbols.rs`) |
//! | ThinLTO index, in digest order | ordered by module and name (`index.rs`) |
//! | | a trailing byte: 1 for such an index, otherwise 0 |
//!
//! The round trip does not depend on interpreting records correctly: a misread operand gets a different code, which is
//! reversed in the same way.

mod bits;
mod codes;
mod format;
#[cfg(any(all(test, feature = "all-formats"), feature = "fuzzing"))]
pub(super) mod fuzzing;
mod index;
mod operands;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod samples;
mod state;
mod symbols;
#[cfg(test)]
mod tests;
mod transcode;
mod walk;

pub(super) use format::Bitcode;

use std::io::{self, BufRead, Cursor, Read};

use index::{Renumbering, SummaryIndex};
use transcode::{Narrowing, Widening};
use walk::walk;

pub(crate) const MAGIC: [u8; 4] = *b"BC\xc0\xde";
/// Larger modules are not expanded.
const MODULE_BYTES_MAX: usize = 16 << 20;
/// Modules with a larger wide form are not expanded.
const WIDE_BYTES_MAX: usize = 32 << 20;
/// Trailing byte of a wide form: an ordinary module, or a renumbered index.
const MODULE: u8 = 0;
const INDEX: u8 = 1;

/// Indexes have a lower limit because several copies are held in memory.
const INDEX_BYTES_MAX: usize = 8 << 20;
/// Upper bound on the memory for module state.
const STATE_BYTES: usize = 32 << 20;
/// Peak memory of a conversion: the state plus both forms, in vectors that grow by doubling.
pub(crate) const MEMORY_BYTES: u64 = (2 * (MODULE_BYTES_MAX + WIDE_BYTES_MAX) + STATE_BYTES) as u64;

/// Top-level block ids: module, identification, string table, symbol table.
const OUTER_BLOCKS: [u32; 4] = [8, 13, 23, 25];
/// A block header holds the block's id and length.
const HEADER_BYTES: usize = 8;

/// Counts the top-level blocks of the module at the start of `bytes`. None if there is no module.
pub(crate) fn count_blocks(bytes: &[u8]) -> Option<u8> {
    let mut rest = bytes.strip_prefix(&MAGIC)?;
    let mut count = 0;
    while let Some((head, after)) = rest.split_first_chunk()
        && let Some(size) = block_size(head)
        && let Some(after) = after.get(size..)
        && count < u8::MAX
    {
        count += 1;
        rest = after;
    }
    (count > 0).then_some(count)
}

/// Length in bytes of a top-level block. None if the header is invalid.
fn block_size(head: &[u8; HEADER_BYTES]) -> Option<usize> {
    let [begin, words] =
        [0, 4].map(|at| head[at..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word)));
    // Two bits for ENTER_SUBBLOCK, eight for the block id, four for the abbreviation id width.
    let is_outer = begin & 3 == 1 && OUTER_BLOCKS.contains(&(begin >> 2 & 0xff)) && begin >> 13 == 0;
    let bytes = usize::try_from(words).ok()?.checked_mul(4)?;
    (is_outer && bytes <= MODULE_BYTES_MAX).then_some(bytes)
}

/// Yields the wide form of a module, consuming only `blocks` top-level blocks of the input.
pub(crate) struct WideReader<R> {
    input: Option<R>,
    blocks: u8,
    wide: Cursor<Vec<u8>>,
}

impl<R: BufRead> WideReader<R> {
    pub(crate) fn new(input: R, blocks: u8) -> Self {
        Self { input: Some(input), blocks, wide: Cursor::default() }
    }
}

impl<R: BufRead> Read for WideReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(input) = self.input.take() {
            let module = load(input, self.blocks)?;
            self.wide = Cursor::new(widen(&module).ok_or(io::ErrorKind::InvalidData)?);
        }
        self.wide.read(buffer)
    }
}

/// Reads a module's top-level blocks, including their headers.
fn load(mut input: impl Read, blocks: u8) -> io::Result<Vec<u8>> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic)?;
    let mut module = Vec::new();
    for _ in 0..blocks {
        let mut head = [0; HEADER_BYTES];
        input.read_exact(&mut head)?;
        module.extend_from_slice(&head);
        let size = block_size(&head).filter(|size| module.len() + size <= MODULE_BYTES_MAX);
        let size = size.ok_or(io::ErrorKind::InvalidData)?;
        if input.by_ref().take(size as u64).read_to_end(&mut module)? < size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    if magic == MAGIC { Ok(module) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Converts top-level blocks to the wide form.
fn widen(blocks: &[u8]) -> Option<Vec<u8>> {
    let (mut wide, index) = widen_with(blocks, &Renumbering::default())?;
    if index.has_summaries() && wide.len() <= INDEX_BYTES_MAX {
        let numbers = index.by_name();
        let (renumbered, index) = widen_with(blocks, &numbers)?;
        if let Some(mut arranged) = index.reorder(&renumbered, &numbers) {
            arranged.push(INDEX);
            // The producer may not have numbered values by digest, so check the round trip.
            if narrow(&arranged).is_some_and(|module| module.strip_prefix(&MAGIC) == Some(blocks)) {
                return Some(arranged);
            }
        }
    }
    wide.push(MODULE);
    Some(wide)
}

fn widen_with(blocks: &[u8], numbers: &Renumbering) -> Option<(Vec<u8>, SummaryIndex)> {
    let mut transcoder = Widening::new(blocks, WIDE_BYTES_MAX);
    let index = walk(&mut transcoder, numbers)?;
    Some((transcoder.into_bytes(), index))
}

/// Inverse of `widen`; also restores the magic.
fn narrow(wide: &[u8]) -> Option<Vec<u8>> {
    let (kind, wide) = wide.split_last()?;
    let (module, index) = narrow_with(wide, &Renumbering::default())?;
    match *kind {
        MODULE => Some(module),
        INDEX if wide.len() <= 2 * INDEX_BYTES_MAX => {
            let numbers = index.by_digest();
            Some(narrow_with(&index.reorder(wide, &numbers)?, &numbers)?.0)
        }
        _ => None,
    }
}

fn narrow_with(wide: &[u8], numbers: &Renumbering) -> Option<(Vec<u8>, SummaryIndex)> {
    let mut transcoder = Narrowing::new(wide, MAGIC);
    let index = walk(&mut transcoder, numbers)?;
    Some((transcoder.into_bytes(), index))
}

/// Rebuilds a module from its wide form.
#[derive(Default)]
pub(crate) struct Narrower {
    wide: Vec<u8>,
}

impl Narrower {
    /// Appends input. Returns false once it exceeds the size limit.
    pub(crate) fn feed(&mut self, wide: &[u8]) -> bool {
        self.wide.extend_from_slice(wide);
        self.wide.len() <= WIDE_BYTES_MAX
    }

    /// None if the input is not a valid wide form.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        narrow(&self.wide)
    }
}
