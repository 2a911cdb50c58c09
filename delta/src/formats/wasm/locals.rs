//! Predicts local indices within a function body. Compilers renumber locals when one is added or removed.

const LOCALS: usize = 1 << 10;
/// An unseen local takes the shift of the nearest seen one, up to this many indices below it.
const NEIGHBOURS_MAX: usize = 32;

pub(super) struct LocalPredictor {
    body: u32,
    /// Each local's shift and the round that recorded it. Every body starts a new round.
    shifts: Vec<(u32, u32)>,
    round: u32,
    /// Whether any local has moved in this round.
    any_moved: bool,
}

impl LocalPredictor {
    pub(super) fn new() -> Self {
        Self { body: u32::MAX, shifts: vec![(0, 0); LOCALS], round: 1, any_moved: false }
    }

    #[inline]
    pub(super) fn predict(&mut self, body: u32, old_value: u32) -> Option<u32> {
        if body != self.body {
            self.body = body;
            self.round = self.round.wrapping_add(1);
            self.any_moved = false;
        }
        if !self.any_moved {
            return Some(old_value);
        }
        let at = old_value as usize;
        let near = self.shifts.get(at.saturating_sub(NEIGHBOURS_MAX)..=at).unwrap_or_default();
        let seen = near.iter().rev().find(|(_, round)| *round == self.round);
        Some(old_value.wrapping_add(seen.map_or(0, |(shift, _)| *shift)))
    }

    /// Records a local's actual index in the body last passed to `predict`.
    #[inline]
    pub(super) fn learn(&mut self, old_value: u32, new_value: u32) {
        if let Some(slot) = self.shifts.get_mut(old_value as usize) {
            *slot = (new_value.wrapping_sub(old_value), self.round);
            self.any_moved |= new_value != old_value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locals_move_like_the_one_before_them_until_the_body_ends() {
        let mut locals = LocalPredictor::new();
        assert_eq!(locals.predict(7, 4), Some(4));
        locals.learn(4, 5);
        assert_eq!(locals.predict(7, 9), Some(10));
        assert_eq!(locals.predict(7, 3), Some(3));
        locals.learn(9, 8);
        assert_eq!(locals.predict(7, 9), Some(8));
        assert_eq!(locals.predict(7, 4), Some(5));
        assert_eq!(locals.predict(6, 4), Some(4));
        locals.learn(u32::MAX, 0);
        assert_eq!(locals.predict(6, u32::MAX), Some(u32::MAX));
    }
}
