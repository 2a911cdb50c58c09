//! Fast paths for fields whose prediction is known to be right, which is nearly all of them. They must learn exactly
//! what `predict` and `learn` would, which is usually nothing.

use super::{Before, Predicted, Predictor, STREAK_BYTES, Target, is_plausible_length};
use crate::formats::executables::kind::{Kind, Name, Reference, Sort, signed};
use crate::formats::executables::projection::Projected;
use crate::formats::executables::shifts::{self, Shifted};
use crate::formats::executables::target::exactly;
use crate::models::{Field, cut, read, write};

impl Predictor<'_> {
    /// Overwrites the fields in `piece` with their predictions and learns from them. The piece starts at `old_at` and
    /// `new_at` in the two windows. Returns the number predicted.
    pub(crate) fn confirm_all(
        &mut self,
        fields: &[Field<Name>],
        (old_at, new_at): (u32, u32),
        piece: &mut [u8],
    ) -> u64 {
        let Some(first) = fields.first() else { return 0 };
        // All of them are in one region.
        self.enter(first.at, new_at.wrapping_add(first.at.wrapping_sub(old_at)));
        let mut predicted = 0;
        for field in fields {
            let reference = Reference::named(field.at, field.name);
            let bytes = field.of(piece, old_at);
            if reference.kind == Kind::Ahead
                && let Ok(distance) = <&mut [u8; 4]>::try_from(&mut *bytes)
                && let Some(named) = self.confirm_distance(field.at, i32::from_le_bytes(*distance))
            {
                *distance = named.to_le_bytes();
                predicted += 1;
                continue;
            }
            let new_at = new_at.wrapping_add(field.at.wrapping_sub(old_at));
            if let Some(value) = self.confirm(&reference, read(bytes), new_at) {
                write(bytes, value);
                predicted += 1;
            }
        }
        predicted
    }

    /// Fastest path: a rel32 whose target is outside the current region, in a uniformly shifted block, with no learned
    /// exception. None if it does not apply.
    #[inline]
    fn confirm_distance(&mut self, at: u32, distance: i32) -> Option<i32> {
        let here = self.within;
        if !here.has(at) {
            return None;
        }
        let end = here.to_address.wrapping_add(u64::from(at)).wrapping_add(Kind::Ahead.ahead());
        let shifted = self.shifts.known(end.wrapping_add_signed(distance.into()))?;
        let is_here = shifted.place.wrapping_sub(here.region_start) < here.region_bytes;
        if is_here || !self.is_usual(shifted.place) {
            return None;
        }
        self.before = None;
        i32::try_from(i64::from(distance).wrapping_add_unsigned(shifted.by.wrapping_sub(here.by))).ok()
    }

    /// Predicts and learns one field. None means unchanged.
    #[inline]
    fn confirm(&mut self, reference: &Reference, was: u64, new_at: u32) -> Option<u64> {
        match reference.kind {
            Kind::Ahead | Kind::Ahead1 | Kind::Ahead2 | Kind::Ahead4 => {
                self.confirm_ahead(reference, was, new_at)
            }
            Kind::Slot | Kind::LongSlot | Kind::FrameSlot | Kind::LongFrameSlot => {
                self.frames.confirm(reference.kind, was, reference.at)
            }
            kind => {
                if kind.sort() == Sort::Place {
                    let before = self.before.take();
                    self.enter(reference.at, new_at);
                    if let Some(named) = self.confirm_usual(reference, was, before) {
                        return Some(named);
                    }
                    self.before = before;
                }
                let predicted = self.predict(reference, was, new_at);
                let is = predicted.map_or(was, |predicted| cut(predicted, kind.bytes()));
                self.learn(reference, was, new_at, is);
                predicted
            }
        }
    }

    /// `confirm` for rel32 displacements, which are most fields in code.
    #[inline]
    fn confirm_ahead(&mut self, reference: &Reference, was: u64, new_at: u32) -> Option<u64> {
        let (at, kind) = (reference.at, reference.kind);
        self.before = None;
        self.enter(at, new_at);
        if kind == Kind::Ahead
            && self.within.has(at)
            && let Some(distance) = kind.distance(was)
            && self.within.has(at.wrapping_add(distance))
        {
            return Some(was);
        }
        if let Some(named) = self.confirm_usual(reference, was, None) {
            return Some(named);
        }
        let target = self.old.ahead(at, kind, was)?;
        let projected = self.project(target);
        let guess = self.guess(target, projected);
        let named = guess.map(|guess| self.new.naming_ahead(new_at, kind, guess));
        if let (Some(projected), Some(named), Some(guess)) = (projected, named, guess)
            && projected == (Projected { place: guess, covered: true })
            && named == signed(named)
        {
            // As projected: nothing new to learn.
            self.return_from_astray(target);
            return Some(named);
        }
        self.last = Some(Predicted { new_at, target, projected, guess, named });
        self.learn_place(reference, new_at, named.map_or(was, |named| cut(named, kind.bytes())));
        named
    }

    /// Fast path for a field whose target and base both shifted with their surroundings and have no learned exception.
    /// Records only the target. None if it does not apply.
    #[inline]
    fn confirm_usual(&mut self, reference: &Reference, was: u64, before: Option<Before>) -> Option<u64> {
        let Reference { at, kind, base } = *reference;
        let here = self.within;
        let at_address = || here.has(at).then(|| here.to_address.wrapping_add(at.into()));
        // The old target with its shift, and the new field value.
        let (target, named) = match kind {
            Kind::Ahead | Kind::Ahead1 | Kind::Ahead2 | Kind::Ahead4 | Kind::Here => {
                let distance = signed(was);
                let target = at_address()?.wrapping_add(kind.ahead()).wrapping_add(distance);
                let shifted = self.usual(target)?;
                let named = distance.wrapping_add(shifted.by).wrapping_sub(here.by);
                ((target, shifted.by), (named == signed(named)).then_some(named)?)
            }
            Kind::Back => {
                let target = at_address()?.wrapping_sub(was);
                let shifted = self.usual(target)?;
                let named = was.wrapping_add(here.by).wrapping_sub(shifted.by);
                ((target, shifted.by), u32::try_from(named).ok()?.into())
            }
            Kind::Pointer => {
                let shifted = self.usual(was)?;
                ((was, shifted.by), was.wrapping_add(shifted.by))
            }
            Kind::Based => {
                let (base, base_shifted) = self.usual_base(base)?;
                let target = base.wrapping_add(signed(was));
                let shifted = self.usual(target)?;
                let named = signed(was).wrapping_add(shifted.by).wrapping_sub(base_shifted.by);
                ((target, shifted.by), (named == signed(named)).then_some(named)?)
            }
            Kind::Symbol | Kind::Word | Kind::Function => {
                let entry = kind.entry_bytes();
                let (base, base_shifted) = self.usual_base(base)?;
                let distance = was.wrapping_mul(entry);
                let target = base.wrapping_add(distance);
                let shifted = self.usual(target)?;
                let named = distance.wrapping_add(shifted.by).wrapping_sub(base_shifted.by);
                ((target, shifted.by), u32::try_from(exactly(named, entry)?).ok()?.into())
            }
            Kind::Length | Kind::LongLength => {
                let before =
                    before.filter(|before| at.wrapping_sub(before.old_at) <= 8 && before.expected)?;
                let (Target::Address(old), Target::Address(new)) = (before.old, before.new) else {
                    return None;
                };
                let target = old.value.wrapping_add(was.checked_sub(1)?);
                let shifted = self.usual(target)?;
                let named = target.wrapping_add(shifted.by).wrapping_sub(new.value).wrapping_add(1);
                let fits = kind == Kind::LongLength || u32::try_from(named).is_ok();
                return (fits && named > 0 && is_plausible_length(was, named)).then_some(named);
            }
            _ => return None,
        };
        let (old, by) = target;
        let (old, new) = (shifts::address(old), shifts::address(old.wrapping_add(by)));
        let (old, new) = (Target::Address(old), Target::Address(new));
        self.before = Some(Before { old_at: at, old, new, expected: true });
        Some(named)
    }

    /// The shift of an address that moved with the current region or, outside it, with its block.
    #[inline]
    fn usual(&mut self, address: u64) -> Option<Shifted> {
        let here = self.within;
        if let Ok(place) = u32::try_from(address.wrapping_sub(here.to_address))
            && here.has(place)
            && self.shifts.is_unambiguous()
        {
            return Some(Shifted { by: here.by, place }).filter(|shifted| self.is_usual(shifted.place));
        }
        let layouts = (self.old.layout, self.new.layout);
        let shifted = self.shifts.get(address, layouts, &self.projection)?;
        let region = self.regions.get(self.current)?;
        let is_here = shifted.place.wrapping_sub(region.old) < region.bytes;
        (!is_here && self.is_usual(shifted.place)).then_some(shifted)
    }

    /// Whether nothing learned overrides the projection of this position.
    #[inline]
    fn is_usual(&self, place: u32) -> bool {
        let is_astray = self.astray.is_some_and(|(old, ..)| old.abs_diff(place) <= STREAK_BYTES);
        !is_astray && self.learned.exception(place).is_none()
    }

    /// A base's address and uniform shift. The current region gets no preference here.
    #[inline]
    fn usual_base(&mut self, base: u32) -> Option<(u64, Shifted)> {
        let address = match self.base.filter(|(known, _)| *known == base) {
            Some((_, address)) => address,
            None => {
                let address = self.old.target(base).value;
                self.base = Some((base, address));
                address
            }
        };
        let layouts = (self.old.layout, self.new.layout);
        let shifted = self.shifts.get(address, layouts, &self.projection)?;
        (shifted.place == base && self.is_usual(base)).then_some((address, shifted))
    }
}
