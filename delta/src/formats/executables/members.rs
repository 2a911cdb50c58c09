//! Predicts struct member offsets in displacements.
//!
//! Adding a member shifts the later ones in all code that accesses them. One observed displacement therefore predicts
//! equal and nearby displacements.

/// Code further apart is assumed to use different structs.
const REACH_BYTES: u32 = 64 << 10;
const SAME_LOG: u32 = 10;
const NEAR_LOG: u32 = 8;
const NEAR_SHIFT: u32 = 6;
/// A larger change is taken to be a different instruction.
const MOVE_MAX: u32 = 4096;

#[derive(Clone, Copy, Default)]
struct MemberMove {
    old: u32,
    new: u32,
    at: u32,
}

/// Recent displacements, hashed by exact value and by 64-byte block.
pub(super) struct MemberPredictor {
    same: Vec<MemberMove>,
    near: Vec<MemberMove>,
}

impl MemberPredictor {
    pub(super) fn new() -> Self {
        let table = |log: u32| vec![MemberMove::default(); 1 << log];
        Self { same: table(SAME_LOG), near: table(NEAR_LOG) }
    }

    pub(super) fn predict(&self, old_value: u64, at: u32) -> Option<u64> {
        let old = u32::try_from(old_value).ok()?;
        let is_recent = |moved: &&MemberMove| moved.old > 0 && at.abs_diff(moved.at) < REACH_BYTES;
        let same = self.same.get(slot(old, SAME_LOG)).filter(is_recent).filter(|moved| moved.old == old);
        let near = self.near.get(slot(old >> NEAR_SHIFT, NEAR_LOG)).filter(is_recent);
        let near = near.filter(|moved| moved.old >> NEAR_SHIFT == old >> NEAR_SHIFT);
        let moved = same.or(near)?;
        Some(u64::from(old.wrapping_sub(moved.old).wrapping_add(moved.new)))
    }

    pub(super) fn learn(&mut self, old_value: u64, at: u32, new_value: u64) {
        let (Ok(old), Ok(new)) = (u32::try_from(old_value), u32::try_from(new_value)) else { return };
        if old.abs_diff(new) > MOVE_MAX {
            return;
        }
        let moved = MemberMove { old, new, at };
        if let Some(entry) = self.same.get_mut(slot(old, SAME_LOG)) {
            *entry = moved;
        }
        if let Some(entry) = self.near.get_mut(slot(old >> NEAR_SHIFT, NEAR_LOG)) {
            *entry = moved;
        }
    }
}

fn slot(key: u32, log: u32) -> usize {
    (key.wrapping_mul(0x9e37_79b1) >> (32 - log)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_offset_shifts_like_an_equal_or_nearby_one() {
        let mut members = MemberPredictor::new();
        assert_eq!(members.predict(0x508, 0), None);
        members.learn(0x508, 0, 0x4b0);
        assert_eq!(members.predict(0x508, 9), Some(0x4b0));
        assert_eq!(members.predict(0x510, 9), Some(0x4b8));
        assert_eq!(members.predict(0x608, 9), None);
        assert_eq!(members.predict(0x508, REACH_BYTES), None);
    }
}
