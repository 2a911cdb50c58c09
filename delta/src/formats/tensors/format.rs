//! Model weights as a [`Format`]. Paired tensors are range-coded. The remaining bytes are diffed in ordinary windows,
//! with the tensors cut out of both files.
//!
//! After its tag, the body holds:
//! - a stream of tensor pairs (`pair.rs`)
//! - the length of the coded differences as a varint, then the differences
//! - the windows for the remaining bytes

use std::io::{self, Read, Write};
use std::ops::Range;

use super::{Decoder, TensorPair};
use crate::access::ReadAt;
use crate::codec::{SectionReader, StoredStream};
use crate::error::Reason;
use crate::formats::Format;
use crate::formats::interface::{BodyCodec, BodyHeader, Candidate};
use crate::limits::{NUMBERS_WINDOW_LOG, PAIRS_BYTES_MAX};
use crate::numbers;
use crate::windows::{BodyApplier, BodyWriter, Inspector};

pub(crate) struct Tensors;

impl Format for Tensors {
    fn body_codec(&self) -> Option<&dyn BodyCodec> {
        Some(self)
    }
}

impl BodyCodec for Tensors {
    /// None unless paired tensors make up half the new file and coding shrinks them by a tenth.
    fn make(
        &self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        mut body: BodyWriter<'_, '_>,
    ) -> io::Result<Option<Candidate>> {
        /// Repetitive or merely moved weights do better with the generic diff.
        const SAVING_DIVISOR: u64 = 10;
        let pairs = super::pairs(&super::find(old), &super::find(new));
        let in_tensors = pairs.iter().map(|pair| pair.bytes).sum::<u64>();
        if in_tensors < new.size() / 2 {
            return Ok(None);
        }
        let coded = super::encode(old, new, &pairs)?;
        if coded.len() as u64 > in_tensors - in_tensors / SAVING_DIVISOR {
            return Ok(None);
        }
        let mut encoded = Vec::new();
        super::write_pairs(&pairs, &mut encoded);
        body.put_stream(&encoded)?;
        numbers::put(&mut body.bytes, coded.len() as u64);
        body.bytes.extend_from_slice(&coded);
        drop(coded);
        let old_rest = Remainder::new(old, pairs.iter().map(TensorPair::old_range).collect());
        let new_rest = Remainder::new(new, pairs.iter().map(TensorPair::new_range).collect());
        let body = body.finish(&old_rest, &new_rest, None)?;
        Ok(Some(Candidate::Final(body)))
    }

    fn read(
        &self,
        section: &mut SectionReader<'_>,
        delta: &dyn ReadAt,
        old_bytes: u64,
        new_bytes: u64,
    ) -> Result<Box<dyn BodyHeader>, Reason> {
        let stream = StoredStream::locate(section, PAIRS_BYTES_MAX)?;
        let encoded = stream.decompress_all(delta, &[], NUMBERS_WINDOW_LOG)?;
        let mut rest = &encoded[..];
        let pairs = super::read_pairs(&mut rest, old_bytes, new_bytes)?;
        if !rest.is_empty() {
            return Err(Reason::Malformed("trailing bytes after the tensor pairs"));
        }
        let coded_bytes = section.number()?;
        let start = section.position();
        section.skip(coded_bytes)?;
        Ok(Box::new(TensorHeader { pairs, coded: start..start + coded_bytes, new_bytes }))
    }
}

struct TensorHeader {
    pairs: Vec<TensorPair>,
    /// Location of the coded differences in the delta.
    coded: Range<u64>,
    new_bytes: u64,
}

/// Bytes decoded at a time; a multiple of every element size.
const BLOCK_BYTES: usize = 64 << 10;

impl TensorHeader {
    fn tensor_bytes(&self) -> u64 {
        self.pairs.iter().map(|pair| pair.bytes).sum()
    }
}

impl BodyHeader for TensorHeader {
    fn window_bytes(&self) -> u64 {
        self.new_bytes - self.tensor_bytes()
    }

    fn plain_bytes(&self) -> u64 {
        0
    }

    fn inspect(&self, seen: &mut Inspector) {
        seen.add_part("tensors", self.tensor_bytes(), self.coded.end - self.coded.start, "range coder");
    }

    fn apply(self: Box<Self>, applier: BodyApplier<'_>, new: &mut dyn Write) -> Result<(), Reason> {
        let BodyApplier { old, delta, .. } = applier;
        let rest = Remainder::new(old, self.pairs.iter().map(TensorPair::old_range).collect());
        let mut remainder = applier.into_reader(&rest).with_counts(None);
        let mut decoder = Decoder::new(delta, self.coded)?;
        let mut old_block = vec![0; BLOCK_BYTES];
        let mut new_block = vec![0; BLOCK_BYTES];
        let mut done = 0;
        for pair in &self.pairs {
            copy(&mut remainder, new, pair.new_at - done)?;
            let mut at = pair.old_at;
            while at < pair.old_at + pair.bytes {
                let bytes =
                    usize::try_from(pair.old_at + pair.bytes - at).unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES);
                let (Some(old_block), Some(new_block)) =
                    (old_block.get_mut(..bytes), new_block.get_mut(..bytes))
                else {
                    break;
                };
                old.read_exact_at(old_block, at).map_err(Reason::from_old)?;
                decoder.decode(pair.element, old_block, new_block)?;
                new.write_all(new_block).map_err(Reason::Write)?;
                at += bytes as u64;
            }
            done = pair.new_at + pair.bytes;
        }
        decoder.finish()?;
        copy(&mut remainder, new, self.new_bytes - done)?;
        remainder.end()
    }
}

