//! The encoding of a patch window: a range of the new file, made from a range of the old one.
//!
//! | bytes | what |
//! |---|---|
//! | numbers | the old range: offset, size |
//! | number | size of the new range |
//! | number | number of regions |
//! | 1 | flags: 1 the streams are joined; 2 a layout comes first |
//! | layout | a stream: the memory layout of the new range (`formats/executables/`) |
//! | separate | eight streams: lengths, gaps, turns, shifts, rights, runs, values, literals |
//! | joined | seven numbers, the sizes of all but the last; one stream of all eight concatenated |

use crate::access::ReadAt;
use crate::codec::{self, CompressedStream, Decompressor, SectionReader, StoredStream, Strength};
use crate::error::Reason;
use crate::limits::{
    JOINED_BYTES_MAX, LAYOUT_BYTES_MAX, LITERALS_WINDOW_LOG, NUMBERS_WINDOW_LOG, REGIONS_MAX,
    WINDOW_BYTES_MAX,
};
use crate::numbers;

pub(crate) const STREAMS: usize = 8;
/// As shown by `inspect`.
pub(crate) const STREAM_NAMES: [&str; STREAMS] =
    ["lengths", "gaps", "turns", "shifts", "rights", "runs", "values", "literals"];

const LITERALS: usize = STREAMS - 1;
/// Streams up to this total size are always joined.
const TINY_BYTES_MAX: u64 = 1 << 10;

const JOINED: u8 = 1;
const LAYOUT: u8 = 2;

/// Where a window lies in both files, and how many regions it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WindowExtent {
    pub(crate) old_at: u64,
    pub(crate) old_bytes: u32,
    pub(crate) new_bytes: u32,
    pub(crate) regions: u32,
}

/// Appends a window in its smallest form. The streams are in the order of [`STREAM_NAMES`]; the primer is for literals.
pub(crate) fn write(
    span: WindowExtent,
    layout: Option<&[u8]>,
    streams: &[Vec<u8>; STREAMS],
    primer: &[u8],
    strength: Strength,
    threads: usize,
    out: &mut Vec<u8>,
) -> std::io::Result<()> {
    numbers::put(out, span.old_at);
    numbers::put(out, u64::from(span.old_bytes));
    numbers::put(out, u64::from(span.new_bytes));
    numbers::put(out, u64::from(span.regions));
    let total = streams.iter().map(Vec::len).sum::<usize>() as u64;
    let joined = if total <= JOINED_BYTES_MAX { Some(compress_joined(streams, strength)?) } else { None };
    let apart = if total > TINY_BYTES_MAX {
        compress_separate(streams, primer, strength, threads)?
    } else {
        Vec::new()
    };
    let apart_bytes = apart.iter().map(CompressedStream::size).sum::<usize>();
    let joined =
        joined.filter(|(sizes, packed)| apart.is_empty() || sizes.len() + packed.size() < apart_bytes);
    let mut flags = 0;
    if joined.is_some() {
        flags |= JOINED;
    }
    if layout.is_some() {
        flags |= LAYOUT;
    }
    out.push(flags);
    if let Some(layout) = layout {
        codec::compress(layout, &[], NUMBERS_WINDOW_LOG, strength)?.write(out);
    }
    match joined {
        Some((sizes, packed)) => {
            out.extend_from_slice(&sizes);
            packed.write(out);
        }
        None => {
            for packed in apart {
                packed.write(out);
            }
        }
    }
    Ok(())
}

/// Compresses the literals on a second thread if one is allowed.
fn compress_separate(
    streams: &[Vec<u8>; STREAMS],
    primer: &[u8],
    strength: Strength,
    threads: usize,
) -> std::io::Result<Vec<CompressedStream>> {
    let [numbers @ .., literals] = streams;
    let compress_numbers = || {
        let packed = numbers.iter().map(|raw| codec::compress_numbers(raw, NUMBERS_WINDOW_LOG, strength));
        packed.collect::<std::io::Result<Vec<_>>>()
    };
    let compress_literals = || codec::compress(literals, primer, LITERALS_WINDOW_LOG, strength);
    let (numbers, literals) = if threads > 1 {
        std::thread::scope(|scope| {
            let worker = scope.spawn(compress_literals);
            let numbers = compress_numbers();
            (numbers, worker.join().expect("BUG: packing panicked"))
        })
    } else {
        (compress_numbers(), compress_literals())
    };
    let mut packed = numbers?;
    packed.push(literals?);
    Ok(packed)
}

