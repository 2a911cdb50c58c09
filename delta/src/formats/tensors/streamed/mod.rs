//! Deltas of large or quantised weights, made on several threads in constant memory.
//!
//! After its tag, the body has blocks (`block.rs`) that make the whole new file in order, and then no windows.

mod block;
mod planes;
#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::ops::Range;
use std::sync::mpsc::channel;

use self::block::{BLOCK_BYTES_MAX, Block, LoadedBlock};
use self::planes::Encoder;
use super::find::{Tensor, find, find_records, is_truncated};
use super::pair::pairs;
use super::record::{Record, record_bytes};
use crate::access::ReadAt;
use crate::codec::SectionReader;
use crate::error::Reason;
use crate::formats::Format;
use crate::formats::interface::{BodyHeader, StreamCodec};
use crate::windows::{BodyApplier, Inspector};

/// Every body ends with its windows, and this is their count.
const NO_WINDOWS: [u8; 1] = [0];
const SAMPLES: u64 = 64;
/// One thread reads for all, and could not keep more of them busy.
const THREADS_MAX: usize = 32;
const QUEUED_PER_THREAD: usize = 4;

pub(crate) struct StreamedTensors;

impl Format for StreamedTensors {
    fn stream_codec(&self) -> Option<&dyn StreamCodec> {
        Some(self)
    }
}

impl StreamCodec for StreamedTensors {
    fn accepts(&self, file: &dyn ReadAt, slow_bytes_max: u64) -> bool {
        // The range coder makes smaller deltas of the types that it knows.
        if file.size() <= slow_bytes_max && fill_most_of(&find(file), file) {
            return false;
        }
        fill_most_of(&find_records(file), file)
    }

    fn is_truncated(&self, file: &dyn ReadAt) -> bool {
        is_truncated(file)
    }

    fn estimate(&self, old: &dyn ReadAt, new: &dyn ReadAt) -> io::Result<u64> {
        let blocks = plan(old, new);
        let samples = new.size().div_ceil(BLOCK_BYTES_MAX).min(SAMPLES);
        let mut encoder = Encoder::new()?;
        let mut estimate = 0;
        for sample in 0..samples {
            let share = new.size() / samples;
            let at = sample * share + share / 2;
            let block = blocks[blocks.partition_point(|block| block.new_at + block.bytes <= at)];
            let coded = block.load(old, new)?.encode(&mut encoder)?.len() as u64;
            estimate += share * coded.min(block.bytes) / block.bytes;
        }
        Ok(estimate)
    }

    fn write(
        &self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        threads: usize,
        on_progress: &mut dyn FnMut(u64),
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let blocks = plan(old, new);
        let threads = threads.clamp(1, THREADS_MAX);
        std::thread::scope(|scope| {
            let mut jobs = Vec::new();
            let mut results = Vec::new();
            for _ in 0..threads {
                let (job, queue) = channel::<LoadedBlock>();
                let (finished, result) = channel();
                let mut encoder = Encoder::new()?;
                let work =
                    move || queue.iter().try_for_each(|block| finished.send(block.encode(&mut encoder)));
                std::thread::Builder::new().spawn_scoped(scope, work)?;
                jobs.push(job);
                results.push(result);
            }

            // The threads get the blocks in turn, so their results are collected in order.
            let mut sent = 0;
            for (number, block) in blocks.iter().enumerate() {
                while sent < blocks.len().min(number + threads * QUEUED_PER_THREAD) {
                    jobs[sent % threads].send(blocks[sent].load(old, new)?).map_err(io::Error::other)?;
                    sent += 1;
                }
                out.write_all(&results[number % threads].recv().map_err(io::Error::other)??)?;
                on_progress(block.new_at + block.bytes);
            }
            out.write_all(&NO_WINDOWS)
        })
    }

    fn read(
        &self,
        section: &mut SectionReader<'_>,
        delta: &dyn ReadAt,
        new_bytes: u64,
    ) -> Result<Box<dyn BodyHeader>, Reason> {
        // The size of the blocks was not known when the first was written, but a body ends with its delta.
        let start = section.position();
        let bytes = delta.size().checked_sub(start + NO_WINDOWS.len() as u64).ok_or(Reason::Truncated)?;
        section.skip(bytes)?;
        Ok(Box::new(Blocks { coded: start..start + bytes, new_bytes }))
    }
}

fn fill_most_of<E>(tensors: &[Tensor<E>], file: &dyn ReadAt) -> bool {
    tensors.iter().map(|tensor| tensor.bytes).sum::<u64>() > file.size() / 2
}

/// Cuts the whole new file into blocks.
fn plan(old: &dyn ReadAt, new: &dyn ReadAt) -> Vec<Block> {
    let tensors = find_records(new);
    let mut pairs = pairs(&find_records(old), &tensors).into_iter().peekable();
    let mut cutter = Cutter { blocks: Vec::new(), new_at: 0, old_at: 0, old_bytes: old.size() };
    for tensor in &tensors {
        cutter.cut_until(tensor.at, &[]);
        if let Some(pair) = pairs.next_if(|pair| pair.new_at == tensor.at) {
            cutter.old_at = pair.old_at;
            cutter.cut_until(pair.new_range().end, tensor.element);
        }
        cutter.cut_until(tensor.at + tensor.bytes, tensor.element);
    }
    cutter.cut_until(new.size(), &[]);
    cutter.blocks
}

/// Advances in both files, so that what follows a pair of tensors is compared too.
struct Cutter {
    blocks: Vec<Block>,
    new_at: u64,
    old_at: u64,
    old_bytes: u64,
}

impl Cutter {
    /// Adds blocks of whole records. What is left of a record goes to the next call.
    fn cut_until(&mut self, end: u64, record: Record) {
        let unit = record_bytes(record).max(1) as u64;
        while end - self.new_at >= unit {
            let bytes = (end - self.new_at).min(BLOCK_BYTES_MAX) / unit * unit;
            let old_at = if self.old_at + bytes <= self.old_bytes { Some(self.old_at) } else { None };
            self.blocks.push(Block { new_at: self.new_at, old_at, bytes, record });
            self.new_at += bytes;
            self.old_at += bytes;
        }
    }
}

struct Blocks {
    /// Where they are in the delta.
    coded: Range<u64>,
    new_bytes: u64,
}

impl BodyHeader for Blocks {
    fn window_bytes(&self) -> u64 {
        0
    }

    fn plain_bytes(&self) -> u64 {
        0
    }

    fn inspect(&self, seen: &mut Inspector) {
        seen.add_part("tensors", self.new_bytes, self.coded.end - self.coded.start, "zstd");
    }

    fn apply(self: Box<Self>, applier: BodyApplier<'_>, new: &mut dyn Write) -> Result<(), Reason> {
        let mut section = SectionReader::new(applier.delta, self.coded)?;
        let mut left = self.new_bytes;
        while left > 0 {
            let block = block::decode(&mut section, applier.old, left)?;
            new.write_all(&block).map_err(Reason::Write)?;
            left -= block.len() as u64;
        }
        if !section.is_at_end() {
            return Err(Reason::Malformed("bytes follow the last block"));
        }
        Ok(())
    }
}
