//! Host names in words: how many fronts serve each, until when, and what is in the way.

use std::collections::BTreeMap;

use groundswell_api::hosts::{HostReport, HostState};
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Host;
use groundswell_units::formatting::{count, when};

use crate::Wording;

/// How a name fares, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Clients of some front get no answer from the application.
    Failing,
    /// No front has reported, or one is still starting.
    Unknown,
    /// It is served, and its certificate is not being renewed.
    AtRisk,
    Served,
}

/// One host of one component, as its fronts report it.
#[derive(Clone, Debug)]
pub struct HostRow {
    pub component: ComponentName,
    /// As in `shop.example/api`.
    pub host: String,
    /// The host without its path.
    pub name: String,
    pub url: String,
    pub condition: Condition,
    /// As in `served by 2 of 3 ingresses`.
    pub state: String,
    /// When the first of its fronts' certificates ends, as in `expires in 60 days`.
    pub expiry: String,
    /// What the worst front says, with that machine's name.
    pub error: Option<String>,
}

impl HostRow {
    /// Returns the row of a host that is signed, and that no machine reports.
    pub(crate) fn unreported(host: &Host, component: &ComponentName, wording: &Wording) -> Self {
        row(&host.name, &host.path, component, &[], wording)
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.component == other.component && self.host == other.host
    }
}

/// Lists the fleet's hosts, those in trouble first.
pub fn rows(agent: &AgentStatus, wording: &Wording) -> Vec<HostRow> {
    let mut by_host = BTreeMap::<_, Vec<_>>::new();
    for machine in &agent.health.reports {
        for report in &machine.hosts {
            let fronts = by_host.entry((&report.name, &report.path, &report.component)).or_default();
            // What a silent machine said before is no longer known to hold.
            if report.state != HostState::Backend && !agent.health.is_unanswered(&machine.node) {
                fronts.push((machine.node, report));
            }
        }
    }

    let mut rows = Vec::new();
    for ((name, path, component), mut fronts) in by_host {
        fronts.sort_by_key(|(_, report)| condition_of(report));
        rows.push(row(name, path, component, &fronts, wording));
    }
    rows.sort_by_key(|row| row.condition);
    rows
}

/// `fronts` has the worst first.
fn row(
    name: &str,
    path: &str,
    component: &ComponentName,
    fronts: &[(NodeId, &HostReport)],
    wording: &Wording,
) -> HostRow {
    let serving = fronts.iter().filter(|(_, report)| condition_of(report) >= Condition::AtRisk).count();
    let all = count(fronts.len() as u64, "ingress");
    let state = match fronts.len() {
        0 => "no ingress has reported".to_owned(),
        total if total == serving => format!("served by {all}"),
        _ => format!("served by {serving} of {all}"),
    };

    let end_ms = fronts.iter().filter_map(|(_, report)| report.expires_unix_ms).min();
    let expiry = match end_ms.map(|ms| ms / 1000) {
        Some(end) if end > wording.now => format!("expires {}", when(end, wording.now)),
        Some(end) => format!("expired {}", when(end, wording.now)),
        None => "none known".to_owned(),
    };
    let error = fronts.iter().find_map(|(node, report)| {
        let obstacle = obstacle_of(report)?;
        Some(format!("on {}: {obstacle}", wording.machine(node)))
    });
    let condition = fronts.first().map_or(Condition::Unknown, |(_, report)| condition_of(report));
    let url = match fronts.iter().filter_map(|(_, report)| report.https_port).min() {
        None | Some(443) => format!("https://{name}{path}"),
        Some(port) => format!("https://{name}:{port}{path}"),
    };
    HostRow {
        component: component.clone(),
        host: format!("{name}{path}"),
        name: name.to_owned(),
        url,
        condition,
        state,
        expiry,
        error,
    }
}

fn condition_of(report: &HostReport) -> Condition {
    match report.state {
        HostState::Serving if report.instances == 0 => Condition::Failing,
        HostState::Serving if report.last_error.is_some() => Condition::AtRisk,
        HostState::Serving => Condition::Served,
        HostState::Starting | HostState::Backend | HostState::Other => Condition::Unknown,
        HostState::NoCertificate | HostState::FrontDown | HostState::NotAllowed | HostState::Conflict => {
            Condition::Failing
        }
    }
}

fn obstacle_of(report: &HostReport) -> Option<&str> {
    if report.last_error.is_some() {
        return report.last_error.as_deref();
    }
    match report.state {
        HostState::Serving if report.instances == 0 => Some("no instance is ready, so clients get 503"),
        HostState::NoCertificate => Some("it waits for a certificate"),
        HostState::Starting => Some("the ingress is starting"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::health::sample::fleet;

    fn row_of(states: &[&str]) -> HostRow {
        let mut agent = fleet();
        let wording = Wording::of(&agent.node);
        for (index, state) in states.iter().enumerate() {
            let end_ms = (wording.now + (30 - index as u64) * 86_400) * 1000;
            let report = json!({ "name": "shop.test", "component": "web", "state": state, "instances": 1, "expires_unix_ms": end_ms });
            agent.health.reports[index].hosts.push(serde_json::from_value(report).unwrap());
        }
        rows(&agent, &wording).remove(0)
    }

    #[test]
    fn the_worst_front_and_the_earliest_end_speak_for_a_name() {
        let row = row_of(&["serving", "no_certificate", "backend"]);
        assert_eq!(row.condition, Condition::Failing);
        assert_eq!(row.state, "served by 1 of 2 ingresses");
        assert!(row.expiry.starts_with("expires in 29"), "{}", row.expiry);
        assert_eq!(row.error.as_deref(), Some("on m1: it waits for a certificate"));
    }

    #[test]
    fn a_name_is_served_only_if_a_front_says_so() {
        assert_eq!(row_of(&["backend"]).condition, Condition::Unknown);
        assert_eq!(row_of(&["backend", "serving"]).condition, Condition::Served);
    }
}
