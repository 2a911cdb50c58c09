//! Words the pending updates of the machines' operating systems.

use std::collections::BTreeMap;

use groundswell_api::reports::FleetHealth;
use groundswell_api::upgrades::SystemUpdates;
use groundswell_protocol::identity::NodeId;
use groundswell_units::formatting::{truncated_join, truncated_list};

const PACKAGES_SHOWN: usize = 3;

/// Returns `None` for a machine that is up to date.
pub fn describe(updates: &SystemUpdates) -> Option<String> {
    let mut parts = Vec::new();
    if updates.pending > 0 {
        parts.push(format!("{} pending", updates.pending));
    }
    if !updates.security.is_empty() {
        let names = truncated_list(&updates.security, PACKAGES_SHOWN);
        parts.push(format!("{} for security ({names})", updates.security.len()));
    }
    if !updates.withheld.is_empty() {
        let names = truncated_join(&updates.withheld, "; ", PACKAGES_SHOWN);
        parts.push(format!("{} for security kept back: {names}", updates.withheld.len()));
    }
    parts.extend(updates.reboot.as_ref().map(|why| format!("needs a reboot since {why}")));
    parts.extend(updates.problem.as_ref().map(|why| format!("more may be pending: {why}")));
    if parts.is_empty() { None } else { Some(parts.join(", ")) }
}

/// Returns each description with its machines. Those with security updates come first.
pub fn by_machines(health: &FleetHealth) -> Vec<(String, Vec<NodeId>)> {
    let mut groups: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
    for report in &health.reports {
        if let Some(updates) = &report.updates
            && let Some(text) = describe(updates)
        {
            let can_wait = updates.security.is_empty() && updates.withheld.is_empty();
            groups.entry((can_wait, text)).or_default().push(report.node);
        }
    }
    groups.into_iter().map(|((_, text), nodes)| (text, nodes)).collect()
}
