//! One rule with a limit on one machine: whether it is pending or fires, and whether the version is to blame.
//!
//! As in Prometheus, a value is taken over a short trailing window, and must be beyond the limit for the rule's time.

use super::metric::{Metric, ONE, Value};
use super::reading::RuleState;
use super::rule::{Rule, Test};
use super::sample::{Estimate, Missing, saturate};
use super::series::Series;
use super::statistics::Log;
use super::versus::Tally;
use crate::bounds::{MEASURE_EVERY_MAX, REQUESTS_ENOUGH, SAMPLES_KEPT};
use crate::time::{Span, Time};

/// A window grows until this many bad requests would be expected at the limit, so that chance does not reset the timer.
const EXPECTED_AT_LIMIT: u64 = 10;
/// At odds of 128:1, the newest requests show that a trouble is over.
const RECOVERED_BITS: Log = 7;

#[derive(Clone, Copy, Debug, Default)]
pub struct Alarm {
    /// The newest value and its time, or why there is none.
    latest: Option<(Time, Result<Estimate, Missing>)>,
    episode: Option<Episode>,
    /// Requests or samples under this version.
    seen: u64,
    notices_recovery: bool,
}

/// Begins when the value passes the limit. It outlasts gaps while the mean since then is beyond the limit too, so that
/// repeated bursts add up and values that merely scatter around the limit do not.
#[derive(Clone, Copy, Debug)]
struct Episode {
    at: Time,
    beyond_at: Time,
    beyond_for: Span,
    /// Of its values.
    sum: i128,
    count: i128,
}

impl Episode {
    fn new(value: Value, now: Time) -> Self {
        Self { at: now, beyond_at: now, beyond_for: Span(0), sum: value.into(), count: 1 }
    }

    fn after(mut self, rule: &Rule, value: Value, now: Time) -> Option<Self> {
        let passed = now.since(std::mem::replace(&mut self.at, now));
        self.sum = self.sum.saturating_add(value.into());
        self.count += 1;
        if rule.is_beyond(value) {
            self.beyond_at = now;
            self.beyond_for = Span(self.beyond_for.0.saturating_add(passed.0));
            return Some(self);
        }
        (now < self.beyond_at + rule.lasts() && rule.is_beyond(saturate(self.sum / self.count)))
            .then_some(self)
    }
}

/// Whether this many requests or samples say anything.
pub(crate) fn is_enough(metric: &Metric, count: u64) -> bool {
    count >= if metric.is_of_requests() { REQUESTS_ENOUGH } else { 1 }
}

/// The share of requests that may be bad or slow, in millionths.
fn share_allowed(rule: &Rule) -> Option<u64> {
    match (&rule.metric, rule.test) {
        (Metric::ErrorRatio, Test::Above(limit)) => u64::try_from(limit).ok(),
        (metric, _) => {
            metric.quantile().map(|quantile| 1000 * (1000_u64.saturating_sub(u64::from(quantile))))
        }
    }
}

/// The time of the last sample with a trouble that is over, by the requests since. A window would go on showing it.
fn recovered_after(rule: &Rule, series: &Series, now: Time) -> Option<Time> {
    let (Test::Above(limit), Some(allowed)) = (rule.test, share_allowed(rule)) else { return None };
    let allowed = Value::try_from(allowed).ok()?;
    let mut calm = Tally::default();
    let mut samples =
        series.counts_above(limit).map(|(at, bad, count)| (at, Tally::new(bad, count, allowed, 0)));
    let (ended, mut trouble) = samples.find(|(_, round)| {
        let mut with = calm;
        with.add(*round);
        if !with.exceeds() {
            calm = with;
        }
        with.exceeds()
    })?;
    let half = Span(rule.lasts().0 / 2);
    samples.take_while(|(at, _)| now < *at + half).for_each(|(_, round)| trouble.add(round));
    calm.is_better_than(&trouble, RECOVERED_BITS).then_some(ended)
}

impl Alarm {
    /// Under `judge = 3` the time after a trouble does not count as beyond the limit.
    pub fn noticing_recovery() -> Self {
        Self { notices_recovery: true, ..Self::default() }
    }

