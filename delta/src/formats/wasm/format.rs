//! The [`Format`] for WebAssembly: a patch body between two wide forms, with predicted indices.
//!
//! After its tag, the body holds:
//! - a number: the size of the new wide form;
//! - windows that turn the old wide form into the new one.

use std::io::{self, Write};
use std::rc::Rc;

use super::{BlockMap, FieldIndex, Hints, IndexModel, NarrowingReader, ShiftSurvey, WidenError};
use crate::access::{ReadAt, Scratch, ScratchFile, view};
use crate::codec::SectionReader;
use crate::error::Reason;
use crate::formats::Format;
use crate::formats::interface::{BodyCodec, BodyHeader, Candidate, copy_all_exact};
use crate::limits::{OPENED_FILE_BYTES_MAX, PLAIN_BYTES_MAX};
use crate::matching::{self, Region};
use crate::numbers;
use crate::options::Options;
use crate::reading::Reading;
use crate::windows::{
    BodyApplier, BodyWriter, FieldPredictor, Rebuilder, WindowMatches, WindowPair, WindowRanges,
};

pub(crate) struct Wasm;

impl Format for Wasm {
    fn body_codec(&self) -> Option<&dyn BodyCodec> {
        Some(self)
    }
}

impl BodyCodec for Wasm {
    /// Diffs the wide forms, if both files are WebAssembly modules.
    fn make(
        &self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        mut body: BodyWriter<'_, '_>,
    ) -> io::Result<Option<Candidate>> {
        if old.size().max(new.size()) > OPENED_FILE_BYTES_MAX {
            return Ok(None);
        }
        let widen = |file: &dyn ReadAt| {
            let mut wide = Vec::new();
            let bytes = view(file, 0..file.size())?;
            let widened = super::widen(&mut &bytes[..], file.size(), &mut wide);
            io::Result::Ok(widened.ok().map(|widened| (wide, widened)))
        };
        let Some((old, widened)) = widen(old)? else { return Ok(None) };
        let map = widened.map;
        let Some((new, widened)) = widen(new)? else { return Ok(None) };
        numbers::put(&mut body.bytes, widened.bytes);
        let body = body.finish(&old, &new, Some(&map))?;
        Ok(Some(Candidate::Final(body)))
    }

    fn read(
        &self,
        section: &mut SectionReader<'_>,
        _: &dyn ReadAt,
        _: u64,
        new_bytes: u64,
    ) -> Result<Box<dyn BodyHeader>, Reason> {
        let wide_bytes = section.number_at_most(PLAIN_BYTES_MAX, "bytes of a module's wide form")?;
        Ok(Box::new(ModuleSizes { wide_bytes, new_bytes }))
    }
}

struct ModuleSizes {
    wide_bytes: u64,
    new_bytes: u64,
}

impl BodyHeader for ModuleSizes {
    fn window_bytes(&self) -> u64 {
        self.wide_bytes
    }

    fn plain_bytes(&self) -> u64 {
        self.wide_bytes
    }

    fn apply(self: Box<Self>, applier: BodyApplier<'_>, new: &mut dyn Write) -> Result<(), Reason> {
        let (wide, map) = widen_old(applier.old, applier.scratch)?;
        let reader = applier.into_reader(&*wide).with_predictor(&map);
        copy_all_exact(NarrowingReader::new(reader), new, self.new_bytes)
    }
}

/// Writes the old module's wide form to scratch space. It parsed when the patch was made, so it must parse now.
fn widen_old(old: &dyn ReadAt, scratch: &dyn Scratch) -> Result<(Box<dyn ScratchFile>, BlockMap), Reason> {
    let mut wide = scratch.file().map_err(Reason::Write)?;
    // `widen` does its own buffering.
    let widened =
        super::widen(&mut Reading::new(old), old.size(), &mut *wide).map_err(|error| match error {
            WidenError::Write(error) => Reason::Write(error),
            WidenError::Read(error) => Reason::from_old(error),
            _ => Reason::Malformed("the old file is not a WebAssembly module"),
        })?;
    wide.flush().map_err(Reason::Write)?;
    Ok((wide, widened.map))
}

impl FieldPredictor for BlockMap {
    /// Matches the modules as they are, then again with the old one's references rewritten to their likely new values.
    fn find_regions<'a>(
        &self,
        pair: &WindowPair<'a>,
        options: &Options,
        on_pass: &mut dyn FnMut(),
    ) -> io::Result<Option<WindowMatches<'a>>> {
        let new_image = pair.new_bytes()?;
        let at = pair.windows.old.start;
        let find = |old: &[u8]| matching::find(old, &new_image, options.matching(), options.threads);
        let mut regions = find(&pair.old_bytes()?);
        on_pass();
        let mut image = Vec::new();
        for _ in 0..options.passes() {
            drop(image);
            let mut index = FieldIndex::new(pair.old_file, self);
            let old = pair.old_bytes()?;
            let survey = ShiftSurvey::new(&mut index, at, &old, &new_image, &regions)?;
            image = survey.project(&mut index, at, &old)?;
            drop((survey, old));
            regions = find(&image);
            on_pass();
        }
        let mut index = FieldIndex::new(pair.old_file, self);
        let mut encoded_hints = Vec::new();
        ShiftSurvey::new(&mut index, at, &pair.old_bytes()?, &new_image, &regions)?
            .hints()
            .encode(&mut encoded_hints);
        Ok(Some(WindowMatches { regions, old_image: image.into(), new_image, layout: Some(encoded_hints) }))
    }

    fn rebuilder<'a>(
        &'a self,
        old: &'a dyn ReadAt,
        windows: WindowRanges,
        encoded_hints: Option<&[u8]>,
        _: &Rc<[Region]>,
    ) -> Result<Rebuilder<'a>, Reason> {
        let mut rest = encoded_hints.ok_or(Reason::Malformed("a module's renumbering hints are missing"))?;
        let hints = Hints::decode(&mut rest)?;
        let indices = IndexModel::new(FieldIndex::new(old, self), windows.old.start, hints);
        Ok(Rebuilder::with_model(indices))
    }
}
