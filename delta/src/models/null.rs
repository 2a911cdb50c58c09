//! The model for files of unknown format.

use super::{Field, Model, Piece};

/// Has no fields, so every byte is expected to be unchanged.
pub(crate) struct NullModel;

impl Model for NullModel {
    type Name = ();
    const NEEDS_LOOKBEHIND: bool = false;

    fn fields(&mut self, _: &Piece<'_>, _: &mut Vec<Field<()>>) {}

    fn predict(&mut self, _: &Field<()>, _: u64, _: u32) -> Option<u64> {
        None
    }

    fn learn(&mut self, _: &Field<()>, _: u64, _: u32, _: u64) {}
}
