//! Stops, starts and watches all services of the machine, for a driver that changes the system beneath them.

use std::time::Duration;

use futures::future::join_all;
use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::mpsc::WeakSender;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::error::WorkError;
use crate::jobs::Job;
use crate::record::StoppedBy;
use crate::status::{ComponentStatus, Statuses};

/// Each group of services that stop together has `limit` for that.
pub(super) async fn stop_services(statuses: &Statuses, limit: Duration) -> Result<(), WorkError> {
    for group in stop_order(statuses) {
        let stopped = join_all(group.iter().map(|name| ask(statuses, name, Order::Stop)));
        if timeout(limit, stopped).await.is_err() {
            return Err(WorkError::Failed("its services did not stop in time for the reboot".to_owned()));
        }
    }
    Ok(())
}

/// Starts the services again without a reboot.
pub(super) async fn start_services(statuses: &Statuses) {
    let services = installed_services(statuses);
    join_all(services.iter().map(|name| ask(statuses, name, Order::Start))).await;
}

pub(super) fn healthy_services(statuses: &Statuses) -> Vec<ComponentName> {
    services_where(statuses, is_up_and_healthy)
}

/// Returns the first of `services` that is not up and healthy. A service that has left `agent.toml`, or that an operator
/// has stopped, does not count.
pub(super) fn first_down<'a>(
    statuses: &Statuses,
    services: &'a [ComponentName],
) -> Option<&'a ComponentName> {
    services.iter().find(|name| {
        let Some(status) = statuses.get(name) else { return false };
        let status = status.borrow();
        !is_up_and_healthy(&status) && status.stopped != Some(StoppedBy::Operator)
    })
}

fn is_up_and_healthy(status: &ComponentStatus) -> bool {
    status.is_up() && status.is_healthy
}

fn installed_services(statuses: &Statuses) -> Vec<ComponentName> {
    services_where(statuses, |status| status.version.is_some())
}

/// Returns the components that have a process and meet `condition`.
fn services_where(statuses: &Statuses, condition: fn(&ComponentStatus) -> bool) -> Vec<ComponentName> {
    let mut services = Vec::new();
    for (name, status) in statuses.all() {
        let status = status.borrow();
        if status.has_process && condition(&status) {
            services.push(name);
        }
    }
    services
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Stop,
    Start,
}

/// Gives a service's task an order, and waits until that is done. A task that has ended is passed over.
async fn ask(statuses: &Statuses, name: &ComponentName, order: Order) {
    let Some(status) = statuses.get(name) else { return };
    let Some(jobs) = status.borrow().jobs.as_ref().and_then(WeakSender::upgrade) else { return };

    let (done, answer) = oneshot::channel();
    if jobs.send(Job::Drain { stops: order == Order::Stop, done }).await.is_ok() {
        let _ = answer.await;
    }
}

/// Sorts the services into groups that stop together, each before the services that it needs.
fn stop_order(statuses: &Statuses) -> Vec<Vec<ComponentName>> {
    let mut remaining = installed_services(statuses);
    let mut groups = Vec::new();
    while !remaining.is_empty() {
        let is_needed = |name: &ComponentName| remaining.iter().any(|service| needs(statuses, service, name));
        let (needed, unneeded): (Vec<_>, Vec<_>) = remaining.iter().cloned().partition(is_needed);
        if unneeded.is_empty() {
            // There is a cycle, so the rest stop together.
            groups.push(needed);
            break;
        }
        groups.push(unneeded);
        remaining = needed;
    }
    groups
}

fn needs(statuses: &Statuses, service: &ComponentName, dependency: &ComponentName) -> bool {
    let Some(status) = statuses.get(service) else { return false };
    status.borrow().needs.iter().any(|need| need.component == *dependency)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use tokio::sync::watch;

    use super::*;

    fn order(services: &[(&str, &[&str])]) -> Vec<String> {
        let status = |(name, needs): &(&str, &[&str])| {
            let needs = needs.iter().map(|need| need.parse().unwrap()).collect();
            let version = Some((Digest([0; 32]), "1".to_owned()));
            let status = ComponentStatus { has_process: true, version, needs, ..ComponentStatus::default() };
            (ComponentName::new(name).unwrap(), watch::channel(status).1)
        };
        let statuses = Statuses::default();
        services.iter().map(status).for_each(|(name, status)| statuses.add(name, status));
        let groups = stop_order(&statuses);
        groups
            .iter()
            .map(|group| group.iter().map(ComponentName::as_str).collect::<Vec<_>>().join(" "))
            .collect()
    }

    #[test]
    fn a_service_stops_before_those_that_it_needs_and_a_cycle_stops_together() {
        assert_eq!(
            order(&[("db", &[]), ("api", &["db"]), ("web", &["api"]), ("cron", &[])]),
            ["cron web", "api", "db"]
        );
        assert_eq!(order(&[("a", &["b"]), ("b", &["a"]), ("c", &["a"])]), ["c", "a b"]);
    }
}
