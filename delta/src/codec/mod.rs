//! Compressed streams. Each uses the smallest method, unless another is nearly as small and much faster to decode.
//!
//! | bytes | what |
//! |---|---|
//! | 1 | method: 0 stored, 1 zstd, 2 LZMA |
//! | number | raw size |
//! | number | compressed size (absent if stored) |
//! | … | stored: the bytes; zstd: one frame without checksum; LZMA: two bytes (literal and position bits; dictionary's size as a power of two), then the range coder's bytes |
//!
//! A stream may use a *primer*: a preset dictionary of similar bytes that both sides have. Decompression never uses a
//! window above the caller's `window_log`, whatever the delta claims.

mod lzma;
mod section;
mod zstandard;

use std::io::{self, Read};

use crate::access::{ReadAt, load, view};
use crate::error::Reason;
use crate::numbers;

use lzma::LzmaDecompressor;
pub(crate) use section::SectionReader;
use zstandard::ZstdDecompressor;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strength {
    /// One quick method.
    Fast,
    /// All methods, at their strongest.
    Best,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CompressionMethod {
    Stored,
    Zstd,
    Lzma,
}

impl CompressionMethod {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Stored => "stored",
            Self::Zstd => "zstd",
            Self::Lzma => "lzma",
        }
    }
}

/// A stream ready to be written to a delta.
#[derive(Clone, Debug)]
pub(crate) struct CompressedStream {
    method: CompressionMethod,
    raw_bytes: u64,
    bytes: Vec<u8>,
}

impl CompressedStream {
    /// Encoded size, including the header.
    pub(crate) fn size(&self) -> usize {
        let mut head = Vec::new();
        self.write_header(&mut head);
        head.len() + self.bytes.len()
    }

    /// Appends it to a delta.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        self.write_header(out);
        out.extend_from_slice(&self.bytes);
    }

    fn write_header(&self, out: &mut Vec<u8>) {
        out.push(match self.method {
            CompressionMethod::Stored => 0,
            CompressionMethod::Zstd => 1,
            CompressionMethod::Lzma => 2,
        });
        numbers::put(out, self.raw_bytes);
        if self.method != CompressionMethod::Stored {
            numbers::put(out, self.bytes.len() as u64);
        }
    }
}

/// Returns the smallest encoding found, with a window of at most `2^window_log` bytes.
pub(crate) fn compress(
    raw: &[u8],
    primer: &[u8],
    window_log: u32,
    strength: Strength,
) -> io::Result<CompressedStream> {
    compress_with_threshold(raw, primer, window_log, strength, |_| 0)
}

/// LZMA decodes ten times slower, so a large stream of numbers uses it only if it saves more than 1/32.
pub(crate) fn compress_numbers(
    raw: &[u8],
    window_log: u32,
    strength: Strength,
) -> io::Result<CompressedStream> {
    const LARGE_BYTES: usize = 16 << 10;
    compress_with_threshold(
        raw,
        &[],
        window_log,
        strength,
        |size| if size >= LARGE_BYTES { size / 32 } else { 0 },
    )
}

/// Uses LZMA only if it saves more than `least_gain(size without LZMA)` bytes.
fn compress_with_threshold(
    raw: &[u8],
    primer: &[u8],
    window_log: u32,
    strength: Strength,
    least_gain: impl Fn(usize) -> usize,
) -> io::Result<CompressedStream> {
    let raw_bytes = raw.len() as u64;
    let smaller =
        |one: CompressedStream, other: CompressedStream| if other.size() < one.size() { other } else { one };
    let stored = CompressedStream { method: CompressionMethod::Stored, raw_bytes, bytes: raw.to_vec() };
    if raw.is_empty() {
        return Ok(stored);
    }
    if strength == Strength::Best && is_incompressible(&raw, primer, window_log)? {
        return Ok(stored);
    }
    let bytes = zstandard::compress(raw, primer, window_log, strength)?;
    let quick = smaller(stored, CompressedStream { method: CompressionMethod::Zstd, raw_bytes, bytes });
    if strength == Strength::Fast {
        return Ok(quick);
    }
    let by_lzma = lzma::compress(raw, primer, window_log)?.into_iter();
    let by_lzma = by_lzma
        .map(|bytes| CompressedStream { method: CompressionMethod::Lzma, raw_bytes, bytes })
        .reduce(smaller);
    let gains = |packed: &CompressedStream| packed.size() + least_gain(quick.size()) < quick.size();
    Ok(by_lzma.filter(gains).unwrap_or(quick))
}

