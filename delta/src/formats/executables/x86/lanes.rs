//! Decodes instruction lengths in four interleaved lanes.
//!
//! Each instruction's start depends on the previous one's length, so a single sweep is latency-bound. Splitting the
//! code into lanes lets the CPU overlap them. A lane can start anywhere: decoding a few bytes before it almost always
//! synchronises it. Candidates are only recorded here, because handling them at once would cause branch mispredictions.

use std::ops::Range;

use super::decode::{FIELDS, INSTRUCTION_BYTES_MAX, decode};
use super::steps::{OperandClass, OperandFilter, StepTable};

const LANES: usize = 4;
const LANES_U32: u32 = 4;
const _: () = assert!(LANES_U32 as usize == LANES);
/// Smaller pieces use a single lane.
const SPLIT_BYTES_MIN: u32 = 256;
/// Bytes decoded before a position to synchronise. Two or three instructions usually suffice.
pub(super) const LEAD_BYTES: usize = 32;
/// Limit per scan, because offsets are packed into 24 bits.
const CODE_BYTES_MAX: u32 = 1 << 24;
const STEP_BYTES_MAX: u32 = 16;
const _: () = assert!(STEP_BYTES_MAX as usize >= INSTRUCTION_BYTES_MAX);
/// Maximum steps per lane in one batch.
const BATCH: usize = 32;
const BATCH_STEPS: u32 = 32;
const _: () = assert!(BATCH_STEPS as usize == BATCH);
const BATCH_BYTES_MAX: u32 = BATCH_STEPS * STEP_BYTES_MAX;
/// Upper bound on a short branch's reach, from its first byte.
const SHORT_REACH_BYTES: u32 = 136;

/// Selects the instructions to report. Short branches that cannot leave their region are skipped.
#[derive(Clone, Debug)]
pub(super) struct ScanFilter {
    /// Whether immediates may be absolute addresses.
    addresses: bool,
    /// Short branches in this range are skipped.
    inside: Range<u32>,
}

impl ScanFilter {
    /// `together` is the range of code that moves as a unit.
    pub(super) fn new(addresses: bool, together: Range<u32>) -> Self {
        let start = together.start.saturating_add(SHORT_REACH_BYTES);
        let end = together.end.saturating_sub(SHORT_REACH_BYTES).max(start);
        Self { addresses, inside: start..end }
    }

    /// The filter for a batch starting at `at`. It may accept more than necessary.
    #[inline]
    fn for_batch(&self, at: u32) -> OperandFilter {
        let inside = self.inside.start <= at && at.saturating_add(BATCH_BYTES_MAX) <= self.inside.end;
        OperandFilter::new(self.addresses, !inside)
    }
}

/// An instruction that may contain a reference.
#[derive(Clone, Copy, Debug)]
pub(super) struct CandidateInstruction {
    pub(super) at: u32,
    pub(super) bytes: u32,
    pub(super) operand: OperandClass,
}

/// From the top: 24 bits of offset, 4 of length and 4 of operand class.
#[derive(Clone, Copy, Debug, Default)]
struct PackedCandidate(u32);

impl PackedCandidate {
    #[inline(always)]
    fn new(at: u32, low: u8) -> Self {
        Self(at << 8 | u32::from(low))
    }

    #[inline(always)]
    fn unpack(self) -> CandidateInstruction {
        let operand = OperandClass::ALL.get((self.0 & 0xf) as usize).copied().unwrap_or(OperandClass::Other);
        CandidateInstruction { at: self.0 >> 8, bytes: self.0 >> 4 & 0xf, operand }
    }
}

/// Reusable candidate buffers, one per lane.
#[derive(Debug, Default)]
pub(crate) struct Lanes {
    found: [Vec<PackedCandidate>; LANES],
}

/// The range that a lane has yet to scan.
#[derive(Clone, Copy, Default)]
struct Lane {
    at: u32,
    end: u32,
}

/// The candidates from one batch of steps in a lane.
struct Batch {
    found: [PackedCandidate; BATCH],
    count: usize,
    filter: OperandFilter,
}

impl Batch {
    fn new(at: u32, interest: &ScanFilter) -> Self {
        Self { found: [PackedCandidate::default(); BATCH], count: 0, filter: interest.for_batch(at) }
    }

    fn found(&self) -> &[PackedCandidate] {
        self.found.get(..self.count).unwrap_or(&self.found)
    }
}

