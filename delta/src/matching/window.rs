//! Splits a large new file into windows, and pairs each with the most similar range of the old file.
//!
//! Both files are read once. A position is sampled if the rolling gear hash of the preceding 64 bytes has enough
//! leading zeros (Xia et al., FastCDC, 2016), so shared content is sampled alike wherever it is. The samples of both
//! files fit in about 40 MiB.

use std::io;
use std::ops::Range;

use crate::access::ReadAt;

use super::bloom::hash;

/// Applies to both the old and the new range.
pub(crate) const WINDOW_BYTES_MAX: u64 = 256 << 20;
/// Per file.
const SAMPLES_MAX: usize = 1 << 20;
/// Sampling starts at one position in `2^RARITY_MIN`.
const RARITY_MIN: u32 = 9;
/// Above this the file is too repetitive for samples to help.
const RARITY_MAX: u32 = 40;
/// Content that occurs more often in the old file is ignored.
const OCCURRENCES_MAX: usize = 4;
const READ_BYTES: usize = 1 << 20;
/// How far a cut may move to fall between two tar members.
const CUT_SLACK: u64 = 16 << 20;
/// Tar's block size, and the offset and value of its header magic.
const TAR_BLOCK: u64 = 512;
const TAR_MAGIC: (usize, &[u8]) = (257, b"ustar");

/// A part of the new file and the part of the old one to make it from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MatchWindow {
    pub(crate) old: Range<u64>,
    pub(crate) new: Range<u64>,
}

/// Cuts a pair of files into windows, which cover the new file in order.
pub(crate) fn windows(old: &dyn ReadAt, new: &dyn ReadAt) -> io::Result<Vec<MatchWindow>> {
    cut(old, new, WINDOW_BYTES_MAX)
}

pub(super) fn cut(old: &dyn ReadAt, new: &dyn ReadAt, bytes_max: u64) -> io::Result<Vec<MatchWindow>> {
    let mut cuts = Cuts::new(new.size(), bytes_max);
    if old.size() <= bytes_max && cuts.count <= 1 {
        return Ok(cuts.parts().map(|new| MatchWindow { old: 0..old.size(), new }).collect());
    }
    let mut old_samples = Samples::default();
    if old.size() > bytes_max {
        read(old, |block, at| old_samples.feed(block, at))?;
    }
    let old_samples = SampleIndex::new(old_samples);
    let mut samples = Samples { kept: Vec::new(), rarity: old_samples.rarity, ..Samples::default() };
    read(new, |block, at| {
        cuts.snap_to_headers(block, at);
        samples.feed(block, at);
    })?;
    let mut pairs: Vec<SampleMatch> =
        samples.kept.iter().flat_map(|sample| old_samples.pairs(sample)).collect();
    pairs.sort_unstable();
    let whole = old.size();
    Ok(cuts
        .parts()
        .map(|part| {
            let first = pairs.partition_point(|pair| pair.new < part.start);
            let after = pairs.partition_point(|pair| pair.new < part.end);
            MatchWindow { old: best_old_range(&pairs[first..after], &part, whole, bytes_max), new: part }
        })
        .collect())
}

/// Calls `visit` with each block and its offset, a multiple of [`READ_BYTES`].
fn read(file: &dyn ReadAt, mut visit: impl FnMut(&[u8], u64)) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    let mut at = 0;
    while at < file.size() {
        let left = usize::try_from(file.size() - at).unwrap_or(READ_BYTES).min(READ_BYTES);
        file.read_exact_at(&mut buffer[..left], at)?;
        visit(&buffer[..left], at);
        at += left as u64;
    }
    Ok(())
}

/// The old range of at most `bytes_max` bytes that contains the most pairs.
fn best_old_range(pairs: &[SampleMatch], part: &Range<u64>, old_bytes: u64, bytes_max: u64) -> Range<u64> {
    let most = bytes_max.min(old_bytes);
    let mut positions: Vec<u64> = pairs.iter().map(|pair| pair.old).collect();
    positions.sort_unstable();
    let mut first = 0;
    let mut best = 0..0;
    for (last, position) in positions.iter().enumerate() {
        while position - positions[first] >= most {
            first += 1;
        }
        if last + 1 - first > best.len() {
            best = first..last + 1;
        }
    }
    // Centre on the pairs, as their surroundings may match too. Without any, use the same offset.
    let middle = match best.is_empty() {
        true => part.start.midpoint(part.end),
        false => positions[best.start].midpoint(positions[best.end - 1]),
    };
    let start = middle.saturating_sub(most / 2).min(old_bytes - most);
    start..start + most
}

