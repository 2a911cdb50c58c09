//! One streaming compressor interface over all container methods.

use std::io::{self, Write};

use bzip2::write::BzEncoder;
use flate2::Crc;
use liblzma::stream::Stream;
use liblzma::write::XzEncoder;
use zstd::stream::write::Encoder as ZstdEncoder;

use super::deflate::{Corrections, Encoder};
use super::method::{Method, Trailer};
use crate::error::Reason;
use crate::formats::interface::EmbeddedEncoder;

pub(crate) enum Compressor {
    Deflate(Box<Encoder>, Checksum),
    /// LZMA or LZMA2.
    Lzma(XzEncoder<Vec<u8>>),
    Bzip2(BzEncoder<Vec<u8>>),
    Zstd(ZstdEncoder<'static, Vec<u8>>),
    /// A stream of another format.
    Embedded(Box<dyn EmbeddedEncoder>),
}

impl Compressor {
    pub(crate) fn new(method: Method, corrections: Corrections, plain_bytes: u64) -> Result<Self, Reason> {
        if !method.is_proportionate_to(plain_bytes) {
            return Err(Reason::Malformed("a container takes too much memory for its size"));
        }
        Ok(match method {
            Method::Deflate { settings, check } => {
                let bytes = u32::try_from(plain_bytes).ok().filter(|bytes| *bytes < 1 << 31);
                let bytes = bytes.ok_or(Reason::Malformed("a deflate stream is too large"))?;
                Self::Deflate(Box::new(Encoder::new(settings, corrections, bytes)?), Checksum::new(check))
            }
            Method::Lzma2 { .. } | Method::Lzma(_) => {
                let stream = Stream::new_raw_encoder(&method.filters()?)
                    .map_err(|_| Reason::Malformed("invalid LZMA properties in a container"))?;
                Self::Lzma(XzEncoder::new_stream(Vec::new(), stream))
            }
            Method::Bzip2(level) => {
                Self::Bzip2(BzEncoder::new(Vec::new(), bzip2::Compression::new(level.into())))
            }
            Method::Zstd { level, checksum, sized, .. } => {
                Self::Zstd(zstd_encoder(level, checksum, sized, plain_bytes).map_err(Reason::from_delta)?)
            }
            Method::Embedded(embedded) => Self::Embedded(embedded.codec().encoder()),
        })
    }

    /// Compresses `plain` and appends any output that is ready.
    pub(crate) fn feed(&mut self, plain: &[u8], out: &mut Vec<u8>) -> Result<(), Reason> {
        match self {
            Self::Deflate(encoder, sum) => {
                sum.feed(plain);
                encoder.feed(plain, out)
            }
            Self::Lzma(encoder) => write(encoder, plain).map(|()| out.append(encoder.get_mut())),
            Self::Bzip2(encoder) => write(encoder, plain).map(|()| out.append(encoder.get_mut())),
            Self::Zstd(encoder) => write(encoder, plain).map(|()| out.append(encoder.get_mut())),
            Self::Embedded(encoder) => encoder.feed(plain),
        }
    }

    /// Appends the remaining output.
    pub(crate) fn finish(self, out: &mut Vec<u8>) -> Result<(), Reason> {
        let rest = match self {
            Self::Deflate(mut encoder, sum) => {
                encoder.finish(out)?;
                sum.put(out);
                return Ok(());
            }
            Self::Lzma(encoder) => encoder.finish(),
            Self::Bzip2(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
            Self::Embedded(encoder) => Ok(encoder.finish()?),
        };
        out.append(&mut rest.map_err(Reason::from_delta)?);
        Ok(())
    }
}

fn write(encoder: &mut impl Write, plain: &[u8]) -> Result<(), Reason> {
    encoder.write_all(plain).map_err(Reason::from_delta)
}

fn zstd_encoder(
    level: u8,
    checksum: bool,
    sized: bool,
    plain_bytes: u64,
) -> io::Result<ZstdEncoder<'static, Vec<u8>>> {
    let mut encoder = ZstdEncoder::new(Vec::new(), level.into())?;
    encoder.include_checksum(checksum)?;
    if sized {
        encoder.set_pledged_src_size(Some(plain_bytes))?;
    }
    Ok(encoder)
}

/// The running checksum for a deflate stream's trailer.
pub(crate) enum Checksum {
    None,
    Adler(simd_adler32::Adler32),
    /// CRC-32 and size.
    Crc(Crc),
}

impl Checksum {
    fn new(check: Trailer) -> Self {
        match check {
            Trailer::None => Self::None,
            Trailer::Adler => Self::Adler(simd_adler32::Adler32::new()),
            Trailer::Crc => Self::Crc(Crc::new()),
        }
    }

    fn feed(&mut self, plain: &[u8]) {
        match self {
            Self::None => {}
            Self::Adler(sum) => sum.write(plain),
            Self::Crc(sum) => sum.update(plain),
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::None => {}
            Self::Adler(sum) => out.extend_from_slice(&sum.finish().to_be_bytes()),
            Self::Crc(sum) => {
                out.extend_from_slice(&sum.sum().to_le_bytes());
                out.extend_from_slice(&sum.amount().to_le_bytes());
            }
        }
    }

    /// The encoded trailer for `plain`.
    pub(crate) fn of(check: Trailer, plain: &[u8]) -> Vec<u8> {
        let mut sum = Self::new(check);
        sum.feed(plain);
        let mut out = Vec::new();
        sum.put(&mut out);
        out
    }
}
