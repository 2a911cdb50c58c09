//! Predicts source line numbers that code passes as immediates, for example to log calls.
//!
//! Inserting a line shifts all later line numbers. Recent numbers therefore predict the next, especially those close in
//! value, which probably come from the same source file. Other constants are learned as unchanged in the same way.

/// Number of recent values remembered.
const HISTORY: usize = 16;
const SLOTS: u32 = 16;
const _: () = assert!(SLOTS as usize == HISTORY);
/// Fields further apart in the code are assumed unrelated.
const FILE_BYTES: u32 = 64 << 10;
/// Smaller values are rarely line numbers.
const SMALLEST: u32 = 48;
/// A larger change is taken to be a different constant.
const MOVE_MAX: u32 = 10_000;
/// Cost per step of age, added to the difference in value.
const AGE_COST: u32 = 16;
/// Candidates that reach this cost are ignored.
const COST_MAX: u32 = 2000;

/// Ring buffer of recent values. `old` is zero in empty slots.
#[derive(Default)]
pub(super) struct LinePredictor {
    old: [u32; HISTORY],
    new: [u32; HISTORY],
    at: [u32; HISTORY],
    /// Write cursor.
    next: u32,
}

impl LinePredictor {
    pub(super) fn predict(&self, old_value: u64, at: u32) -> Option<u64> {
        let old_value = u32::try_from(old_value).ok().filter(|was| *was >= SMALLEST)?;
        // Branch-free minimum over (cost, age, slot).
        let mut best = u32::MAX;
        for (slot, (old, known_at)) in (0..SLOTS).zip(self.old.iter().zip(&self.at)) {
            let age = self.next.wrapping_sub(slot + 1) % SLOTS;
            let cost = old.abs_diff(old_value).min(COST_MAX) + age * AGE_COST;
            let is_usable = (*old > 0) & (at.abs_diff(*known_at) < FILE_BYTES) & (cost < COST_MAX);
            let key = (cost * SLOTS + age) * SLOTS + slot;
            best = best.min(if is_usable { key } else { u32::MAX });
        }
        let best = (best != u32::MAX).then_some((best % SLOTS) as usize)?;
        let old = self.old.get(best)?;
        let new = self.new.get(best)?;
        Some(u64::from(old_value.wrapping_sub(*old).wrapping_add(*new)))
    }

    pub(super) fn learn(&mut self, old_value: u64, at: u32, new_value: u64) {
        let (Ok(old), Ok(new)) = (u32::try_from(old_value), u32::try_from(new_value)) else { return };
        if old >= SMALLEST && old.abs_diff(new) <= MOVE_MAX {
            let slot = (self.next % SLOTS) as usize;
            self.old[slot] = old;
            self.new[slot] = new;
            self.at[slot] = at;
            self.next = self.next.wrapping_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_number_shifts_like_a_recent_similar_one() {
        let mut lines = LinePredictor::default();
        assert_eq!(lines.predict(500, 0), None);
        lines.learn(480, 0, 487);
        lines.learn(9000, 10, 9001);
        assert_eq!(lines.predict(500, 20), Some(507));
        assert_eq!(lines.predict(9100, 20), Some(9101));
        assert_eq!(lines.predict(500, FILE_BYTES), None);
        assert_eq!(lines.predict(8, 20), None);
    }
}