fn copy(from: &mut impl Read, to: &mut dyn Write, bytes: u64) -> Result<(), Reason> {
    let mut left = bytes;
    let mut buffer = vec![0; BLOCK_BYTES];
    while left > 0 {
        let length = usize::try_from(left).unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES);
        let part = buffer.get_mut(..length).unwrap_or_default();
        from.read_exact(part).map_err(Reason::from_io)?;
        to.write_all(part).map_err(Reason::Write)?;
        left -= length as u64;
    }
    Ok(())
}

/// A view of a file with some ranges cut out.
struct Remainder<'a> {
    file: &'a dyn ReadAt,
    /// For each remaining range, its offset in the view and its location in the file.
    kept: Vec<(u64, Range<u64>)>,
    size: u64,
}

impl<'a> Remainder<'a> {
    /// `cuts` must lie within the file and may be in any order.
    fn new(file: &'a dyn ReadAt, mut cuts: Vec<Range<u64>>) -> Self {
        cuts.sort_unstable_by_key(|cut| (cut.start, cut.end));
        let mut remainder = Self { file, kept: Vec::new(), size: 0 };
        let mut at = 0;
        for cut in cuts {
            remainder.keep(at..cut.start);
            at = at.max(cut.end);
        }
        remainder.keep(at..file.size());
        remainder
    }

    fn keep(&mut self, range: Range<u64>) {
        if range.start < range.end {
            self.size += range.end - range.start;
            self.kept.push((self.size - (range.end - range.start), range));
        }
    }
}

impl ReadAt for Remainder<'_> {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let next = self.kept.partition_point(|(start, _)| *start <= offset);
            let (start, range) =
                next.checked_sub(1).and_then(|at| self.kept.get(at)).ok_or(io::ErrorKind::UnexpectedEof)?;
            let at = range.start + (offset - start);
            let left =
                range.end.checked_sub(at).filter(|left| *left > 0).ok_or(io::ErrorKind::UnexpectedEof)?;
            let length = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
            let (now, later) = buffer.split_at_mut(length);
            self.file.read_exact_at(now, at)?;
            offset += length as u64;
            buffer = later;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Limits, Options, ScratchMemory, apply, diff};

    proptest! {
        #[test]
        fn remainder_skips_the_cut_ranges(
            cuts in proptest::collection::vec((0_u64..200, 0_u64..60), 0..6),
            from in 0_u64..200,
            bytes in 0_usize..200,
        ) {
            let file: Vec<u8> = (0..200).collect();
            let ranges: Vec<_> = cuts.iter().map(|(at, bytes)| *at..(at + bytes).min(200)).collect();
            let is_cut = |at: u64| ranges.iter().any(|range| range.contains(&at));
            let left: Vec<u8> = (0..200).filter(|at| !is_cut(u64::from(*at))).collect();
            let without = Remainder::new(&file, ranges.clone());
            prop_assert_eq!(without.size(), left.len() as u64);
            let mut read = vec![0; bytes];
            let expected = usize::try_from(from).ok().and_then(|from| left.get(from..from + bytes));
            match without.read_exact_at(&mut read, from) {
                Ok(()) => prop_assert_eq!(Some(&read[..]), if bytes == 0 { Some(&[][..]) } else { expected }),
                Err(_) => prop_assert!(expected.is_none()),
            }
        }
    }

    /// A safetensors file with two tensors whose weights change slightly with each version.
    fn weights(version: u16) -> Vec<u8> {
        let header = br#"{"a":{"dtype":"F32","shape":[5000],"data_offsets":[0,20000]},"b":{"dtype":"BF16","shape":[3001],"data_offsets":[20000,26002]}}"#;
        let mut file = (header.len() as u64).to_le_bytes().to_vec();
        file.extend_from_slice(header);
        for number in 0..5000_u16 {
            let weight = (f32::from(number) * 0.7).sin() + f32::from(version) * 1e-6 * f32::from(number % 7);
            file.extend_from_slice(&weight.to_le_bytes());
        }
        for number in 0..3001_u16 {
            let weight = (f32::from(number) * 0.3).cos() + f32::from(version) * 1e-3 * f32::from(number % 5);
            file.extend_from_slice(&weight.to_le_bytes()[2..]);
        }
        file
    }

    #[test]
    fn small_weight_changes_give_a_small_patch() {
        let old = weights(0);
        let new = weights(1);
        let mut patch = Vec::new();
        diff(&old, &new, &Options::default(), &mut |_| {}, &mut patch).unwrap();
        assert!(patch.len() < new.len() * 2 / 5, "{} of {}", patch.len(), new.len());
        let mut rebuilt = Vec::new();
        apply(&old, &patch, &mut rebuilt, &ScratchMemory, &Limits::default()).unwrap();
        assert!(rebuilt == new);
        for length in (0..patch.len()).step_by(97) {
            let truncated = &patch[..length];
            assert!(apply(&old, &truncated, &mut Vec::new(), &ScratchMemory, &Limits::default()).is_err());
        }
    }
}
