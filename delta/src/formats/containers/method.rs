//! Compression methods, with the settings needed to decompress a stream and to reproduce it.
//!
//! | bytes | meaning |
//! |---|---|
//! | 0, level, memory level, check | deflate; level +16 for four-byte hashing; check: 0 none, 1 Adler-32, 2 CRC-32 and size |
//! | 1, filter, dictionary, properties, preset | LZMA2 as in xz; xz filter ID or 0; log2 of the dictionary; 9 × (5 × pb + lp) + lc; `xz` preset, +128 for `-e` |
//! | 2, dictionary, properties, preset | LZMA as in `.lzma`, with an end marker |
//! | 3, level | bzip2 |
//! | 4, level, flags, window | a zstd frame; flags: bit 0 checksum, bit 1 size in the header; log2 of the window |
//! | tag of 5 or more, parameter | a stream of another format (`formats/registry.rs`) |

use std::io::{self, BufRead, Read};

use bzip2::bufread::BzDecoder;
use flate2::bufread::DeflateDecoder;
use liblzma::bufread::XzDecoder;
use liblzma::stream::{Filters, LzmaOptions, PRESET_EXTREME, Stream};

use super::deflate::{self, EncoderSettings};
use crate::error::Reason;
use crate::formats::interface::EmbeddedCodec;
use crate::formats::registry;

/// Log2 of the largest window or dictionary that a container may ask for.
pub(crate) const WINDOW_LOG_MAX: u8 = 27;

/// A compressor and every setting that affects its output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Method {
    /// A raw deflate stream and its trailer.
    Deflate { settings: EncoderSettings, check: Trailer },
    /// The payload of an xz block.
    Lzma2 {
        /// The ID of the preceding filter, or 0.
        filter: u8,
        lzma: LzmaSettings,
    },
    /// The payload of a `.lzma` file.
    Lzma(LzmaSettings),
    /// The level, 1 to 9.
    Bzip2(u8),
    Zstd {
        /// 1 to 22.
        level: u8,
        checksum: bool,
        /// Whether the frame header states the content size.
        sized: bool,
        /// Log2 of the window size.
        window: u8,
    },
    /// A stream of another format.
    Embedded(Embedded),
}

/// Lower tags are compressors.
const FIRST_EMBEDDED_TAG: u8 = 5;

/// A stream of another format that is enabled in this build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Embedded {
    tag: u8,
    parameter: u8,
}

impl Embedded {
    /// Recognises a stream at the start of `bytes`.
    pub(crate) fn detect(bytes: &[u8]) -> Option<Self> {
        registry::embedded_codecs()
            .find_map(|(tag, codec)| Some(Self { tag, parameter: codec.detect(bytes)? }))
    }

    pub(crate) fn codec(self) -> &'static dyn EmbeddedCodec {
        registry::embedded_codec(self.tag).expect("BUG: the tag was checked when it was read")
    }
}

/// The checksum that follows a deflate stream and can be recomputed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trailer {
    None,
    /// As in zlib streams.
    Adler,
    /// As in gzip members.
    Crc,
}