/// Returns the encoded sizes and the single compressed stream.
fn compress_joined(
    streams: &[Vec<u8>; STREAMS],
    strength: Strength,
) -> std::io::Result<(Vec<u8>, CompressedStream)> {
    let mut sizes = Vec::new();
    for stream in streams.iter().take(LITERALS) {
        numbers::put(&mut sizes, stream.len() as u64);
    }
    let joined = streams.concat();
    Ok((sizes, codec::compress(&joined, &[], LITERALS_WINDOW_LOG, strength)?))
}

/// A window's ranges and the locations of its streams.
#[derive(Clone, Debug)]
pub(crate) struct WindowHeader {
    pub(crate) span: WindowExtent,
    layout: Option<StoredStream>,
    form: StreamForm,
}

#[derive(Clone, Debug)]
enum StreamForm {
    Separate(Box<[StoredStream; STREAMS]>),
    Joined { sizes: [u64; LITERALS], stream: StoredStream },
}

impl WindowHeader {
    /// Parses the header and skips the stream payloads.
    pub(crate) fn read(section: &mut SectionReader<'_>) -> Result<Self, Reason> {
        let old_at = section.number()?;
        let mut short = |limit, what| {
            let number = section.number_at_most(u64::from(limit), what)?;
            u32::try_from(number).map_err(|_| Reason::Malformed("a window is too large"))
        };
        let old_bytes = short(WINDOW_BYTES_MAX, "bytes in a window")?;
        let new_bytes = short(WINDOW_BYTES_MAX, "bytes in a window")?;
        let regions = short(REGIONS_MAX, "regions in a window")?;
        let span = WindowExtent { old_at, old_bytes, new_bytes, regions };
        let flags = section.byte()?;
        if flags & !(JOINED | LAYOUT) != 0 {
            return Err(Reason::Malformed("a window has an unknown form"));
        }
        let layout =
            if flags & LAYOUT == 0 { None } else { Some(StoredStream::locate(section, LAYOUT_BYTES_MAX)?) };
        let form = if flags & JOINED == 0 {
            StreamForm::Separate(Box::new(Self::locate_separate(section, span)?))
        } else {
            Self::locate_joined(section)?
        };
        Ok(Self { span, layout, form })
    }

    fn locate_separate(
        section: &mut SectionReader<'_>,
        span: WindowExtent,
    ) -> Result<[StoredStream; STREAMS], Reason> {
        let numbers = u64::from(span.regions) * numbers::NUMBER_BYTES_MAX as u64;
        let new = u64::from(span.new_bytes);
        // No run is empty, and each takes at least a byte of the new range.
        let runs = new.saturating_mul(5).min(u64::from(WINDOW_BYTES_MAX));
        Ok([
            StoredStream::locate(section, numbers)?,
            StoredStream::locate(section, numbers)?,
            StoredStream::locate(section, u64::from(span.regions))?,
            StoredStream::locate(section, numbers)?,
            StoredStream::locate(section, runs)?,
            StoredStream::locate(section, runs)?,
            StoredStream::locate(section, new)?,
            StoredStream::locate(section, new)?,
        ])
    }

    fn locate_joined(section: &mut SectionReader<'_>) -> Result<StreamForm, Reason> {
        let mut sizes = [0; LITERALS];
        for size in &mut sizes {
            *size = section.number_at_most(JOINED_BYTES_MAX, "bytes in a stream")?;
        }
        let stream = StoredStream::locate(section, JOINED_BYTES_MAX)?;
        if sizes.iter().sum::<u64>() > stream.raw_bytes {
            return Err(Reason::Malformed("stream sizes exceed the joined stream"));
        }
        Ok(StreamForm::Joined { sizes, stream })
    }

