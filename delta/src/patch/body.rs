//! Parses and applies a patch body. Sizes and digests come from the patch header or the trees.
//!
//! | bytes | what |
//! |---|---|
//! | 1 | 0 whole; 1 windows; else a format's tag (`formats/registry.rs`) |
//! | whole | a stream: the new file |
//! | windows | number of windows; each window, in the new file's order (`windows/header.rs`) |
//! | a format's | its header (`format.rs` in its folder); windows |

use std::cell::Cell;
use std::io::Write;

use crate::access::{ReadAt, Scratch};
use crate::codec::{SectionReader, StoredStream};
use crate::error::Reason;
use crate::formats::interface::BodyHeader;
use crate::formats::registry;
use crate::limits::{BUFFER_BYTES, WHOLE_WINDOW_LOG, WINDOW_BYTES_MIN, WINDOWS_MAX};
use crate::models::PredictionCounts;
use crate::windows::{BodyApplier, Predictors, WindowApplier, WindowHeader};

pub(super) const WHOLE: u8 = 0;
pub(super) const WINDOWS: u8 = 1;

/// A body's parts, located in its delta.
pub(crate) enum Body {
    Whole(StoredStream),
    Windows(Vec<WindowHeader>),
    Format { header: Box<dyn BodyHeader>, windows: Vec<WindowHeader> },
}

impl Body {
    /// Parses a body that must fill `delta`.
    pub(crate) fn read_all(delta: &dyn ReadAt, old_bytes: u64, new_bytes: u64) -> Result<Self, Reason> {
        let mut section = SectionReader::new(delta, 0..delta.size())?;
        let body = Self::read(&mut section, delta, old_bytes, new_bytes)?;
        if section.is_at_end() { Ok(body) } else { Err(Reason::Malformed("bytes follow the end of a body")) }
    }

    /// Parses a body's headers and skips its stream payloads.
    pub(crate) fn read(
        section: &mut SectionReader<'_>,
        delta: &dyn ReadAt,
        old_bytes: u64,
        new_bytes: u64,
    ) -> Result<Self, Reason> {
        match section.byte()? {
            WHOLE => {
                let stream = StoredStream::locate(section, new_bytes)?;
                if stream.raw_bytes != new_bytes {
                    return Err(Reason::Malformed("it holds less than the new file"));
                }
                Ok(Self::Whole(stream))
            }
            WINDOWS => read_windows(section, new_bytes).map(Self::Windows),
            tag => {
                let header = match registry::stream_codecs().find(|(known, _)| *known == tag) {
                    Some((_, codec)) => codec.read(section, delta, new_bytes)?,
                    None => registry::body_codec(tag)?.read(section, delta, old_bytes, new_bytes)?,
                };
                let windows = read_windows(section, header.window_bytes())?;
                Ok(Self::Format { header, windows })
            }
        }
    }

    /// Total size of the transformed old and new files; 0 for a generic body.
    pub(crate) fn plain_bytes(&self) -> u64 {
        match self {
            Self::Whole(_) | Self::Windows(_) => 0,
            Self::Format { header, .. } => header.plain_bytes(),
        }
    }

    /// Writes the new file, of exactly the declared size. The caller verifies its digest.
    pub(crate) fn apply(
        self,
        old: &dyn ReadAt,
        delta: &dyn ReadAt,
        scratch: &dyn Scratch,
        container_memory_bytes: u64,
        new: &mut impl Write,
    ) -> Result<(), Reason> {
        self.apply_counting(old, delta, scratch, container_memory_bytes, None, new)
    }

    /// Like [`apply`](Self::apply), and counts predictions.
    pub(super) fn apply_counting(
        self,
        old: &dyn ReadAt,
        delta: &dyn ReadAt,
        scratch: &dyn Scratch,
        container_memory_bytes: u64,
        counts: Option<&Cell<PredictionCounts>>,
        new: &mut impl Write,
    ) -> Result<(), Reason> {
        let predictors = Predictors::new(registry::field_predictor);
        match self {
            Self::Whole(stream) => write_stream(&stream, delta, new),
            Self::Windows(windows) => {
                WindowApplier::new(old, delta, windows, predictors).with_counts(counts).write_all(new)
            }
            Self::Format { header, windows } => header.apply(
                BodyApplier { old, delta, scratch, container_memory_bytes, windows, predictors, counts },
                new,
            ),
        }
    }
}

fn read_windows(section: &mut SectionReader<'_>, new_bytes: u64) -> Result<Vec<WindowHeader>, Reason> {
    let count = section.number_at_most(WINDOWS_MAX, "windows")?;
    let mut windows = Vec::new();
    let mut left = new_bytes;
    for _ in 0..count {
        let window = WindowHeader::read(section)?;
        left = left
            .checked_sub(u64::from(window.span.new_bytes))
            .filter(|_| window.span.new_bytes > 0)
            .ok_or(Reason::Malformed("windows are empty or longer than the new file"))?;
        // Each window scans its old range, so many small ones would be costly.
        if left > 0 && u64::from(window.span.new_bytes) < WINDOW_BYTES_MIN {
            return Err(Reason::Malformed("a window before the last is too small"));
        }
        windows.push(window);
    }
    if left > 0 {
        return Err(Reason::Malformed("the windows end before the new file does"));
    }
    Ok(windows)
}

fn write_stream(stream: &StoredStream, delta: &dyn ReadAt, new: &mut impl Write) -> Result<(), Reason> {
    let mut decompressor = stream.decompress(delta, &[], WHOLE_WINDOW_LOG)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    while decompressor.remaining() > 0 {
        let bytes =
            usize::try_from(decompressor.remaining()).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES));
        let part = buffer.get_mut(..bytes).unwrap_or_default();
        decompressor.fill(part)?;
        new.write_all(part).map_err(Reason::Write)?;
    }
    decompressor.end()
}
