//! Predicts the new values of a module's fields from the patch's hints and the values seen so far.

use std::cell::RefCell;

use super::hints::Hints;
use super::index::FieldIndex;
use super::locals::LocalPredictor;
use super::predictor::SpacePredictor;
use super::spaces::{SPACES, mask_of, space_of};
use super::transcoder::FieldKind;
use crate::models::{Field, Model, Piece, truncate_to_width};

pub(crate) struct IndexModel<'a> {
    /// Offset of the window in the wide form.
    window_at: u64,
    index: RefCell<FieldIndex<'a>>,
    spaces: [SpacePredictor; SPACES],
    locals: LocalPredictor,
}

impl<'a> IndexModel<'a> {
    pub(crate) fn new(mut index: FieldIndex<'a>, window_at: u64, hints: Hints) -> Self {
        index.set_words(hints.words);
        index.limit_reading();
        let spaces = hints.shifts.map(SpacePredictor::new);
        Self { window_at, index: RefCell::new(index), spaces, locals: LocalPredictor::new() }
    }
}

impl Model for IndexModel<'_> {
    type Name = u64;
    const NEEDS_LOOKBEHIND: bool = false;

    fn fields(&mut self, piece: &Piece<'_>, out: &mut Vec<Field<u64>>) {
        let old = piece.range();
        let window_at = self.window_at;
        let old = window_at + u64::from(old.start)..window_at + u64::from(old.end);
        // A read error yields no fields; the digest check catches the wrong result.
        _ = self.index.borrow_mut().visit(old, |reference| {
            let at = u32::try_from(reference.at - window_at).unwrap_or(u32::MAX);
            let name = u64::from(reference.body) << 8 | u64::from(reference.kind as u8);
            out.push(Field { at, bytes: reference.bytes, name });
        });
    }

    #[inline]
    fn predict(&mut self, field: &Field<u64>, old_value: u64, _: u32) -> Option<u64> {
        let kind = kind_of(field.name);
        let old_value = u32::try_from(old_value).unwrap_or_default();
        if kind == FieldKind::Local {
            return self.locals.predict(body_of(field.name), old_value).map(u64::from);
        }
        let space = self.spaces.get_mut(space_of(kind)?)?;
        let mask = mask_of(kind);
        Some(u64::from((space.predict(old_value & mask) & mask) | (old_value & !mask)))
    }

    #[inline]
    fn confirm(&mut self, field: &Field<u64>, old_value: u64, _: u32) -> Option<u64> {
        let kind = kind_of(field.name);
        let old_value = u32::try_from(old_value).unwrap_or_default();
        if kind == FieldKind::Local {
            let new_value = self.locals.predict(body_of(field.name), old_value)?;
            let new_value = truncate_to_width(new_value.into(), field.bytes);
            self.locals.learn(old_value, u32::try_from(new_value).unwrap_or_default());
            return Some(new_value);
        }
        let space = self.spaces.get_mut(space_of(kind)?)?;
        let mask = mask_of(kind);
        Some(u64::from(space.confirm(old_value & mask, mask) | (old_value & !mask)))
    }

    #[inline]
    fn learn(&mut self, field: &Field<u64>, old_value: u64, _: u32, new_value: u64) {
        let kind = kind_of(field.name);
        let old_value = u32::try_from(old_value).unwrap_or_default();
        let new_value = u32::try_from(new_value).unwrap_or_default();
        if kind == FieldKind::Local {
            return self.locals.learn(old_value, new_value);
        }
        let Some(space) = space_of(kind).and_then(|space| self.spaces.get_mut(space)) else { return };
        let mask = mask_of(kind);
        space.learn(old_value & mask, new_value & mask);
    }
}

fn body_of(name: u64) -> u32 {
    u32::try_from(name >> 8).unwrap_or_default()
}

fn kind_of(name: u64) -> FieldKind {
    const KINDS: [FieldKind; 9] = [
        FieldKind::Function,
        FieldKind::Type,
        FieldKind::Global,
        FieldKind::Constant,
        FieldKind::Relative,
        FieldKind::Offset,
        FieldKind::Word,
        FieldKind::Local,
        FieldKind::Plain,
    ];
    KINDS.get(usize::from(name.to_le_bytes()[0])).copied().unwrap_or(FieldKind::Plain)
}