/// Where the new file is cut: in equal parts, or nearby between two files of an archive.
struct Cuts {
    size: u64,
    count: u64,
    slack: u64,
    /// The best so far for each cut.
    at: Vec<u64>,
    /// Whether it is between two files.
    between: Vec<bool>,
}

impl Cuts {
    fn new(size: u64, most: u64) -> Self {
        let count = size.div_ceil(most);
        let at: Vec<u64> = (1..count).map(|cut| even_cut(size, count, cut)).collect();
        let slack = (most - size.div_ceil(count.max(1))) / 2;
        Self { size, count, slack: slack.min(CUT_SLACK), between: vec![false; at.len()], at }
    }

    /// Moves cuts to nearby tar headers in this block.
    fn snap_to_headers(&mut self, block: &[u8], at: u64) {
        for cut in 1..self.count {
            let aim = even_cut(self.size, self.count, cut);
            let first = aim.saturating_sub(self.slack).max(at).next_multiple_of(TAR_BLOCK);
            let last = (aim + self.slack).min(at + block.len() as u64);
            let position = index(cut) - 1;
            for header in (first..last).step_by(index(TAR_BLOCK)) {
                let nearer =
                    header.abs_diff(aim) < self.at[position].abs_diff(aim) || !self.between[position];
                if nearer && is_header(&block[index(header - at)..]) {
                    self.at[position] = header;
                    self.between[position] = true;
                }
            }
        }
    }

    fn parts(&self) -> impl Iterator<Item = Range<u64>> {
        let starts = std::iter::once(0).chain(self.at.iter().copied());
        let ends = self.at.iter().copied().chain([self.size]);
        starts.zip(ends).filter(|(start, end)| start < end).map(|(start, end)| start..end)
    }
}

fn even_cut(size: u64, count: u64, cut: u64) -> u64 {
    let position = u128::from(size) * u128::from(cut) / u128::from(count);
    u64::try_from(position).expect("BUG: a cut beyond the end")
}

/// Converts a number known to be small.
fn index(number: u64) -> usize {
    usize::try_from(number).expect("BUG: a block beyond memory")
}

fn is_header(block: &[u8]) -> bool {
    let (at, magic) = TAR_MAGIC;
    block.get(at..at + magic.len()) == Some(magic)
}

/// Content that was sampled: its hash and where it ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ContentSample {
    hash: u64,
    at: u64,
}

struct Samples {
    kept: Vec<ContentSample>,
    /// Leading zero bits that a hash needs to be kept.
    rarity: u32,
    rolling: u64,
    last: u64,
}

impl Default for Samples {
    fn default() -> Self {
        Self { kept: Vec::new(), rarity: RARITY_MIN, rolling: u64::MAX, last: u64::MAX }
    }
}

impl Samples {
    fn feed(&mut self, block: &[u8], at: u64) {
        for (at, byte) in (at..).zip(block) {
            self.rolling = (self.rolling << 1).wrapping_add(GEAR[usize::from(*byte)]);
            // A long run of one byte has one hash all along.
            if self.rolling.leading_zeros() >= self.rarity && self.rolling != self.last {
                self.last = self.rolling;
                self.keep(ContentSample { hash: self.rolling, at });
            }
        }
    }

    fn keep(&mut self, sample: ContentSample) {
        self.kept.push(sample);
        while self.kept.len() >= SAMPLES_MAX {
            self.rarity += 1;
            let rarity = self.rarity;
            self.kept.retain(|sample| sample.hash.leading_zeros() >= rarity && rarity <= RARITY_MAX);
        }
    }
}

/// The old file's samples, sorted by hash.
struct SampleIndex {
    by_hash: Vec<ContentSample>,
    rarity: u32,
}

impl SampleIndex {
    fn new(samples: Samples) -> Self {
        let mut by_hash = samples.kept;
        by_hash.sort_unstable();
        Self { by_hash, rarity: samples.rarity }
    }

    /// Pairs a new sample with each occurrence in the old file.
    fn pairs(&self, sample: &ContentSample) -> impl Iterator<Item = SampleMatch> {
        let first = self.by_hash.partition_point(|old_sample| old_sample.hash < sample.hash);
        let same = self.by_hash[first..].iter().take_while(|old_sample| old_sample.hash == sample.hash);
        let known = same.clone().take(OCCURRENCES_MAX + 1).count() <= OCCURRENCES_MAX;
        let new = sample.at;
        same.filter(move |_| known).map(move |old_sample| SampleMatch { new, old: old_sample.at })
    }
}

/// The same content in both files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SampleMatch {
    new: u64,
    old: u64,
}

/// A random number for each byte.
const GEAR: [u64; 256] = {
    let mut gear = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        gear[byte] = hash(0x6765_6172 + ((byte as u64) << 32));
        byte += 1;
    }
    gear
};