/// Detects large input that fast compression cannot shrink, on which the best level would waste seconds.
fn is_incompressible(source: &dyn ReadAt, primer: &[u8], window_log: u32) -> io::Result<bool> {
    const BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=crate::limits::WINDOW_BYTES_MAX as u64;
    if !BYTES.contains(&source.size()) || (estimate(source)? as u64) < source.size() {
        return Ok(false);
    }
    // The estimate ignores the primer and distant repeats.
    let raw = view(source, 0..source.size())?;
    Ok(zstandard::compress(&raw, primer, window_log, Strength::Fast)?.len() >= raw.len())
}

/// Whether the best level too would leave a large file as it is. It also takes gains that are too small for the others,
/// so it is tried on samples.
pub(crate) fn is_noise(source: &dyn ReadAt, window_log: u32) -> io::Result<bool> {
    const SAMPLES: u64 = 4;
    const SAMPLE_BYTES: u64 = 128 << 10;
    if !is_incompressible(source, &[], window_log)? {
        return Ok(false);
    }
    for start in (0..SAMPLES).map(|index| index * (source.size() / SAMPLES)) {
        let sample = load(source, start..start + SAMPLE_BYTES)?;
        if zstandard::compress_source(&sample, zstandard::LEVEL_BEST, u32::MAX)?.len() < sample.len() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A file as it is.
pub(crate) fn store_file(source: &dyn ReadAt) -> io::Result<CompressedStream> {
    let raw_bytes = source.size();
    Ok(CompressedStream { method: CompressionMethod::Stored, raw_bytes, bytes: load(source, 0..raw_bytes)? })
}

/// Compresses a file at least as well as `zstd -19`. This is the upper bound for a delta.
pub(crate) fn compress_file(source: &dyn ReadAt, window_log: u32) -> io::Result<CompressedStream> {
    let bytes = zstandard::compress_source(source, zstandard::LEVEL_BEST, window_log)?;
    let raw_bytes = source.size();
    if bytes.len() as u64 >= raw_bytes {
        return store_file(source);
    }
    Ok(CompressedStream { method: CompressionMethod::Zstd, raw_bytes, bytes })
}

/// A quick estimate of the compressed size. The best level stays above a third of it.
pub(crate) fn estimate(source: &dyn ReadAt) -> io::Result<usize> {
    Ok(zstandard::compress_source(source, zstandard::LEVEL_ESTIMATE, u32::MAX)?.len())
}

/// Estimates the best compressed size of barely compressible data. Working in parts needs only a few MiB of memory.
pub(crate) fn estimate_in_parts(source: &dyn ReadAt) -> io::Result<usize> {
    const PART_BYTES: u64 = 256 << 10;
    let mut bytes = 0;
    let mut at = 0;
    while at < source.size() {
        let end = (at + PART_BYTES).min(source.size());
        let part = load(source, at..end)?;
        bytes += zstandard::compress_source(&part, zstandard::LEVEL_BEST, u32::MAX)?.len();
        at = end;
    }
    Ok(bytes)
}

/// The header and location of a compressed stream in a delta.
#[derive(Clone, Debug)]
pub(crate) struct StoredStream {
    pub(crate) method: CompressionMethod,
    pub(crate) raw_bytes: u64,
    pub(crate) packed_bytes: u64,
    /// Offset of the compressed bytes.
    at: u64,
}

impl StoredStream {
    /// Reads the header and skips the payload.
    pub(crate) fn locate(section: &mut SectionReader<'_>, raw_bytes_max: u64) -> Result<Self, Reason> {
        let method = match section.byte()? {
            0 => CompressionMethod::Stored,
            1 => CompressionMethod::Zstd,
            2 => CompressionMethod::Lzma,
            _ => return Err(Reason::Malformed("a stream has an unknown compression method")),
        };
        let raw_bytes = section.number_at_most(raw_bytes_max, "bytes in a stream")?;
        let packed_bytes = match method {
            CompressionMethod::Stored => raw_bytes,
            CompressionMethod::Zstd | CompressionMethod::Lzma => section.number()?,
        };
        let at = section.position();
        section.skip(packed_bytes)?;
        Ok(Self { method, raw_bytes, packed_bytes, at })
    }

    /// Starts streaming decompression.
    pub(crate) fn decompress<'a>(
        &self,
        delta: &'a dyn ReadAt,
        primer: &[u8],
        window_log: u32,
    ) -> Result<Decompressor<'a>, Reason> {
        let section = SectionReader::new(delta, self.at..self.at + self.packed_bytes)?;
        let decoder = match self.method {
            CompressionMethod::Stored => StreamDecoder::Stored(section),
            CompressionMethod::Zstd => {
                StreamDecoder::Zstd(ZstdDecompressor::new(section, primer, window_log)?)
            }
            CompressionMethod::Lzma => StreamDecoder::Lzma(Box::new(LzmaDecompressor::new(
                section,
                self.raw_bytes,
                primer,
                window_log,
            )?)),
        };
        Ok(Decompressor { decoder, left: self.raw_bytes, buffer: Vec::new(), used: 0 })
    }

    /// Decompresses into memory. [`locate`](Self::locate) has bounded the size.
    pub(crate) fn decompress_all(
        &self,
        delta: &dyn ReadAt,
        primer: &[u8],
        window_log: u32,
    ) -> Result<Vec<u8>, Reason> {
        let mut decompressor = self.decompress(delta, primer, window_log)?;
        let mut raw = Vec::new();
        let mut part = [0; 16 << 10];
        while decompressor.remaining() > 0 {
            let bytes =
                usize::try_from(decompressor.remaining()).map_or(part.len(), |left| left.min(part.len()));
            let part = part.get_mut(..bytes).unwrap_or_default();
            decompressor.fill(part)?;
            raw.extend_from_slice(part);
        }
        decompressor.end()?;
        Ok(raw)
    }
}

