//! Tells a lasting problem from a burst, by the counter of its occurrences.

use std::time::{Duration, Instant};

/// This is longer than a link outlives its peer, and than a fleet needs to start.
const LASTS: Duration = Duration::from_secs(90);
/// The problem is over when it has not occurred for this long.
const OVER_AFTER: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Sustained {
    count: u64,
    spell: Option<Spell>,
}

struct Spell {
    first: Instant,
    last: Instant,
}

impl Sustained {
    /// Takes a reading of the counter, and returns whether it has kept rising.
    pub(super) fn keeps_rising(&mut self, count: u64, now: Instant) -> bool {
        self.spell.take_if(|spell| now >= spell.last + OVER_AFTER);
        if count > self.count {
            self.count = count;
            self.spell.get_or_insert(Spell { first: now, last: now }).last = now;
        }
        self.spell.as_ref().is_some_and(|spell| spell.last >= spell.first + LASTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_rise_is_reported_and_only_while_it_lasts() {
        let begin = Instant::now();
        let reported = |rises_until: u64| {
            let mut sustained = Sustained::default();
            let is_reported = |second: &u64| {
                sustained.keeps_rising(1_000 * rises_until.min(*second), begin + Duration::from_secs(*second))
            };
            Vec::from_iter((0..300).filter(is_reported))
        };
        assert!(reported(80).is_empty());
        assert_eq!(reported(100), Vec::from_iter(91..120));
    }
}
