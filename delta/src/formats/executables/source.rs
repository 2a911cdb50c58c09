//! Small random reads from a window of a file, through a block cache.

use std::cell::RefCell;
use std::io;
use std::ops::Range;

use crate::access::ReadAt;

const BLOCK_BYTES: usize = 4 << 10;
const BLOCKS: usize = 256;

/// Offsets are relative to the window. Reads outside it return None.
pub(super) struct Source<'a> {
    bytes: &'a dyn ReadAt,
    window: Range<u64>,
    blocks: RefCell<Vec<SourceBlock>>,
}

#[derive(Default)]
struct SourceBlock {
    /// Block number plus one; zero if empty.
    tag: u64,
    bytes: Vec<u8>,
}

impl<'a> Source<'a> {
    /// Clips the window to the file.
    pub(super) fn new(bytes: &'a dyn ReadAt, window: Range<u64>) -> Self {
        let end = window.end.min(bytes.size());
        let window = window.start.min(end)..end;
        let blocks = RefCell::new((0..BLOCKS).map(|_| SourceBlock::default()).collect());
        Self { bytes, window, blocks }
    }

    pub(super) fn size(&self) -> u64 {
        self.window.end - self.window.start
    }

    /// Reads without caching. Returns false if the range extends past the end.
    pub(super) fn fill(&self, at: u64, buffer: &mut [u8]) -> io::Result<bool> {
        if at.checked_add(buffer.len() as u64).is_none_or(|end| end > self.size()) {
            return Ok(false);
        }
        self.bytes.read_exact_at(buffer, self.window.start + at)?;
        Ok(true)
    }

    /// Reads `N` bytes through the cache.
    pub(super) fn get<const N: usize>(&self, at: u64) -> io::Result<Option<[u8; N]>> {
        if at.checked_add(N as u64).is_none_or(|end| end > self.size()) {
            return Ok(None);
        }
        let mut found = [0; N];
        let mut done = 0;
        let mut blocks = self.blocks.borrow_mut();
        while done < N {
            let at = at + done as u64;
            let number = at / BLOCK_BYTES as u64;
            let index = usize::try_from(number % BLOCKS as u64).unwrap_or_default();
            let within = usize::try_from(at % BLOCK_BYTES as u64).unwrap_or_default();
            let block = blocks.get_mut(index).expect("BUG: cache index out of range");
            self.load(block, number)?;
            let part = block.bytes.get(within..).unwrap_or_default();
            let taken = part.len().min(N - done);
            found.get_mut(done..done + taken).unwrap_or_default().copy_from_slice(&part[..taken]);
            done += taken;
        }
        Ok(Some(found))
    }

    fn load(&self, block: &mut SourceBlock, number: u64) -> io::Result<()> {
        if block.tag == number + 1 {
            return Ok(());
        }
        block.tag = 0;
        let start = number * BLOCK_BYTES as u64;
        let bytes = (self.size() - start).min(BLOCK_BYTES as u64);
        block.bytes.resize(usize::try_from(bytes).unwrap_or_default(), 0);
        self.bytes.read_exact_at(&mut block.bytes, self.window.start + start)?;
        block.tag = number + 1;
        Ok(())
    }

    pub(super) fn u8(&self, at: u64) -> io::Result<Option<u8>> {
        Ok(self.get::<1>(at)?.map(|[byte]| byte))
    }

    pub(super) fn u32(&self, at: u64) -> io::Result<Option<u32>> {
        Ok(self.get(at)?.map(u32::from_le_bytes))
    }

    pub(super) fn u64(&self, at: u64) -> io::Result<Option<u64>> {
        Ok(self.get(at)?.map(u64::from_le_bytes))
    }

    /// Reads `range` in pieces, each with up to `lookahead` extra bytes. `visit` gets the offset, the bytes and whether
    /// the piece is the last, and returns how many bytes it consumed.
    pub(super) fn for_each_piece(
        &self,
        range: Range<u64>,
        lookahead: usize,
        mut visit: impl FnMut(u64, &[u8], bool) -> usize,
    ) -> io::Result<()> {
        let end = range.end.min(self.size());
        let mut at = range.start;
        let mut buffer = Vec::new();
        while at < end {
            let bytes = (end - at).min((PIECE_BYTES + lookahead) as u64);
            buffer.resize(usize::try_from(bytes).unwrap_or_default(), 0);
            self.bytes.read_exact_at(&mut buffer, self.window.start + at)?;
            let last = at + bytes == end;
            let done = visit(at, &buffer, last);
            if last {
                break;
            }
            at += (done as u64).clamp(1, bytes);
        }
        Ok(())
    }
}

const PIECE_BYTES: usize = 256 << 10;
