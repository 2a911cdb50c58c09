//! Inspects a patch and its body.

use std::cell::Cell;
use std::io;

use super::PATCH_VERSION;
use super::body::Body;
use super::header::Header;
use crate::access::{ReadAt, ScratchMemory};
use crate::codec::SectionReader;
use crate::error::Reason;
use crate::inspection::{Inspection, Subject};
use crate::models::PredictionCounts;
use crate::windows::Inspector;

/// Parses a patch. Given the old file, also applies it to count predictions.
pub(crate) fn inspect(delta: &dyn ReadAt, old: Option<&dyn ReadAt>) -> Result<Inspection, Reason> {
    let mut section = SectionReader::new(delta, 0..delta.size())?;
    let header = Header::read(&mut section)?;
    let body = Body::read(&mut section, delta, header.old_bytes, header.new_bytes)?;
    let mut inspector = Inspector::new(mapped_bytes(&body, header.new_bytes));
    body.inspect(&mut inspector, delta, header.new_bytes)?;
    if let Some(old) = old {
        body.count_predictions(&mut inspector, old, delta)?;
    }
    let format = u16::from(PATCH_VERSION);
    inspector.finish(delta.size(), Subject::File, format, header.old_bytes, header.new_bytes)
}

/// The body's size in the [`Map`](crate::inspection::Map): that of the transformed file, without tensors.
pub(crate) fn mapped_bytes(body: &Body, new_bytes: u64) -> u64 {
    match body {
        Body::Whole(_) | Body::Windows(_) => new_bytes,
        Body::Format { header, .. } => header.window_bytes(),
    }
}

impl Body {
    /// Adds its streams, and appends its bytes to the map.
    pub(crate) fn inspect(
        &self,
        inspector: &mut Inspector,
        delta: &dyn ReadAt,
        new_bytes: u64,
    ) -> Result<(), Reason> {
        let windows = match self {
            Self::Whole(stream) => {
                inspector.add_whole(stream, new_bytes);
                return Ok(());
            }
            Self::Windows(windows) => windows,
            Self::Format { header, windows } => {
                header.inspect(inspector);
                windows
            }
        };
        windows.iter().try_for_each(|window| inspector.add_window(window, delta))
    }

    /// Applies the body, with no limit on container memory, and discards the output.
    pub(crate) fn count_predictions(
        self,
        inspector: &mut Inspector,
        old: &dyn ReadAt,
        delta: &dyn ReadAt,
    ) -> Result<(), Reason> {
        let counts = Cell::new(PredictionCounts::default());
        self.apply_counting(old, delta, &ScratchMemory, u64::MAX, Some(&counts), &mut io::sink())?;
        inspector.add_predictions(counts.get());
        Ok(())
    }
}
