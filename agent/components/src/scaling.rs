//! Follows the scaler's advice where that is allowed, and otherwise shows it as a recommendation.

use std::time::Duration;

use groundswell_api::components::ActionError;
use groundswell_measuring::Load;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Definition, Instances, LoadKind, Scaling};
use tokio::time::Instant;

use crate::memory::{check_total, memory_mib};
use crate::scaler::Scaler;
use crate::version::Version;
use crate::worker::Worker;

/// After instances failed to start.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct ScalingState {
    scaler: Scaler,
    generation: u64,
    failed: Option<(Instant, String)>,
}

impl Worker {
    pub(super) async fn follow_load(&mut self) {
        let load = self.measuring.load.borrow_and_update().clone();
        let recommendation = match load.filter(|load| load.generation == self.measuring.generation) {
            Some(load) => self.scale_by(&load).await,
            None => None,
        };
        self.recommend(recommendation);
    }

    pub(super) fn recommend(&self, sentence: Option<String>) {
        self.context.status.send_if_modified(|status| {
            std::mem::replace(&mut status.recommendation, sentence) != status.recommendation
        });
    }

    /// Returns the advice that it could not follow.
    async fn scale_by(&mut self, load: &Load) -> Option<String> {
        let version = self.running.clone().filter(|_| self.record.stopped.is_none())?;
        let (scaling, running) = (version.definition.scaling.as_ref()?, self.instance_count(&version));
        // The load of a service that is down says nothing.
        if self.scaling.generation != load.generation
            || !self.is_running()
            || self.supervisor.has_ended_instance()
        {
            self.scaling = ScalingState { generation: load.generation, ..ScalingState::default() };
            return None;
        }
        let advice = self.scaling.scaler.observe(scaling, running, load.at, &load.totals)?;
        let Instances { min, max } = version.definition.instances;
        let advised = advice.instances.max(min.into());
        if advised == u32::from(running) {
            return None;
        }
        let next = u16::try_from(advised).unwrap_or(u16::MAX).clamp(running - 1, max);
        let allowed = match self.obstacle(&version.definition, scaling) {
            Some(obstacle) => Err(obstacle),
            None if next == running => Err(format!("`instances` allows at most {max}")),
            None => fit_into_memory(&version.definition, load, running, next),
        };
        let why_not = match allowed {
            Ok(next) => self.change_instances(&version, running, next, &advice.reason()).await.err()?,
            Err(why) => why,
        };
        let plural = if advised == 1 { "" } else { "s" };
        Some(format!(
            "{advised} instance{plural} instead of {running} would fit: {}; but {why_not}",
            advice.reason()
        ))
    }

    fn obstacle(&self, definition: &Definition, scaling: &Scaling) -> Option<String> {
        let is_switching = self.context.demand.borrow().is_on_trial || self.supervisor.previous().is_some();
        Some(match &self.scaling.failed {
            _ if definition.is_single() => "several instances need ports that the agent opens".to_owned(),
            _ if !scaling.may_act() => "`scaling` has act = false".to_owned(),
            _ if self.record.instances.is_some() => {
                format!(
                    "an operator has set the number: `swell component scale {} auto` ends that",
                    self.name()
                )
            }
            _ if is_switching => "a release is on trial".to_owned(),
            Some((at, why)) if at.elapsed() < RETRY_PAUSE => why.clone(),
            _ => return None,
        })
    }

    async fn change_instances(
        &mut self,
        version: &Version,
        from: u16,
        to: u16,
        reason: &str,
    ) -> Result<(), String> {
        let before = self.record.scaled_to.replace(to);
        if let Err(error) = self.run_version(version, false).await {
            let why = format!("scaling to {to} failed: {error}");
            (self.record.scaled_to, self.scaling.failed) = (before, Some((Instant::now(), why.clone())));
            self.note(ServiceStep::Failure, why.clone()).await;
            return Err(why);
        }
        self.note(ServiceStep::Scale, format!("scaled from {from} to {to}: {reason}")).await;
        Ok(())
    }

    /// Scaling goes on from the number that runs.
    pub(super) fn hand_back_to_scaling(&mut self, version: &Version) -> Result<(), ActionError> {
        if version.definition.scaling.as_ref().is_none_or(|scaling| scaling.targets().is_empty()) {
            return Err(ActionError::Refused(format!(
                "{} has no targets to scale by: add [scaling] to its definition, or `scaling` in agent.toml",
                self.name()
            )));
        }
        (self.record.scaled_to, self.record.instances) = (Some(self.instance_count(version)), None);
        Ok(())
    }
}

/// The most instances up to `next` that have room. A new one is taken to need what the others do.
fn fit_into_memory(definition: &Definition, load: &Load, running: u16, next: u16) -> Result<u16, String> {
    if next < running {
        return Ok(next);
    }
    let used = load.totals.get(&LoadKind::Memory).map_or(0, |total| total.unsigned_abs() / 1_000_000);
    let each_mib =
        (used / u64::from(running)).max(definition.resources.memory.unwrap_or(0)).div_ceil(1 << 20);
    let free_mib = memory_mib("MemAvailable:").unwrap_or(u64::MAX);
    let fits = |count: &u16| {
        each_mib.saturating_mul((count - running).into()) <= free_mib
            && check_total(definition, 0, *count).is_ok()
    };
    (running + 1..=next).rev().find(fits).ok_or_else(|| {
        check_total(definition, 0, running + 1).err().unwrap_or_else(|| {
            format!("another needs {each_mib} MiB of memory, and {free_mib} MiB are available")
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_are_added_as_have_memory() {
        let fit = |each_mib: u64, running, next| {
            let total = (each_mib << 20).cast_signed() * 1_000_000 * i64::from(running);
            let load = Load { generation: 0, at: Instant::now(), totals: [(LoadKind::Memory, total)].into() };
            fit_into_memory(&Definition::default(), &load, running, next)
        };
        let (free, total) = (memory_mib("MemAvailable:").unwrap(), memory_mib("MemTotal:").unwrap());
        assert_eq!((fit(1, 1, 4), fit(total, 2, 1)), (Ok(4), Ok(1)));
        assert!((2..10).contains(&fit(free / 4, 1, 64).unwrap()));
        assert!(fit(total, 1, 2).unwrap_err().contains("MiB are available"));
    }
}
