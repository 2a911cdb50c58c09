//! An adaptive binary range coder.
//!
//! Incompressible ("plain") bits bypass the coder in a second stream, which is several times faster.

use std::io::Read;

use crate::codec::SectionReader;
use crate::error::Reason;

/// Probability of a zero bit, out of 65,536: the mean of a fast- and a slow-adapting estimate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probability {
    fast: u16,
    slow: u16,
}

const FAST: u32 = 5;
const SLOW: u32 = 7;

impl Probability {
    pub(super) const EVEN: Self = Self { fast: 1 << 15, slow: 1 << 15 };

    /// Never 0 or 65,536, because updates round to zero before an estimate reaches either end.
    #[inline(always)]
    fn of_zero(self) -> u64 {
        (u64::from(self.fast) + u64::from(self.slow)) >> 1
    }

    #[inline(always)]
    fn update(&mut self, bit: bool) {
        if bit {
            self.fast -= self.fast >> FAST;
            self.slow -= self.slow >> SLOW;
        } else {
            self.fast += (u16::MAX - self.fast) >> FAST;
            self.slow += (u16::MAX - self.slow) >> SLOW;
        }
    }
}

/// Lets one model drive both directions. The encoder writes and returns the given bits; the decoder ignores them and
/// returns what it reads.
pub(super) trait Coder {
    /// Codes one bit and updates its probability.
    fn bit(&mut self, probability: &mut Probability, bit: bool) -> bool;
    /// Passes up to 32 uncoded bits, lowest first.
    fn plain(&mut self, count: u32, bits: u64) -> u64;
}

/// Buffers all output in memory.
pub(super) struct RangeEncoder {
    low: u64,
    range: u64,
    pub(super) coded: Vec<u8>,
    /// Plain bits not yet flushed.
    pending: u64,
    pending_bits: u32,
    pub(super) plain: Vec<u8>,
}

impl RangeEncoder {
    pub(super) fn new() -> Self {
        Self { low: 0, range: u64::MAX, coded: Vec::new(), pending: 0, pending_bits: 0, plain: Vec::new() }
    }

    /// Propagates an overflow of `low` into the bytes already written.
    fn carry(&mut self) {
        for byte in self.coded.iter_mut().rev() {
            *byte = byte.wrapping_add(1);
            if *byte != 0 {
                return;
            }
        }
    }

    /// Returns the range-coded stream and the plain bits.
    pub(super) fn finish(mut self) -> (Vec<u8>, Vec<u8>) {
        self.coded.extend_from_slice(&self.low.to_be_bytes());
        let bytes = self.pending_bits.div_ceil(8) as usize;
        self.plain.extend_from_slice(&self.pending.to_le_bytes()[..bytes]);
        (self.coded, self.plain)
    }
}

impl Coder for RangeEncoder {
    #[inline(always)]
    fn bit(&mut self, probability: &mut Probability, bit: bool) -> bool {
        let zero = (self.range >> 16) * probability.of_zero();
        if bit {
            let (low, carry) = self.low.overflowing_add(zero);
            self.low = low;
            self.range -= zero;
            if carry {
                self.carry();
            }
        } else {
            self.range = zero;
        }
        probability.update(bit);
        if self.range >> 32 == 0 {
            self.coded.extend_from_slice(&self.low.to_be_bytes()[..4]);
            self.low <<= 32;
            self.range <<= 32;
        }
        bit
    }

    #[inline(always)]
    fn plain(&mut self, count: u32, bits: u64) -> u64 {
        let bits = bits & ((1 << count) - 1);
        self.pending |= bits << self.pending_bits;
        self.pending_bits += count;
        if self.pending_bits >= 32 {
            self.plain.extend_from_slice(&self.pending.to_le_bytes()[..4]);
            self.pending >>= 32;
            self.pending_bits -= 32;
        }
        bits
    }
}

/// Reads zeros past the end and records the overrun, so that individual reads need no error check.
pub(super) struct RangeDecoder<'a> {
    code: u64,
    range: u64,
    coded: WordReader<'a>,
    pending: u64,
    pending_bits: u32,
    plain: WordReader<'a>,
}

