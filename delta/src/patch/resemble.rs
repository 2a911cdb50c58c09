//! Finding the regions of a window: on the bytes themselves, or where a format predicts fields, on images of both stretches in
//! which moved code looks alike.

use std::borrow::Cow;
use std::io;

use super::Options;
use super::predict::Windows;
use crate::access::{ReadAt, view};
use crate::formats::interface::FieldPredictor;
use crate::formats::registry;
use crate::matching::{self, Region};

/// What a window's regions were found on.
pub(crate) struct Resemblance<'a> {
    pub(crate) regions: Vec<Region>,
    /// The images of both stretches that regions are weighed on; mostly the bytes themselves.
    pub(crate) old_image: Cow<'a, [u8]>,
    pub(crate) new_image: Cow<'a, [u8]>,
    /// What must be told of the new layout.
    pub(crate) layout: Option<Vec<u8>>,
}

impl Resemblance<'_> {
    /// Gives up everything but what must be told.
    pub(super) fn into_layout(self) -> Option<Vec<u8>> {
        self.layout
    }
}

/// Two stretches, and the files that they are of. Their bytes are in memory only while they are looked at: indices and
/// images take enough of it.
pub(crate) struct Pair<'a> {
    pub(crate) old_file: &'a dyn ReadAt,
    pub(crate) new_file: &'a dyn ReadAt,
    pub(crate) windows: Windows,
    /// The body's own predictor, which replaces the registry's.
    pub(super) predictor: Option<&'a dyn FieldPredictor>,
}

impl<'a> Pair<'a> {
    /// The bytes of the old stretch.
    pub(crate) fn old_bytes(&self) -> io::Result<Cow<'a, [u8]>> {
        view(self.old_file, self.windows.old.clone())
    }

    /// The bytes of the new stretch.
    pub(crate) fn new_bytes(&self) -> io::Result<Cow<'a, [u8]>> {
        view(self.new_file, self.windows.new.clone())
    }
}

/// Finds the regions of a pair; says so each time that it has looked.
pub(super) fn find<'a>(
    pair: &Pair<'a>,
    options: &Options,
    looked: &mut dyn FnMut(),
) -> io::Result<Resemblance<'a>> {
    if let Some(predictor) = pair.predictor.or_else(|| registry::field_predictor().ok())
        && let Some(found) = predictor.find_regions(pair, options, looked)?
    {
        return Ok(found);
    }
    let (old_image, new_image) = (pair.old_bytes()?, pair.new_bytes()?);
    let regions = matching::find(&old_image, &new_image, options.matching(), options.threads);
    looked();
    Ok(Resemblance { regions, old_image, new_image, layout: None })
}
