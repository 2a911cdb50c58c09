//! Predicts the new value of an index or address in one number space. Diffing and applying run it identically.

use super::seen::Seen;
use super::spaces::{Moves, Sorted};

/// Recent references kept for comparison.
const RECENT: usize = 8;
/// Classes of distance to the nearest recent reference. Each counts as its own strategy.
const DISTANCES: usize = 9;
const WAYS: usize = 3 + DISTANCES;
const SEEN: usize = 0;
const MOVED: usize = 1;
const SAME: usize = 2;
const RECENTLY: usize = 3;
/// Each outcome moves a success rate by 2^-`RATE_LOG` of the remaining range.
const RATE_LOG: u32 = 5;

/// Runs several strategies and uses the one with the best recent success rate.
pub(super) struct Space {
    moves: Sorted,
    seen: Seen,
    /// A ring of recent numbers and their shifts.
    recent: [(u32, u32); RECENT],
    next: usize,
    /// Recent success rate per strategy.
    rates: [u16; WAYS],
    /// (strategy, value) for the last prediction.
    said: [(usize, u32); 4],
}

impl Space {
    pub(super) fn new(moves: Moves) -> Self {
        let mut rates = [0x8000; WAYS];
        rates[SEEN] = 0xf000;
        rates[MOVED] = 0xc000;
        let said = [(SAME, 0); 4];
        Self { moves: Sorted::new(moves), seen: Seen::new(), recent: [(0, 0); RECENT], next: 0, rates, said }
    }

    #[inline]
    pub(super) fn predict(&mut self, was: u32) -> u32 {
        let moved = self.moves.apply(was);
        let seen = self.seen.get(was);
        let (distance, shift) = self.nearest(was);
        self.said = [
            (SEEN, seen.unwrap_or(moved)),
            (MOVED, moved),
            (RECENTLY + distance, was.wrapping_add(shift)),
            (SAME, was),
        ];
        if seen.is_none() {
            self.said[0].0 = MOVED;
        }
        let mut best = self.said[0];
        for said in &self.said[1..] {
            if self.rates[said.0] > self.rates[best.0] {
                best = *said;
            }
        }
        best.1
    }

    /// Predicts and learns in one step, for a prediction known to be right.
    #[inline]
    pub(super) fn confirm(&mut self, was: u32, mask: u32) -> u32 {
        let is = self.predict(was) & mask;
        if self.said.iter().all(|(_, said)| *said == is) {
            // All strategies agree, so the rates and overrides need no update.
            self.remember(was, is);
        } else {
            self.learn(was, is);
        }
        is
    }

    #[inline]
    fn remember(&mut self, was: u32, is: u32) {
        self.recent[self.next] = (was, is.wrapping_sub(was));
        self.next = (self.next + 1) % RECENT;
    }

    /// The distance class and shift of the nearest recent number.
    fn nearest(&self, was: u32) -> (usize, u32) {
        let mut best = (u32::MAX, 0);
        for number in 0..RECENT {
            let (other, shift) = self.recent[(self.next + RECENT - 1 - number) % RECENT];
            let distance = other.abs_diff(was);
            if distance < best.0 {
                best = (distance, shift);
            }
        }
        let class = (32 - best.0.leading_zeros()).div_ceil(4) as usize;
        (class.min(DISTANCES - 1), best.1)
    }

    /// Records the actual value for the last prediction.
    #[inline]
    pub(super) fn learn(&mut self, was: u32, is: u32) {
        // Unanimous guesses say nothing about which strategy is best.
        let agreed = self.said.iter().all(|(_, said)| *said == self.said[0].1);
        for (way, said) in self.said.into_iter().filter(|_| !agreed) {
            let rate = &mut self.rates[way];
            if said == is {
                *rate += (u16::MAX - *rate) >> RATE_LOG;
            } else {
                *rate -= *rate >> RATE_LOG;
            }
        }
        self.seen.learn(was, is, self.said[1].1);
        self.remember(was, is);
    }
}

#[cfg(test)]
mod tests {
    use super::super::spaces::Piece;
    use super::*;

    #[test]
    fn what_was_seen_counts_more_than_what_was_told() {
        let moves = Moves { pieces: vec![Piece { from: 100, shift: 8 }, Piece { from: 200, shift: 0 }] };
        let mut space = Space::new(moves);
        assert_eq!([99, 100, 199, 200].map(|was| space.predict(was)), [99, 108, 207, 200]);
        space.predict(150);
        space.learn(150, 151);
        assert_eq!(space.predict(150), 151);
    }

    #[test]
    fn numbers_that_were_told_wrongly_come_to_move_like_their_neighbours() {
        let mut space = Space::new(Moves::default());
        let mut wrong = 0;
        for was in (1_u32 << 20..).step_by(4).take(1000) {
            wrong += usize::from(space.predict(was) != was + 12);
            space.learn(was, was + 12);
        }
        assert!(wrong < 40, "{wrong}");
    }
}
