//! Scans a file for compressed streams by their magic bytes.
//!
//! A candidate counts only if it decompresses completely and its checksum, if any, matches.

use std::io::Read;
use std::ops::Range;

use super::deflate::{self, Habits, Refused};
use super::headers;
use super::method::{Check, Embedded, Lzma, Method};
use super::packer::Sum;
use super::{DEPTH_MAX, SHELLS_MAX};
use crate::formats::registry;

pub(crate) struct Found {
    pub(crate) packed: Range<usize>,
    /// Only the settings needed to decompress are accurate.
    pub(crate) method: Method,
    pub(crate) plain: Vec<u8>,
    /// Streams nested in `plain`.
    pub(crate) inner: Vec<Found>,
    /// Hash of the compressed bytes.
    pub(crate) digest: blake3::Hash,
}

impl Found {
    /// The end of the stream, including its checksum trailer.
    pub(crate) fn end(&self) -> usize {
        self.packed.end + super::shells::check_bytes(self.method)
    }
}

/// Smaller streams are not opened.
const PACKED_BYTES_MIN: usize = 32;
/// Guards against bombs: a stream that expands by more than this factor, and beyond `HARMLESS_BYTES`, is not opened.
const EXPANSION_MAX: usize = 250;
const HARMLESS_BYTES: usize = 16 << 20;

/// The remaining allowance for scanning one file.
pub(crate) struct Budget {
    /// Bytes of plain form.
    plain: usize,
    /// Bytes decompressed for candidates that are then rejected.
    waste: usize,
    shells: usize,
}

impl Budget {
    pub(crate) fn new(file: &[u8], plain_bytes_max: u64) -> Self {
        let plain = usize::try_from(plain_bytes_max).unwrap_or(usize::MAX);
        Self { plain, waste: 4 * file.len() + HARMLESS_BYTES, shells: SHELLS_MAX }
    }
}

/// Finds compressed streams recursively, down to `DEPTH_MAX`.
pub(crate) fn find(bytes: &[u8], depth: usize, budget: &mut Budget) -> Vec<Found> {
    let starts = starts();
    let mut all = Vec::new();
    let mut at = 0;
    while at + PACKED_BYTES_MIN <= bytes.len() && budget.shells > 0 {
        if !starts[usize::from(bytes[at])] {
            at += 1;
            continue;
        }
        if let Some(size) = headers::elf(&bytes[at..]) {
            at += size;
            continue;
        }
        let found = candidates(bytes, at, budget);
        at += 1;
        for mut found in found {
            at = at.max(found.end());
            budget.shells = budget.shells.saturating_sub(1);
            budget.plain -= found.plain.len().min(budget.plain);
            if depth + 1 < DEPTH_MAX {
                found.inner = find(&found.plain, depth + 1, budget);
            }
            all.push(found);
        }
    }
    all
}

/// Marks the first bytes of supported streams, and of ELF files, which are skipped.
fn starts() -> [bool; 256] {
    let mut starts = [false; 256];
    let embedded = registry::embedded_codecs().map(|(_, codec)| codec.first_byte());
    for first in [b'P', 0x1f, 0x78, 0xfd, b'B', 0x28, 0x5d, 0x7f].into_iter().chain(embedded) {
        starts[usize::from(first)] = true;
    }
    starts
}

/// The streams starting at `at`: one per block for xz, otherwise at most one.
fn candidates(bytes: &[u8], at: usize, budget: &mut Budget) -> Vec<Found> {
    let rest = &bytes[at..];
    let one = match rest[0] {
        b'P' => headers::zip(rest).and_then(|head| deflated(bytes, at + head, Check::None, budget)),
        0x1f => headers::gzip(rest).and_then(|head| deflated(bytes, at + head, Check::Crc, budget)),
        0x78 => headers::zlib(rest).and_then(|head| deflated(bytes, at + head, Check::Adler, budget)),
        b'B' => headers::bzip2(rest).and_then(|level| other(bytes, at, Method::Bzip2(level), budget)),
        0x28 => headers::zstd(rest).and_then(|method| other(bytes, at, method, budget)),
        0x5d => headers::lzma_alone(rest).and_then(|(head, method)| other(bytes, at + head, method, budget)),
        0xfd => return blocks(bytes, at, budget),
        _ => None,
    };
    let one = one.or_else(|| other(bytes, at, Method::Embedded(Embedded::detect(rest)?), budget));
    one.into_iter().collect()
}

fn deflated(bytes: &[u8], start: usize, check: Check, budget: &mut Budget) -> Option<Found> {
    if budget.waste == 0 {
        return None;
    }
    let rest = bytes.get(start..)?;
    let mut plain = Vec::new();
    let unpacked = deflate::unpack(rest, &mut plain, budget.plain.min(u32::MAX as usize / 2));
    let packed = unpacked.and_then(|packed| {
        let end = rest.get(packed..packed + check.bytes()).ok_or(Refused::Malformed)?;
        if Sum::of(check, &plain) == end { Ok(packed) } else { Err(Refused::Malformed) }
    });
    let habits = Habits { level: 6, memory: 8, by_four: false };
    found(bytes, start, packed.ok(), plain, Method::Deflate { habits, check }, budget)
}

fn blocks(bytes: &[u8], at: usize, budget: &mut Budget) -> Vec<Found> {
    let Some((mut start, check_bytes)) = headers::xz(&bytes[at..]).map(|(head, check)| (at + head, check))
    else {
        return Vec::new();
    };
    let mut all = Vec::new();
    while let Some((head, method)) = headers::xz_block(&bytes[start..]) {
        let Some(found) = other(bytes, start + head, method, budget) else { break };
        start += (found.packed.end - start).next_multiple_of(4) + check_bytes;
        all.push(found);
        if start > bytes.len() {
            break;
        }
    }
    all
}

/// Handles every method except deflate.
fn other(bytes: &[u8], start: usize, method: Method, budget: &mut Budget) -> Option<Found> {
    if budget.waste == 0 {
        return None;
    }
    let mut rest = bytes.get(start..)?;
    let before = rest.len();
    let mut plain = Vec::new();
    let limit = budget.plain as u64;
    let mut unpacked = method.unpacked(&mut rest).ok()?.take(limit.saturating_add(1));
    let is_whole = unpacked.read_to_end(&mut plain).is_ok() && plain.len() as u64 <= limit;
    drop(unpacked);
    let packed = before - rest.len();
    found(bytes, start, is_whole.then_some(packed), plain, method, budget)
}

fn found(
    bytes: &[u8],
    start: usize,
    packed: Option<usize>,
    plain: Vec<u8>,
    method: Method,
    budget: &mut Budget,
) -> Option<Found> {
    let fits = |packed: &usize| {
        *packed >= PACKED_BYTES_MIN
            && (plain.len() <= HARMLESS_BYTES || plain.len() / EXPANSION_MAX <= *packed)
            && plain.len() <= budget.plain
    };
    let Some(packed) = packed.filter(fits) else {
        budget.waste = budget.waste.saturating_sub(plain.len() + 256);
        return None;
    };
    let packed = start..start + packed;
    let digest = blake3::hash(&bytes[packed.clone()]);
    Some(Found { packed, method, plain, inner: Vec::new(), digest })
}

/// Settings for decompression; the preset is a placeholder.
pub(crate) fn lzma(dictionary: u8, properties: u8) -> Lzma {
    Lzma { dictionary, properties, preset: 6 }
}