impl Lanes {
    /// Scans from the instruction at `from`. Candidates are in order, except where a lane started unsynchronised. The
    /// length of an [`OperandClass::Other`] candidate is unspecified.
    pub(super) fn scan<'a>(
        &'a mut self,
        code: &[u8],
        from: u32,
        interest: &ScanFilter,
    ) -> impl Iterator<Item = CandidateInstruction> + use<'a> {
        let bytes = u32::try_from(code.len()).unwrap_or(u32::MAX).min(CODE_BYTES_MAX);
        let mut lanes = split_into_lanes(code, from.min(bytes)..bytes);
        self.found.iter_mut().for_each(Vec::clear);
        let steps = StepTable::new();
        let mut batches = lanes.map(|lane| Batch::new(lane.at, interest));
        loop {
            // Every lane can take this many steps without passing its end.
            let left = lanes.map(|lane| lane.end.saturating_sub(lane.at));
            let safe_steps = left.into_iter().min().unwrap_or_default() / STEP_BYTES_MAX;
            if safe_steps == 0 {
                break;
            }
            for (batch, lane) in batches.iter_mut().zip(&lanes) {
                batch.count = 0;
                batch.filter = interest.for_batch(lane.at);
            }
            let [mut first, mut second, mut third, mut fourth] = lanes.map(|lane| lane.at);
            let [of_first, of_second, of_third, of_fourth] = &mut batches;
            for _ in 0..safe_steps.min(BATCH_STEPS) {
                first = step(first, code, steps, of_first);
                second = step(second, code, steps, of_second);
                third = step(third, code, steps, of_third);
                fourth = step(fourth, code, steps, of_fourth);
            }
            for (lane, at) in lanes.iter_mut().zip([first, second, third, fourth]) {
                lane.at = at;
            }
            for (found, batch) in self.found.iter_mut().zip(&batches) {
                found.extend_from_slice(batch.found());
            }
        }
        for ((lane, found), batch) in lanes.iter().zip(&mut self.found).zip(&mut batches) {
            let mut at = lane.at;
            while at < lane.end {
                batch.count = 0;
                batch.filter = interest.for_batch(at);
                for _ in 0..BATCH {
                    if at >= lane.end {
                        break;
                    }
                    at = step(at, code, steps, batch);
                }
                found.extend_from_slice(batch.found());
            }
        }
        self.found.iter().flatten().map(|packed| packed.unpack())
    }
}

/// Steps over one instruction and returns the next offset. To avoid a branch it is always recorded, and overwritten by
/// the next one unless it is a candidate.
#[inline(always)]
fn step(at: u32, code: &[u8], steps: StepTable, batch: &mut Batch) -> u32 {
    let start = at as usize;
    let rest = code.get(start..start + INSTRUCTION_BYTES_MAX);
    let (low, counts) = match rest.and_then(<[u8]>::first_chunk) {
        Some(word) => {
            let step = steps.step(u64::from_le_bytes(*word), batch.filter);
            if step.is_known() {
                (step.low(), step.candidate_count())
            } else {
                slow_step(code, at, batch.filter)
            }
        }
        None => slow_step(code, at, batch.filter),
    };
    batch.found[batch.count % BATCH] = PackedCandidate::new(at, low);
    batch.count += counts;
    at + u32::from(low >> 4)
}

#[cold]
#[inline(never)]
fn slow_step(code: &[u8], at: u32, filter: OperandFilter) -> (u8, usize) {
    let instruction = decode(code.get(at as usize..).unwrap_or_default());
    let operand = if instruction.flags & FIELDS == 0 { OperandClass::Nothing } else { OperandClass::Other };
    (instruction.bytes << 4 | operand as u8, usize::from(filter.accepts(operand)))
}

/// A small range goes entirely to the last lane.
fn split_into_lanes(code: &[u8], range: Range<u32>) -> [Lane; LANES] {
    let mut lanes = [Lane::default(); LANES];
    let bytes = range.end - range.start;
    if bytes < SPLIT_BYTES_MIN {
        lanes[LANES - 1] = Lane { at: range.start, end: range.end };
        return lanes;
    }
    let mut at = range.start;
    for (lane, part) in lanes.iter_mut().zip(1..=LANES_U32) {
        let end = if part < LANES_U32 {
            next_boundary(code, range.start + bytes / LANES_U32 * part)
        } else {
            range.end
        };
        *lane = Lane { at, end };
        at = end;
    }
    lanes
}

