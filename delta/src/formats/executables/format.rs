//! Executables as a [`Format`]. They have no body type of their own; prediction applies to any window that contains
//! them.

use std::io;
use std::rc::Rc;

use super::{
    ElfModel, Layout, PredictorInputs, Projection, References, blank, comparable_new, comparable_old,
};
use crate::access::ReadAt;
use crate::error::Reason;
use crate::formats::Format;
use crate::matching::{self, Region};
use crate::options::Options;
use crate::windows::{FieldPredictor, Rebuilder, WindowMatches, WindowPair, WindowRanges};

pub(crate) struct Executables;

impl Format for Executables {
    fn field_predictor(&self) -> Option<&dyn FieldPredictor> {
        Some(self)
    }
}

impl FieldPredictor for Executables {
    /// Matches first with all references zeroed, then refines with targets projected through the regions found so far.
    fn find_regions<'a>(
        &self,
        pair: &WindowPair<'a>,
        options: &Options,
        on_pass: &mut dyn FnMut(),
    ) -> io::Result<Option<WindowMatches<'a>>> {
        let old = Layout::read(pair.old_file, pair.windows.old.clone())?;
        let new = Layout::read(pair.new_file, pair.windows.new.clone())?;
        let (Some(old), Some(new)) = (&old, &new) else { return Ok(None) };
        let old_references = References::find(old, pair.old_file)?;
        let new_references = References::find(new, pair.new_file)?;
        let find = |old: &[u8], new: &[u8]| matching::find(old, new, options.matching(), options.threads);
        let old_blank = blank(pair.old_bytes()?.into_owned(), &old_references);
        let new_blank = blank(pair.new_bytes()?.into_owned(), &new_references);
        let mut regions = find(&old_blank, &new_blank);
        drop((old_blank, new_blank));
        on_pass();
        let new_image = comparable_new(&pair.new_bytes()?, new, &new_references);
        drop(new_references);
        let mut old_image = Vec::new();
        for _ in 0..options.passes() {
            drop(old_image);
            old_image = comparable_old(&pair.old_bytes()?, old, &old_references, &Projection::new(&regions));
            regions = find(&old_image, &new_image);
            on_pass();
        }
        let layout = Some(new.encode(old));
        Ok(Some(WindowMatches { regions, old_image: old_image.into(), new_image: new_image.into(), layout }))
    }

    fn rebuilder<'a>(
        &'a self,
        old: &'a dyn ReadAt,
        windows: WindowRanges,
        encoded: Option<&[u8]>,
        regions: &Rc<[Region]>,
    ) -> Result<Rebuilder<'a>, Reason> {
        let encoded = encoded.ok_or(Reason::Malformed("a window of executables has no layout"))?;
        let layout = Layout::read(old, windows.old.clone()).map_err(Reason::from_old)?;
        let layout = layout.ok_or(Reason::Malformed("got an ELF layout but the old file has none"))?;
        let new = Layout::decode(encoded, &layout, windows.new)?;
        let references = References::find_lazily(&layout, old).map_err(Reason::from_old)?;
        let model =
            ElfModel::new(references, PredictorInputs { old: layout, new, regions: Rc::clone(regions) });
        Rebuilder::with_model_and_tar(model, old, windows.old)
    }
}
