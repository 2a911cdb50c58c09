//! Compresses the files of releases for their way: from a publisher to its agent, and from one agent to another.

use std::io;

use groundswell_delta::ReadAt;

/// From this size on, a version, a file or a delta is not worth a second copy on the same disk.
pub const LARGE_BYTES: u64 = 32 << 20;
/// Beyond this, a holder's time and disk count for more than the last few per cent.
const HUGE_BYTES: u64 = 1 << 30;
const SAMPLE_BYTES: usize = 16 << 10;
/// How many samples show whether a file compresses.
const FILE_SAMPLES: u64 = 64;
/// Matches reach back 16 MiB, which is all of a batch or a pack.
const WINDOW_LOG: u32 = 24;

/// Levels of zstd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Its default.
    Quick = 3,
    /// Saves enough beside the default to pay for the headers of packets and pieces.
    Thorough = 9,
}

pub fn compress(plain: &[u8], level: Level) -> io::Result<Vec<u8>> {
    let mut compressor = zstd::bulk::Compressor::new(level as i32)?;
    compressor.window_log(WINDOW_LOG)?;
    compressor.long_distance_matching(true)?;
    compressor.compress(plain)
}

/// How hard to compress chunks for other machines, and what that must save.
#[derive(Clone, Copy)]
pub struct Effort {
    level: Level,
    percent_max: usize,
}

impl Effort {
    pub fn for_total(bytes: u64) -> Self {
        if bytes > HUGE_BYTES {
            return Self { level: Level::Quick, percent_max: 75 };
        }
        // Quantised weights shrink by a few per cent, for which every machine would store them twice.
        let percent_max = if bytes >= LARGE_BYTES { 90 } else { 97 };
        Self { level: Level::Thorough, percent_max }
    }

    /// Returns `None` if it would save too little.
    pub fn shrink(self, plain: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let compressed = compress(plain, self.level)?;
        if compressed.len() > plain.len() / 100 * self.percent_max {
            return Ok(None);
        }
        Ok(Some(compressed))
    }

    /// Judges a large file by samples.
    pub(crate) fn shrinks_file(self, file: &impl ReadAt) -> io::Result<bool> {
        let mut samples = Vec::new();
        let mut sample = vec![0; SAMPLE_BYTES];
        for number in 0..FILE_SAMPLES {
            file.read_exact_at(&mut sample, file.size() / FILE_SAMPLES * number)?;
            samples.extend_from_slice(&sample);
        }
        Ok(self.shrink(&samples)?.is_some())
    }
}

/// Whether samples of a large input shrink by a tenth. Weights and archives do not, and compressing them only costs time.
pub fn is_compressible(plain: &[u8]) -> bool {
    const SAMPLE_EVERY: usize = 512 << 10;
    if plain.len() < 4 * SAMPLE_EVERY {
        return true;
    }
    let samples: Vec<&[u8]> = plain.chunks(SAMPLE_BYTES).step_by(SAMPLE_EVERY / SAMPLE_BYTES).collect();
    let samples = samples.concat();
    compress(&samples, Level::Quick).is_ok_and(|compressed| compressed.len() <= samples.len() / 10 * 9)
}

/// Fails rather than allocate more than `bytes_max`.
pub fn decompress(compressed: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    zstd::bulk::decompress(compressed, bytes_max)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;

    use super::*;

    #[test]
    fn noise_is_not_worth_compressing_unless_much_else_comes_with_it() {
        let noise = (0..1_u32 << 16).flat_map(|number| Digest::of(&number.to_le_bytes()).0);
        let mut plain: Vec<u8> = noise.collect();
        assert!(!is_compressible(&plain));
        plain.resize(3 << 20, 0);
        assert!(is_compressible(&plain));
    }

    #[test]
    fn what_is_cut_short_or_grows_beyond_its_limit_is_refused() {
        let compressed = compress(&[7; 1_000], Level::Quick).unwrap();
        assert_eq!(decompress(&compressed, 1_000).unwrap(), [7; 1_000]);
        assert!(decompress(&compressed, 999).is_err());
        assert!(decompress(&compressed[..compressed.len() - 1], 1_000).is_err());
    }
}
