//! Makes a patch body: tries the formats, generic windows and the whole file, and keeps the smallest.

use std::io;

use super::body::{WHOLE, WINDOWS};
use crate::access::ReadAt;
use crate::codec;
use crate::formats::interface::Candidate;
use crate::formats::registry;
use crate::limits::WHOLE_WINDOW_LOG;
use crate::options::Options;
use crate::progress::{Progress, ProgressMeter};
use crate::windows::{BodyWriter, Predictors, WORK_ALL};

/// A larger file with no source is compressed with zstd only; trying every method would take minutes.
const SOURCELESS_BYTES_MAX: u64 = 16 << 20;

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
    let predictors = Predictors::new(registry::field_predictor);
    let mut candidates = Vec::new();
    for (tag, codec) in registry::body_codecs() {
        match codec.make(old, new, BodyWriter { bytes: vec![tag], options, predictors, meter })? {
            Some(Candidate::Final(body)) => return Ok(body),
            Some(Candidate::IfSmaller(body)) => candidates.push(body),
            None => {}
        }
    }
    let generic = BodyWriter { bytes: vec![WINDOWS], options, predictors, meter }.finish(old, new, None)?;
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
