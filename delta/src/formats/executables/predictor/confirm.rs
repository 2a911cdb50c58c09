//! Fast paths for fields whose prediction is known to be right, which is nearly all of them. They must learn exactly
//! what `predict` and `learn` would, which is usually nothing.

use super::{LastPrediction, Predictor, PreviousField, STREAK_BYTES, Target, is_plausible_length};
use crate::formats::executables::kind::{FieldClass, Reference, ReferenceKind, ReferenceTag, signed};
use crate::formats::executables::projection::Projected;
use crate::formats::executables::shifts::{self, Shifted};
use crate::formats::executables::target::divide_exact;
use crate::models::{Field, read, truncate_to_width, write};

impl Predictor<'_> {
    /// Overwrites the fields in `piece` with their predictions and learns from them. The piece starts at `old_at` and
    /// `new_at` in the two windows. Returns the number predicted.
    pub(crate) fn confirm_all(
        &mut self,
        fields: &[Field<ReferenceTag>],
        (old_at, new_at): (u32, u32),
        piece: &mut [u8],
    ) -> u64 {
        let Some(first) = fields.first() else { return 0 };
        // All of them are in one region.
        self.seek(first.at, new_at.wrapping_add(first.at.wrapping_sub(old_at)));
        let mut predicted = 0;
        for field in fields {
            let reference = Reference::from_tag(field.at, field.name);
            let bytes = field.bytes_in(piece, old_at);
            if reference.kind == ReferenceKind::Rel32
                && let Ok(distance) = <&mut [u8; 4]>::try_from(&mut *bytes)
                && let Some(encoded) = self.confirm_cached_rel32(field.at, i32::from_le_bytes(*distance))
            {
                *distance = encoded.to_le_bytes();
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
    fn confirm_cached_rel32(&mut self, at: u32, distance: i32) -> Option<i32> {
        let here = self.run;
        if !here.contains(at) {
            return None;
        }
        let end = here.to_address.wrapping_add(u64::from(at)).wrapping_add(ReferenceKind::Rel32.pc_offset());
        let shifted = self.shifts.cached(end.wrapping_add_signed(distance.into()))?;
        let is_here = shifted.position.wrapping_sub(here.region_start) < here.region_bytes;
        if is_here || !self.follows_projection(shifted.position) {
            return None;
        }
        self.previous = None;
        i32::try_from(i64::from(distance).wrapping_add_unsigned(shifted.by.wrapping_sub(here.shift))).ok()
    }

    /// Predicts and learns one field. None means unchanged.
    #[inline]
    fn confirm(&mut self, reference: &Reference, old_value: u64, new_at: u32) -> Option<u64> {
        match reference.kind {
            ReferenceKind::Rel32
            | ReferenceKind::Rel32Imm8
            | ReferenceKind::Rel32Imm16
            | ReferenceKind::Rel32Imm32 => self.confirm_rel32(reference, old_value, new_at),
            ReferenceKind::Slot
            | ReferenceKind::LongSlot
            | ReferenceKind::FrameSlot
            | ReferenceKind::LongFrameSlot => self.frames.confirm(reference.kind, old_value, reference.at),
            kind => {
                if kind.class() == FieldClass::Position {
                    let before = self.previous.take();
                    self.seek(reference.at, new_at);
                    if let Some(encoded) = self.confirm_uniform(reference, old_value, before) {
                        return Some(encoded);
                    }
                    self.previous = before;
                }
                let predicted = self.predict(reference, old_value, new_at);
                let new_value =
                    predicted.map_or(old_value, |predicted| truncate_to_width(predicted, kind.bytes()));
                self.learn(reference, old_value, new_at, new_value);
                predicted
            }
        }
    }

    /// `confirm` for rel32 displacements, which are most fields in code.
    #[inline]
    fn confirm_rel32(&mut self, reference: &Reference, old_value: u64, new_at: u32) -> Option<u64> {
        let at = reference.at;
        let kind = reference.kind;
        self.previous = None;
        self.seek(at, new_at);
        if kind == ReferenceKind::Rel32
            && self.run.contains(at)
            && let Some(distance) = kind.distance(old_value)
            && self.run.contains(at.wrapping_add(distance))
        {
            return Some(old_value);
        }
        if let Some(encoded) = self.confirm_uniform(reference, old_value, None) {
            return Some(encoded);
        }
        let target = self.old.decode_rel32(at, kind, old_value)?;
        let projected = self.project(target);
        let guess = self.guess(target, projected);
        let encoded = guess.map(|guess| self.new.encode_rel32(new_at, kind, guess));
        if let (Some(projected), Some(encoded), Some(guess)) = (projected, encoded, guess)
            && projected == (Projected { position: guess, covered: true })
            && encoded == signed(encoded)
        {
            // As projected: nothing new to learn.
            self.clear_miss_near(target);
            return Some(encoded);
        }
        self.last = Some(LastPrediction { new_at, target, projected, guess, encoded });
        self.learn_position(
            reference,
            new_at,
            encoded.map_or(old_value, |encoded| truncate_to_width(encoded, kind.bytes())),
        );
        encoded
    }

    /// Fast path for a field whose target and base both shifted with their surroundings and have no learned exception.
    /// Records only the target. None if it does not apply.
    #[inline]
    fn confirm_uniform(
        &mut self,
        reference: &Reference,
        old_value: u64,
        before: Option<PreviousField>,
    ) -> Option<u64> {
        let Reference { at, kind, base } = *reference;
        let here = self.run;
        let at_address = || here.contains(at).then(|| here.to_address.wrapping_add(at.into()));
        // The old target with its shift, and the new field value.
        let (target, encoded) = match kind {
            ReferenceKind::Rel32
            | ReferenceKind::Rel32Imm8
            | ReferenceKind::Rel32Imm16
            | ReferenceKind::Rel32Imm32
            | ReferenceKind::SelfRelative => {
                let distance = signed(old_value);
                let target = at_address()?.wrapping_add(kind.pc_offset()).wrapping_add(distance);
                let shifted = self.uniform_shift(target)?;
                let encoded = distance.wrapping_add(shifted.by).wrapping_sub(here.shift);
                ((target, shifted.by), (encoded == signed(encoded)).then_some(encoded)?)
            }
            ReferenceKind::Backward => {
                let target = at_address()?.wrapping_sub(old_value);
                let shifted = self.uniform_shift(target)?;
                let encoded = old_value.wrapping_add(here.shift).wrapping_sub(shifted.by);
                ((target, shifted.by), u32::try_from(encoded).ok()?.into())
            }
            ReferenceKind::Pointer => {
                let shifted = self.uniform_shift(old_value)?;
                ((old_value, shifted.by), old_value.wrapping_add(shifted.by))
            }
            ReferenceKind::Based => {
                let (base, base_shifted) = self.uniform_base_shift(base)?;
                let target = base.wrapping_add(signed(old_value));
                let shifted = self.uniform_shift(target)?;
                let encoded = signed(old_value).wrapping_add(shifted.by).wrapping_sub(base_shifted.by);
                ((target, shifted.by), (encoded == signed(encoded)).then_some(encoded)?)
            }
            ReferenceKind::SymbolIndex | ReferenceKind::WordIndex | ReferenceKind::FunctionIndex => {
                let entry = kind.entry_bytes();
                let (base, base_shifted) = self.uniform_base_shift(base)?;
                let distance = old_value.wrapping_mul(entry);
                let target = base.wrapping_add(distance);
                let shifted = self.uniform_shift(target)?;
                let encoded = distance.wrapping_add(shifted.by).wrapping_sub(base_shifted.by);
                ((target, shifted.by), u32::try_from(divide_exact(encoded, entry)?).ok()?.into())
            }
            ReferenceKind::Length | ReferenceKind::LongLength => {
                let before =
                    before.filter(|before| at.wrapping_sub(before.old_at) <= 8 && before.expected)?;
                let (Target::Address(old), Target::Address(new)) = (before.old, before.new) else {
                    return None;
                };
                let target = old.value.wrapping_add(old_value.checked_sub(1)?);
                let shifted = self.uniform_shift(target)?;
                let encoded = target.wrapping_add(shifted.by).wrapping_sub(new.value).wrapping_add(1);
                let fits = kind == ReferenceKind::LongLength || u32::try_from(encoded).is_ok();
                return (fits && encoded > 0 && is_plausible_length(old_value, encoded)).then_some(encoded);
            }
            _ => return None,
        };
        let (old, by) = target;
        let new = shifts::address(old.wrapping_add(by));
        let old = shifts::address(old);
        let old = Target::Address(old);
        let new = Target::Address(new);
        self.previous = Some(PreviousField { old_at: at, old, new, expected: true });
        Some(encoded)
    }

    /// The shift of an address that moved with the current region or, outside it, with its block.
    #[inline]
    fn uniform_shift(&mut self, address: u64) -> Option<Shifted> {
        let here = self.run;
        if let Ok(position) = u32::try_from(address.wrapping_sub(here.to_address))
            && here.contains(position)
            && self.shifts.is_unambiguous()
        {
            return Some(Shifted { by: here.shift, position })
                .filter(|shifted| self.follows_projection(shifted.position));
        }
        let layouts = (self.old.layout, self.new.layout);
        let shifted = self.shifts.get(address, layouts, &self.projection)?;
        let region = self.regions.get(self.current)?;
        let is_here = shifted.position.wrapping_sub(region.old) < region.bytes;
        (!is_here && self.follows_projection(shifted.position)).then_some(shifted)
    }

    /// Whether nothing learned overrides the projection of this position.
    #[inline]
    fn follows_projection(&self, position: u32) -> bool {
        let is_near_miss = self.last_miss.is_some_and(|(old, ..)| old.abs_diff(position) <= STREAK_BYTES);
        !is_near_miss && self.learned.exception(position).is_none()
    }

    /// A base's address and uniform shift. The current region gets no preference here.
    #[inline]
    fn uniform_base_shift(&mut self, base: u32) -> Option<(u64, Shifted)> {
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
        (shifted.position == base && self.follows_projection(base)).then_some((address, shifted))
    }
}
