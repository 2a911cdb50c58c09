//! Prometheus metrics of the machines that lack a release whose rollout is done.

use groundswell_protocol::node::status::Status;

use super::series::{Series, variant_name};

const OWN: &str = "component_behind";
const MEMBERS: &str = "members_behind";
pub(super) const HELP: [(&str, &str); 2] = [
    (OWN, "1 for why this machine lacks the newest done release that is for it"),
    (MEMBERS, "Machines that lack the newest done release that is for them, by reason"),
];

/// Counts the machines that are behind. No label names a machine, or a fleet would have a series for each pair of
/// them.
pub(super) fn series(status: &Status) -> Series {
    let mut series = Series::new();
    for machine in &status.behind {
        let labels = vec![
            ("component", machine.component.to_string()),
            ("version", machine.version.clone()),
            ("reason", variant_name(&machine.reason)),
        ];
        if machine.node == status.node {
            series.insert((OWN, labels.clone()), 1.0);
        }
        *series.entry((MEMBERS, labels)).or_default() += 1.0;
    }
    series
}
