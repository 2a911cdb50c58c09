//! Turns the difference between two metrics pages into the samples by which the core judges a version.
//!
//! [`compute`] picks the family that answers a metric. [`Source`] derives a rate, a share of errors, a mean or a
//! quantile from it.

use std::collections::BTreeSet;

use groundswell_protocol::bounds::BUCKETS_MAX;
use groundswell_protocol::measure::{Histogram, Metric, Missing, Sample, Value};

use crate::conventions::{Convention, FINE_BUCKETS, Outcome};
use crate::line::Kind;
use crate::page::{Family, Page, Series, baseline};
use crate::{Failure, quote, to_value};

/// What a page says about one metric.
pub(super) enum Reading {
    Sample(Sample),
    /// The rate per second of the one process that answered. Those of the others must still be added.
    Rate(f64),
}

/// A family, and what it was before.
struct Source<'a> {
    name: &'a str,
    family: &'a Family,
    earlier: Option<&'a Family>,
    /// The time since the earlier page; `None` if there is nothing to count from.
    seconds: Option<f64>,
    /// Converts its numbers to the metric's unit.
    scale: f64,
}

/// One series on both pages, and by how much its count rose.
struct Change<'a> {
    now: &'a Series,
    before: Option<&'a Series>,
    count: f64,
}

/// Computes a metric from `page`. Counters are counted from the `earlier` page.
pub(super) fn compute(metric: &Metric, page: &Page, earlier: Option<&Page>) -> Result<Reading, Failure> {
    let seconds = earlier.map(|earlier| page.at.duration_since(earlier.at).as_secs_f64());
    if let Metric::Exposed { selector, quantile } = metric {
        let absent = Family::default();
        let family = page.selected.get(selector).unwrap_or(&absent);
        // A selector that is new has not been zero until now: nobody looked.
        let earlier = earlier.and_then(|earlier| earlier.selected.get(selector));
        let seconds = if earlier.is_some() { seconds } else { None };
        return Source { name: &quote(selector), family, earlier, seconds, scale: 1.0 }.exposed(*quantile);
    }

    let (name, (convention, family)) = choose(metric, page)?;
    let earlier = earlier.and_then(|earlier| earlier.conventional.get(name)).map(|(_, family)| family);
    let source = Source { name, family, earlier, seconds, scale: convention.seconds.unwrap_or(1.0) };
    source.check()?;
    match metric {
        Metric::ErrorRatio => source.error_share().map(Reading::Sample),
        Metric::Latency(quantile) => source.quantile(*quantile).map(Reading::Sample),
        Metric::LatencyMean => source.mean().map(Reading::Sample),
        _ => source.rate(),
    }
}

/// Chooses the conventional family that suits a metric best. One alone is read, because libraries publish the same
/// requests under several names.
fn choose<'a>(metric: &Metric, page: &'a Page) -> Result<(&'a String, &'a (Convention, Family)), Failure> {
    let is_latency = matches!(metric, Metric::Latency(_) | Metric::LatencyMean);
    let candidates = page.conventional.iter();
    let candidates = candidates.filter(|(_, (convention, _))| !is_latency || convention.seconds.is_some());
    let best = candidates.min_by_key(|(name, (convention, family))| {
        let is_coarse = *name != FINE_BUCKETS;
        (fitness(metric, name, family), is_coarse, convention.rank, name.len())
    });
    best.ok_or_else(|| {
        let example = if is_latency { "http_server_request_duration_seconds" } else { "http_requests_total" };
        let why = format!(
            "the page has no HTTP server metric with a conventional name, such as {example}; \
             publish one, or name the component's own metric in the rule"
        );
        Failure::new(Missing::NotExposed, why)
    })
}

/// How well a family suits a metric, best first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    /// It has what the metric needs, or a fault, which is then reported.
    Full,
    /// It has a summary's quantile instead of buckets, or counts requests without their status.
    Partial,
    Empty,
    Unfit,
    /// It has no labels, so the requests for the metrics page cannot be left out.
    IncludesScrapes,
}

fn fitness(metric: &Metric, name: &str, family: &Family) -> Fitness {
    // Only its finer buckets make up for the scrapes in it.
    if name == FINE_BUCKETS && metric.quantile().is_none() {
        return Fitness::IncludesScrapes;
    }

    let fits_fully = |series: &Series| match metric {
        Metric::Latency(_) => !series.buckets.is_empty(),
        Metric::LatencyMean => series.sum.is_some(),
        _ => series.outcome != Outcome::Unknown,
    };
    let fits_partly = |series: &Series| match metric {
        Metric::Latency(quantile) => published_quantile(series, *quantile).is_some(),
        Metric::Requests => true,
        _ => false,
    };
    if family.problem.is_some() || family.series.values().any(fits_fully) {
        Fitness::Full
    } else if family.series.values().any(fits_partly) {
        Fitness::Partial
    } else if family.series.is_empty() {
        Fitness::Empty
    } else {
        Fitness::Unfit
    }
}

