//! S19: a tunnel delivers a letter at most once, and soon or never.

use groundswell_protocol::bounds::LETTER_AGE_MAX;

use super::{Checkers, Property};
use crate::time::Moment;

/// The limit on a clock that is a tenth too slow, which is the worst that a scenario may ask for.
const AGE_MAX_ON_SLOW_CLOCK: u64 = LETTER_AGE_MAX.0 * 10 / 9 + 1;

/// Tells a letter from all others of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Postmark {
    pub sealed_at: Moment,
    pub serial: u64,
}

impl Checkers {
    /// Call when a frame comes out of a tunnel.
    pub fn on_letter(&mut self, now: Moment, machine: u32, from: u32, postmark: Postmark) {
        let age_of = |letter: &Postmark| now.milliseconds_since(letter.sealed_at);
        while self.letters.first().is_some_and(|oldest| age_of(oldest) > AGE_MAX_ON_SLOW_CLOCK) {
            self.letters.pop_first();
        }
        let age = age_of(&postmark);
        let limit =
            if self.skewed_clocks.contains(&machine) { AGE_MAX_ON_SLOW_CLOCK } else { LETTER_AGE_MAX.0 };
        if age > limit {
            let what = format!("takes a letter that machine {from} sealed {age} ms ago");
            self.record_violation(now, Property::S19, Some(machine), what);
        } else if !self.letters.insert(postmark) {
            let what = format!("takes a letter of machine {from} a second time");
            self.record_violation(now, Property::S19, Some(machine), what);
        }
    }
}
