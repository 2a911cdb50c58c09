//! The fast index: hash tables of strings sampled from the old file.
//!
//! A seed is a fixed-length string at a multiple of a stride, so any match of seed plus stride bytes contains one.
//! Short seeds find short matches; long seeds choose among positions that share a short seed. The two tables take about
//! three bytes per byte of the old file.

use super::bloom::{bucket_index, hash};
use super::compare::{common_prefix, common_suffix, word};
use super::scan::{Index, MatchPoint};

const SHORT: SeedShape = SeedShape { bytes: 12, stride: 4 };
const LONG: SeedShape = SeedShape { bytes: 32, stride: 8 };
/// Seeds per bucket.
const BUCKET_SLOTS: usize = 4;
/// Longer matches are not compared with others.
const LONG_BYTES: usize = 1 << 12;
const NONE: u32 = u32::MAX;

pub(super) struct Seeds<'a> {
    text: &'a [u8],
    short: Table,
    long: Table,
}

impl<'a> Seeds<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self { text, short: Table::new(text, SHORT), long: Table::new(text, LONG) }
    }
}

impl Index for Seeds<'_> {
    const SHORTEST: usize = SHORT.bytes;

    fn match_reaching(&self, new: &[u8], from: usize, fresh: usize, end: usize) -> Option<MatchPoint> {
        let mut found = None;
        let mut most = 0;
        let first = from.max(fresh).max((end + 1).saturating_sub(LONG.bytes + LONG.stride));
        for at in first..=end - SHORT.bytes {
            // A long seed begins with a short one.
            let mut short = self.short.candidates(&new[at..]).peekable();
            if short.peek().is_none() {
                continue;
            }
            let long = new.get(at..at + LONG.bytes).map(|seed| self.long.candidates(seed));
            let wanted = &new[at..new.len().min(end + LONG_BYTES)];
            for old in long.into_iter().flatten().chain(short) {
                let after = common_prefix(&self.text[old..], wanted);
                if after < end - at {
                    continue;
                }
                let before = common_suffix(&self.text[..old], &new[from..at]);
                if before + after > most {
                    most = before + after;
                    found = Some(MatchPoint { old: old - before, new: at - before });
                }
            }
        }
        found
    }

    fn best(&self, _new: &[u8], point: MatchPoint, _diagonal: isize) -> MatchPoint {
        point
    }
}

#[derive(Clone, Copy)]
struct SeedShape {
    bytes: usize,
    stride: usize,
}

/// Seeds of one kind.
struct Table {
    kind: SeedShape,
    /// Each slot holds a seed number in its low bits and a hash tag above.
    buckets: Vec<[u32; BUCKET_SLOTS]>,
    /// Width of a seed number.
    number_bits: u32,
}

impl Table {
    fn new(text: &[u8], kind: SeedShape) -> Self {
        let seeds = text.len() / kind.stride + 1;
        let buckets = vec![[NONE; BUCKET_SLOTS]; (seeds * 2).div_ceil(BUCKET_SLOTS)];
        let number_bits = usize::BITS - seeds.leading_zeros();
        let mut table = Self { kind, buckets, number_bits };
        for (number, at) in (0..).zip((0..text.len()).step_by(kind.stride)) {
            let Some(seed) = text.get(at..at + kind.bytes) else { break };
            // In a long run of one byte all seeds are equal: the first serves.
            let goes_on = at > 0 && text[at - 1] == seed[0] && seed[1..] == seed[..kind.bytes - 1];
            if !goes_on {
                table.add(number, seed);
            }
        }
        table
    }

    fn add(&mut self, number: u32, seed: &[u8]) {
        let (bucket, tag) = self.bucket(seed);
        let slots = &mut self.buckets[bucket];
        let slot = slots.iter().position(|slot| *slot == NONE).unwrap_or(number as usize % BUCKET_SLOTS);
        slots[slot] = tag | number;
    }

    /// The seed's bucket index and tag.
    fn bucket(&self, seed: &[u8]) -> (usize, u32) {
        let last = word(&seed[self.kind.bytes - 8..]).rotate_left(29);
        let middle = word(&seed[(self.kind.bytes / 2) & !7..]).wrapping_mul(0x94d0_49bb_1331_11eb);
        let hash = hash(word(seed) ^ last ^ middle);
        let tag = (hash & u64::from(u32::MAX >> self.number_bits)) << self.number_bits;
        (
            bucket_index(hash, self.buckets.len()),
            u32::try_from(tag).expect("BUG: a tag of more than its bits"),
        )
    }

    /// Offsets at which the seed may occur.
    fn candidates(&self, seed: &[u8]) -> impl Iterator<Item = usize> {
        let (bucket, tag) = self.bucket(seed);
        let number = (1 << self.number_bits) - 1;
        let stride = self.kind.stride;
        self.buckets[bucket]
            .into_iter()
            .take_while(|slot| *slot != NONE)
            .filter(move |slot| *slot & !number == tag)
            .map(move |slot| (slot & number) as usize * stride)
    }
}
