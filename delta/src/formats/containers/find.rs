//! Scans a file for compressed streams by their magic bytes.
//!
//! A candidate counts only if it decompresses completely and its checksum, if any, matches.

use std::io::Read;
use std::ops::Range;

use super::compressor::Checksum;
use super::deflate::{self, EncoderSettings, ParseError};
use super::headers;
use super::method::{Embedded, LzmaSettings, Method, Trailer};
use super::{CONTAINERS_MAX, DEPTH_MAX};
use crate::formats::registry;

pub(crate) struct FoundStream {
    pub(crate) compressed: Range<usize>,
    /// Only the settings needed to decompress are accurate.
    pub(crate) method: Method,
    pub(crate) plain: Vec<u8>,
    /// Streams nested in `plain`.
    pub(crate) inner: Vec<FoundStream>,
    /// Hash of the compressed bytes.
    pub(crate) digest: blake3::Hash,
}

impl FoundStream {
    /// The end of the stream, including its checksum trailer.
    pub(crate) fn end(&self) -> usize {
        self.compressed.end + super::layout::trailer_bytes(self.method)
    }
}

/// Smaller streams are not opened.
const COMPRESSED_BYTES_MIN: usize = 32;
/// Guards against bombs: a stream that expands by more than this factor, and beyond `HARMLESS_BYTES`, is not opened.
const EXPANSION_MAX: usize = 250;
const HARMLESS_BYTES: usize = 16 << 20;

/// The remaining allowance for scanning one file.
pub(crate) struct ScanBudget {
    /// Bytes of plain form.
    plain: usize,
    /// Bytes decompressed for candidates that are then rejected.
    waste: usize,
    containers: usize,
}

impl ScanBudget {
    pub(crate) fn new(file: &[u8], plain_bytes_max: u64) -> Self {
        let plain = usize::try_from(plain_bytes_max).unwrap_or(usize::MAX);
        Self { plain, waste: 4 * file.len() + HARMLESS_BYTES, containers: CONTAINERS_MAX }
    }
}

/// Finds compressed streams recursively, down to `DEPTH_MAX`.
pub(crate) fn find(bytes: &[u8], depth: usize, budget: &mut ScanBudget) -> Vec<FoundStream> {
    let starts = magic_first_bytes();
    let mut all = Vec::new();
    let mut at = 0;
    while at + COMPRESSED_BYTES_MIN <= bytes.len() && budget.containers > 0 {
        if !starts[usize::from(bytes[at])] {
            at += 1;
            continue;
        }
        if let Some(size) = headers::elf(&bytes[at..]) {
            at += size;
            continue;
        }
        let found = streams_at(bytes, at, budget);
        at += 1;
        for mut found in found {
            at = at.max(found.end());
            if depth + 1 < DEPTH_MAX {
                found.inner = find(&found.plain, depth + 1, budget);
            }
            all.push(found);
        }
    }
    all
}

/// Marks the first bytes of supported streams, and of ELF files, which are skipped.
fn magic_first_bytes() -> [bool; 256] {
    let mut starts = [false; 256];
    let embedded = registry::embedded_codecs().map(|(_, codec)| codec.first_byte());
    for first in [b'P', 0x1f, 0x78, 0xfd, b'B', 0x28, 0x5d, 0x7f].into_iter().chain(embedded) {
        starts[usize::from(first)] = true;
    }
    starts
}

/// The streams starting at `at`: one per block for xz, otherwise at most one.
fn streams_at(bytes: &[u8], at: usize, budget: &mut ScanBudget) -> Vec<FoundStream> {
    let rest = &bytes[at..];
    let one = match rest[0] {
        b'P' => headers::zip(rest).and_then(|header| try_deflate(bytes, at + header, Trailer::None, budget)),
        0x1f => headers::gzip(rest).and_then(|header| try_deflate(bytes, at + header, Trailer::Crc, budget)),
        0x78 => {
            headers::zlib(rest).and_then(|header| try_deflate(bytes, at + header, Trailer::Adler, budget))
        }
        b'B' => {
            headers::bzip2(rest).and_then(|level| try_decompress(bytes, at, Method::Bzip2(level), budget))
        }
        0x28 => headers::zstd(rest).and_then(|method| try_decompress(bytes, at, method, budget)),
        0x5d => headers::lzma_alone(rest)
            .and_then(|(header, method)| try_decompress(bytes, at + header, method, budget)),
        0xfd => return try_xz_blocks(bytes, at, budget),
        _ => None,
    };
    let one = one.or_else(|| try_decompress(bytes, at, Method::Embedded(Embedded::detect(rest)?), budget));
    one.into_iter().collect()
}

