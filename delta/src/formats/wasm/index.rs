//! Locates the fields of a wide form block by block, from the field cache or by parsing the block again.

use std::io::{self, Read};
use std::ops::Range;

use super::buffered::LookaheadReader;
use super::field_cache::{self, FieldCache};
use super::module::ModuleParser;
use super::transcoder::FieldKind;
use super::wide_reader::{Listener, WideField, WideReader};
use crate::access::ReadAt;
use crate::limits::NOTES_BYTES_MAX;

/// Minimum block size.
const BLOCK_BYTES: u64 = 2 << 10;
/// Approximate maximum block count; larger forms get larger blocks.
const BLOCKS_MAX: u64 = 1 << 16;
const READ_BYTES: usize = 16 << 10;

/// A predictable field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reference {
    pub(super) at: u64,
    pub(super) bytes: u8,
    pub(super) kind: FieldKind,
    /// Identifies the enclosing function body.
    pub(super) body: u32,
}

/// The parser state at the start of a block.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    at: u64,
    module: ModuleParser,
    previous_opcode: u8,
    /// Offset of the block's entries in the field cache.
    cache_offset: usize,
    is_cached: bool,
}

/// The checkpoints and cached fields of a wide form, recorded while widening.
#[derive(Debug)]
pub(crate) struct BlockMap {
    checkpoints: Vec<Checkpoint>,
    cache: FieldCache,
    stride: u64,
    end: u64,
    data_end: u64,
}

impl BlockMap {
    /// `bytes` is the module's size.
    pub(super) fn new(bytes: u64) -> Self {
        Self::with_stride(BLOCK_BYTES.max(bytes / BLOCKS_MAX), NOTES_BYTES_MAX)
    }

    /// `stride` is the minimum block size.
    pub(super) fn with_stride(stride: u64, cache_bytes: usize) -> Self {
        let first = Checkpoint {
            at: 0,
            module: ModuleParser::new(),
            previous_opcode: 0,
            cache_offset: 0,
            is_cached: false,
        };
        Self { checkpoints: vec![first], cache: FieldCache::new(cache_bytes), stride, end: 0, data_end: 0 }
    }

    #[inline]
    pub(super) fn cache(&mut self) -> &mut FieldCache {
        &mut self.cache
    }

    /// Starts a new block at `at` if the current one is full. Returns whether it did.
    #[inline]
    pub(super) fn checkpoint_if_due(&mut self, at: u64, module: &ModuleParser, previous_opcode: u8) -> bool {
        let is_due = self.checkpoints.last().is_none_or(|last| at >= last.at + self.stride);
        if is_due {
            self.end_block();
            let cache_offset = self.cache.begin_block(at);
            self.checkpoints.push(Checkpoint {
                at,
                module: *module,
                previous_opcode,
                cache_offset,
                is_cached: false,
            });
        }
        is_due
    }

    fn end_block(&mut self) {
        let is_cached = self.cache.end_block();
        if let Some(last) = self.checkpoints.last_mut() {
            last.is_cached = is_cached;
        }
    }

    /// Discards the checkpoints and cached fields after `at`.
    pub(super) fn roll_back(&mut self, at: u64, savepoint: field_cache::Savepoint) {
        let ended = self.checkpoints.len();
        while self.checkpoints.len() > 1 && self.checkpoints.last().is_some_and(|last| last.at > at) {
            self.checkpoints.pop();
        }
        self.cache.roll_back(savepoint);
        if let Some(last) = self.checkpoints.last().filter(|_| self.checkpoints.len() < ended) {
            self.cache.reopen_block(last.cache_offset, last.is_cached);
        }
    }

    /// Ends the form at `at`. `data_end` is an upper bound on the memory addresses of the data.
    pub(super) fn finish(&mut self, at: u64, data_end: u64) {
        self.end_block();
        self.end = at;
        self.data_end = data_end;
    }

    /// Forces every block to be parsed again.
    #[cfg(test)]
    pub(super) fn without_cache(mut self) -> Self {
        self.checkpoints.iter_mut().for_each(|checkpoint| checkpoint.is_cached = false);
        self
    }
}

/// Looks up the fields in any range of a wide form.
pub(crate) struct FieldIndex<'a> {
    wide: &'a dyn ReadAt,
    map: &'a BlockMap,
    reader: WideReader<OffsetReader<'a>, ReferenceCollector>,
    /// Which block was read last.
    block: usize,
    /// How many bytes may still be read.
    budget: u64,
}

impl<'a> FieldIndex<'a> {
    /// `map` must have been built for `wide`.
    pub(crate) fn new(wide: &'a dyn ReadAt, map: &'a BlockMap) -> Self {
        let source = LookaheadReader::new(OffsetReader { wide, at: 0 }, 0, READ_BYTES);
        let reader = WideReader::new(source, ReferenceCollector::default());
        Self { wide, map, reader, block: usize::MAX, budget: u64::MAX }
    }