pub(crate) struct Decompressor<'a> {
    decoder: StreamDecoder<'a>,
    /// Bytes not yet decoded.
    left: u64,
    /// Read-ahead: most reads are tiny, and decoders are faster in bulk.
    buffer: Vec<u8>,
    used: usize,
}

const READ_AHEAD_BYTES: usize = 8 << 10;

enum StreamDecoder<'a> {
    Raw(io::Cursor<Vec<u8>>),
    Stored(SectionReader<'a>),
    Zstd(ZstdDecompressor<'a>),
    Lzma(Box<LzmaDecompressor<'a>>),
}

impl Decompressor<'_> {
    /// Wraps bytes that are already decompressed.
    pub(crate) fn from_raw(bytes: Vec<u8>) -> Self {
        let left = bytes.len() as u64;
        Self { decoder: StreamDecoder::Raw(io::Cursor::new(bytes)), left, buffer: Vec::new(), used: 0 }
    }

    pub(crate) fn remaining(&self) -> u64 {
        self.left + (self.buffer.len() - self.used) as u64
    }

    /// Fails if the stream ends before the buffer is full.
    #[inline]
    pub(crate) fn fill(&mut self, buffer: &mut [u8]) -> Result<(), Reason> {
        if let Some(part) = self.buffer.get(self.used..self.used + buffer.len()) {
            buffer.copy_from_slice(part);
            self.used += buffer.len();
            return Ok(());
        }
        self.read_exact(buffer).map_err(Reason::from_delta)
    }

    /// Bypasses the read-ahead buffer, which must be empty.
    fn read_unbuffered(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.left).map_or(buffer.len(), |left| left.min(buffer.len()));
        let part = buffer.get_mut(..most).unwrap_or_default();
        let read = match &mut self.decoder {
            StreamDecoder::Raw(bytes) => bytes.read(part)?,
            StreamDecoder::Stored(section) => section.read(part)?,
            StreamDecoder::Zstd(unpacker) => unpacker.read(part)?,
            StreamDecoder::Lzma(unpacker) => unpacker.read(part)?,
        };
        self.left -= read as u64;
        Ok(read)
    }

    /// Checks that the stream was fully consumed and is no longer than declared.
    pub(crate) fn end(mut self) -> Result<(), Reason> {
        if self.remaining() > 0 {
            return Err(Reason::Malformed("a stream has unused bytes"));
        }
        let over = match &mut self.decoder {
            StreamDecoder::Raw(_) | StreamDecoder::Stored(_) => 0,
            StreamDecoder::Zstd(unpacker) => unpacker.read(&mut [0]).map_err(Reason::from_delta)?,
            StreamDecoder::Lzma(unpacker) => unpacker.read(&mut [0]).map_err(Reason::from_delta)?,
        };
        if over > 0 {
            return Err(Reason::Malformed("a compressed stream is longer than declared"));
        }
        Ok(())
    }
}

impl Read for Decompressor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.used == self.buffer.len() {
            if buffer.len() >= READ_AHEAD_BYTES {
                return self.read_unbuffered(buffer);
            }
            let mut unpacked = std::mem::take(&mut self.buffer);
            unpacked.resize(READ_AHEAD_BYTES, 0);
            self.used = 0;
            let read = self.read_unbuffered(&mut unpacked)?;
            unpacked.truncate(read);
            self.buffer = unpacked;
        }
        let read = self.buffer.get(self.used..).unwrap_or_default().read(buffer)?;
        self.used += read;
        Ok(read)
    }
}

#[cfg(test)]
mod tests;
