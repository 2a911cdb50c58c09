//! Infers the compressor settings that reproduce a stream exactly.

use super::compressor::Compressor;
use super::deflate::{self, Corrections, EncoderSettings};
use super::find::FoundStream;
use super::method::{EXTREME, LzmaSettings, Method, dictionary_for};

/// Bytes compressed between comparisons with the original.
const STEP_BYTES: usize = 128 << 10;
/// The xz presets that differ in more than dictionary size, most likely first.
const PRESETS: [u8; 9] = [6, 6 | EXTREME, 5, 4, 3, 2, 1, 0, 5 | EXTREME];
/// zstd levels, most likely first.
const LEVELS: [u8; 22] = [3, 19, 22, 10, 9, 6, 15, 12, 1, 2, 4, 5, 7, 8, 11, 13, 14, 16, 17, 18, 20, 21];
/// Corrections may take a third of the compressed size. Beyond that, a stream that changes little is cheaper unopened.
const CORRECTIONS_DIVISOR: usize = 3;

/// Remembers the last settings that worked, because the next stream usually shares them.
#[derive(Default)]
pub(crate) struct SettingsFinder {
    deflate: Option<EncoderSettings>,
    lzma: Option<LzmaSettings>,
    zstd: Option<u8>,
    /// Remaining budget in bytes.
    corrections_left: usize,
}

impl SettingsFinder {
    pub(crate) fn new(corrections_bytes_max: usize) -> Self {
        Self { corrections_left: corrections_bytes_max, ..Self::default() }
    }

    /// Finds a method and corrections that reproduce the stream within `memory_bytes`.
    pub(crate) fn infer(
        &mut self,
        compressed: &[u8],
        found: &FoundStream,
        memory_bytes: u64,
    ) -> Option<(Method, Corrections)> {
        let plain = &found.plain[..];
        let fits = |method: &Method| method.encoder_memory_bytes() <= memory_bytes;
        let is_exact = |method: &Method| fits(method) && reproduces(*method, plain, compressed);
        match found.method {
            Method::Deflate { check, .. } if fits(&found.method) => {
                let corrections_max = self.corrections_left.min(compressed.len() / CORRECTIONS_DIVISOR + 16);
                let (settings, corrections) =
                    deflate::infer_settings(compressed, corrections_max, self.deflate)?;
                self.deflate = Some(settings);
                self.corrections_left -= corrections.bytes();
                Some((Method::Deflate { settings, check }, corrections))
            }
            Method::Lzma2 { filter, lzma } => {
                let make = |lzma| Method::Lzma2 { filter, lzma };
                let lzma = self.presets(lzma, plain.len()).find(|lzma| is_exact(&make(*lzma)))?;
                self.lzma = Some(lzma);
                Some((make(lzma), Corrections::default()))
            }
            Method::Lzma(lzma) => {
                let lzma = self.presets(lzma, plain.len()).find(|lzma| is_exact(&Method::Lzma(*lzma)))?;
                self.lzma = Some(lzma);
                Some((Method::Lzma(lzma), Corrections::default()))
            }
            Method::Zstd { checksum, sized, window, .. } => {
                let make = |level| Method::Zstd { level, checksum, sized, window };
                let level = self.zstd.into_iter().chain(LEVELS).find(|level| is_exact(&make(*level)))?;
                self.zstd = Some(level);
                Some((make(level), Corrections::default()))
            }
            method => is_exact(&method).then(|| (method, Corrections::default())),
        }
    }

    /// LZMA settings to try. A dictionary larger than the data usually just wastes memory, so a smaller one comes
    /// first. The full size is tried too, because it changes the search slightly.
    fn presets(&self, lzma: LzmaSettings, plain_bytes: usize) -> impl Iterator<Item = LzmaSettings> + use<> {
        let dictionary = lzma.dictionary.min(dictionary_for(plain_bytes as u64));
        let last = self.lzma.filter(|last| last.properties == lzma.properties);
        let presets = last.map(|last| last.preset).into_iter().chain(PRESETS);
        presets.flat_map(move |preset| {
            let reduced = LzmaSettings { dictionary, preset, ..lzma };
            let full = LzmaSettings { preset, ..lzma };
            [reduced, full].into_iter().take(if reduced == full { 1 } else { 2 })
        })
    }
}

/// Whether compressing `plain` gives exactly `compressed`.
fn reproduces(method: Method, plain: &[u8], compressed: &[u8]) -> bool {
    let Ok(mut compressor) = Compressor::new(method, Corrections::default(), plain.len() as u64) else {
        return false;
    };
    let mut out = Vec::new();
    let mut at = 0;
    for part in plain.chunks(STEP_BYTES) {
        if compressor.feed(part, &mut out).is_err() || !compressed[at..].starts_with(&out) {
            return false;
        }
        at += out.len();
        out.clear();
    }
    compressor.finish(&mut out).is_ok() && compressed[at..] == out[..]
}
