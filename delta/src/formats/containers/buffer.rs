//! A compressed in-memory buffer for plain forms, which are several times larger than their files and rarely read.
//!
//! The differ has its own working copies; two more uncompressed ones would dominate its memory use.

use std::cell::RefCell;
use std::io::{self, Write};

use crate::access::ReadAt;

/// The unit of compression.
const BLOCK_BYTES: usize = 64 << 10;
/// Size of the direct-mapped cache of decompressed blocks: 4 MiB.
const CACHE_BLOCKS: usize = 64;
/// This zstd level decompresses at about the speed of a copy.
const LEVEL: i32 = 1;

/// Written sequentially, then read at any offset.
#[derive(Debug)]
pub(crate) struct CompressedBuffer {
    compressed: Vec<Box<[u8]>>,
    /// The last, incomplete block, uncompressed.
    tail: Vec<u8>,
    cache: RefCell<Vec<CachedBlock>>,
}

#[derive(Clone, Debug, Default)]
struct CachedBlock {
    /// The block number plus one, or 0 if empty.
    tag: usize,
    bytes: Vec<u8>,
}

impl CompressedBuffer {
    pub(crate) fn new() -> Self {
        Self {
            compressed: Vec::new(),
            tail: Vec::new(),
            cache: RefCell::new(vec![CachedBlock::default(); CACHE_BLOCKS]),
        }
    }

    /// Copies as much of a block as fits, from offset `within`. Returns the byte count.
    fn read_block(&self, number: usize, within: usize, out: &mut [u8]) -> io::Result<usize> {
        let compressed = &self.compressed[number];
        let count = (BLOCK_BYTES - within).min(out.len());
        if count == BLOCK_BYTES {
            zstd::bulk::decompress_to_buffer(compressed, &mut out[..count])?;
            return Ok(count);
        }
        let mut cache = self.cache.borrow_mut();
        let cached = &mut cache[number % CACHE_BLOCKS];
        if cached.tag != number + 1 {
            cached.tag = 0;
            cached.bytes.resize(BLOCK_BYTES, 0);
            zstd::bulk::decompress_to_buffer(compressed, &mut cached.bytes[..])?;
            cached.tag = number + 1;
        }
        out[..count].copy_from_slice(&cached.bytes[within..within + count]);
        Ok(count)
    }
}

impl Write for CompressedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(BLOCK_BYTES - self.tail.len());
        self.tail.extend_from_slice(&bytes[..count]);
        if self.tail.len() == BLOCK_BYTES {
            self.compressed.push(zstd::bulk::compress(&self.tail, LEVEL)?.into_boxed_slice());
            self.tail.clear();
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ReadAt for CompressedBuffer {
    fn size(&self) -> u64 {
        (self.compressed.len() * BLOCK_BYTES + self.tail.len()) as u64
    }

    fn read_exact_at(&self, mut buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut at = usize::try_from(offset).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let compressed_bytes = self.compressed.len() * BLOCK_BYTES;
        while !buffer.is_empty() {
            if at >= compressed_bytes {
                return self.tail.read_exact_at(buffer, (at - compressed_bytes) as u64);
            }
            let count = self.read_block(at / BLOCK_BYTES, at % BLOCK_BYTES, buffer)?;
            at += count;
            buffer = &mut buffer[count..];
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn reads_return_the_written_bytes(
            bytes in 0_usize..5 * BLOCK_BYTES,
            part in 1_usize..3 * BLOCK_BYTES,
            reads in proptest::collection::vec((0_u64..6 * BLOCK_BYTES as u64, 1_usize..3 * BLOCK_BYTES), 1..20),
        ) {
            let all: Vec<u8> = (0_u32..).flat_map(|n| (n / 3).wrapping_mul(0x9e37_79b9).to_le_bytes()).take(bytes).collect();
            let mut buffer = CompressedBuffer::new();
            for part in all.chunks(part) {
                buffer.write_all(part).unwrap();
            }
            prop_assert_eq!(buffer.size(), bytes as u64);
            for (at, count) in reads.into_iter().chain([(0, bytes)]) {
                let mut read = vec![0; count];
                let mut expected = vec![0; count];
                let is_there = all.read_exact_at(&mut expected, at).is_ok();
                prop_assert_eq!(buffer.read_exact_at(&mut read, at).is_ok(), is_there);
                prop_assert!(!is_there || read == expected);
            }
        }
    }
}