fn try_deflate(bytes: &[u8], start: usize, check: Trailer, budget: &mut ScanBudget) -> Option<FoundStream> {
    if budget.waste == 0 {
        return None;
    }
    let rest = bytes.get(start..)?;
    let mut plain = Vec::new();
    let decompressed = deflate::decompress(rest, &mut plain, budget.plain.min(u32::MAX as usize / 2));
    let compressed = decompressed.and_then(|packed| {
        let end = rest.get(packed..packed + check.bytes()).ok_or(ParseError::Malformed)?;
        if Checksum::of(check, &plain) == end { Ok(packed) } else { Err(ParseError::Malformed) }
    });
    let settings = EncoderSettings { level: 6, memory: 8, hash_four: false };
    accept_within_budget(bytes, start, compressed.ok(), plain, Method::Deflate { settings, check }, budget)
}

fn try_xz_blocks(bytes: &[u8], at: usize, budget: &mut ScanBudget) -> Vec<FoundStream> {
    let Some((mut start, check_bytes)) =
        headers::xz(&bytes[at..]).map(|(header, check)| (at + header, check))
    else {
        return Vec::new();
    };
    let mut all = Vec::new();
    while let Some((header, method)) = headers::xz_block(&bytes[start..]) {
        let Some(found) = try_decompress(bytes, start + header, method, budget) else { break };
        start += (found.compressed.end - start).next_multiple_of(4) + check_bytes;
        all.push(found);
        if start > bytes.len() {
            break;
        }
    }
    all
}

/// Handles every method except deflate.
fn try_decompress(
    bytes: &[u8],
    start: usize,
    method: Method,
    budget: &mut ScanBudget,
) -> Option<FoundStream> {
    if budget.waste == 0 {
        return None;
    }
    let mut rest = bytes.get(start..)?;
    let before = rest.len();
    let mut plain = Vec::new();
    let limit = budget.plain as u64;
    let mut decompressed = method.decoder(&mut rest).ok()?.take(limit.saturating_add(1));
    let is_complete = decompressed.read_to_end(&mut plain).is_ok() && plain.len() as u64 <= limit;
    drop(decompressed);
    let compressed = before - rest.len();
    accept_within_budget(bytes, start, is_complete.then_some(compressed), plain, method, budget)
}

fn accept_within_budget(
    bytes: &[u8],
    start: usize,
    compressed: Option<usize>,
    plain: Vec<u8>,
    method: Method,
    budget: &mut ScanBudget,
) -> Option<FoundStream> {
    let fits = |compressed: &usize| {
        *compressed >= COMPRESSED_BYTES_MIN
            && (plain.len() <= HARMLESS_BYTES || plain.len() / EXPANSION_MAX <= *compressed)
            && plain.len() <= budget.plain
            && budget.containers > 0
    };
    let Some(compressed) = compressed.filter(fits) else {
        budget.waste = budget.waste.saturating_sub(plain.len() + 256);
        return None;
    };
    // Charged at once, because all blocks of an xz stream are held together.
    budget.containers -= 1;
    budget.plain -= plain.len();
    let compressed = start..start + compressed;
    let digest = blake3::hash(&bytes[compressed.clone()]);
    Some(FoundStream { compressed, method, plain, inner: Vec::new(), digest })
}

/// Settings for decompression; the preset is a placeholder.
pub(crate) fn lzma(dictionary: u8, properties: u8) -> LzmaSettings {
    LzmaSettings { dictionary, properties, preset: 6 }
}
