//! Finds the members that have clients for a release, so that its canary is one of them.

use std::time::Duration;

use futures::future::join_all;
use groundswell_api::calls::{Caller, request};
use groundswell_api::reports::{ComponentReport, MachineReport};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::{ONE, Rule, Value};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::plan::Plan;

use super::Readers;
use super::inputs::Inputs;
use crate::catalog::surroundings::Surroundings;
use crate::daemon::Daemon;

const ASKED_MAX: usize = 64;
/// A machine that is dead or slow must not delay the build, and would make a poor canary.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A machine counts as idle if the busiest one has so many times its requests.
const IDLE_DIVISOR: Value = 20;

/// Returns nobody if all members have clients, or none, or if it cannot be told.
pub(super) fn find(
    inputs: &Inputs<'_>,
    plan: &Plan,
    surroundings: &Surroundings<'_>,
    readers: &Readers,
    placement: Option<&Placement>,
) -> Vec<NodeId> {
    let weighs_evidence = plan.watch.is_some() || plan.later.is_some();
    // A comparison needs its canaries drawn at random.
    if !weighs_evidence || plan.rules.iter().any(Rule::is_comparison) || inputs.draft.purpose.is_first() {
        return Vec::new();
    }
    let (Some(daemon), Some(census)) = (inputs.daemon, inputs.fleet.census()) else { return Vec::new() };
    let mut members = Vec::new();
    for (index, member) in census.members.iter().enumerate() {
        let has_replica = placement.is_none_or(|placement| placement.members.contains(index));
        if has_replica && inputs.select.includes(census, member) && !census.is_device(member) {
            members.push(member.node);
        }
    }
    members.truncate(ASKED_MAX);
    if members.len() < 2 || inputs.is_settings() && readers.is_empty() {
        return Vec::new();
    }

    let component = &inputs.draft.component;
    let reports = ask_for_reports(daemon, &members);
    let is_measured = |report: &MachineReport| {
        report.component(component).is_some_and(|own| own.figures.requests.is_some())
    };
    let names = |services: &Readers| Vec::from_iter(services.iter().map(|(name, _)| name.clone()));
    let serving = if inputs.is_settings() {
        names(readers)
    } else if reports.iter().any(|(_, report)| is_measured(report)) {
        vec![component.clone()]
    } else {
        // Its callers judge it.
        names(&surroundings.readers_of(component, &inputs.select))
    };
    busiest(&Vec::from_iter(reports.iter().map(|(node, report)| Load::of(*node, report, &serving))))
}

fn ask_for_reports(daemon: &Daemon, members: &[NodeId]) -> Vec<(NodeId, MachineReport)> {
    daemon.run(async |client| {
        let calls = members.iter().map(|node| async move {
            let reply = tokio::time::timeout(ANSWER_WITHIN, client.ask(*node, &request::Report)).await;
            let (report, _) = reply.ok()?.ok()?;
            Some((*node, report))
        });
        join_all(calls).await.into_iter().flatten().collect()
    })
}

/// A machine's requests per second, in millionths.
struct Load {
    node: NodeId,
    now: Value,
    /// Over the last quarter of an hour.
    lately: Value,
}

impl Load {
    fn of(node: NodeId, report: &MachineReport, services: &[ComponentName]) -> Self {
        let mut load = Self { node, now: 0, lately: 0 };
        for service in report.components.iter().filter(|one| services.contains(&one.component)) {
            let now = service.figures.requests.unwrap_or(0);
            load.now = load.now.saturating_add(now);
            load.lately = load.lately.saturating_add(recent_mean(service).unwrap_or(now));
        }
        load
    }
}

fn recent_mean(service: &ComponentReport) -> Option<Value> {
    let total = service.recent.iter().filter_map(|point| point.requests).fold(0, Value::saturating_add);
    total.checked_div(Value::try_from(service.recent.len()).ok()?)
}

fn busiest(loads: &[Load]) -> Vec<NodeId> {
    // On a quiet site, it is chance which machine has had a request in the last seconds.
    let is_busy = loads.iter().any(|load| load.now >= ONE);
    let rate = |load: &Load| if is_busy { load.now } else { load.lately };
    let least = (loads.iter().map(rate).max().unwrap_or(0) / IDLE_DIVISOR).max(1);
    let with_clients = Vec::from_iter(loads.iter().filter(|load| rate(load) >= least).map(|load| load.node));
    if with_clients.len() == loads.len() { Vec::new() } else { with_clients }
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::node;

    use super::*;

    fn chosen(rates: [(Value, Value); 3]) -> Vec<NodeId> {
        let load = |((now, lately), number)| Load { node: node(number), now, lately };
        busiest(&Vec::from_iter(rates.into_iter().zip(0..3).map(load)))
    }

    #[test]
    fn only_a_clear_difference_chooses_the_canary() {
        assert_eq!(chosen([(0, 9 * ONE), (50 * ONE, 0), (ONE, ONE)]), [node(1)]);
        assert_eq!(chosen([(10 * ONE, 0), (50 * ONE, 0), (0, 0)]), [node(0), node(1)]);
        assert_eq!(chosen([(10 * ONE, 0), (50 * ONE, 0), (20 * ONE, 0)]), []);
        assert_eq!(chosen([(0, 0); 3]), []);
    }

    #[test]
    fn a_quiet_site_goes_by_the_last_quarter_of_an_hour() {
        assert_eq!(chosen([(ONE / 10, 900), (0, 800), (0, 700)]), []);
        assert_eq!(chosen([(0, 0), (0, 0), (0, 700)]), [node(2)]);
    }
}
