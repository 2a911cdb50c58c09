//! The Prometheus metric of the hosts that this machine should serve, and does not.

use groundswell_api::hosts::{HostReport, HostState};

use super::series::{Series, variant_name};

const UNSERVED: &str = "host_unserved";
pub(super) const HELP: [(&str, &str); 1] =
    [(UNSERVED, "1 for why this machine's ingress does not serve a host")];

pub(super) fn series(hosts: &[HostReport]) -> Series {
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
    series
}
