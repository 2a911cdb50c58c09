//! Rebuilds a file from its plain form by recompressing its containers.

use std::io::{self, Read};
use std::vec;

use super::compressor::Compressor;
use super::layout::{Container, ContainerLayout};
use crate::error::Reason;

/// Bytes compressed per step.
const BUFFER_BYTES: usize = 32 << 10;

/// Streams the rebuilt file. Holds only one encoder and its buffers per nesting level.
pub(crate) struct RecompressingReader<R> {
    plain: R,
    /// The layouts in progress, outermost first.
    levels: Vec<NestingLevel>,
}

/// Progress through one layout.
struct NestingLevel {
    /// Bytes still to copy verbatim before `next`.
    raw: u64,
    next: Option<Container>,
    rest: vec::IntoIter<Container>,
    tail: u64,
    /// Compresses the output of the next inner level.
    compressor: Option<Compressor>,
    /// Pending output, of which `consumed` bytes have been returned.
    compressed: Vec<u8>,
    consumed: usize,
    buffer: Vec<u8>,
}

impl NestingLevel {
    fn new(layout: ContainerLayout) -> Self {
        let mut level = Self {
            raw: 0,
            next: None,
            rest: layout.containers.into_iter(),
            tail: layout.tail,
            compressor: None,
            compressed: Vec::new(),
            consumed: 0,
            buffer: Vec::new(),
        };
        level.advance();
        level
    }

    /// Moves to the next container, or to the tail.
    fn advance(&mut self) {
        self.next = self.rest.next();
        self.raw = match &self.next {
            Some(container) => container.gap,
            None => std::mem::take(&mut self.tail),
        };
    }
}

impl<R: Read> RecompressingReader<R> {
    pub(crate) fn new(layout: ContainerLayout, plain: R) -> Self {
        Self { plain, levels: vec![NestingLevel::new(layout)] }
    }

    fn read_level(&mut self, depth: usize, out: &mut [u8]) -> io::Result<usize> {
        if out.is_empty() {
            return Ok(0);
        }
        loop {
            let level = &mut self.levels[depth];
            if level.consumed < level.compressed.len() {
                let ready = &level.compressed[level.consumed..];
                let count = ready.len().min(out.len());
                out[..count].copy_from_slice(&ready[..count]);
                level.consumed += count;
                return Ok(count);
            }
            level.compressed.clear();
            level.consumed = 0;
            if level.compressor.is_some() {
                self.compress_step(depth)?;
            } else if level.raw > 0 {
                let count = out.len().min(usize::try_from(level.raw).unwrap_or(usize::MAX));
                let read = self.plain.read(&mut out[..count])?;
                if read == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                level.raw -= read as u64;
                return Ok(read);
            } else if let Some(container) = level.next.take() {
                level.compressor = Some(
                    Compressor::new(container.method, container.corrections, container.size)
                        .map_err(invalid)?,
                );
                self.levels.push(NestingLevel::new(container.layout));
            } else {
                return Ok(0);
            }
        }
    }

    /// Compresses one buffer of the next inner level's output.
    fn compress_step(&mut self, depth: usize) -> io::Result<()> {
        let mut buffer = std::mem::take(&mut self.levels[depth].buffer);
        buffer.resize(BUFFER_BYTES, 0);
        let count = self.read_level(depth + 1, &mut buffer)?;
        let level = &mut self.levels[depth];
        let compressed = &mut level.compressed;
        if count > 0 {
            let compressor = level.compressor.as_mut();
            compressor
                .map_or(Ok(()), |compressor| compressor.feed(&buffer[..count], compressed))
                .map_err(invalid)?;
        } else {
            let compressor = level.compressor.take();
            compressor.map_or(Ok(()), |compressor| compressor.finish(compressed)).map_err(invalid)?;
            level.advance();
            self.levels.truncate(depth + 1);
        }
        self.levels[depth].buffer = buffer;
        Ok(())
    }
}

impl<R: Read> Read for RecompressingReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.read_level(0, out)
    }
}

fn invalid(reason: Reason) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
