//! Makes a patch body: finds regions, then encodes their corrections and the literals.

use std::io;
use std::rc::Rc;

use super::body::{WHOLE, WINDOWS};
use super::control::ControlStreams;
use super::differences::CorrectionRecorder;

use super::old::OldWindow;
use super::output::OutputBuffer;
use super::predict::{Rebuilder, WindowRanges};
use super::prices::prices;
use super::regions::{self, WindowPair};
use super::window::{self, WindowExtent};
use super::{Options, primer};
use crate::access::ReadAt;
use crate::codec;
use crate::error::Reason;
use crate::formats::interface::{Candidate, FieldPredictor};
use crate::formats::registry;
use crate::limits::{NUMBERS_WINDOW_LOG, REGIONS_MAX, WHOLE_WINDOW_LOG};
use crate::matching::{self, MatchWindow, Region};
use crate::numbers;
use crate::progress::{Progress, ProgressMeter};

/// A larger file with no source is compressed with zstd only; trying every method would take minutes.
const SOURCELESS_BYTES_MAX: u64 = 16 << 20;

/// Relative durations for progress reports: finding regions (up to three passes), and encoding them.
const WORK_FIND: u64 = 1;
const WORK_WRITE: u64 = 3;
const WORK_ALL: u64 = 3 * WORK_FIND + WORK_WRITE;

/// Returns the smallest body found that turns `old` into `new`.
pub(crate) fn make(
    old: &dyn ReadAt,
    new: &dyn ReadAt,
    options: &Options,
    on_progress: &mut dyn FnMut(Progress),
) -> io::Result<Vec<u8>> {
    let mut meter = ProgressMeter::new(new.size().saturating_mul(WORK_ALL), on_progress);
    if old.size() == 0 && new.size() > SOURCELESS_BYTES_MAX {
        let mut body = vec![WHOLE];
        codec::compress_file(new, WHOLE_WINDOW_LOG)?.write(&mut body);
        meter.finish();
        return Ok(body);
    }
    let body = make_with_formats(old, new, options, &mut meter)?;
    let whole = make_whole(new, body.len())?;
    meter.finish();
    Ok(match whole {
        Some(whole) if whole.len() < body.len() => whole,
        _ => body,
    })
}

/// Tries the formats, then generic windows.
fn make_with_formats(
    old: &dyn ReadAt,
    new: &dyn ReadAt,
    options: &Options,
    meter: &mut ProgressMeter<'_>,
) -> io::Result<Vec<u8>> {
    let mut candidates = Vec::new();
    for (tag, codec) in registry::body_codecs() {
        match codec.make(old, new, BodyWriter { bytes: vec![tag], options, meter })? {
            Some(Candidate::Final(body)) => return Ok(body),
            Some(Candidate::IfSmaller(body)) => candidates.push(body),
            None => {}
        }
    }
    let generic = BodyWriter { bytes: vec![WINDOWS], options, meter }.finish(old, new, None)?;
    Ok(candidates.into_iter().fold(generic, |best, body| if body.len() < best.len() { body } else { best }))
}

/// A whole-file body. `None` if estimates show that it cannot beat `body_bytes`.
fn make_whole(new: &dyn ReadAt, body_bytes: usize) -> io::Result<Option<Vec<u8>>> {
    /// The best level's output is at least 1/N of the fast level's.
    const ESTIMATE_DIVISOR: usize = 3;
    /// Compressing a file this small takes ten times its size in memory, more than any other step.
    const SMALL_BYTES: u64 = 8 << 20;
    /// A body that saves less than 1/N has found little more than a common header.
    const UNRELATED_DIVISOR: u64 = 256;
    let estimate = codec::estimate(new)?;
    if body_bytes < estimate / ESTIMATE_DIVISOR {
        return Ok(None);
    }
    let mut body = vec![WHOLE];
    // The old file gave nothing, and the best level would take seconds to find that nothing else does.
    if body_bytes as u64 >= new.size() - new.size() / UNRELATED_DIVISOR
        && codec::is_noise(new, WHOLE_WINDOW_LOG)?
    {
        codec::store_file(new)?.write(&mut body);
        return Ok(Some(body));
    }
    // Barely compressible data, such as weights, has no distant repeats, so an estimate in parts is close.
    let barely_compresses = estimate as u64 >= new.size() - new.size() / 5;
    if barely_compresses && new.size() <= SMALL_BYTES && body_bytes < estimate {
        let in_parts = codec::estimate_in_parts(new)?;
        if body_bytes < in_parts - in_parts / 10 {
            return Ok(None);
        }
    }
    codec::compress_file(new, WHOLE_WINDOW_LOG)?.write(&mut body);
    Ok(Some(body))
}

/// A body being made: a format appends its header, and finishes it with windows.
pub(crate) struct BodyWriter<'a, 'm> {
    /// The body so far, starting with its tag.
    pub(crate) bytes: Vec<u8>,
    pub(crate) options: &'a Options,
    meter: &'a mut ProgressMeter<'m>,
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
        let windows = matching::windows(old, new)?;
        numbers::put(&mut self.bytes, windows.len() as u64);
        for MatchWindow { old: old_range, new: new_range } in windows {
            let windows = WindowRanges { old: old_range, new: new_range };
            let pair = WindowPair { old_file: old, new_file: new, windows, predictor };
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
    let rebuilder = Rebuilder::new(pair.old_file, pair.windows.clone(), pair.predictor, layout, regions)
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
    window::write(span, layout, &streams, &primer, options.strength(), options.threads, &mut window)?;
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
