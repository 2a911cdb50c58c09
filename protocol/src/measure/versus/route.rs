//! A route that used to succeed, and whether it still does.
//!
//! A stranger can add refusals to any route, and cannot take its successes away. So a route counts as lost only if those
//! are missing.

use super::episode::{APART_BITS, SUSPICION_LASTS};
use super::fault::{Fault, Symptom};
use super::history::History;
use super::tally::Tally;
use crate::measure::metric::{ONE, Value};
use crate::measure::traffic::{Outcomes, RouteId};
use crate::time::{Span, Time};

/// Successes that must be missing before a route is suspect, and before it is lost.
const MISSING_TO_SUSPECT: Value = ONE;
const MISSING_TO_PROVE: Value = 3 * ONE;
/// For so long an error makes even a rare route suspect.
const ERROR_COUNTS: Span = Span::seconds(30);

/// Begins when the route mostly fails, and ends when it no longer does.
#[derive(Clone, Copy, Debug)]
struct Decline {
    tally: Tally,
    errors: u64,
    began_at: Time,
    failed_at: Time,
    /// When its failures were first too many for chance.
    unlikely_at: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RouteCourse {
    pub(super) all: Tally,
    well: Tally,
    decline: Option<Decline>,
}

impl RouteCourse {
    pub(super) fn add(&mut self, round: Tally, outcomes: &Outcomes, now: Time) {
        self.all.add(round);
        if round.count == 0 {
            return;
        }
        let begun =
            Decline { tally: Tally::default(), errors: 0, began_at: now, failed_at: now, unlikely_at: None };
        let decline = self.decline.get_or_insert(begun);
        decline.tally.add(round);
        if round.bad == 0 || decline.tally.share() <= ONE / 2 {
            self.decline = None;
            return self.well.add(round);
        }
        decline.errors = decline.errors.saturating_add(outcomes.errors.into());
        decline.failed_at = now;
        decline.unlikely_at = decline.tally.is_proven().then(|| decline.unlikely_at.unwrap_or(now));
    }

    pub(super) fn forget_decline(&mut self) {
        self.decline = None;
    }

    /// `has_no_success`: the version has had none, on any route.
    pub(super) fn fault(
        &self,
        route: RouteId,
        past: &History,
        has_no_success: bool,
        now: Time,
    ) -> Option<Fault> {
        let decline = self.decline.as_ref()?;
        let usual = past.successes_in(route, decline.failed_at.since(decline.began_at));
        let successes = Value::try_from(decline.tally.count - decline.tally.bad).unwrap_or(Value::MAX);
        let is_only_evidence = has_no_success && !route.is_pattern();
        let lacks =
            |least: Value| is_only_evidence || usual >= least && successes.saturating_mul(2 * ONE) < usual;

        let is_of_errors = 2 * decline.errors > decline.tally.bad;
        let is_fresh_error = is_of_errors && now < decline.began_at + ERROR_COUNTS;
        let has_lapsed = !is_only_evidence && now >= decline.failed_at + SUSPICION_LASTS;
        if has_lapsed || !lacks(MISSING_TO_SUSPECT) && !is_fresh_error {
            return None;
        }
        let proven_at = if lacks(MISSING_TO_PROVE) { decline.unlikely_at } else { None };
        Some(Fault {
            symptom: Symptom::Lost(route),
            tally: decline.tally,
            lasted: decline.failed_at.since(decline.began_at),
            proven_for: proven_at.map(|at| decline.failed_at.since(at)),
            has_served_well: self.well.is_better_than(&decline.tally, APART_BITS),
            is_of_errors,
        })
    }
}
