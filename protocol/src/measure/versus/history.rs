//! What a version has lately done with its requests, and what that allows the next one.

use std::collections::BTreeMap;

use super::fault::Symptom;
use super::tally::{Tally, share_of};
use crate::bounds::ROUTES_MAX;
use crate::measure::metric::{ONE, Value};
use crate::measure::sample::saturate;
use crate::measure::traffic::{Outcomes, RouteId, Traffic};
use crate::time::Span;

/// All counts are halved once they cover this time and this many requests, so a quiet site is remembered for long.
const MEMORY_TIME: Span = Span::seconds(240);
const MEMORY_REQUESTS: u64 = 1_024;
/// Of a longer time without requests, only so much counts. A night must not hide how often a route is asked by day.
const IDLE_MAX: Span = Span::seconds(300);
/// About so many requests tell whether the version is failing right now.
const LATEST_REQUESTS: u64 = 4;
/// A request is slow from this many classes above its route's median on, which is 4 to 8 times as long.
const SLOW_CLASSES: usize = 3;
/// Up to 32 ms no request is slow, since a busy machine adds as much.
const SLOW_CLASS_MIN: usize = 6;
/// Requests before a route has a median.
const TIMED_MIN: u64 = 2;
/// A route with fewer successes is seldom asked twice within a trial.
const RARE_BELOW: u32 = 32;
/// So many errors in a row are an outage, and so many successes after them end it.
const OUTAGE_REQUESTS: u32 = 4;

#[derive(Clone, Debug, Default)]
pub struct History {
    routes: BTreeMap<RouteId, Outcomes>,
    /// Of those routes that have lately had nothing but errors.
    outages: BTreeMap<RouteId, Outage>,
    total: Outcomes,
    /// What the counts cover.
    time: Span,
    idle: Span,
    latest: Outcomes,
}

#[derive(Clone, Copy, Debug, Default)]
struct Outage {
    errors: u32,
    successes_since: u32,
}

impl History {
    /// Of a version of which only the error ratio is remembered.
    pub fn of_error_ratio(ratio: Value) -> Self {
        const WEIGHT: u32 = 200;
        let errors = u32::try_from(ratio.clamp(0, ONE) * Value::from(WEIGHT) / ONE).unwrap_or(0);
        Self {
            total: Outcomes { errors, successes: WEIGHT - errors, ..Outcomes::default() },
            ..Self::default()
        }
    }

    /// `length` is the time that the traffic covers.
    pub fn add(&mut self, traffic: &Traffic, length: Span) {
        let round = traffic.total();
        if round.requests() > 0 {
            self.idle = Span(0);
        }
        self.idle = Span(self.idle.0.saturating_add(length.0));
        if self.idle <= IDLE_MAX {
            self.time = Span(self.time.0.saturating_add(length.0));
        }
        while round.attempts() > 0 && self.latest.attempts() >= LATEST_REQUESTS {
            self.latest.halve();
        }
        self.latest.merge(&round);
        self.total.merge(&round);
        for (route, outcomes) in &traffic.routes {
            self.add_to_route(*route, outcomes);
        }
        if self.time >= MEMORY_TIME && self.total.requests() >= MEMORY_REQUESTS {
            self.halve();
        }
    }

    /// In a full table only a success takes a place, so that a scan for paths displaces nothing.
    fn add_to_route(&mut self, route: RouteId, outcomes: &Outcomes) {
        if self.routes.len() >= ROUTES_MAX && !self.routes.contains_key(&route) {
            if outcomes.successes == 0 {
                return;
            }
            let rarest = self.routes.iter().min_by_key(|(_, known)| (known.successes, known.requests()));
            let Some((&rarest, _)) = rarest else { return };
            self.routes.remove(&rarest);
            self.outages.remove(&rarest);
        }
        self.routes.entry(route).or_default().merge(outcomes);
        self.follow_outage(route, outcomes);
    }

    /// An outage that is over says nothing of the version, and must not allow the next one as many errors.
    fn follow_outage(&mut self, route: RouteId, outcomes: &Outcomes) {
        let mut outage = self.outages.remove(&route).unwrap_or_default();
        if outcomes.errors > 0 && outage.successes_since > 0 {
            outage = Outage::default();
        }
        if outcomes.successes == 0 {
            outage.errors = outage.errors.saturating_add(outcomes.errors);
        } else if outcomes.errors == 0 {
            outage.successes_since = outage.successes_since.saturating_add(outcomes.successes);
        }
        if outage.errors > 0 && outage.successes_since < OUTAGE_REQUESTS {
            self.outages.insert(route, outage);
        } else if outage.errors >= OUTAGE_REQUESTS
            && let Some(past) = self.routes.get_mut(&route)
        {
            past.errors = past.errors.saturating_sub(outage.errors);
            self.total.errors = self.total.errors.saturating_sub(outage.errors);
        }
    }

