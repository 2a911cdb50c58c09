//! Refuses letters that a relay has held back or repeats.
//!
//! A letter echoes a stamp of its receiver, who thus knows its greatest possible age without a shared clock. Only
//! letters that are young enough must be remembered, and a restart, which forgets them, also voids all stamps.

use std::collections::BTreeSet;

use super::message::{Letter, Position, Stamp};
use crate::bounds::LETTER_AGE_MAX;
use crate::mutations::swappable;
use crate::time::Time;

/// Beyond this many letters, the oldest are forgotten and the age limit shrinks.
pub(super) const REMEMBERED_MAX: usize = 65_536;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Novelty {
    New,
    Repeated,
    /// It may be of any age.
    Undated,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Accepted {
    echo: Time,
    from: Position,
    run: u64,
    serial: u64,
}

#[derive(Debug)]
pub(super) struct Replays {
    run: u64,
    accepted: BTreeSet<Accepted>,
    /// Letters with an earlier echo may have been forgotten.
    complete_from: Time,
}

impl Replays {
    pub(super) fn new(run: u64) -> Self {
        Self { run, accepted: BTreeSet::new(), complete_from: Time(0) }
    }

    pub(super) fn stamp(&self, now: Time) -> Stamp {
        Stamp { run: self.run, at: now }
    }

    /// Judges a letter, and remembers a new one.
    pub(super) fn admit(&mut self, now: Time, from: Position, letter: &Letter) -> Novelty {
        self.forget_old(now);
        let Some(echo) = letter.echo.filter(|echo| self.is_recent(now, *echo)) else {
            return Novelty::Undated;
        };
        let accepted = Accepted { echo: echo.at, from, run: letter.stamp.run, serial: letter.serial };
        if self.was_accepted(&accepted) {
            return Novelty::Repeated;
        }
        self.accepted.insert(accepted);
        Novelty::New
    }

    fn is_recent(&self, now: Time, echo: Stamp) -> bool {
        swappable!(is_recent());
        echo.run == self.run && (self.complete_from..=now).contains(&echo.at)
    }

    fn was_accepted(&self, letter: &Accepted) -> bool {
        swappable!(was_accepted());
        self.accepted.contains(letter)
    }

    pub(super) fn forget_old(&mut self, now: Time) {
        self.complete_from = self.complete_from.max(now - LETTER_AGE_MAX);
        if self.accepted.len() >= REMEMBERED_MAX
            && let Some(oldest) = self.accepted.first()
        {
            self.complete_from = self.complete_from.max(Time(oldest.echo.0.saturating_add(1)));
        }
        while self.accepted.first().is_some_and(|oldest| oldest.echo < self.complete_from) {
            self.accepted.pop_first();
        }
    }
}
