//! Predicts the new value of an index or address in one number space. Diffing and applying run it identically.

use super::overrides::OverrideTable;
use super::spaces::{BucketedShiftMap, ShiftMap};

/// Recent references kept for comparison.
const RECENT: usize = 8;
/// Classes of distance to the nearest recent reference. Each counts as its own strategy.
const DISTANCES: usize = 9;
const STRATEGIES: usize = 3 + DISTANCES;
const OVERRIDE: usize = 0;
const HINTED: usize = 1;
const UNCHANGED: usize = 2;
const NEAREST_RECENT: usize = 3;
/// Each outcome moves a success rate by 2^-`RATE_LOG` of the remaining range.
const RATE_LOG: u32 = 5;

/// Runs several strategies and uses the one with the best recent success rate.
pub(super) struct SpacePredictor {
    shifts: BucketedShiftMap,
    overrides: OverrideTable,
    /// A ring of recent numbers and their shifts.
    recent: [(u32, u32); RECENT],
    next: usize,
    /// Recent success rate per strategy.
    rates: [u16; STRATEGIES],
    /// (strategy, value) for the last prediction.
    guesses: [(usize, u32); 4],
}

impl SpacePredictor {
    pub(super) fn new(shifts: ShiftMap) -> Self {
        let mut rates = [0x8000; STRATEGIES];
        rates[OVERRIDE] = 0xf000;
        rates[HINTED] = 0xc000;
        let guesses = [(UNCHANGED, 0); 4];
        Self {
            shifts: BucketedShiftMap::new(shifts),
            overrides: OverrideTable::new(),
            recent: [(0, 0); RECENT],
            next: 0,
            rates,
            guesses,
        }
    }

    #[inline]
    pub(super) fn predict(&mut self, old_value: u32) -> u32 {
        let moved = self.shifts.apply(old_value);
        let seen = self.overrides.get(old_value);
        let (distance, shift) = self.nearest(old_value);
        self.guesses = [
            (OVERRIDE, seen.unwrap_or(moved)),
            (HINTED, moved),
            (NEAREST_RECENT + distance, old_value.wrapping_add(shift)),
            (UNCHANGED, old_value),
        ];
        if seen.is_none() {
            self.guesses[0].0 = HINTED;
        }
        let mut best = self.guesses[0];
        for guess in &self.guesses[1..] {
            if self.rates[guess.0] > self.rates[best.0] {
                best = *guess;
            }
        }
        best.1
    }

    /// Predicts and learns in one step, for a prediction known to be right.
    #[inline]
    pub(super) fn confirm(&mut self, old_value: u32, mask: u32) -> u32 {
        let new_value = self.predict(old_value) & mask;
        if self.guesses.iter().all(|(_, guess)| *guess == new_value) {
            // All strategies agree, so the rates and overrides need no update.
            self.remember(old_value, new_value);
        } else {
            self.learn(old_value, new_value);
        }
        new_value
    }

    #[inline]
    fn remember(&mut self, old_value: u32, new_value: u32) {
        self.recent[self.next] = (old_value, new_value.wrapping_sub(old_value));
        self.next = (self.next + 1) % RECENT;
    }

    /// The distance class and shift of the nearest recent number.
    fn nearest(&self, old_value: u32) -> (usize, u32) {
        let mut best = (u32::MAX, 0);
        for number in 0..RECENT {
            let (other, shift) = self.recent[(self.next + RECENT - 1 - number) % RECENT];
            let distance = other.abs_diff(old_value);
            if distance < best.0 {
                best = (distance, shift);
            }
        }
        let class = (32 - best.0.leading_zeros()).div_ceil(4) as usize;
        (class.min(DISTANCES - 1), best.1)
    }

    /// Records the actual value for the last prediction.
    #[inline]
    pub(super) fn learn(&mut self, old_value: u32, new_value: u32) {
        // Unanimous guesses say nothing about which strategy is best.
        let agreed = self.guesses.iter().all(|(_, guess)| *guess == self.guesses[0].1);
        for (strategy, guess) in self.guesses.into_iter().filter(|_| !agreed) {
            let rate = &mut self.rates[strategy];
            if guess == new_value {
                *rate += (u16::MAX - *rate) >> RATE_LOG;
            } else {
                *rate -= *rate >> RATE_LOG;
            }
        }
        self.overrides.learn(old_value, new_value, self.guesses[1].1);
        self.remember(old_value, new_value);
    }
}

#[cfg(test)]
mod tests {
    use super::super::spaces::ShiftRun;
    use super::*;

    #[test]
    fn observed_values_override_hints() {
        let shifts =
            ShiftMap { runs: vec![ShiftRun { from: 100, shift: 8 }, ShiftRun { from: 200, shift: 0 }] };
        let mut space = SpacePredictor::new(shifts);
        assert_eq!([99, 100, 199, 200].map(|old_value| space.predict(old_value)), [99, 108, 207, 200]);
        space.predict(150);
        space.learn(150, 151);
        assert_eq!(space.predict(150), 151);
    }

    #[test]
    fn falls_back_to_neighbouring_shifts_when_hints_are_wrong() {
        let mut space = SpacePredictor::new(ShiftMap::default());
        let mut wrong = 0;
        for old_value in (1_u32 << 20..).step_by(4).take(1000) {
            wrong += usize::from(space.predict(old_value) != old_value + 12);
            space.learn(old_value, old_value + 12);
        }
        assert!(wrong < 40, "{wrong}");
    }
}
