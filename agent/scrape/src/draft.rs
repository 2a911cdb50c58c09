//! Collects the lines of one metric family into series, within limits on memory.
//!
//! A series may span many lines, such as a histogram's `_bucket`, `_sum` and `_count`, and a page need not declare its
//! type. So the reader keeps a [`Draft`] of each family, which becomes a [`Family`] at the end of the page.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use groundswell_protocol::measure::Missing;

use crate::Failure;
use crate::conventions::{self, Outcome};
use crate::line::{Kind, Label, Line};
use crate::page::{Family, Series};

/// The most series of one conventional family or selector.
pub(super) const SERIES_MAX: usize = 20_000;
/// The most buckets or quantiles of one series.
pub(super) const BOUNDS_MAX: usize = 512;
/// The most numbers that are kept of one page.
pub(super) const NUMBERS_MAX: usize = 250_000;
/// Above this a float no longer counts by ones.
const COUNT_MAX: f64 = (1_u64 << 53) as f64;

/// Which of a family's lines this is, by the suffix of its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Plain,
    Total,
    Count,
    Sum,
    Bucket,
    Created,
}

/// Splits a line's name into the family's name (its stem) and the suffix.
pub(super) fn split_suffix(name: &str) -> (&str, Part) {
    let Some((stem, suffix)) = name.rsplit_once('_') else { return (name, Part::Plain) };
    match suffix {
        "total" => (stem, Part::Total),
        "count" => (stem, Part::Count),
        "sum" => (stem, Part::Sum),
        "bucket" => (stem, Part::Bucket),
        "created" => (stem, Part::Created),
        _ => (name, Part::Plain),
    }
}

/// The lines of one series.
#[derive(Default)]
struct Lines {
    outcome: Outcome,
    plain: Option<f64>,
    total: Option<f64>,
    count: Option<f64>,
    sum: Option<f64>,
    buckets: Vec<(f64, f64)>,
    quantiles: Vec<(f64, f64)>,
}

/// A family while it is read.
#[derive(Default)]
pub(super) struct Draft {
    /// The type that the page declares.
    pub(super) declared: Option<Kind>,
    /// The type that its lines suggest, also those that were left out.
    pub(super) guessed: Option<Kind>,
    series: HashMap<u64, Lines>,
    /// How many numbers it holds.
    pub(super) size: usize,
    problem: Option<Failure>,
}

impl Draft {
    /// Marks the family as unusable, and frees its series. The first reason stays.
    pub(super) fn fail(&mut self, missing: Missing, why: &str) {
        self.problem.get_or_insert_with(|| Failure::new(missing, why));
        self.series = HashMap::new();
        self.size = 0;
    }

    /// Notes that a line looks like `kind`. Of several guesses, the one that is latest in `order` wins.
    pub(super) fn guess(&mut self, kind: Kind) {
        // A gauge `jobs` may have neighbours `jobs_total` and `jobs_count`, and is then the one that is meant.
        let order = [Kind::Summary, Kind::Histogram, Kind::Counter, Kind::Gauge];
        let rank = |kind| order.iter().position(|other| Some(*other) == kind);
        if rank(Some(kind)) > rank(self.guessed) {
            self.guessed = Some(kind);
        }
    }

    /// Adds a line to its series. `bound` is the label that tells the lines of this part apart: `le` or `quantile`.
    /// `numbers_left` is how many more numbers the page may hold.
    pub(super) fn add(
        &mut self,
        name: &str,
        part: Part,
        bound: Option<&str>,
        line: &Line<'_>,
        numbers_left: usize,
    ) {
        if self.problem.is_some() {
            return;
        }

        // A sum of hashes does not depend on the order of the labels.
        let labels = line.labels.iter().filter(|(key, _)| Some(key.as_ref()) != bound);
        let key = labels.map(hash).fold(0, u64::wrapping_add);
        let lines = self.series.entry(key).or_insert_with(|| {
            self.size += 1;
            Lines { outcome: conventions::outcome(&line.labels), ..Lines::default() }
        });

        if let Some(bound) = bound {
            let label = line.labels.iter().find(|(key, _)| key == bound);
            let number = label.and_then(|(_, text)| text.parse::<f64>().ok()).filter(|at| !at.is_nan());
            let Some(at) = number else {
                let why = format!("the label `{bound}` of {name} is not a number; fix the exporter");
                self.fail(Missing::Malformed, &why);
                return;
            };
            if part == Part::Bucket {
                lines.buckets.push((at, line.value));
            } else {
                lines.quantiles.push((at, line.value));
            }
            self.size += 1;
        } else {
            match part {
                Part::Total => lines.total = Some(line.value),
                Part::Count => lines.count = Some(line.value),
                Part::Sum => lines.sum = Some(line.value),
                _ => lines.plain = Some(line.value),
            }
        }

        let excess = if lines.buckets.len().max(lines.quantiles.len()) > BOUNDS_MAX {
            format!("more than {BOUNDS_MAX} buckets")
        } else if self.series.len() > SERIES_MAX {
            format!("more than {SERIES_MAX} series")
        } else if numbers_left == 0 {
            format!("too many series: a page may have {NUMBERS_MAX} numbers that are read")
        } else {
            return;
        };
        let why = format!("{name} has {excess}; drop labels with many values, such as ids or raw paths");
        self.fail(Missing::TooManySeries, &why);
    }

    /// Settles the family's type, and checks the values of its series.
    pub(super) fn finish(self, name: &str) -> Family {
        let kind = self.declared.or(self.guessed);
        let mut family = Family { kind, series: HashMap::new(), problem: self.problem };
        for (key, mut lines) in self.series {
            lines.buckets.sort_by(|(left, _), (right, _)| left.total_cmp(right));
            lines.buckets.dedup_by_key(|(bound, _)| *bound);
            let value = match kind {
                Some(Kind::Gauge) => lines.plain,
                Some(Kind::Counter) => lines.plain.or(lines.total),
                _ => lines.count.or(lines.buckets.last().map(|(_, count)| *count)),
            };
            let Some(value) = value else { continue };

            let is_valid = |number: &f64| match kind {
                Some(Kind::Gauge) => number.is_finite(),
                _ => (0.0..=COUNT_MAX).contains(number),
            };
            let mut numbers = lines.buckets.iter().map(|(_, count)| *count).chain([value]);
            if let Some(number) = numbers.find(|number| !is_valid(number)) {
                let why = format!("{name} has the value {number:e}, which cannot be used; fix the exporter");
                return Family {
                    kind,
                    series: HashMap::new(),
                    problem: Some(Failure::new(Missing::NotANumber, why)),
                };
            }

            lines.buckets.retain(|(bound, _)| bound.is_finite());
            let Lines { outcome, sum, buckets, quantiles, .. } = lines;
            family.series.insert(key, Series { outcome, value, sum, buckets, quantiles, is_gone: false });
        }
        family
    }
}

fn hash(label: &Label<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    label.hash(&mut hasher);
    hasher.finish()
}