/// The first instruction boundary at or after `position`.
fn next_boundary(code: &[u8], position: u32) -> u32 {
    let mut at = position.saturating_sub(u32::try_from(LEAD_BYTES).unwrap_or_default());
    let steps = StepTable::new();
    while at < position {
        at += u32::from(size_at(code, at as usize, steps));
    }
    at
}

/// The length of the instruction at `at`.
#[inline]
pub(super) fn size_at(code: &[u8], at: usize, steps: StepTable) -> u8 {
    let rest = code.get(at..at + INSTRUCTION_BYTES_MAX);
    if let Some(word) = rest.and_then(<[u8]>::first_chunk) {
        let step = steps.step(u64::from_le_bytes(*word), OperandFilter::new(false, false));
        // The table treats a prefix as a step of its own, even after REX, so use the decoder.
        let is_prefix = matches!(word, [0x66 | 0xf2 | 0xf3, ..] | [0x40..=0x4f, 0x66 | 0xf2 | 0xf3, ..]);
        if step.is_known() && !is_prefix {
            return step.low() >> 4;
        }
    }
    decode(code.get(at..).unwrap_or_default()).bytes
}

#[cfg(test)]
mod tests {
    use super::super::decode::Instruction;
    use super::*;
    use proptest::prelude::*;

    fn candidates(code: &[u8], from: u32) -> Vec<CandidateInstruction> {
        Lanes::default().scan(code, from, &ScanFilter::new(true, 0..0)).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn candidates_agree_with_the_decoder(seed: u64, bytes in 0_usize..20_000, from in 0_u32..16) {
            let mut state = seed | 1;
            let code: Vec<u8> = std::iter::repeat_with(|| {
                state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
                state.to_be_bytes()[0]
            }).take(bytes).collect();
            for found in candidates(&code, from) {
                prop_assert!(found.at >= from && (found.at as usize) < bytes);
                let Instruction { bytes, flags, .. } = decode(&code[found.at as usize..]);
                prop_assert!(found.operand == OperandClass::Other || found.bytes == u32::from(bytes));
                prop_assert!(found.operand == OperandClass::Other || flags & FIELDS != 0);
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn lengths_agree_with_the_decoder(
            mut code: [u8; INSTRUCTION_BYTES_MAX + 1],
            bytes in 0..=INSTRUCTION_BYTES_MAX + 1,
            prefix in proptest::sample::subsequence(vec![0x66, 0xf3, 0x48, 0x0f], 0..=4),
        ) {
            code[..prefix.len()].copy_from_slice(&prefix);
            let code = &code[..bytes];
            prop_assert_eq!(size_at(code, 0, StepTable::new()), decode(code).bytes);
        }
    }

    #[test]
    fn splitting_into_lanes_does_not_change_the_result() {
        // call; mov [rsp + 8], rax; ret, and traps up to the next function.
        let function = [0xe8, 1, 2, 3, 4, 0x48, 0x89, 0x44, 0x24, 8, 0xc3, 0xcc, 0xcc, 0xcc, 0xcc, 0xcc];
        let code = function.repeat(600);
        let named: Vec<_> =
            candidates(&code, 0).into_iter().filter(|found| found.operand != OperandClass::Nothing).collect();
        let expected = (0_u32..).step_by(function.len()).flat_map(|at| [at, at + 5]);
        assert_eq!(named.len(), 2 * 600);
        assert!(named.iter().map(|found| found.at).eq(expected.take(2 * 600)));
    }

    #[test]
    fn short_branches_are_reported_near_region_edges() {
        // jmp short, then padding.
        let code = [&[0xeb, 1][..], &[0x90; 62]].concat().repeat(64);
        let bytes = u32::try_from(code.len()).unwrap();
        let mut lanes = Lanes::default();
        let interest = ScanFilter::new(false, 0..bytes);
        let positions: Vec<_> = lanes.scan(&code, 0, &interest).map(|found| found.at).collect();
        let outside = [0, 64, 128, bytes - 128, bytes - 64];
        assert!(outside.iter().all(|position| positions.contains(position)), "{positions:?}");
        // Extra candidates are allowed, but only within one batch of the edge.
        let near = |position: &u32| *position < 192 || *position >= bytes - 192 - BATCH_BYTES_MAX;
        assert!(positions.iter().all(near), "{positions:?}");
    }
}
