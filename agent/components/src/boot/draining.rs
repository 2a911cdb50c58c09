//! Takes the machine out of service before a reboot, and puts it back.

use std::time::{Duration, Instant};

use futures::future::join_all;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::BootHook;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::driver::hook_timeout;
use crate::error::WorkError;
use crate::record::{Drained, StoppedBy};
use crate::status::WorkerStatus;
use crate::version::Version;
use crate::worker::{Job, Worker};

const UNDRAIN_PAUSE: Duration = Duration::from_secs(5);
const STOPPED_FOR_REBOOT: &str = "it is stopped for a reboot";
pub(super) const STILL_DRAINED: &str = "the machine is still drained";

fn is_at_work(status: &WorkerStatus) -> bool {
    status.is_up() && status.is_healthy
}

impl Worker {
    fn services(&self, holds: impl Fn(&WorkerStatus) -> bool) -> Vec<ComponentName> {
        let all = self.context.statuses.iter();
        all.filter(|(_, status)| status.borrow().has_process && holds(&status.borrow()))
            .map(|(name, _)| name.clone())
            .collect()
    }

    pub(super) fn services_up(&self) -> Vec<ComponentName> {
        self.services(is_at_work)
    }

    /// One that has left `agent.toml`, or that an operator has stopped, does not count.
    pub(super) fn first_down<'a>(&self, services: &'a [ComponentName]) -> Option<&'a ComponentName> {
        let is_down =
            |status: &WorkerStatus| !is_at_work(status) && status.stopped != Some(StoppedBy::Operator);
        services
            .iter()
            .find(|name| self.context.statuses.get(*name).is_some_and(|status| is_down(&status.borrow())))
    }

    async fn ask_to_drain(&self, name: &ComponentName, stops: bool) -> Option<()> {
        let jobs = self.context.statuses.get(name)?.borrow().jobs.as_ref()?.upgrade()?;
        let (done, answer) = oneshot::channel();
        jobs.send(Job::Drain { stops, done }).await.ok()?;
        answer.await.ok()
    }

    /// Runs the `drain` hook, and stops each service before those that it needs.
    pub(super) async fn drain(&mut self, version: &Version) -> Result<(), WorkError> {
        let services = self.record.boot.as_ref().map(|boot| boot.services.clone()).unwrap_or_default();
        self.record.drained = Some(Drained { tree: version.tree, services });
        self.save_or_warn().await;
        self.run_boot_hook(version, BootHook::Drain).await?;
        let mut left = self.services(|status| status.version.is_some());
        let needs = |one: &ComponentName, other: &ComponentName| {
            self.context
                .statuses
                .get(one)
                .is_some_and(|status| status.borrow().needs.iter().any(|need| need.component == *other))
        };
        while !left.is_empty() {
            let (needed, mut next): (Vec<_>, Vec<_>) =
                left.iter().cloned().partition(|name| left.iter().any(|one| needs(one, name)));
            left = needed;
            if next.is_empty() {
                next.append(&mut left);
            }
            let stopped = join_all(next.iter().map(|name| self.ask_to_drain(name, true)));
            let late = |_| WorkError::Failed("its services did not stop in time for the reboot".to_owned());
            timeout(hook_timeout(version), stopped).await.map_err(late)?;
        }
        Ok(())
    }

    /// For a machine that has not rebooted after all.
    pub(super) async fn start_drained(&self) {
        let services = self.services(|status| status.version.is_some());
        join_all(services.iter().map(|name| self.ask_to_drain(name, false))).await;
    }

    /// A service's side. Unlike an operator's stop, this ends with the agent.
    pub(crate) async fn handle_drain(&mut self, stops: bool) {
        self.boot.is_drained = stops;
        if stops {
            self.stop_probes();
            (self.running, self.must_start, self.shares) = (None, false, None);
            self.supervisor.stop().await;
            self.context.status.send_modify(|status| status.blocked_by = Some(STOPPED_FOR_REBOOT.to_owned()));
        } else {
            self.must_start = true;
        }
    }

    /// The core retries a service that had not come up, which must not start it under the shutdown.
    pub(crate) fn check_not_drained(&self) -> Result<(), WorkError> {
        if self.boot.is_drained { Err(WorkError::Blocked(STOPPED_FOR_REBOOT.to_owned())) } else { Ok(()) }
    }

    /// Runs the `undrain` hook once the services are back, under whichever version, and until it succeeds.
    pub(crate) async fn undrain_if_due(&mut self) {
        let may_try = self.boot.undrain_failed_at.is_none_or(|at| at.elapsed() >= UNDRAIN_PAUSE);
        let is_due = |drained: &&Drained| may_try && self.first_down(&drained.services).is_none();
        let Some(tree) = self.record.drained.as_ref().filter(is_due).map(|drained| drained.tree) else {
            return;
        };
        let is_shown = |warning: &String| warning.starts_with(STILL_DRAINED);
        match async { self.run_boot_hook(&self.load(tree).await?, BootHook::Undrain).await }.await {
            Ok(()) => {
                (self.record.drained, self.boot.undrain_failed_at) = (None, None);
                self.record.warning.take_if(|warning| is_shown(warning));
            }
            Err(error) => {
                self.boot.undrain_failed_at = Some(Instant::now());
                if !self.record.warning.as_ref().is_some_and(is_shown) {
                    self.warn(format!("{STILL_DRAINED}: {error}")).await;
                }
            }
        }
    }
}
