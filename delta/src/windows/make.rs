//! Makes a body's windows: finds regions, then encodes their corrections and the literals.

use std::io;
use std::rc::Rc;

use super::control::ControlStreams;
use super::differences::CorrectionRecorder;
use super::header::{self, WindowExtent};
use super::old::OldWindow;
use super::output::OutputBuffer;
use super::predict::{FieldPredictor, Predictors, Rebuilder, WindowRanges};
use super::prices::prices;
use super::primer;
use super::regions::{self, WindowPair};
use crate::access::ReadAt;
use crate::codec;
use crate::error::Reason;
use crate::limits::{NUMBERS_WINDOW_LOG, REGIONS_MAX};
use crate::matching::{self, MatchWindow, Region};
use crate::numbers;
use crate::options::Options;
use crate::progress::ProgressMeter;

/// Relative durations for progress reports: finding regions (up to three passes), and encoding them.
const WORK_FIND: u64 = 1;
const WORK_WRITE: u64 = 3;
pub(crate) const WORK_ALL: u64 = 3 * WORK_FIND + WORK_WRITE;

/// A body being made: a format appends its header, and finishes it with windows.
pub(crate) struct BodyWriter<'a, 'm> {
    /// The body so far, starting with its tag.
    pub(crate) bytes: Vec<u8>,
    pub(crate) options: &'a Options,
    pub(crate) predictors: Predictors<'static>,
    pub(crate) meter: &'a mut ProgressMeter<'m>,
}

impl BodyWriter<'_, '_> {
    /// Appends a compressed stream with a window of [`NUMBERS_WINDOW_LOG`].
    pub(crate) fn put_stream(&mut self, raw: &[u8]) -> io::Result<()> {
        codec::compress(raw, &[], NUMBERS_WINDOW_LOG, self.options.strength())?.write(&mut self.bytes);
        Ok(())
    }

    /// Appends the windows that turn `old` into `new`. Both may be transformed files.
    pub(crate) fn finish(
        mut self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        predictor: Option<&dyn FieldPredictor>,
    ) -> io::Result<Vec<u8>> {
        let predictors = Predictors { own: predictor, ..self.predictors };
        let windows = matching::windows(old, new)?;
        numbers::put(&mut self.bytes, windows.len() as u64);
        for MatchWindow { old: old_range, new: new_range } in windows {
            let windows = WindowRanges { old: old_range, new: new_range };
            let pair = WindowPair { old_file: old, new_file: new, windows, predictors };
            self.bytes.extend_from_slice(&make_window(&pair, self.options, self.meter)?);
        }
        Ok(self.bytes)
    }
}

/// From this many literal bytes on, skip prices that change their count by less than 1/[`SIMILAR_DIVISOR`].
const COSTLY_LITERALS: u64 = 128 << 10;
const SIMILAR_DIVISOR: u64 = 32;

/// Encodes the window with each candidate set of prices and keeps the smallest.
fn make_window(
    pair: &WindowPair<'_>,
    options: &Options,
    meter: &mut ProgressMeter<'_>,
) -> io::Result<Vec<u8>> {
    let bytes = pair.windows.new.end - pair.windows.new.start;
    let found = regions::find(pair, options, &mut || meter.advance(bytes * WORK_FIND))?;
    let mut best: Option<Vec<u8>> = None;
    let all = prices(&pair.new_bytes()?);
    // Optimise for all prices first, so that the images can be freed.
    let optimised = all.iter().map(|prices| {
        let mut regions = matching::optimise(&found.old_image, &found.new_image, &found.regions, prices);
        keep_longest(&mut regions, REGIONS_MAX as usize);
        regions.into()
    });
    let optimised: Vec<Rc<[Region]>> = optimised.collect();
    let layout = found.into_layout();
    let literal_bytes =
        |regions: &[Region]| bytes - regions.iter().map(|one| u64::from(one.bytes)).sum::<u64>();
    let mut tried: Vec<&Rc<[Region]>> = Vec::new();
    for regions in &optimised {
        let literals = literal_bytes(regions);
        let is_alike = |other: &&Rc<[Region]>| {
            *other == regions
                || literals >= COSTLY_LITERALS
                    && literals.abs_diff(literal_bytes(other)) < literals / SIMILAR_DIVISOR
        };
        if !tried.iter().any(is_alike) {
            tried.push(regions);
            let window = encode_window(pair, regions, layout.as_deref(), options)?;
            if best.as_ref().is_none_or(|best| window.len() < best.len()) {
                best = Some(window);
            }
        }
        meter.advance(bytes * WORK_WRITE / all.len() as u64);
    }
    Ok(best.unwrap_or_default())
}

fn encode_window(
    pair: &WindowPair<'_>,
    regions: &Rc<[Region]>,
    layout: Option<&[u8]>,
    options: &Options,
) -> io::Result<Vec<u8>> {
    let short = |bytes: u64| u32::try_from(bytes).expect("BUG: a window beyond WINDOW_BYTES_MAX");
    let count = |regions: usize| u32::try_from(regions).expect("BUG: regions beyond REGIONS_MAX");
    let span = WindowExtent {
        old_at: pair.windows.old.start,
        old_bytes: short(pair.windows.old.end - pair.windows.old.start),
        new_bytes: short(pair.windows.new.end - pair.windows.new.start),
        regions: count(regions.len()),
    };
    let mut old = OldWindow::new(pair.old_file, pair.windows.old.clone()).map_err(Reason::into_io)?;
    let primer =
        primer::gather(regions, span.old_bytes, span.new_bytes, &mut old).map_err(Reason::into_io)?;
    let rebuilder = Rebuilder::new(pair.old_file, pair.windows.clone(), pair.predictors, layout, regions)
        .map_err(Reason::into_io)?;
    let new = pair.new_bytes()?;
    let recorded = record(&mut old, &new, regions, rebuilder).map_err(Reason::into_io)?;
    let ControlStreams { lengths, gaps, turns, shifts } = ControlStreams::encode(regions);
    let streams = [
        lengths,
        gaps,
        turns,
        shifts,
        recorded.rights,
        recorded.runs,
        recorded.values,
        literals(&new, regions),
    ];
    drop(new);
    let mut window = Vec::new();
    header::write(span, layout, &streams, &primer, options.strength(), options.threads, &mut window)?;
    Ok(window)
}

/// Leaves out the shortest regions if there are too many.
fn keep_longest(regions: &mut Vec<Region>, most: usize) {
    let mut shortest = 1;
    while regions.len() > most {
        shortest *= 2;
        regions.retain(|region| region.bytes >= shortest);
    }
}

/// Rebuilds every region as the applier will, and records what is wrong.
fn record(
    old: &mut OldWindow<'_>,
    new: &[u8],
    regions: &[Region],
    mut rebuilder: Rebuilder<'_>,
) -> Result<super::differences::Differences, Reason> {
    let mut recorder = CorrectionRecorder::new(new);
    let mut output = OutputBuffer::default();
    for region in regions {
        recorder.seek(region.new as usize);
        let mut done = 0;
        while done < region.bytes {
            output.clear();
            done += rebuilder.walk.record(region, done, old, &mut recorder, &mut output)?;
        }
    }
    Ok(recorder.finish())
}

/// The new bytes that are in no region.
fn literals(new: &[u8], regions: &[Region]) -> Vec<u8> {
    let mut literals = Vec::new();
    let mut done = 0;
    for region in regions {
        literals.extend_from_slice(&new[done..region.new as usize]);
        done = (region.new + region.bytes) as usize;
    }
    literals.extend_from_slice(&new[done..]);
    literals
}
