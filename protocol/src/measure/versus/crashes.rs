//! The crashes of a version that has passed its trial, and whether they recur.
//!
//! One crash proves nothing, and neither does a loop of them, which is also what an outage causes. A process that ends
//! at the same age again and again has the cause in itself.

use crate::bounds::WATCH_MIN;
use crate::time::{Span, Time};

/// Crashes that follow each other within this time count as one.
const LOOP_GAP: Span = Span::seconds(10);
/// So many crashes recur, however they are spaced.
const IRREGULAR_COUNT: usize = 3;

#[derive(Clone, Debug, Default)]
pub struct Crashes {
    /// When the process last started.
    started_at: Time,
    /// How long it has run before each crash.
    lives: Vec<Span>,
    /// It has once run for longer than [`WATCH_MIN`], so later crashes are not the release's doing.
    has_lasted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recurrence {
    pub count: usize,
    pub longest_life: Span,
    /// The process ends at about the same age each time.
    pub is_regular: bool,
}

impl Crashes {
    pub fn since(started_at: Time) -> Self {
        Self { started_at, ..Self::default() }
    }

    pub fn add(&mut self, now: Time) {
        let life = now.since(std::mem::replace(&mut self.started_at, now));
        self.has_lasted |= life > WATCH_MIN;
        let is_loop = !self.lives.is_empty() && life < LOOP_GAP;
        if !self.has_lasted && !is_loop && self.lives.len() < IRREGULAR_COUNT {
            self.lives.push(life);
        }
    }

    pub fn forget(&mut self) {
        self.lives.clear();
    }

    /// Whether it has crashed, and a further crash would still count.
    pub fn may_recur(&self, now: Time) -> bool {
        !self.has_lasted && !self.lives.is_empty() && now <= self.started_at + WATCH_MIN
    }

    pub fn recurrence(&self, now: Time) -> Option<Recurrence> {
        let longest_life = self.lives.iter().copied().max()?;
        let shortest_life = self.lives.iter().copied().min()?;
        let count = self.lives.len();
        let is_regular = count >= 2 && longest_life.times(2) <= shortest_life.times(3);
        let recurs = self.may_recur(now) && (is_regular || count >= IRREGULAR_COUNT);
        recurs.then_some(Recurrence { count, longest_life, is_regular })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether crashes at these seconds recur, and if so whether regularly.
    fn recurs(seconds: &[u64]) -> Option<bool> {
        let mut crashes = Crashes::since(Time(0));
        let times = seconds.iter().map(|second| Time(second * 1_000));
        times.clone().for_each(|at| crashes.add(at));
        crashes.recurrence(times.max()?).map(|recurrence| recurrence.is_regular)
    }

    #[test]
    fn a_process_that_ends_at_the_same_age_recurs_at_its_second_crash() {
        assert_eq!([recurs(&[45]), recurs(&[45, 91])], [None, Some(true)]);
        assert_eq!(recurs(&[45, 45, 90, 91]), Some(true), "two instances");
    }

    #[test]
    fn outages_are_no_recurrence() {
        assert_eq!(recurs(&[100, 101, 103, 107, 115]), None, "one loop");
        assert_eq!(recurs(&[100, 130]), None, "two at no fixed age");
        assert_eq!(recurs(&[4_000, 4_040, 4_080, 4_120]), None, "it had run well");
    }

    #[test]
    fn a_third_crash_counts_at_any_age() {
        assert_eq!(recurs(&[100, 130, 300]), Some(false));
    }
}