    /// Its streams, by name.
    pub(crate) fn streams(&self) -> Vec<(&'static str, &StoredStream)> {
        let layout = self.layout.iter().map(|stream| ("layout", stream));
        match &self.form {
            StreamForm::Separate(streams) => {
                layout.chain(STREAM_NAMES.into_iter().zip(streams.iter())).collect()
            }
            StreamForm::Joined { stream, .. } => layout.chain([("all", stream)]).collect(),
        }
    }

    /// Decompresses the layout, if there is one.
    pub(crate) fn layout(&self, delta: &dyn ReadAt) -> Result<Option<Vec<u8>>, Reason> {
        self.layout.as_ref().map(|stream| stream.decompress_all(delta, &[], NUMBERS_WINDOW_LOG)).transpose()
    }

    /// Decompresses the four control streams and returns the other four.
    pub(crate) fn open<'a>(&self, delta: &'a dyn ReadAt) -> Result<([Vec<u8>; 4], DataStreams<'a>), Reason> {
        match &self.form {
            StreamForm::Separate(streams) => {
                let [lengths, gaps, turns, shifts, rest @ ..] = &**streams;
                let unpack = |stream: &StoredStream| stream.decompress_all(delta, &[], NUMBERS_WINDOW_LOG);
                let control = [unpack(lengths)?, unpack(gaps)?, unpack(turns)?, unpack(shifts)?];
                Ok((control, DataStreams::Separate { delta, streams: Box::new(rest.clone()) }))
            }
            StreamForm::Joined { sizes, stream } => {
                let raw = stream.decompress_all(delta, &[], LITERALS_WINDOW_LOG)?;
                let mut rest = &raw[..];
                let mut parts = sizes.iter().map(|size| {
                    let bytes = usize::try_from(*size).unwrap_or(usize::MAX).min(rest.len());
                    let (part, after) = rest.split_at(bytes);
                    rest = after;
                    part.to_vec()
                });
                let mut part = || parts.next().unwrap_or_default();
                let control = [part(), part(), part(), part()];
                let rights = part();
                let runs = part();
                let values = part();
                let literals = rest.to_vec();
                Ok((control, DataStreams::Joined([rights, runs, values, literals])))
            }
        }
    }
}

/// The streams read while a window is applied: rights, runs, values, literals.
pub(crate) enum DataStreams<'a> {
    Separate { delta: &'a dyn ReadAt, streams: Box<[StoredStream; 4]> },
    Joined([Vec<u8>; 4]),
}

impl<'a> DataStreams<'a> {
    /// Decompresses `rights` and `runs`.
    pub(crate) fn differences(&self) -> Result<[Vec<u8>; 2], Reason> {
        match self {
            Self::Separate { delta, streams } => {
                let [rights, runs, ..] = &**streams;
                let unpack = |stream: &StoredStream| stream.decompress_all(*delta, &[], NUMBERS_WINDOW_LOG);
                Ok([unpack(rights)?, unpack(runs)?])
            }
            Self::Joined([rights, runs, ..]) => Ok([rights.clone(), runs.clone()]),
        }
    }

    /// Opens all four. The primer applies to the literals.
    pub(crate) fn decompress(self, primer: &[u8]) -> Result<[Decompressor<'a>; 4], Reason> {
        match self {
            Self::Separate { delta, streams } => {
                let [rights, runs, values, literals] = &*streams;
                Ok([
                    rights.decompress(delta, &[], NUMBERS_WINDOW_LOG)?,
                    runs.decompress(delta, &[], NUMBERS_WINDOW_LOG)?,
                    values.decompress(delta, &[], NUMBERS_WINDOW_LOG)?,
                    literals.decompress(delta, primer, LITERALS_WINDOW_LOG)?,
                ])
            }
            Self::Joined(parts) => Ok(parts.map(Decompressor::from_raw)),
        }
    }
}
