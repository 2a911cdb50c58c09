//! Follows the scaler's advice where that is allowed, and otherwise shows it as a recommendation.

use std::time::Duration;

use groundswell_measuring::{Demand, Load};
use groundswell_protocol::measure::ONE;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::placement::message::Usage;
use groundswell_release::definition::{Definition, Instances, LoadKind, Scaling};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::jobs::Report;
use crate::lifecycle::Lifecycle;
use crate::memory::{check_total, memory_mib};
use crate::scaler::Scaler;
use crate::version::Version;

/// After instances failed to start.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

pub(crate) struct Autoscaler {
    loads: watch::Receiver<Option<Load>>,
    demand: watch::Receiver<Demand>,
    /// Of the loads that `scaler` has seen.
    generation: u64,
    scaler: Scaler,
    failed: Option<(Instant, String)>,
}

impl Autoscaler {
    pub(crate) fn new(loads: watch::Receiver<Option<Load>>, demand: watch::Receiver<Demand>) -> Self {
        Self { loads, demand, generation: 0, scaler: Scaler::default(), failed: None }
    }

    /// `None` when the load is no longer known. Cancel-safe.
    pub(crate) async fn next_load(&mut self) -> Option<Load> {
        if self.loads.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        self.loads.borrow_and_update().clone()
    }

    pub(crate) async fn follow(&mut self, component: &mut Lifecycle, load: Option<Load>) {
        let recommendation = match load.filter(|load| load.generation == component.measuring_generation()) {
            Some(load) => {
                let usage =
                    component.processes().running().and_then(|version| usage_of(&version.definition, &load));
                if let Some(usage) = usage {
                    component.installed().outbox().report(Report::Usage(usage)).await;
                }
                self.scale_by(component, &load).await
            }
            None => None,
        };
        component.installed().outbox().show(|status| &mut status.recommendation, recommendation);
    }

    /// Returns the advice that it could not follow.
    async fn scale_by(&mut self, component: &mut Lifecycle, load: &Load) -> Option<String> {
        let installed = component.installed();
        let processes = component.processes();
        let version = processes.running().filter(|_| installed.record().stopped.is_none())?.clone();
        let scaling = version.definition.scaling.as_ref()?;
        let running = installed.instance_count(&version);
        // The load of a service that is down says nothing.
        if self.generation != load.generation
            || !processes.is_running()
            || processes.supervisor().has_ended_instance()
        {
            self.generation = load.generation;
            self.scaler = Scaler::default();
            self.failed = None;
            return None;
        }
        let advice = self.scaler.observe(scaling, running, load.at, &load.totals)?;
        let Instances { min, max } = version.definition.instances;
        let advised = advice.instances.max(min.into());
        if advised == u32::from(running) {
            return None;
        }
        let next = u16::try_from(advised).unwrap_or(u16::MAX).clamp(running - 1, max);
        let allowed = match self.obstacle(component, &version.definition, scaling) {
            Some(obstacle) => Err(obstacle),
            None if next == running => Err(format!("`instances` allows at most {max}")),
            None => fit_into_memory(&version.definition, load, running, next),
        };
        let why_not = match allowed {
            Ok(next) => {
                self.change_instances(component, &version, running, next, &advice.reason()).await.err()?
            }
            Err(why) => why,
        };
        let plural = if advised == 1 { "" } else { "s" };
        Some(format!(
            "{advised} instance{plural} instead of {running} would fit: {}; but {why_not}",
            advice.reason()
        ))
    }

    fn obstacle(&self, component: &Lifecycle, definition: &Definition, scaling: &Scaling) -> Option<String> {
        let is_switching =
            self.demand.borrow().is_on_trial || component.processes().supervisor().previous().is_some();
        Some(match &self.failed {
            _ if definition.is_single() => "several instances need ports that the agent opens".to_owned(),
            _ if !scaling.may_act() => "`scaling` has act = false".to_owned(),
            _ if component.installed().record().instances.is_some() => {
                format!(
                    "an operator has set the number: `swell component scale {} auto` ends that",
                    component.installed().name()
                )
            }
            _ if is_switching => "a release is on trial".to_owned(),
            Some((at, why)) if at.elapsed() < RETRY_PAUSE => why.clone(),
            _ => return None,
        })
    }

    async fn change_instances(
        &mut self,
        component: &mut Lifecycle,
        version: &Version,
        from: u16,
        to: u16,
        reason: &str,
    ) -> Result<(), String> {
        let before = component.installed().record().scaled_to;
        component.installed_mut().set_scaled_to(Some(to));
        let scaled = component.scale(version).await;
        let installed = component.installed_mut();
        if let Err(error) = scaled {
            let why = format!("scaling to {to} failed: {error}");
            installed.set_scaled_to(before);
            self.failed = Some((Instant::now(), why.clone()));
            installed.note(ServiceStep::Failure, why.clone()).await;
            return Err(why);
        }
        installed.note(ServiceStep::Scale, format!("scaled from {from} to {to}: {reason}")).await;
        Ok(())
    }
}

/// What a replica reports to the grantors. `None` while it warms up.
fn usage_of(definition: &Definition, load: &Load) -> Option<Usage> {
    let ratio = |kind: LoadKind, unit: i128| {
        Some(
            u32::try_from((i128::from(*load.totals.get(&kind)?) * 1000 / unit.max(1)).max(0))
                .unwrap_or(u32::MAX),
        )
    };
    let targets = definition.replica_targets().map(Scaling::targets).unwrap_or_default();
    let each: Option<Vec<_>> =
        targets.iter().map(|(kind, target)| Some((*kind, ratio(*kind, (*target).into())?))).collect();
    let highest = |is_shared: bool| {
        each.iter()
            .flatten()
            .filter(|(kind, _)| (*kind == LoadKind::Queue) == is_shared)
            .map(|(_, load)| *load)
            .max()
    };
    definition.has_replicas().then_some(Usage {
        cpu_milli: ratio(LoadKind::Cpu, ONE.into())?,
        memory_mib: ratio(LoadKind::Memory, (i128::from(ONE) * 1000) << 20)?,
        load: each.as_ref().filter(|all| !all.is_empty()).map(|_| highest(false).unwrap_or(0)),
        shared_load: highest(true).unwrap_or(0),
    })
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
        let free = memory_mib("MemAvailable:").unwrap();
        let total = memory_mib("MemTotal:").unwrap();
        assert_eq!((fit(1, 1, 4), fit(total, 2, 1)), (Ok(4), Ok(1)));
        assert!((2..10).contains(&fit(free / 4, 1, 64).unwrap()));
        assert!(fit(total, 1, 2).unwrap_err().contains("MiB are available"));
    }
}
