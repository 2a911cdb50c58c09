//! Families of series: counters by case, and gauges whose series come and go with the node's status.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Values come from fixed lists, which bounds cardinality.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct CaseLabel {
    pub(super) case: &'static str,
}

pub(super) type CaseCounters = Family<CaseLabel, Counter>;

pub(super) type Labels = Vec<(&'static str, String)>;
/// Values by metric and labels.
pub(super) type Series = BTreeMap<(&'static str, Labels), f64>;

#[derive(Default)]
pub(super) struct Gauges {
    families: BTreeMap<&'static str, Family<Labels, Gauge<f64, AtomicU64>>>,
}

impl Gauges {
    /// Takes each metric's name and help text.
    pub(super) fn registered_in(registry: &mut Registry, metrics: &[(&'static str, &str)]) -> Self {
        let mut gauges = Self::default();
        for (name, help) in metrics {
            registry.register(*name, *help, gauges.families.entry(name).or_default().clone());
        }
        gauges
    }

    /// A scrape in between sees no gap in the series that stay.
    pub(super) fn replace(&self, exported: &Mutex<Series>, now: Series) {
        let mut exported = exported.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, family) in &self.families {
            for ((_, labels), value) in now.iter().filter(|((of, _), _)| of == name) {
                family.get_or_create(labels).set(*value);
            }
            for (_, labels) in exported.keys().filter(|key| key.0 == *name && !now.contains_key(key)) {
                family.remove(labels);
            }
        }
        *exported = now;
    }
}
