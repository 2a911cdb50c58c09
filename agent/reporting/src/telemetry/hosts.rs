//! The Prometheus metric of the hosts that this machine should serve, and does not.

use groundswell_api::hosts::{HostReport, HostState};
use prometheus_client::registry::Registry;

use super::series::{Gauges, Series, variant_name};

const UNSERVED: &str = "host_unserved";
const HELP: [(&str, &str); 1] = [(UNSERVED, "1 for why this machine's front does not serve a host")];

#[derive(Default)]
pub(super) struct HostMetrics {
    gauges: Gauges,
}

impl HostMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        Self { gauges: Gauges::registered_in(registry, &HELP) }
    }

    pub(super) fn set(&self, hosts: &[HostReport]) {
        let mut series = Series::new();
        for host in hosts {
            let reason = match host.state {
                HostState::Serving if host.instances == 0 => "no_instance".to_owned(),
                HostState::Serving | HostState::Backend => continue,
                state => variant_name(&state),
            };
            let labels = vec![
                ("component", host.component.to_string()),
                ("host", format!("{}{}", host.name, host.path)),
                ("reason", reason),
            ];
            series.insert((UNSERVED, labels), 1.0);
        }
        self.gauges.replace(series);
    }
}
