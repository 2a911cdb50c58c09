//! Families of series: counters by case, and gauges whose series come and go with the node's status.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use groundswell_protocol::node::status::RolloutStatus;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::Serialize;

/// The one label of a counter that is split by case. Values come from fixed lists, which bounds cardinality.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct CaseLabel {
    pub(super) case: &'static str,
}

pub(super) type CaseCounters = Family<CaseLabel, Counter>;

pub(super) type Labels = Vec<(&'static str, String)>;

/// The values of some gauges at one moment, by metric and labels.
pub(super) type Series = BTreeMap<(&'static str, Labels), f64>;

/// A group of gauges whose series are all set at once.
#[derive(Default)]
pub(super) struct Gauges {
    families: BTreeMap<&'static str, Family<Labels, Gauge<f64, AtomicU64>>>,
    exported: Mutex<Series>,
}

impl Gauges {
    /// Registers a gauge for each pair of name and help text.
    pub(super) fn registered_in(registry: &mut Registry, metrics: &[(&'static str, &str)]) -> Self {
        let mut gauges = Self::default();
        for (name, help) in metrics {
            registry.register(*name, *help, gauges.families.entry(name).or_default().clone());
        }
        gauges
    }

    /// Exports `series`, and removes all others. A scrape in between sees no gap in those that stay.
    pub(super) fn replace(&self, series: Series) {
        let mut exported = self.exported.lock();
        for ((name, labels), value) in &series {
            if let Some(family) = self.families.get(name) {
                family.get_or_create(labels).set(*value);
            }
        }

        let stale = exported.keys().filter(|key| !series.contains_key(key));
        for (name, labels) in stale {
            if let Some(family) = self.families.get(name) {
                family.remove(labels);
            }
        }
        *exported = series;
    }
}

pub(super) fn rollout_labels(rollout: &RolloutStatus) -> Labels {
    vec![("component", rollout.component.to_string()), ("version", rollout.version.clone())]
}

/// Returns the name that a variant without fields has in JSON, for a label's value.
pub(super) fn variant_name(variant: &impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(serde_json::Value::String(name)) => name,
        _ => String::new(),
    }
}