/// Returns the value that a summary publishes for a quantile, if it does.
fn published_quantile(series: &Series, thousandths: u16) -> Option<f64> {
    let is_wanted = |quantile: f64| (quantile * 1000.0 - f64::from(thousandths)).abs() < 0.01;
    series.quantiles.iter().find(|(quantile, _)| is_wanted(*quantile)).map(|(_, value)| *value)
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn to_count(number: f64) -> u64 {
    number.round() as u64
}

impl Source<'_> {
    fn check(&self) -> Result<(), Failure> {
        self.family.problem.clone().map_or(Ok(()), Err)
    }

    fn failure(&self, missing: Missing, why: &str) -> Failure {
        Failure::new(missing, format!("{} {why}", self.name))
    }

    /// Reads a family that a selector names: a gauge as its level, a counter as its rate, and others as a mean or
    /// quantile.
    fn exposed(&self, quantile: Option<u16>) -> Result<Reading, Failure> {
        self.check()?;
        match (self.family.kind, quantile) {
            (None, _) => Err(self.failure(Missing::NotExposed, "is not on the page; check its name")),
            (Some(Kind::Gauge | Kind::Counter), Some(_)) => {
                Err(self
                    .failure(Missing::NotExposed, "is no histogram or summary; remove the rule's quantile"))
            }
            (Some(Kind::Gauge), None) if self.family.series.is_empty() => {
                Err(self.failure(Missing::NotExposed, "selects no series; check its labels"))
            }
            (Some(Kind::Gauge), None) => {
                let level = self.family.series.values().map(|series| series.value).sum();
                Ok(Reading::Sample(Sample::Level(to_value(level))))
            }
            (Some(Kind::Counter), None) => self.rate(),
            (_, None) => self.mean().map(Reading::Sample),
            (_, Some(quantile)) => self.quantile(quantile).map(Reading::Sample),
        }
    }

    /// Returns how each series has changed. Fails if there is nothing to count from, or a counter was reset.
    fn changes(&self) -> Result<Vec<Change<'_>>, Failure> {
        if self.seconds.is_none() || self.earlier.is_some_and(|earlier| earlier.problem.is_some()) {
            let why = "was read from this process for the first time; the next scrape gives a value";
            return Err(self.failure(Missing::NotMeasured, why));
        }
        let changes = self.family.series.iter().map(|(key, now)| {
            let before = baseline(self.earlier, *key, now);
            let count = now.value - before.map_or(0.0, |before| before.value);
            // It may be another process with a long past, and leaving out one series would skew the rest.
            if count < 0.0 {
                return Err(self.failure(Missing::NotMeasured, "was reset; the next scrape gives a value"));
            }
            Ok(Change { now, before, count })
        });
        changes.collect()
    }

    fn rate(&self) -> Result<Reading, Failure> {
        let count: f64 = self.changes()?.iter().map(|change| change.count).sum();
        Ok(Reading::Rate(count / self.seconds.unwrap_or_default().max(0.001)))
    }

    /// Whether it has series, and none of them passes the test.
    fn lacks(&self, test: impl Fn(&Series) -> bool) -> bool {
        !self.family.series.is_empty() && !self.family.series.values().any(test)
    }

    fn error_share(&self) -> Result<Sample, Failure> {
        if self.lacks(|series| series.outcome != Outcome::Unknown) {
            return Err(self.failure(Missing::NotExposed, "has no label with the HTTP status; add `code`"));
        }
        let changes = self.changes()?;
        let bad = changes.iter().filter(|change| change.now.outcome == Outcome::ServerError);
        Ok(Sample::Share {
            bad: to_count(bad.map(|change| change.count).sum()),
            count: to_count(changes.iter().map(|change| change.count).sum()),
        })
    }

    fn mean(&self) -> Result<Sample, Failure> {
        if self.lacks(|series| series.sum.is_some()) {
            return Err(self.failure(Missing::NotExposed, "has no `_sum`; use a quantile"));
        }
        let mut sum = 0.0;
        let mut count = 0.0;
        for change in self.changes()?.iter().filter(|change| change.count > 0.0) {
            let Some(now) = change.now.sum else { continue };
            let Some(before) = change.before.map_or(Some(0.0), |before| before.sum) else { continue };
            // A sum that can fall, by negative observations, shows that by going below zero.
            if now < before && now >= 0.0 {
                return Err(self.failure(Missing::NotMeasured, "was reset; the next scrape gives a value"));
            }
            sum += now - before;
            count += change.count;
        }
        if !sum.is_finite() {
            return Err(
                self.failure(Missing::NotANumber, "has a `_sum` that is not a number; fix the exporter")
            );
        }
        Ok(Sample::Mean { sum: to_value(sum * self.scale), count: to_count(count) })
    }

    /// Returns a histogram if the family has buckets, and otherwise the quantile that its summaries publish.
    fn quantile(&self, thousandths: u16) -> Result<Sample, Failure> {
        let bounds = self.bounds();
        if !bounds.is_empty() || self.family.series.is_empty() && self.family.kind == Some(Kind::Histogram) {
            return self.histogram(&bounds);
        }
        if self.lacks(|series| published_quantile(series, thousandths).is_some()) {
            let quantile = f64::from(thousandths) / 1000.0;
            let why = format!(
                "has neither buckets nor the quantile {quantile}; publish a histogram, or use the mean"
            );
            return Err(self.failure(Missing::NotExposed, &why));
        }
        // Quantiles cannot be added up. Weighing them by new requests is exact for one series, and near for alike ones.
        let mut sum = 0.0;
        let mut count = 0.0;
        for change in self.changes()? {
            if let Some(value) = published_quantile(change.now, thousandths).filter(|value| value.is_finite())
            {
                sum += value * change.count;
                count += change.count;
            }
        }
        if count == 0.0 {
            return Err(self.failure(Missing::TooFewRequests, "has had no requests since the last scrape"));
        }
        Ok(Sample::Level(to_value(sum / count * self.scale)))
    }

    /// The finite bounds of all series, evenly thinned to what the core takes.
    fn bounds(&self) -> Vec<Value> {
        let buckets = self.family.series.values().flat_map(|series| &series.buckets);
        let bounds: BTreeSet<Value> = buckets.map(|(bound, _)| to_value(bound * self.scale)).collect();
        let bounds = Vec::from_iter(bounds);
        let kept = bounds.len().min(BUCKETS_MAX - 1);
        (1..=kept).map(|index| bounds[index * bounds.len() / kept - 1]).collect()
    }

    /// Merges the new observations of all series into one histogram with these bounds.
    fn histogram(&self, bounds: &[Value]) -> Result<Sample, Failure> {
        let mut cumulative = vec![0.0; bounds.len()];
        let mut total = 0.0;
        let changes = self.changes()?;
        for change in changes.iter().filter(|change| change.count > 0.0 && !change.now.buckets.is_empty()) {
            let own = self.new_counts(change);
            for (sum, bound) in cumulative.iter_mut().zip(bounds) {
                *sum += count_up_to(&own, *bound);
            }
            total += change.count;
        }

        // The core's buckets are not cumulative, and the last one has no bound.
        let mut buckets = Vec::with_capacity(bounds.len() + 1);
        let mut below = 0;
        for (bound, count) in bounds.iter().copied().zip(cumulative).chain([(Value::MAX, total)]) {
            let count = to_count(count).saturating_sub(below);
            below += count;
            buckets.push((bound, count));
        }

        let sum = match self.mean() {
            Ok(Sample::Mean { sum, count }) if count == to_count(total) => Some(sum),
            _ => None,
        };
        Ok(Sample::Histogram(Histogram { buckets, sum }))
    }

    /// Returns a series' new observations as cumulative counts, by its own bounds.
    fn new_counts(&self, change: &Change<'_>) -> Vec<(Value, f64)> {
        let before = change.before.map_or(&[][..], |before| &before.buckets);
        let mut highest = 0.0_f64;
        let counts = change.now.buckets.iter().map(|(bound, count)| {
            let earlier = before[..before.partition_point(|(other, _)| other <= bound)].last();
            // Exporters read their buckets one after the other, so these need not agree with each other.
            highest = highest.max(count - earlier.map_or(0.0, |(_, count)| *count)).min(change.count);
            (to_value(bound * self.scale), highest)
        });
        counts.collect()
    }
}

/// Returns how many observations are at most `bound`. Interpolates where the series lacks this bound.
fn count_up_to(cumulative: &[(Value, f64)], bound: Value) -> f64 {
    let (lower, upper) = cumulative.split_at(cumulative.partition_point(|(own, _)| *own <= bound));
    let (from, below) = lower.last().copied().unwrap_or((bound.min(0), 0.0));
    upper.first().map_or(below, |(to, count)| {
        below + (count - below) * bound.abs_diff(from) as f64 / to.abs_diff(from) as f64
    })
}
