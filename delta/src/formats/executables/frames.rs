//! Predicts stack slot displacements.
//!
//! When a function gains a local, its frame grows and all slots past the new one shift equally. One observed
//! displacement therefore predicts its neighbours until the function ends.

use super::kind::{ReferenceKind, signed, signed_byte};
use crate::models::truncate_to_width;

/// Maximum displacements remembered per function.
const SLOTS_MAX: usize = 48;
/// Maximum displacements buffered before sorting.
const PENDING_MAX: usize = 256;
/// A larger change is taken to be a different instruction.
const MOVE_MAX: u64 = 64 << 10;
/// Fields further apart are assumed to be in different functions.
const FUNCTION_BYTES_MAX: u32 = 16 << 10;

/// State for the current function.
#[derive(Default)]
pub(super) struct FramePredictor {
    /// Displacements from the stack pointer.
    stack: FrameSlots,
    /// Displacements from the frame pointer.
    frame: FrameSlots,
    /// Old and new frame size.
    size: Option<SlotMove>,
    last_at: u32,
}

/// Observed displacements from one base register.
#[derive(Default)]
struct FrameSlots {
    /// Sorted by old displacement; excludes `pending`.
    known: Vec<SlotMove>,
    /// Unchanged displacements, the common case. Sorting is deferred until one changes.
    pending: Vec<i64>,
    any_moved: bool,
}

#[derive(Clone, Copy)]
struct SlotMove {
    old: i64,
    new: i64,
}

impl FramePredictor {
    /// None if the field is predicted unchanged or is not a frame field.
    #[inline]
    pub(super) fn predict(&mut self, kind: ReferenceKind, old_value: u64, at: u32) -> Option<u64> {
        if at.wrapping_sub(self.last_at) > FUNCTION_BYTES_MAX {
            self.reset();
        }
        self.last_at = at;
        let old = value(kind, old_value);
        let new = match kind {
            ReferenceKind::Slot | ReferenceKind::LongSlot => self.stack.guess(old)?,
            ReferenceKind::FrameSlot | ReferenceKind::LongFrameSlot => self.frame.guess(old)?,
            ReferenceKind::Leave | ReferenceKind::LongLeave => self.size.filter(|size| size.old == old)?.new,
            _ => return None,
        };
        let fits = kind.bytes() > 1 || i8::try_from(new).is_ok();
        fits.then_some(new.cast_unsigned())
    }

    #[inline]
    pub(super) fn learn(&mut self, kind: ReferenceKind, old_value: u64, new_value: u64) {
        let moved = SlotMove { old: value(kind, old_value), new: value(kind, new_value) };
        match kind {
            ReferenceKind::Slot | ReferenceKind::LongSlot => self.stack.remember(moved),
            ReferenceKind::FrameSlot | ReferenceKind::LongFrameSlot => self.frame.remember(moved),
            ReferenceKind::Enter | ReferenceKind::LongEnter => {
                self.reset();
                self.size = Some(moved);
                self.stack.remember(SlotMove { old: 0, new: 0 });
                self.stack.remember(moved);
            }
            _ => {}
        }
    }

    /// Predicts and learns a slot whose prediction is known to be right. None means unchanged.
    #[inline]
    pub(super) fn confirm(&mut self, kind: ReferenceKind, old_value: u64, at: u32) -> Option<u64> {
        if at.wrapping_sub(self.last_at) > FUNCTION_BYTES_MAX {
            self.reset();
        }
        let slots = if matches!(kind, ReferenceKind::Slot | ReferenceKind::LongSlot) {
            &mut self.stack
        } else {
            &mut self.frame
        };
        if !slots.any_moved && slots.pending.len() < PENDING_MAX {
            self.last_at = at;
            slots.pending.push(value(kind, old_value));
            return None;
        }
        let predicted = self.predict(kind, old_value, at);
        self.learn(
            kind,
            old_value,
            predicted.map_or(old_value, |predicted| truncate_to_width(predicted, kind.bytes())),
        );
        predicted
    }

    fn reset(&mut self) {
        self.stack.clear();
        self.frame.clear();
        self.size = None;
    }
}

fn value(kind: ReferenceKind, field: u64) -> i64 {
    (if kind.bytes() == 1 { signed_byte(field) } else { signed(field) }).cast_signed()
}

impl FrameSlots {
    fn clear(&mut self) {
        self.known.clear();
        self.pending.clear();
        self.any_moved = false;
    }

    /// Shifts a slot like the nearest known one. None means unchanged.
    #[inline]
    fn guess(&self, old: i64) -> Option<i64> {
        if self.any_moved { nearest(&self.known, old) } else { None }
    }

    #[inline]
    fn remember(&mut self, moved: SlotMove) {
        if moved.old.abs_diff(moved.new) > MOVE_MAX {
            return;
        }
        if !self.any_moved && moved.old == moved.new && self.pending.len() < PENDING_MAX {
            self.pending.push(moved.old);
            return;
        }
        self.any_moved |= moved.old != moved.new;
        for old in self.pending.drain(..) {
            insert(&mut self.known, SlotMove { old, new: old });
        }
        insert(&mut self.known, moved);
    }
}

fn nearest(known: &[SlotMove], old: i64) -> Option<i64> {
    let next = known.partition_point(|moved| moved.old < old);
    let after = known.get(next);
    let before = next.checked_sub(1).and_then(|before| known.get(before));
    let nearest = match (before, after) {
        (Some(before), Some(after)) => {
            if after.old - old <= old - before.old {
                after
            } else {
                before
            }
        }
        (before, after) => before.or(after)?,
    };
    Some(old - nearest.old + nearest.new)
}

fn insert(known: &mut Vec<SlotMove>, moved: SlotMove) {
    let index = known.partition_point(|known| known.old < moved.old);
    if let Some(known) = known.get_mut(index).filter(|known| known.old == moved.old) {
        known.new = moved.new;
    } else if known.len() < SLOTS_MAX {
        known.insert(index, moved);
    }
}
