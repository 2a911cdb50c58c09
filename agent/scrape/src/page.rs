//! What is kept of one metrics page, and how it compares with an earlier one.
//!
//! Two sets of families are kept: the *conventional* ones, which have well-known names for HTTP requests, and the
//! *selected* ones, which a plan asks for by a selector.

use std::collections::{BTreeMap, HashMap};

use tokio::time::Instant;

use crate::Failure;
use crate::conventions::{Convention, Outcome};
use crate::line::Kind;

#[derive(Clone)]
pub(super) struct Page {
    pub(super) at: Instant,
    /// When the process that answered started, if the page says so. It is only compared.
    pub(super) started: Option<f64>,
    /// The conventional families, by name.
    pub(super) conventional: BTreeMap<String, (Convention, Family)>,
    /// The series that each selector matches, by the selector's text.
    pub(super) selected: BTreeMap<String, Family>,
}

/// The series that share one metric name.
#[derive(Clone, Default)]
pub(super) struct Family {
    /// The family's type, or `None` if the page does not have the family.
    pub(super) kind: Option<Kind>,
    /// The series by the hash of their labels, which are not kept.
    pub(super) series: HashMap<u64, Series>,
    /// Why the family cannot be used. It then has no series.
    pub(super) problem: Option<Failure>,
}

impl Family {
    /// Copies in the series that only `earlier` has, and takes their size off `budget`. Those that have only just
    /// vanished come first.
    fn add_gone_series(&mut self, earlier: &Self, budget: &mut usize) {
        let (old, recent): (Vec<_>, Vec<_>) = earlier.series.iter().partition(|(_, series)| series.is_gone);
        for (key, series) in recent.into_iter().chain(old) {
            if series.size() <= *budget && !self.series.contains_key(key) {
                *budget -= series.size();
                self.series.insert(*key, Series { is_gone: true, ..series.clone() });
            }
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Series {
    pub(super) outcome: Outcome,
    /// A gauge's or counter's value, or the count of a histogram or summary.
    pub(super) value: f64,
    pub(super) sum: Option<f64>,
    /// A histogram's finite bounds in rising order, each with its cumulative count.
    pub(super) buckets: Vec<(f64, f64)>,
    /// A summary's quantiles, each with its value.
    pub(super) quantiles: Vec<(f64, f64)>,
    /// Only earlier pages had it. It is remembered so that its return does not count its whole past again.
    pub(super) is_gone: bool,
}

impl Series {
    /// How many numbers it holds.
    pub(super) fn size(&self) -> usize {
        1 + self.buckets.len() + self.quantiles.len()
    }
}

/// How the counters of a page differ from those of an earlier one.
#[derive(Clone, Copy, Default)]
pub(super) struct Difference {
    /// How many series rose.
    pub(super) rose: usize,
    /// How many series fell.
    pub(super) fell: usize,
    /// The sum of all changes, up or down.
    pub(super) distance: f64,
}

impl Difference {
    fn add(&mut self, family: &Family, earlier: Option<&Family>) {
        for (key, series) in &family.series {
            let before = baseline(earlier, *key, series).map_or(0.0, |before| before.value);
            let change = series.value - before;
            self.rose += usize::from(change > 0.0);
            self.fell += usize::from(change < 0.0);
            self.distance += change.abs();
        }
    }
}

impl Page {
    /// Returns how many numbers the page holds.
    pub(super) fn size(&self) -> usize {
        let families = self.conventional.values().map(|(_, family)| family).chain(self.selected.values());
        families.flat_map(|family| family.series.values()).map(Series::size).sum()
    }

    /// Compares the counters with those of `earlier`. It goes by the request counters if there are any, since a
    /// selector may name something that only looks like a counter.
    pub(super) fn difference(&self, earlier: &Self) -> Difference {
        let mut difference = Difference::default();
        let has_request_counters = self.conventional.values().any(|(_, family)| !family.series.is_empty());
        if has_request_counters {
            for (name, (_, family)) in &self.conventional {
                difference.add(family, earlier.conventional.get(name).map(|(_, before)| before));
            }
        } else {
            for (selector, family) in self.selected_counters() {
                if let Some(before) = earlier.selected.get(selector) {
                    difference.add(family, Some(before));
                }
            }
        }
        difference
    }

    fn selected_counters(&self) -> impl Iterator<Item = (&String, &Family)> {
        self.selected.iter().filter(|(_, family)| family.kind != Some(Kind::Gauge))
    }

    /// Returns a copy that also has the counters which only `earlier` has, up to `budget` numbers.
    pub(super) fn with_gone_series(&self, earlier: &Self, mut budget: usize) -> Self {
        let mut page = self.clone();
        for (name, (convention, earlier)) in &earlier.conventional {
            let (_, family) =
                page.conventional.entry(name.clone()).or_insert((*convention, Family::default()));
            family.add_gone_series(earlier, &mut budget);
        }
        page.conventional.retain(|_, (_, family)| family.problem.is_some() || !family.series.is_empty());

        for (text, earlier) in earlier.selected_counters() {
            if let Some(family) = page.selected.get_mut(text) {
                family.add_gone_series(earlier, &mut budget);
            }
        }
        page
    }
}

/// Returns the earlier state from which a series is counted, or `None` to count it from zero.
pub(super) fn baseline<'a>(earlier: Option<&'a Family>, key: u64, now: &Series) -> Option<&'a Series> {
    let before = earlier?.series.get(&key)?;
    let has_begun_anew = before.is_gone && before.value > now.value;
    if has_begun_anew { None } else { Some(before) }
}