    /// An upper bound on the memory addresses of the data.
    pub(super) fn data_end(&self) -> u64 {
        self.map.data_end
    }

    /// Caps further reading at a multiple of the form's size, to bound the work for regions that jump around. Past the
    /// cap, no fields are found.
    pub(super) fn limit_reading(&mut self) {
        const TIMES: u64 = 16;
        const BYTES: u64 = 64 << 20;
        self.budget = self.map.end.saturating_mul(TIMES).saturating_add(BYTES);
    }

    /// Only data words with a value in this range count as references.
    pub(super) fn set_words(&mut self, words: Range<u32>) {
        self.reader.listener.words = words;
        self.block = usize::MAX;
    }

    /// Visits the references that lie entirely within `range`, in order.
    pub(super) fn visit(&mut self, range: Range<u64>, mut visit: impl FnMut(&Reference)) -> io::Result<()> {
        let mut block =
            self.map.checkpoints.partition_point(|begin| begin.at <= range.start).saturating_sub(1);
        while self.map.checkpoints.get(block).is_some_and(|begin| begin.at < range.end) {
            if !self.load_block(block)? {
                return Ok(());
            }
            let found = &self.reader.listener.found;
            let first = found.partition_point(|found| found.at < range.start);
            for reference in found.get(first..).unwrap_or_default() {
                if reference.at + u64::from(reference.bytes) > range.end {
                    return Ok(());
                }
                visit(reference);
            }
            block += 1;
        }
        Ok(())
    }

    /// Returns false if the block does not exist or the budget is spent.
    fn load_block(&mut self, block: usize) -> io::Result<bool> {
        if self.block == block {
            return Ok(true);
        }
        let Some(Checkpoint { at, mut module, previous_opcode, cache_offset, is_cached }) =
            self.map.checkpoints.get(block).copied()
        else {
            return Ok(false);
        };
        let next = self.map.checkpoints.get(block + 1);
        let end = next.map_or(self.map.end, |next| next.at);
        let Some(budget) = self.budget.checked_sub(end.saturating_sub(at)) else { return Ok(false) };
        self.budget = budget;
        let is_sequential = self.block.wrapping_add(1) == block;
        self.reader.listener.found.clear();
        if is_cached {
            let entries = self.map.cache.block_entries(cache_offset, next.map(|next| next.cache_offset));
            field_cache::read(entries, at, is_sequential, &mut self.reader.listener.found);
            self.block = block;
            return Ok(true);
        }
        if !is_sequential || self.reader.source.position() != at {
            let previous_opcode = if is_sequential { previous_opcode } else { 0 };
            self.reader.restart(OffsetReader { wide: self.wide, at }, at, previous_opcode);
        }
        self.block = usize::MAX;
        while self.reader.source.position() < end {
            self.reader.listener.body = module.body_id();
            let step = module.step(&mut self.reader);
            if let Some(error) = self.reader.source.take_failure() {
                return Err(error);
            }
            if step.is_none() {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a wide form changed while it was read",
                ));
            }
        }
        self.block = block;
        Ok(true)
    }
}

/// Adapts [`ReadAt`] to [`Read`], starting at an offset.
struct OffsetReader<'a> {
    wide: &'a dyn ReadAt,
    at: u64,
}

impl Read for OffsetReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.wide.size().saturating_sub(self.at);
        let bytes = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
        self.wide.read_exact_at(buffer.get_mut(..bytes).unwrap_or_default(), self.at)?;
        self.at += bytes as u64;
        Ok(bytes)
    }
}

#[derive(Default)]
struct ReferenceCollector {
    found: Vec<Reference>,
    body: u32,
    words: Range<u32>,
}

impl Listener for ReferenceCollector {
    #[inline]
    fn verbatim(&mut self, _: &[u8]) {}

    #[inline]
    fn number(&mut self, _: i64, _: usize) {}

    #[inline]
    fn field(&mut self, found: WideField) {
        let WideField { at, bytes, kind } = found;
        if kind != FieldKind::Plain {
            self.found.push(Reference { at, bytes, kind, body: self.body });
        }
    }

    fn data(&mut self, at: u64, address: u32, bytes: &[u8]) {
        let lead = (address.wrapping_neg() % 4) as usize;
        let words = bytes.get(lead..).unwrap_or_default().as_chunks::<4>().0;
        for (number, word) in words.iter().enumerate() {
            if self.words.contains(&u32::from_le_bytes(*word)) {
                let at = at + (lead + 4 * number) as u64;
                self.found.push(Reference { at, bytes: 4, kind: FieldKind::Word, body: 0 });
            }
        }
    }

    fn begin_body(&mut self, _: u8) {}

    fn end_body(&mut self) -> Option<()> {
        Some(())
    }
}
