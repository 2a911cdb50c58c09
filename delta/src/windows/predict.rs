//! Selects a window's model, identically for making and applying a patch.

use std::io;
use std::ops::Range;
use std::rc::Rc;

use super::differences::{CorrectionRecorder, Corrections};
use super::old::OldWindow;
use super::output::OutputBuffer;
use super::regions::{WindowMatches, WindowPair};
use super::walk::Walk;
use crate::access::ReadAt;
use crate::error::Reason;
use crate::matching::Region;
use crate::models::{CombinedModel, Model, NullModel, PredictionCounts, TarModel};
use crate::options::Options;

/// Predicts the fields of a window, such as addresses, from where its regions moved.
pub(crate) trait FieldPredictor {
    /// Finds the regions and the layout to send; calls `on_pass` after each pass. None if the window is not of this format.
    fn find_regions<'a>(
        &self,
        pair: &WindowPair<'a>,
        options: &Options,
        on_pass: &mut dyn FnMut(),
    ) -> io::Result<Option<WindowMatches<'a>>>;

    /// Sets up prediction from the patch's untrusted layout. Called when making and when applying a patch.
    fn rebuilder<'a>(
        &'a self,
        old: &'a dyn ReadAt,
        windows: WindowRanges,
        layout: Option<&[u8]>,
        regions: &Rc<[Region]>,
    ) -> Result<Rebuilder<'a>, Reason>;
}

/// Those that the windows of a body may use.
#[derive(Clone, Copy)]
pub(crate) struct Predictors<'a> {
    /// The body's own, which replaces the other.
    pub(super) own: Option<&'a dyn FieldPredictor>,
    /// Finds the one for windows with a layout. Fails in a build without it.
    pub(super) for_layouts: fn() -> Result<&'static dyn FieldPredictor, Reason>,
}

impl Predictors<'_> {
    pub(crate) fn new(for_layouts: fn() -> Result<&'static dyn FieldPredictor, Reason>) -> Self {
        Self { own: None, for_layouts }
    }
}

/// The ranges of the two files that a window compares.
#[derive(Clone, Debug)]
pub(crate) struct WindowRanges {
    pub(crate) old: Range<u64>,
    pub(crate) new: Range<u64>,
}

/// Rebuilds the regions of a window with the model that suits it.
pub(crate) struct Rebuilder<'a> {
    pub(super) walk: Box<dyn AnyWalk + 'a>,
}

impl<'a> Rebuilder<'a> {
    pub(super) fn new(
        old: &'a dyn ReadAt,
        windows: WindowRanges,
        predictors: Predictors<'a>,
        layout: Option<&[u8]>,
        regions: &Rc<[Region]>,
    ) -> Result<Self, Reason> {
        match (predictors.own, layout) {
            (Some(predictor), _) => predictor.rebuilder(old, windows, layout, regions),
            (None, Some(_)) => (predictors.for_layouts)()?.rebuilder(old, windows, layout, regions),
            (None, None) => {
                let archive = TarModel::find(old, windows.old).map_err(Reason::from_old)?;
                Ok(archive.map_or_else(|| Self::with_model(NullModel), Self::with_model))
            }
        }
    }

    /// Predicts the model's fields and no others.
    pub(crate) fn with_model(model: impl Model + 'a) -> Self {
        Self { walk: Box::new(Walk::new(model)) }
    }

    /// Predicts the model's fields, and tar headers if the old window has any.
    pub(crate) fn with_model_and_tar(
        model: impl Model + 'a,
        old: &'a dyn ReadAt,
        window: Range<u64>,
    ) -> Result<Self, Reason> {
        Ok(match TarModel::find(old, window).map_err(Reason::from_old)? {
            Some(archive) => Self::with_model(CombinedModel(model, archive)),
            None => Self::with_model(model),
        })
    }
}

/// A [`Walk`] with any model. Dispatch is per piece, so the loop over fields is compiled for each model and each side.
pub(super) trait AnyWalk {
    /// [`Walk::piece`] while a patch is made.
    fn record(
        &mut self,
        region: &Region,
        done: u32,
        old: &mut OldWindow<'_>,
        recorder: &mut CorrectionRecorder<'_>,
        out: &mut OutputBuffer,
    ) -> Result<u32, Reason>;

    /// [`Walk::piece`] while a patch is applied.
    fn apply(
        &mut self,
        region: &Region,
        done: u32,
        old: &mut OldWindow<'_>,
        corrections: &mut Corrections<'_>,
        out: &mut OutputBuffer,
    ) -> Result<u32, Reason>;

    fn counts(&self) -> PredictionCounts;
}

impl<M: Model> AnyWalk for Walk<M> {
    fn record(
        &mut self,
        region: &Region,
        done: u32,
        old: &mut OldWindow<'_>,
        recorder: &mut CorrectionRecorder<'_>,
        out: &mut OutputBuffer,
    ) -> Result<u32, Reason> {
        self.piece(region, done, old, recorder, out)
    }

    fn apply(
        &mut self,
        region: &Region,
        done: u32,
        old: &mut OldWindow<'_>,
        corrections: &mut Corrections<'_>,
        out: &mut OutputBuffer,
    ) -> Result<u32, Reason> {
        self.piece(region, done, old, corrections, out)
    }

    fn counts(&self) -> PredictionCounts {
        self.counts
    }
}
