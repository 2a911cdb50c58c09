//! Applies a body's windows, producing regions and literals in new-file order. Every number is validated before use.

use std::cell::Cell;
use std::io::{self, Read, Write};
use std::rc::Rc;

use super::control::ControlStreams;
use super::differences::Corrections;
use super::header::WindowHeader;
use super::old::OldWindow;
use super::output::OutputBuffer;
use super::predict::{FieldPredictor, Predictors, Rebuilder, WindowRanges};
use super::primer;
use crate::access::{ReadAt, Scratch};
use crate::codec::Decompressor;
use crate::error::Reason;
use crate::limits::BUFFER_BYTES;
use crate::matching::Region;
use crate::models::PredictionCounts;

/// Literal bytes decompressed per step.
const LITERALS_BYTES: u32 = 64 << 10;

/// What a format needs to apply its body.
pub(crate) struct BodyApplier<'a> {
    pub(crate) old: &'a dyn ReadAt,
    pub(crate) delta: &'a dyn ReadAt,
    pub(crate) scratch: &'a dyn Scratch,
    pub(crate) container_memory_bytes: u64,
    pub(crate) windows: Vec<WindowHeader>,
    pub(crate) predictors: Predictors<'a>,
    pub(crate) counts: Option<&'a Cell<PredictionCounts>>,
}

impl<'a> BodyApplier<'a> {
    /// A reader of what the body's windows make from the transformed old file.
    pub(crate) fn into_reader(self, transformed: &'a dyn ReadAt) -> WindowApplier<'a> {
        WindowApplier::new(transformed, self.delta, self.windows, self.predictors).with_counts(self.counts)
    }
}

/// Streams the output of a body's windows.
pub(crate) struct WindowApplier<'a> {
    old: &'a dyn ReadAt,
    delta: &'a dyn ReadAt,
    windows: std::vec::IntoIter<WindowHeader>,
    window: Option<OpenWindow<'a>>,
    predictors: Predictors<'a>,
    /// Where the next window begins in the new file.
    new_at: u64,
    /// Set only when inspecting.
    counts: Option<&'a Cell<PredictionCounts>>,
    /// Buffered output.
    block: OutputBuffer,
    consumed: usize,
}

impl<'a> WindowApplier<'a> {
    pub(crate) fn new(
        old: &'a dyn ReadAt,
        delta: &'a dyn ReadAt,
        windows: Vec<WindowHeader>,
        predictors: Predictors<'a>,
    ) -> Self {
        let windows = windows.into_iter();
        Self {
            old,
            delta,
            windows,
            window: None,
            predictors,
            new_at: 0,
            counts: None,
            block: OutputBuffer::default(),
            consumed: 0,
        }
    }

    /// Uses the predictor that the windows were made with.
    pub(crate) fn with_predictor(self, predictor: &'a dyn FieldPredictor) -> Self {
        Self { predictors: Predictors { own: Some(predictor), ..self.predictors }, ..self }
    }

    pub(crate) fn with_counts(self, counts: Option<&'a Cell<PredictionCounts>>) -> Self {
        Self { counts, ..self }
    }

    pub(crate) fn write_all(mut self, out: &mut impl Write) -> Result<(), Reason> {
        while self.make_block()? {
            out.write_all(self.block.bytes()).map_err(Reason::Write)?;
        }
        Ok(())
    }

    /// Fails if any output is unread.
    pub(crate) fn end(mut self) -> Result<(), Reason> {
        if self.consumed < self.block.bytes().len() || self.make_block()? {
            return Err(Reason::Malformed("the windows have unused output"));
        }
        Ok(())
    }

