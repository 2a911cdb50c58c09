//! Finds a window's regions. A format may first normalise both ranges into *images* in which moved code looks the same.

use std::borrow::Cow;
use std::io;

use super::predict::{Predictors, WindowRanges};
use crate::access::{ReadAt, view};
use crate::matching::{self, Region};
use crate::options::Options;

/// A window's regions and the images that they were found in.
pub(crate) struct WindowMatches<'a> {
    pub(crate) regions: Vec<Region>,
    /// Used to price the regions. Usually the raw bytes.
    pub(crate) old_image: Cow<'a, [u8]>,
    pub(crate) new_image: Cow<'a, [u8]>,
    /// The encoded layout to store in the patch.
    pub(crate) layout: Option<Vec<u8>>,
}

impl WindowMatches<'_> {
    /// Frees the images.
    pub(super) fn into_layout(self) -> Option<Vec<u8>> {
        self.layout
    }
}

/// The two ranges to compare. They are loaded on demand, since indices and images already take much memory.
pub(crate) struct WindowPair<'a> {
    pub(crate) old_file: &'a dyn ReadAt,
    pub(crate) new_file: &'a dyn ReadAt,
    pub(crate) windows: WindowRanges,
    pub(super) predictors: Predictors<'a>,
}

impl<'a> WindowPair<'a> {
    pub(crate) fn old_bytes(&self) -> io::Result<Cow<'a, [u8]>> {
        view(self.old_file, self.windows.old.clone())
    }

    pub(crate) fn new_bytes(&self) -> io::Result<Cow<'a, [u8]>> {
        view(self.new_file, self.windows.new.clone())
    }
}

/// Calls `on_pass` after each matching pass.
pub(super) fn find<'a>(
    pair: &WindowPair<'a>,
    options: &Options,
    on_pass: &mut dyn FnMut(),
) -> io::Result<WindowMatches<'a>> {
    if let Some(predictor) = pair.predictors.own.or_else(|| (pair.predictors.for_layouts)().ok())
        && let Some(found) = predictor.find_regions(pair, options, on_pass)?
    {
        return Ok(found);
    }
    let old_image = pair.old_bytes()?;
    let new_image = pair.new_bytes()?;
    let regions = matching::find(&old_image, &new_image, options.matching(), options.threads);
    on_pass();
    Ok(WindowMatches { regions, old_image, new_image, layout: None })
}