    /// Call after each new sample.
    pub fn update(&mut self, rule: &Rule, series: &Series, now: Time) {
        let wanted =
            share_allowed(rule).map_or(0, |share| EXPECTED_AT_LIMIT * ONE.unsigned_abs() / share.max(1));
        let short = Span(rule.lasts().0 / 4);
        let long = Span(rule.lasts().0 / 2);
        // A source that fails for a moment leaves the value before.
        let stale = long.max(MEASURE_EVERY_MAX.times(3));
        let takes = |at: Time, count| {
            now < at
                + if count == 0 {
                    stale
                } else if count < wanted {
                    long
                } else {
                    short
                }
        };
        let over = if self.notices_recovery { recovered_after(rule, series, now) } else { None };
        let estimate = series.estimate(&rule.metric, |at, count| takes(at, count) && Some(at) > over);
        let newest = series.estimate(&rule.metric, |at, _| at == now);
        self.seen = self.seen.saturating_add(newest.map_or(0, |newest| newest.count));
        let estimate = estimate.and_then(|estimate| match is_enough(&rule.metric, self.seen) {
            true => Ok(estimate),
            false => Err(Missing::TooFewRequests),
        });
        self.episode = match (estimate, self.episode) {
            (Err(_), episode) => episode.filter(|episode| now < episode.at + SAMPLES_KEPT),
            // Time without new data is no evidence.
            (Ok(_), episode) if newest.is_err() => episode,
            (Ok(Estimate { value, .. }), Some(episode)) => episode.after(rule, value, now),
            (Ok(Estimate { value, .. }), None) => rule.is_beyond(value).then(|| Episode::new(value, now)),
        };
        self.latest = Some((now, estimate));
    }

    fn current(&self, now: Time) -> Result<Estimate, Missing> {
        self.latest
            .filter(|(at, _)| now < *at + SAMPLES_KEPT)
            .map_or(Err(Missing::NotMeasured), |(_, value)| value)
    }

    pub fn value(&self, now: Time) -> Option<Value> {
        self.current(now).ok().map(|estimate| estimate.value)
    }

    pub fn beyond_for(&self) -> Option<Span> {
        self.episode.map(|episode| episode.beyond_for)
    }

    /// `had_before`: the version before had the metric.
    pub fn state(&self, rule: &Rule, had_before: bool, now: Time) -> RuleState {
        match (self.current(now), self.beyond_for()) {
            (Ok(_), None) => RuleState::Ok,
            (Ok(current), Some(lasts)) if lasts < rule.lasts() || !rule.is_beyond(current.value) => {
                RuleState::Pending
            }
            (Ok(_), Some(_)) => RuleState::Firing,
            (Err(why), _) => {
                let has_vanished = is_enough(&rule.metric, self.seen) && why != Missing::TooFewRequests;
                // A release may do without either, as settings do. A process that should run is the probes' matter.
                let has_source = !matches!(why, Missing::NoProcess | Missing::NoProbe);
                match !rule.optional || has_source && (had_before || has_vanished) {
                    true => RuleState::NotKnown(why),
                    false => RuleState::Unused(why),
                }
            }
        }
    }
}

/// Whether the version before was beyond the limit already, and `value` is not worse by half. Going back would not help.
pub fn is_no_worse_than(rule: &Rule, value: Value, before: Value) -> bool {
    let value = i128::from(value);
    let earlier = i128::from(before);
    let worse_by = if matches!(rule.test, Test::Below(_)) { earlier - value } else { value - earlier };
    rule.is_beyond(before) && worse_by <= earlier.abs() / 2
}

/// After a revert, from the old version's samples: whether `failed`, the release's value, was the release's doing.
/// `None` while they do not say.
pub fn blames_release(rule: &Rule, failed: Value, old: &Series) -> Option<bool> {
    let Estimate { value, count } = old.estimate(&rule.metric, |_, _| true).ok()?;
    if rule.metric == Metric::ErrorRatio && matches!(rule.test, Test::Above(_)) {
        // In thousandths of a request: the errors that the release would have made, and those that were made.
        let [expected, made] =
            [failed, value].map(|share| i128::from(share.clamp(0, ONE)) * i128::from(count) / 1000);
        let missing = expected - made;
        // By Chernoff's bound, so few would be chance once in 150 times at most.
        let is_better = missing > 0 && missing * missing >= 10_000 * expected;
        // A healthy version's first few hundred requests are often beyond the limit, and doubt costs a whole new trial.
        let excess = made - i128::from(share_allowed(rule).unwrap_or(0)) * i128::from(count) / 1000;
        let is_surely_beyond = excess.saturating_mul(excess) >= 10_000 * made;
        return match rule.is_beyond(value) {
            true if is_better && value < failed / 4 => (made >= 5_000).then_some(true),
            true => is_surely_beyond.then_some(false),
            false => is_better.then_some(true),
        };
    }
    if rule.is_beyond(value) {
        return is_enough(&rule.metric, count).then_some(false);
    }
    let wanted = share_allowed(rule).map_or(1, |share| 3 * ONE.unsigned_abs() / share.max(1));
    (old.len() >= 2 && count >= wanted).then_some(true)
}
