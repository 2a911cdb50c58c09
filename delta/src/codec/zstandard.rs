//! Zstandard compression of delta streams.

use std::io::{self, Read, Write};

use zstd::stream::{read, write};

use super::{SectionReader, Strength};
use crate::access::ReadAt;
use crate::error::Reason;
use crate::limits::BUFFER_BYTES;

/// The highest level whose window stays within our bound.
pub(super) const LEVEL_BEST: i32 = 19;
/// The window that zstd chooses at that level.
const LEVEL_BEST_WINDOW_LOG: u32 = 23;
/// Hundreds of MB/s.
pub(super) const LEVEL_ESTIMATE: i32 = 1;
/// Tens of MB/s.
const LEVEL_FAST: i32 = 9;
/// Smallest window of a frame (zstd's own bound).
const WINDOW_LOG_MIN: u32 = 10;
/// Prepended to a primer so that zstd never mistakes it for a trained dictionary.
const PRIMER_PREFIX: [u8; 1] = [0];

/// Produces one frame.
pub(super) fn compress(
    raw: &[u8],
    primer: &[u8],
    window_log: u32,
    strength: Strength,
) -> io::Result<Vec<u8>> {
    let level = match strength {
        Strength::Best => LEVEL_BEST,
        Strength::Fast => LEVEL_FAST,
    };
    let primed = primed(primer);
    let mut encoder = write::Encoder::with_dictionary(Vec::new(), level, &primed)?;
    encoder.include_checksum(false)?;
    encoder.include_contentsize(false)?;
    encoder.include_dictid(false)?;
    let needed = (raw.len() + primed.len()).next_power_of_two().ilog2().max(WINDOW_LOG_MIN);
    encoder.window_log(needed.min(window_log))?;
    encoder.set_pledged_src_size(Some(raw.len() as u64))?;
    encoder.write_all(raw)?;
    encoder.finish()
}

/// Produces one frame with zstd's default window, which must not exceed `window_log`.
pub(super) fn compress_source(source: &dyn ReadAt, level: i32, window_log: u32) -> io::Result<Vec<u8>> {
    let mut encoder = write::Encoder::new(Vec::new(), level)?;
    encoder.include_checksum(false)?;
    encoder.include_contentsize(false)?;
    debug_assert!(LEVEL_BEST_WINDOW_LOG <= window_log);
    encoder.set_pledged_src_size(Some(source.size()))?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut at = 0;
    while at < source.size() {
        let bytes = usize::try_from(source.size() - at).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES));
        let part = buffer.get_mut(..bytes).unwrap_or_default();
        source.read_exact_at(part, at)?;
        encoder.write_all(part)?;
        at += bytes as u64;
    }
    encoder.finish()
}

fn primed(primer: &[u8]) -> Vec<u8> {
    if primer.is_empty() { Vec::new() } else { [&PRIMER_PREFIX, primer].concat() }
}

pub(super) struct ZstdDecompressor<'a>(read::Decoder<'a, SectionReader<'a>>);

impl<'a> ZstdDecompressor<'a> {
    pub(super) fn new(section: SectionReader<'a>, primer: &[u8], window_log: u32) -> Result<Self, Reason> {
        let decoder = read::Decoder::with_dictionary(section, &primed(primer)).map_err(Reason::Unpack)?;
        let mut decoder = decoder.single_frame();
        decoder.window_log_max(window_log).map_err(Reason::Unpack)?;
        Ok(Self(decoder))
    }
}

impl Read for ZstdDecompressor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}
