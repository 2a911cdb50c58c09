//! Which grantor a machine asks first, where that one calls the roll.
//!
//! Each further grantor costs another call, so all who wait should ask the same few. Yet none may hold a machine for
//! ever, since it may lie or be cut off from the others.

use crate::bounds::{FIRST_GRANTOR_PATIENCE, STAND_IN_ANSWERS};
use crate::time::Time;

#[derive(Debug, Default)]
pub(crate) struct Patience {
    waits_since: Option<Time>,
    asked_at: Time,
    /// Grantors that are passed over because they did not answer.
    silent: usize,
    /// Answers since `silent` was last 0.
    answers: u8,
}

impl Patience {
    /// Notes a request, and returns how many grantors it passes over. The time with each is twice that with the last.
    pub(crate) fn ask(&mut self, now: Time) -> usize {
        if now >= self.asked_at + FIRST_GRANTOR_PATIENCE {
            self.end_wait();
        }
        self.asked_at = now;
        let waited = now.since(*self.waits_since.get_or_insert(now));
        self.silent.saturating_add((1 + waited.0 / FIRST_GRANTOR_PATIENCE.0).ilog2() as usize)
    }

    pub(crate) fn end_wait(&mut self) {
        self.waits_since = None;
    }

    pub(crate) fn note_silence(&mut self) {
        self.silent = self.silent.saturating_add(1);
    }

    /// It goes back in time, or lost frames would scatter the machines over all grantors.
    pub(crate) fn note_answer(&mut self) {
        self.answers += 1;
        if self.silent == 0 || self.answers >= STAND_IN_ANSWERS {
            self.silent = 0;
            self.answers = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_of_waiting_passes_over_five_grantors() {
        let mut patience = Patience::default();
        assert_eq!((0..360).map(|step| patience.ask(Time(step * 10_000))).max(), Some(5));
    }

    #[test]
    fn a_silent_grantor_is_passed_over_and_later_asked_again() {
        let mut patience = Patience::default();
        patience.note_silence();
        for _ in 0..STAND_IN_ANSWERS {
            assert_eq!(patience.ask(Time(0)), 1);
            patience.note_answer();
        }
        assert_eq!(patience.ask(Time(0)), 0);
    }
}