impl<'a> RangeDecoder<'a> {
    pub(super) fn new(coded: SectionReader<'a>, plain: SectionReader<'a>) -> Self {
        let mut reader = Self {
            code: 0,
            range: u64::MAX,
            coded: WordReader::new(coded),
            pending: 0,
            pending_bits: 0,
            plain: WordReader::new(plain),
        };
        reader.code = u64::from(u32::from_be_bytes(reader.coded.next())) << 32;
        reader.code |= u64::from(u32::from_be_bytes(reader.coded.next()));
        reader
    }

    /// Reports any read error or overrun so far.
    pub(super) fn check(&mut self) -> Result<(), Reason> {
        self.coded.check(0)?;
        // The plain stream is not padded to a multiple of four bytes.
        self.plain.check(self.pending_bits as usize / 8)
    }

    /// Fails unless both streams were fully consumed.
    pub(super) fn finish(mut self) -> Result<(), Reason> {
        self.check()?;
        if self.coded.is_at_end() && self.plain.is_at_end() && self.pending == 0 {
            return Ok(());
        }
        Err(Reason::Malformed("trailing data in the tensor streams"))
    }
}

impl Coder for RangeDecoder<'_> {
    #[inline(always)]
    fn bit(&mut self, probability: &mut Probability, _: bool) -> bool {
        let zero = (self.range >> 16) * probability.of_zero();
        let bit = self.code >= zero;
        if bit {
            self.code -= zero;
            self.range -= zero;
        } else {
            self.range = zero;
        }
        probability.update(bit);
        if self.range >> 32 == 0 {
            self.code = (self.code << 32) | u64::from(u32::from_be_bytes(self.coded.next()));
            self.range <<= 32;
        }
        bit
    }

    #[inline(always)]
    fn plain(&mut self, count: u32, _: u64) -> u64 {
        if self.pending_bits < count {
            self.pending |= u64::from(u32::from_le_bytes(self.plain.next())) << self.pending_bits;
            self.pending_bits += 32;
        }
        let bits = self.pending & ((1 << count) - 1);
        self.pending >>= count;
        self.pending_bits -= count;
        bits
    }
}

/// Reads a range of the delta four bytes at a time.
struct WordReader<'a> {
    section: SectionReader<'a>,
    buffer: Vec<u8>,
    used: usize,
    /// Bytes requested past the end.
    missing: usize,
    failed: Option<Reason>,
}

const BUFFER_BYTES: usize = 16 << 10;

impl<'a> WordReader<'a> {
    fn new(section: SectionReader<'a>) -> Self {
        Self { section, buffer: Vec::new(), used: 0, missing: 0, failed: None }
    }

    #[inline(always)]
    fn next(&mut self) -> [u8; 4] {
        if let Some(four) = self.buffer.get(self.used..).and_then(|rest| rest.first_chunk()) {
            self.used += 4;
            return *four;
        }
        self.refill_and_next()
    }

    #[cold]
    fn refill_and_next(&mut self) -> [u8; 4] {
        self.buffer.drain(..self.used);
        self.used = 0;
        let kept = self.buffer.len();
        let more = (&mut self.section).take((BUFFER_BYTES - kept) as u64).read_to_end(&mut self.buffer);
        if let Err(error) = more {
            self.failed.get_or_insert(Reason::from_delta(error));
        }
        let mut four = [0; 4];
        let available = self.buffer.len().min(four.len());
        four[..available].copy_from_slice(&self.buffer[..available]);
        self.used = available;
        self.missing = self.missing.saturating_add(four.len() - available);
        four
    }

    fn check(&mut self, missing_allowed: usize) -> Result<(), Reason> {
        match self.failed.take() {
            Some(reason) => Err(reason),
            None if self.missing > missing_allowed => Err(Reason::Truncated),
            None => Ok(()),
        }
    }

    fn is_at_end(&self) -> bool {
        self.used == self.buffer.len() && self.section.is_at_end()
    }
}
