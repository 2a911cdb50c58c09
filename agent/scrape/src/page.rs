//! What is kept of one page: the conventional HTTP families, and the series of each selector.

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
    /// By name.
    pub(super) conventional: BTreeMap<String, (Convention, Family)>,
    /// By the selector's text.
    pub(super) selected: BTreeMap<String, Family>,
}

#[derive(Clone, Default)]
pub(super) struct Family {
    /// `None` if the page does not have it.
    pub(super) kind: Option<Kind>,
    /// By the hash of their labels, which are not kept.
    pub(super) series: HashMap<u64, Series>,
    /// If there is one, there are no series.
    pub(super) problem: Option<Failure>,
}

#[derive(Clone, Default)]
pub(super) struct Series {
    pub(super) outcome: Outcome,
    /// A gauge's or counter's value, or the count of a histogram or summary.
    pub(super) value: f64,
    pub(super) sum: Option<f64>,
    /// Cumulative, by rising finite bound.
    pub(super) buckets: Vec<(f64, f64)>,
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
    pub(super) rose: usize,
    pub(super) fell: usize,
    /// The sum of all changes, up or down.
    pub(super) distance: f64,
}

impl Page {
    pub(super) fn size(&self) -> usize {
        let families = self.conventional.values().map(|(_, family)| family).chain(self.selected.values());
        families.flat_map(|family| family.series.values()).map(Series::size).sum()
    }

    /// By the request counters if there are any: a selector may name something that only looks like a counter.
    pub(super) fn difference(&self, earlier: &Self) -> Difference {
        let pairs: Vec<_> = if self.conventional.values().any(|(_, family)| !family.series.is_empty()) {
            let earlier = |name| earlier.conventional.get(name).map(|(_, family)| family);
            self.conventional.iter().map(|(name, (_, family))| (family, earlier(name))).collect()
        } else {
            let counters = self.selected.iter().filter(|(_, family)| family.kind != Some(Kind::Gauge));
            counters.filter_map(|(text, family)| Some((family, Some(earlier.selected.get(text)?)))).collect()
        };
        let mut difference = Difference::default();
        for (family, earlier) in pairs {
            for (key, series) in &family.series {
                let change =
                    series.value - baseline(earlier, *key, series).map_or(0.0, |before| before.value);
                difference.rose += usize::from(change > 0.0);
                difference.fell += usize::from(change < 0.0);
                difference.distance += change.abs();
            }
        }
        difference
    }

    /// A copy that also has the counters which only `earlier` has, up to `room` numbers.
    pub(super) fn with_gone_series(&self, earlier: &Self, mut room: usize) -> Self {
        let mut page = self.clone();
        let mut remember = |family: &mut Family, earlier: &Family| {
            let (old, recent): (Vec<_>, Vec<_>) =
                earlier.series.iter().partition(|(_, series)| series.is_gone);
            for (key, series) in recent.into_iter().chain(old) {
                if series.size() <= room && !family.series.contains_key(key) {
                    room -= series.size();
                    family.series.insert(*key, Series { is_gone: true, ..series.clone() });
                }
            }
        };
        for (name, (convention, earlier)) in &earlier.conventional {
            let (_, family) =
                page.conventional.entry(name.clone()).or_insert((*convention, Family::default()));
            remember(family, earlier);
        }
        page.conventional.retain(|_, (_, family)| family.problem.is_some() || !family.series.is_empty());
        for (text, earlier) in earlier.selected.iter().filter(|(_, family)| family.kind != Some(Kind::Gauge))
        {
            if let Some(family) = page.selected.get_mut(text) {
                remember(family, earlier);
            }
        }
        page
    }
}

/// What a series is counted from; `None` for zero.
pub(super) fn baseline<'a>(earlier: Option<&'a Family>, key: u64, now: &Series) -> Option<&'a Series> {
    earlier?.series.get(&key).filter(|before| !(before.is_gone && before.value > now.value))
}