    fn halve(&mut self) {
        self.time = Span(self.time.0 / 2);
        self.total.halve();
        self.routes.values_mut().for_each(Outcomes::halve);
        self.routes.retain(|_, outcomes| *outcomes != Outcomes::default());
        self.outages.retain(|route, outage| {
            outage.errors /= 2;
            self.routes.contains_key(route)
        });
    }

    /// Whether half of its latest requests have failed.
    pub fn is_failing(&self) -> bool {
        self.latest.errors > 0 && self.latest.errors >= self.latest.successes
    }

    pub(super) fn has_unanswered(&self) -> bool {
        self.total.times.unanswered() > 0
    }

    fn of_route(&self, route: RouteId) -> Outcomes {
        if route != RouteId::RARE {
            return self.routes.get(&route).copied().unwrap_or_default();
        }
        // The total includes the routes that have lost their place in the table.
        let Outcomes { mut successes, mut refused, .. } = self.total;
        for (_, past) in self.routes.iter().filter(|(route, _)| !self.is_rare(**route)) {
            successes = successes.saturating_sub(past.successes);
            refused = refused.saturating_sub(past.refused);
        }
        Outcomes { successes, refused, ..Outcomes::default() }
    }

    pub(super) fn knows(&self, route: RouteId) -> bool {
        self.routes.contains_key(&route)
    }

    pub(super) fn is_rare(&self, route: RouteId) -> bool {
        route != RouteId::OTHER && self.routes.get(&route).is_none_or(|past| past.successes < RARE_BELOW)
    }

    /// Whether visitors often ask for a path that it has not seen, so that such a path need not be a bot's. That is as
    /// frequent as requests for paths that it has seen only once or twice.
    pub(super) fn expects_unknown_routes(&self) -> bool {
        let of_regular = self.routes.values().map(|past| past.successes).filter(|successes| *successes > 2);
        let of_others = of_regular.fold(self.total.successes, u32::saturating_sub);
        of_others >= self.total.successes / 10
    }

    pub(super) fn used_to_succeed(&self, route: RouteId) -> bool {
        let past = self.of_route(route);
        2 * u64::from(past.successes) > past.requests()
    }

    /// How many requests it would have served in this time.
    pub fn usual_successes_in(&self, time: Span) -> u64 {
        u64::from(self.total.successes).saturating_mul(time.0).checked_div(self.time.0).unwrap_or(0)
    }

    /// How many successes the route would have had in this time, in millionths.
    pub(super) fn successes_in(&self, route: RouteId, time: Span) -> Value {
        let successes = self.of_route(route).successes;
        saturate(
            i128::from(successes) * i128::from(ONE) * i128::from(time.0) / i128::from(self.time.0.max(1)),
        )
    }

    /// The requests of another version, with what this one allows of them.
    pub(super) fn weigh(&self, symptom: Symptom, route: RouteId, outcomes: &Outcomes) -> Tally {
        let past = self.of_route(route);
        let slow_from = (past.times.median_class() + SLOW_CLASSES).max(SLOW_CLASS_MIN);
        let count = |of: &Outcomes| match symptom {
            Symptom::Errors => (u64::from(of.errors), of.attempts()),
            Symptom::Unanswered => (of.times.unanswered(), of.times.count()),
            Symptom::Slow if past.times.count() < TIMED_MIN => (0, 0),
            Symptom::Slow => (of.times.count_from(slow_from), of.times.count()),
            Symptom::Down => (0, 0),
            Symptom::Lost(_) => (of.requests() - u64::from(of.successes), of.requests()),
        };
        let (bad, all) = count(outcomes);
        let least = symptom.share_allowed_anyway().max(unseen_share(symptom, count(&self.total).1));
        let by_route = allowed_share(count(&past)).max(least);
        let overall = match symptom {
            Symptom::Errors | Symptom::Unanswered => allowed_share(count(&self.total)).max(least),
            Symptom::Slow | Symptom::Lost(_) | Symptom::Down => by_route,
        };
        Tally::new(bad, all, by_route, overall)
    }
}

/// The share of bad requests that may have gone unseen among so few.
fn unseen_share(symptom: Symptom, count: u64) -> Value {
    // A long poll shows only after seconds, and may be most of what a service does.
    let most = if symptom == Symptom::Unanswered { ONE / 2 } else { ONE / 20 };
    (share_of(1, count.saturating_add(1)) / 2).min(most)
}

/// Half as many again as there were, and two standard deviations. At most half of the good requests may turn bad.
fn allowed_share((bad, count): (u64, u64)) -> Value {
    let share = share_of(bad, count);
    (share + share / 2 + share_of(2 * bad.isqrt(), count)).min(share.midpoint(ONE))
}
