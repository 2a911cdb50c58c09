//! Adapts the reference predictor to the [`Model`] trait.

use std::rc::Rc;

use self_cell::self_cell;

use super::{Layout, Predictor, Reference, ReferenceTag, References};
use crate::matching::Region;
use crate::models::{Field, Model, Piece};

/// The data that a predictor borrows.
pub(crate) struct PredictorInputs {
    pub(crate) old: Layout,
    pub(crate) new: Layout,
    pub(crate) regions: Rc<[Region]>,
}

self_cell!(
    struct Prediction {
        owner: PredictorInputs,
        #[not_covariant]
        dependent: Predictor,
    }
);

/// Predicts the references of one window.
pub(crate) struct ElfModel {
    references: References,
    prediction: Prediction,
}

impl ElfModel {
    /// `references` are those of the old window.
    pub(crate) fn new(references: References, inputs: PredictorInputs) -> Self {
        let prediction =
            Prediction::new(inputs, |inputs| Predictor::new(&inputs.old, &inputs.new, &inputs.regions));
        Self { references, prediction }
    }
}

impl Model for ElfModel {
    type Name = ReferenceTag;
    const NEEDS_LOOKBEHIND: bool = true;

    #[inline]
    fn fields(&mut self, piece: &Piece<'_>, out: &mut Vec<Field<ReferenceTag>>) {
        self.references.visit(piece, |reference| {
            out.push(Field { at: reference.at, bytes: reference.bytes(), name: reference.tag() });
        });
    }

    #[inline]
    fn predict(&mut self, field: &Field<ReferenceTag>, old_value: u64, new_at: u32) -> Option<u64> {
        let reference = Reference::from_tag(field.at, field.name);
        self.prediction.with_dependent_mut(|_, predictor| predictor.predict(&reference, old_value, new_at))
    }

    fn confirm_all(&mut self, fields: &[Field<ReferenceTag>], at: (u32, u32), piece: &mut [u8]) -> u64 {
        self.prediction.with_dependent_mut(|_, predictor| predictor.confirm_all(fields, at, piece))
    }

    #[inline]
    fn learn(&mut self, field: &Field<ReferenceTag>, old_value: u64, new_at: u32, new_value: u64) {
        let reference = Reference::from_tag(field.at, field.name);
        self.prediction
            .with_dependent_mut(|_, predictor| predictor.learn(&reference, old_value, new_at, new_value));
    }
}
