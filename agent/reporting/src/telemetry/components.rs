//! Prometheus metrics of this machine's components: the version that runs, its health, and whether it is on trial.

use std::collections::BTreeSet;

use groundswell_protocol::facts::health::Health;
use groundswell_protocol::node::status::ComponentStatus;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Values are configured components, which bounds cardinality.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ComponentLabel {
    component: String,
}

/// A component and its running version.
#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct VersionLabels {
    component: String,
    version: String,
}

#[derive(Default)]
pub(super) struct ComponentMetrics {
    /// 1 for each component and the version that runs.
    info: Family<VersionLabels, Gauge>,
    /// A component is absent here until the probes have a result.
    healthy: Family<ComponentLabel, Gauge>,
    on_trial: Family<ComponentLabel, Gauge>,
    /// The label sets currently in `info`.
    running: Mutex<BTreeSet<VersionLabels>>,
}

impl ComponentMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("component_info", "The version of a component that runs here", self.info.clone());
        registry.register(
            "component_healthy",
            "Whether a component's probes call it healthy",
            self.healthy.clone(),
        );
        registry.register(
            "component_on_trial",
            "Whether a component's running version is on trial",
            self.on_trial.clone(),
        );
    }

    pub(super) fn set(&self, components: &[ComponentStatus]) {
        let mut versions = BTreeSet::new();
        for component in components {
            let name = component.component.to_string();
            let label = ComponentLabel { component: name.clone() };
            let installed = &component.installed;
            if let Some(slot) = installed.trial.as_ref().or(installed.active.as_ref()) {
                versions.insert(VersionLabels { component: name, version: slot.version.clone() });
            }
            self.on_trial.get_or_create(&label).set(i64::from(installed.trial.is_some()));
            match component.health.as_ref().map(|report| report.health) {
                None | Some(Health::Unknown) => {
                    self.healthy.remove(&label);
                }
                Some(health) => {
                    self.healthy.get_or_create(&label).set(i64::from(health == Health::Healthy));
                }
            }
        }
        self.set_versions(versions);
    }

    fn set_versions(&self, versions: BTreeSet<VersionLabels>) {
        let mut before = self.running.lock();
        for replaced in before.difference(&versions) {
            self.info.remove(replaced);
        }
        for running in &versions {
            self.info.get_or_create(running).set(1);
        }
        *before = versions;
    }
}
