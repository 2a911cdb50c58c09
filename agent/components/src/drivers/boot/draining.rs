//! Takes the machine out of service before a reboot, and puts it back.

use std::time::{Duration, Instant};

use futures::future::join_all;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::BootHook;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::loader::Loader;
use crate::drivers::Site;
use crate::error::WorkError;
use crate::jobs::Job;
use crate::record::{Drained, StoppedBy};
use crate::status::{ComponentStatus, Statuses};
use crate::version::Version;

const UNDRAIN_PAUSE: Duration = Duration::from_secs(5);
pub(super) const STILL_DRAINED: &str = "the machine is still drained";

fn is_at_work(status: &ComponentStatus) -> bool {
    status.is_up() && status.is_healthy
}

fn services(statuses: &Statuses, holds: fn(&ComponentStatus) -> bool) -> Vec<ComponentName> {
    let all = statuses
        .all()
        .into_iter()
        .filter(|(_, status)| status.borrow().has_process && holds(&status.borrow()));
    all.map(|(name, _)| name.clone()).collect()
}

pub(super) fn services_up(statuses: &Statuses) -> Vec<ComponentName> {
    services(statuses, is_at_work)
}

/// One that has left `agent.toml`, or that an operator has stopped, does not count.
pub(super) fn first_down<'a>(
    statuses: &Statuses,
    services: &'a [ComponentName],
) -> Option<&'a ComponentName> {
    let is_down =
        |status: &ComponentStatus| !is_at_work(status) && status.stopped != Some(StoppedBy::Operator);
    services.iter().find(|name| statuses.get(name).is_some_and(|status| is_down(&status.borrow())))
}

async fn ask(statuses: &Statuses, name: &ComponentName, stops: bool) -> Option<()> {
    let jobs = statuses.get(name)?.borrow().jobs.as_ref()?.upgrade()?;
    let (done, answer) = oneshot::channel();
    jobs.send(Job::Drain { stops, done }).await.ok()?;
    answer.await.ok()
}

/// All services in groups, each before those that it needs.
fn stop_order(statuses: &Statuses) -> Vec<Vec<ComponentName>> {
    let needs = |one: &ComponentName, other: &ComponentName| {
        statuses
            .get(one)
            .is_some_and(|status| status.borrow().needs.iter().any(|need| need.component == *other))
    };
    let mut left = services(statuses, |status| status.version.is_some());
    let mut groups = Vec::new();
    while !left.is_empty() {
        let (needed, mut next): (Vec<_>, Vec<_>) =
            left.iter().cloned().partition(|name| left.iter().any(|one| needs(one, name)));
        left = needed;
        if next.is_empty() {
            next.append(&mut left);
        }
        groups.push(next);
    }
    groups
}

/// Runs the `drain` hook, and stops the services.
pub(super) async fn drain(site: &mut Site<'_>, version: &Version) -> Result<(), WorkError> {
    let services = site.records().boot.as_ref().map(|boot| boot.services.clone()).unwrap_or_default();
    site.records_mut().drained = Some(Drained { tree: version.tree, services });
    site.save_or_warn().await;
    let loader = Loader::of(site, version);
    let statuses = site.installed().statuses();
    loader.run_hook(BootHook::Drain).await?;
    for group in stop_order(statuses) {
        let stopped = join_all(group.iter().map(|name| ask(statuses, name, true)));
        let late = |_| WorkError::Failed("its services did not stop in time for the reboot".to_owned());
        timeout(loader.hook_timeout(), stopped).await.map_err(late)?;
    }
    Ok(())
}

/// For a machine that has not rebooted after all.
pub(super) async fn start_services(statuses: &Statuses) {
    let all = services(statuses, |status| status.version.is_some());
    join_all(all.iter().map(|name| ask(statuses, name, false))).await;
}

#[derive(Default)]
pub(super) struct Undraining {
    failed_at: Option<Instant>,
}

impl Undraining {
    /// Runs the `undrain` hook once the services are back, under whichever version, and until it succeeds.
    pub(super) async fn run_if_due(&mut self, site: &mut Site<'_>) {
        let installed = site.installed();
        let may_try = self.failed_at.is_none_or(|at| at.elapsed() >= UNDRAIN_PAUSE);
        let is_due =
            |drained: &&Drained| may_try && first_down(installed.statuses(), &drained.services).is_none();
        let Some(tree) = site.records().drained.as_ref().filter(is_due).map(|drained| drained.tree) else {
            return;
        };
        let ran =
            async { Loader::of(site, &installed.load(tree).await?).run_hook(BootHook::Undrain).await }.await;
        self.failed_at = ran.is_err().then(Instant::now);
        let is_shown = site.is_warning_of(STILL_DRAINED);
        match ran {
            Ok(()) => {
                site.records_mut().drained = None;
                if is_shown {
                    site.set_warning(None);
                }
            }
            Err(error) if !is_shown => site.warn(format!("{STILL_DRAINED}: {error}")).await,
            Err(_) => {}
        }
    }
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