impl Trailer {
    pub(crate) fn bytes(self) -> usize {
        match self {
            Self::None => 0,
            Self::Adler => 4,
            Self::Crc => 8,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LzmaSettings {
    /// Log2 of the dictionary size.
    pub(crate) dictionary: u8,
    /// 9 × (5 × pb + lp) + lc.
    pub(crate) properties: u8,
    /// 0 to 9, +128 when extreme.
    pub(crate) preset: u8,
}

/// The preset flag for `xz -e`.
pub(crate) const EXTREME: u8 = 128;

impl LzmaSettings {
    fn checked(dictionary: u8, properties: u8, preset: u8) -> Option<Self> {
        let is_valid = (12..=WINDOW_LOG_MAX).contains(&dictionary) && properties < 225 && preset & 127 <= 9;
        is_valid.then_some(Self { dictionary, properties, preset })
    }

    fn dictionary_bytes(self) -> u64 {
        1 << self.dictionary
    }

    /// Hash chains need half the memory of binary trees.
    fn uses_hash_chains(self) -> bool {
        self.preset <= 3
    }

    fn options(self) -> Result<LzmaOptions, Reason> {
        let extreme = if self.preset & EXTREME == 0 { 0 } else { PRESET_EXTREME };
        let preset = u32::from(self.preset & !EXTREME) | extreme;
        let wrong = |_| Reason::Malformed("invalid LZMA preset in a container");
        let mut options = LzmaOptions::new_preset(preset).map_err(wrong)?;
        let lc = self.properties % 9;
        let lp = self.properties / 9 % 5;
        let pb = self.properties / 45;
        options
            .dict_size(1 << self.dictionary)
            .literal_context_bits(lc.into())
            .literal_position_bits(lp.into())
            .position_bits(pb.into());
        Ok(options)
    }
}

impl Method {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::Deflate { settings, check } => {
                let level = settings.level | u8::from(settings.hash_four) << 4;
                out.extend([0, level, settings.memory, check as u8]);
            }
            Self::Lzma2 { filter, lzma } => {
                out.extend([1, filter, lzma.dictionary, lzma.properties, lzma.preset]);
            }
            Self::Lzma(lzma) => out.extend([2, lzma.dictionary, lzma.properties, lzma.preset]),
            Self::Bzip2(level) => out.extend([3, level]),
            Self::Zstd { level, checksum, sized, window } => {
                out.extend([4, level, u8::from(checksum) | u8::from(sized) << 1, window]);
            }
            Self::Embedded(Embedded { tag, parameter }) => out.extend([tag, parameter]),
        }
    }

    /// The name shown to users.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Deflate { .. } => "deflate",
            Self::Lzma2 { .. } => "xz",
            Self::Lzma(_) => "lzma",
            Self::Bzip2(_) => "bzip2",
            Self::Zstd { .. } => "zstd",
            Self::Embedded(embedded) => embedded.codec().name(),
        }
    }

    /// Decodes a method and advances `bytes` past it.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Result<Self, Reason> {
        if let [tag @ FIRST_EMBEDDED_TAG..=u8::MAX, parameter, ref rest @ ..] = **bytes {
            registry::embedded_codec(tag)?;
            *bytes = rest;
            return Ok(Self::Embedded(Embedded { tag, parameter }));
        }
        let mut byte = || {
            let (first, rest) = bytes.split_first()?;
            *bytes = rest;
            Some(*first)
        };
        let mut method = || {
            Some(match byte()? {
                0 => {
                    let level = byte()?;
                    let settings = EncoderSettings::checked(level & !16, byte()?, level & 16 != 0)?;
                    let check = match byte()? {
                        0 => Trailer::None,
                        1 => Trailer::Adler,
                        2 => Trailer::Crc,
                        _ => return None,
                    };
                    Self::Deflate { settings, check }
                }
                1 => {
                    let filter = byte()?;
                    let lzma = LzmaSettings::checked(byte()?, byte()?, byte()?)?;
                    return is_filter(filter).then_some(Self::Lzma2 { filter, lzma });
                }
                2 => Self::Lzma(LzmaSettings::checked(byte()?, byte()?, byte()?)?),
                3 => Self::Bzip2(byte().filter(|level| (1..=9).contains(level))?),
                4 => {
                    let level = byte().filter(|level| (1..=22).contains(level))?;
                    let flags = byte().filter(|flags| *flags < 4)?;
                    let window = byte().filter(|window| (10..=WINDOW_LOG_MAX).contains(window))?;
                    Self::Zstd { level, checksum: flags & 1 == 1, sized: flags & 2 == 2, window }
                }
                _ => return None,
            })
        };
        method().ok_or(Reason::Malformed("invalid container method"))
    }

    /// The liblzma filter chain. Fails for methods other than LZMA.
    pub(crate) fn filters(self) -> Result<Filters, Reason> {
        let mut filters = Filters::new();
        match self {
            Self::Lzma(lzma) => filters.lzma1(&lzma.options()?),
            Self::Lzma2 { filter, lzma } => {
                match filter {
                    4 => filters.x86(),
                    5 => filters.powerpc(),
                    6 => filters.ia64(),
                    7 => filters.arm(),
                    8 => filters.arm_thumb(),
                    9 => filters.sparc(),
                    10 => filters.arm64(),
                    11 => filters.riscv(),
                    _ => &mut filters,
                };
                filters.lzma2(&lzma.options()?)
            }
            _ => return Err(Reason::Malformed("a container's method has no filters")),
        };
        Ok(filters)
    }

    /// A decoder that consumes nothing past the end of the stream.
    pub(crate) fn decoder<'a>(self, compressed: &'a mut dyn BufRead) -> Result<Box<dyn Read + 'a>, Reason> {
        Ok(match self {
            Self::Deflate { .. } => Box::new(DeflateDecoder::new(compressed)),
            Self::Lzma2 { .. } | Self::Lzma(_) => {
                let stream = Stream::new_raw_decoder(&self.filters()?)
                    .map_err(|_| Reason::Malformed("invalid LZMA properties in a container"))?;
                Box::new(XzDecoder::new_stream(compressed, stream))
            }
            Self::Bzip2(_) => Box::new(BzDecoder::new(compressed)),
            Self::Zstd { window, .. } => {
                Box::new(zstd_decoder(compressed, window).map_err(Reason::from_delta)?)
            }
            Self::Embedded(embedded) => embedded.codec().decoder(compressed, embedded.parameter),
        })
    }

    /// Shrinks the dictionary to what decompressing `plain_bytes` needs.
    pub(crate) fn for_decompression(self, plain_bytes: u64) -> Self {
        let max = dictionary_for(plain_bytes);
        let small = |lzma: LzmaSettings| LzmaSettings { dictionary: lzma.dictionary.min(max), ..lzma };
        match self {
            Self::Lzma2 { filter, lzma } => Self::Lzma2 { filter, lzma: small(lzma) },
            Self::Lzma(lzma) => Self::Lzma(small(lzma)),
            other => other,
        }
    }

    /// Whether the encoder's cost is proportionate to the input. A delta may hold many small containers.
    pub(crate) fn is_proportionate_to(self, plain_bytes: u64) -> bool {
        match self {
            // LZMA does not touch unused memory, so it costs nothing.
            Self::Zstd { sized: false, .. } => self.encoder_memory_bytes() <= (48 << 20) + plain_bytes * 64,
            _ => true,
        }
    }

    pub(crate) fn decoder_memory_bytes(self) -> u64 {
        match self {
            Self::Deflate { .. } => 256 << 10,
            Self::Lzma2 { lzma, .. } | Self::Lzma(lzma) => lzma.dictionary_bytes() + (1 << 20),
            Self::Bzip2(_) => 5 << 20,
            Self::Zstd { window, .. } => (1 << window) + (1 << 20),
            Self::Embedded(embedded) => embedded.codec().memory_bytes(),
        }
    }

    pub(crate) fn encoder_memory_bytes(self) -> u64 {
        match self {
            Self::Deflate { .. } => deflate::ENCODER_BYTES,
            // 1.5 times the dictionary, the hash tables, and 4 (chains) or 8 (trees) bytes per dictionary byte.
            Self::Lzma2 { lzma, .. } | Self::Lzma(lzma) => {
                lzma.dictionary_bytes() * if lzma.uses_hash_chains() { 8 } else { 12 } + (2 << 20)
            }
            Self::Bzip2(_) => 9 << 20,
            Self::Zstd { level, .. } => match level {
                0..=6 => 16 << 20,
                7..=12 => 48 << 20,
                13..=19 => 128 << 20,
                20 => 256 << 20,
                21 => 512 << 20,
                _ => 1 << 30,
            },
            Self::Embedded(embedded) => embedded.codec().memory_bytes(),
        }
    }
}

/// Log2 of the smallest dictionary that holds `plain_bytes`, capped at `WINDOW_LOG_MAX`.
pub(crate) fn dictionary_for(plain_bytes: u64) -> u8 {
    (16..WINDOW_LOG_MAX).find(|log| plain_bytes <= 1 << log).unwrap_or(WINDOW_LOG_MAX)
}

/// Whether this is the ID of a branch (BCJ) filter, or 0 for none.
pub(crate) fn is_filter(number: u8) -> bool {
    number == 0 || (4..=11).contains(&number)
}

/// Decodes a single frame.
fn zstd_decoder<R: BufRead>(
    compressed: R,
    window: u8,
) -> io::Result<zstd::stream::read::Decoder<'static, R>> {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(compressed)?;
    decoder.window_log_max(window.into())?;
    Ok(decoder.single_frame())
}
