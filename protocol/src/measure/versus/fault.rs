//! What is wrong with a version's requests, how long that must last, and its words.

use std::fmt;

use super::tally::Tally;
use crate::measure::metric::{ONE, Unit, Value};
use crate::measure::traffic::RouteId;
use crate::measure::words::amount;
use crate::time::Span;

/// A grave fault must last this long once it is proven, so that a hiccup or a cold start does not count.
const GRAVE_PATIENCE: Span = Span::seconds(7);
/// Nearly all requests may be slow for this long from the first on, as those of a program with cold caches are.
const COLD_START: Span = Span::seconds(24);
/// A caller may need a few restarts to find the release again.
const DOWN_PATIENCE: Span = Span::seconds(30);
/// Lesser ones get the times of the usual rules.
const ERRORS_PATIENCE: Span = Span::seconds(120);
const LATENCY_PATIENCE: Span = Span::seconds(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    Errors,
    Unanswered,
    /// Requests take several times as long as those of their route did.
    Slow,
    /// A route that used to succeed mostly fails, in whatever way.
    Lost(RouteId),
    /// Its probes fail, or it keeps ending. Only of a component that uses the release.
    Down,
}

impl Symptom {
    /// Whatever the old version did.
    pub fn share_allowed_anyway(self) -> Value {
        match self {
            Self::Errors => ONE / 100,
            Self::Unanswered | Self::Lost(_) => ONE / 20,
            Self::Slow => ONE * 3 / 10,
            Self::Down => 0,
        }
    }

    pub fn is_of_latency(self) -> bool {
        matches!(self, Self::Unanswered | Self::Slow)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub symptom: Symptom,
    pub tally: Tally,
    /// From its first bad request to its latest.
    pub lasted: Span,
    /// How long it has gone on since chance was ruled out. `None` until then.
    pub proven_for: Option<Span>,
    /// The version did better before this began, so the fault has not come with it.
    pub has_served_well: bool,
    /// Its bad requests are server errors.
    pub is_of_errors: bool,
}

impl Fault {
    /// Whether it hits nearly all requests, or nearly all of its route.
    pub fn is_of_nearly_all(&self) -> bool {
        self.tally.share() >= ONE * 3 / 4
    }

    /// Whether it is proven, and has lasted too long for a hiccup.
    pub fn is_due(&self) -> bool {
        let is_all_slow = self.symptom == Symptom::Slow && self.tally.share() >= ONE * 9 / 10;
        self.proven_for.is_some_and(|proven_for| {
            proven_for >= self.patience() || is_all_slow && self.lasted >= COLD_START
        })
    }

    fn patience(&self) -> Span {
        let share = self.tally.share();
        match self.symptom {
            Symptom::Errors if share >= ONE / 20 && share > self.tally.allowed_share() * 5 / 4 => {
                GRAVE_PATIENCE
            }
            Symptom::Errors => ERRORS_PATIENCE,
            Symptom::Unanswered if share >= ONE / 2 => GRAVE_PATIENCE,
            Symptom::Unanswered | Symptom::Slow => LATENCY_PATIENCE,
            Symptom::Lost(_) => GRAVE_PATIENCE,
            Symptom::Down => DOWN_PATIENCE,
        }
    }
}

/// Such as "33 % of its requests fail (30 of 90)".
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let share = amount(self.tally.share(), Unit::Share);
        let Tally { bad, count, .. } = self.tally;
        match self.symptom {
            Symptom::Down => return f.write_str("it is down"),
            Symptom::Errors => write!(f, "{share} of its requests fail"),
            Symptom::Unanswered => write!(f, "{share} of its requests get no answer in time"),
            Symptom::Slow => write!(f, "{share} of its requests take over four times as long as before"),
            Symptom::Lost(RouteId::RARE) => f.write_str("paths that used to succeed are now refused"),
            Symptom::Lost(_) if self.is_of_errors => f.write_str("a path that used to succeed now fails"),
            Symptom::Lost(_) => {
                f.write_str("a path that used to succeed is now refused, redirected in vain or given up")
            }
        }?;
        write!(f, " ({bad} of {count})")
    }
}
