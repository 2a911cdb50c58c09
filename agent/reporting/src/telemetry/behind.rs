//! Prometheus metrics of the machines that lack a done release.

use std::sync::Mutex;

use groundswell_protocol::node::status::Status;
use prometheus_client::registry::Registry;

use super::gates::name_of;
use super::series::{Gauges, Series};

const OWN: &str = "component_behind";
const MEMBERS: &str = "members_behind";
const HELP: [(&str, &str); 2] = [
    (OWN, "1 for why this machine lacks the newest done release that is for it"),
    (MEMBERS, "Machines that lack the newest done release that is for them, by reason"),
];

#[derive(Default)]
pub(super) struct BehindMetrics {
    gauges: Gauges,
    exported: Mutex<Series>,
}

impl BehindMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        Self { gauges: Gauges::registered_in(registry, &HELP), ..Self::default() }
    }

    /// No label names a machine, or a fleet would have a series for each pair of them.
    pub(super) fn set(&self, status: &Status) {
        let mut now = Series::new();
        for one in &status.behind {
            let labels = vec![
                ("component", one.component.to_string()),
                ("version", one.version.clone()),
                ("reason", name_of(&one.reason)),
            ];
            now.extend((one.node == status.node).then(|| ((OWN, labels.clone()), 1.0)));
            *now.entry((MEMBERS, labels)).or_default() += 1.0;
        }
        self.gauges.replace(&self.exported, now);
    }
}