    /// Makes the next block; false at the end.
    fn make_block(&mut self) -> Result<bool, Reason> {
        self.block.clear();
        self.consumed = 0;
        while self.block.bytes().len() < BUFFER_BYTES {
            if let Some(window) = &mut self.window {
                if window.make_piece(&mut self.block)? {
                    continue;
                }
                if let Some(window) = self.window.take() {
                    if let Some(counts) = self.counts {
                        counts.set(counts.get().plus(window.rebuilder.walk.counts()));
                    }
                    window.end()?;
                }
            }
            match self.windows.next() {
                Some(next) => {
                    self.window =
                        Some(OpenWindow::new(self.old, self.delta, &next, self.new_at, self.predictors)?);
                    self.new_at += u64::from(next.span.new_bytes);
                }
                None => break,
            }
        }
        Ok(!self.block.bytes().is_empty())
    }
}

impl Read for WindowApplier<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.block.bytes().len() && !self.make_block().map_err(Reason::into_io)? {
            return Ok(0);
        }
        let read = self.block.bytes().get(self.consumed..).unwrap_or_default().read(buffer)?;
        self.consumed += read;
        Ok(read)
    }
}

/// The window being applied.
struct OpenWindow<'a> {
    old: OldWindow<'a>,
    regions: Rc<[Region]>,
    done_regions: usize,
    /// Progress within the current region.
    done_bytes: u32,
    /// Progress within the window.
    written: u32,
    new_bytes: u32,
    rebuilder: Rebuilder<'a>,
    corrections: Corrections<'a>,
    literals: Decompressor<'a>,
}

impl<'a> OpenWindow<'a> {
    fn new(
        source: &'a dyn ReadAt,
        delta: &'a dyn ReadAt,
        located: &WindowHeader,
        new_at: u64,
        predictors: Predictors<'a>,
    ) -> Result<Self, Reason> {
        let span = located.span;
        let end = span.old_at.saturating_add(u64::from(span.old_bytes));
        let mut old = OldWindow::new(source, span.old_at..end)?;
        let ([lengths, gaps, turns, shifts], rest) = located.open(delta)?;
        let control = ControlStreams { lengths, gaps, turns, shifts };
        let regions: Rc<[Region]> =
            control.decode(span.regions as usize, span.old_bytes, span.new_bytes)?.into();
        drop(control);
        let windows = WindowRanges { old: span.old_at..end, new: new_at..new_at + u64::from(span.new_bytes) };
        let layout = located.layout(delta)?;
        let rebuilder = Rebuilder::new(source, windows, predictors, layout.as_deref(), &regions)?;
        let primer = primer::gather(&regions, span.old_bytes, span.new_bytes, &mut old)?;
        let [rights, runs, values, literals] = rest.decompress(&primer)?;
        Ok(Self {
            old,
            regions,
            done_regions: 0,
            done_bytes: 0,
            written: 0,
            new_bytes: span.new_bytes,
            rebuilder,
            corrections: Corrections::new(rights, runs, values)?,
            literals,
        })
    }

    /// Appends the next piece; false when the window is complete.
    fn make_piece(&mut self, out: &mut OutputBuffer) -> Result<bool, Reason> {
        let region = self.regions.get(self.done_regions);
        let literals_end = region.map_or(self.new_bytes, |region| region.new);
        if self.written < literals_end {
            let bytes = (literals_end - self.written).min(LITERALS_BYTES);
            self.literals.fill(out.spare(bytes as usize))?;
            out.commit(bytes as usize);
            self.written += bytes;
            return Ok(true);
        }
        let Some(region) = region else { return Ok(false) };
        let old = &mut self.old;
        let corrections = &mut self.corrections;
        let applied = self.rebuilder.walk.apply(region, self.done_bytes, old, corrections, out)?;
        self.written += applied;
        self.done_bytes += applied;
        if self.done_bytes == region.bytes {
            self.done_regions += 1;
            self.done_bytes = 0;
        }
        Ok(true)
    }

    /// Fails if any corrections or literals are unused.
    fn end(self) -> Result<(), Reason> {
        self.corrections.end()?;
        self.literals.end()
    }
}
