//! Changes a component's number of instances with its load.
//!
//! The loads come from the measuring task, and the [`Scaler`] turns them into advice. Advice that may not be followed
//! is shown in the status as a recommendation.

use std::sync::Arc;
use std::time::Duration;

use groundswell_measuring::{Demand, Load};
use groundswell_protocol::measure::{ONE, Value};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::placement::message::Usage;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Instances, LoadKind, Scaling};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::WorkError;
use crate::jobs::Report;
use crate::lifecycle::Lifecycle;
use crate::memory::{check_total, memory_mib};
use crate::scaler::Scaler;
use crate::unfit::Unfit;
use crate::version::Version;

/// How long to wait after instances failed to start.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Why advice is not followed.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("several instances need ports that the agent opens")]
    Single,
    #[error("`scaling` has act = false")]
    MayNotAct,
    #[error("an operator has set the number: `swell component scale {0} auto` undoes that")]
    SetByOperator(ComponentName),
    #[error("a release is on trial")]
    OnTrial,
    #[error("`instances` allows at most {0}")]
    AtMost(u16),
    #[error("another needs {each_mib} MiB of memory, and {free_mib} MiB are available")]
    NoMemory { each_mib: u64, free_mib: u64 },
    #[error(transparent)]
    Unfit(#[from] Unfit),
    #[error(transparent)]
    Failed(FailedScaling),
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("scaling to {to} failed: {cause}")]
struct FailedScaling {
    to: u16,
    cause: Arc<WorkError>,
}

pub(crate) struct Autoscaler {
    loads: watch::Receiver<Option<Load>>,
    demand: watch::Receiver<Demand>,
    /// The measuring generation of the loads that `scaler` has seen.
    generation: u64,
    scaler: Scaler,
    /// When scaling last failed, and why.
    failed: Option<(Instant, FailedScaling)>,
}

impl Autoscaler {
    pub(crate) fn new(loads: watch::Receiver<Option<Load>>, demand: watch::Receiver<Demand>) -> Self {
        Self { loads, demand, generation: 0, scaler: Scaler::default(), failed: None }
    }

    /// Waits for the next load, and returns `None` when it is no longer known. Cancel-safe.
    pub(crate) async fn next_load(&mut self) -> Option<Load> {
        if self.loads.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        self.loads.borrow_and_update().clone()
    }

    /// Reports a load and scales by it, unless it was measured before the latest start.
    pub(crate) async fn follow(&mut self, component: &mut Lifecycle, load: Option<Load>) {
        let mut recommendation = None;
        if let Some(load) = load
            && load.generation == component.measuring_generation()
        {
            if let Some(version) = component.processes().running()
                && let Some(usage) = usage_of(&version.definition, &load)
            {
                component.installed().outbox().report(Report::Usage(usage)).await;
            }
            recommendation = self.scale_by(component, &load).await;
        }
        component.installed().outbox().show(|status| &mut status.recommendation, recommendation);
    }

    /// Scales if the scaler advises it. Returns a recommendation if that advice could not be followed.
    async fn scale_by(&mut self, component: &mut Lifecycle, load: &Load) -> Option<String> {
        let installed = component.installed();
        let processes = component.processes();
        if installed.record().stopped.is_some() {
            return None;
        }
        let version = processes.running()?.clone();
        let scaling = version.definition.scaling.as_ref()?;
        let running = installed.instance_count(&version);

        // The load of a service that is down says nothing.
        if self.generation != load.generation || !processes.are_all_running() {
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

        // It scales down by one instance at a time.
        let next = u16::try_from(advised).unwrap_or(u16::MAX).clamp(running - 1, max);
        let allowed = match self.obstacle(component, &version.definition, scaling) {
            Some(obstacle) => Err(obstacle),
            None if next == running => Err(Obstacle::AtMost(max)),
            None => fit_into_memory(&version.definition, load, running, next),
        };
        let scaled = match allowed {
            Ok(next) => self.change_instances(component, &version, running, next, &advice.reason()).await,
            Err(why) => Err(why),
        };

        let Err(why_not) = scaled else { return None };
        let plural = if advised == 1 { "" } else { "s" };
        Some(format!(
            "{advised} instance{plural} instead of {running} would fit: {}; but {why_not}",
            advice.reason()
        ))
    }

    /// Says why the number of instances may not change by itself now.
    fn obstacle(
        &self,
        component: &Lifecycle,
        definition: &Definition,
        scaling: &Scaling,
    ) -> Option<Obstacle> {
        if definition.is_single() {
            return Some(Obstacle::Single);
        }
        if !scaling.may_act() {
            return Some(Obstacle::MayNotAct);
        }
        if component.installed().record().instances.is_some() {
            return Some(Obstacle::SetByOperator(component.installed().config().name.clone()));
        }
        if self.demand.borrow().is_on_trial || component.processes().supervisor().previous().is_some() {
            return Some(Obstacle::OnTrial);
        }
        if let Some((failed_at, why)) = &self.failed
            && failed_at.elapsed() < RETRY_PAUSE
        {
            return Some(Obstacle::Failed(why.clone()));
        }
        None
    }

    async fn change_instances(
        &mut self,
        component: &mut Lifecycle,
        version: &Version,
        from: u16,
        to: u16,
        reason: &str,
    ) -> Result<(), Obstacle> {
        let before = component.installed().record().scaled_to;
        component.installed_mut().set_scaled_to(Some(to));
        let scaled = component.scale(version).await;
        let installed = component.installed_mut();
        if let Err(error) = scaled {
            let why = FailedScaling { to, cause: Arc::new(error) };
            installed.set_scaled_to(before);
            self.failed = Some((Instant::now(), why.clone()));
            installed.note(ServiceStep::Failure, why.to_string()).await;
            return Err(Obstacle::Failed(why));
        }
        installed.note(ServiceStep::Scale, format!("scaled from {from} to {to}: {reason}")).await;
        Ok(())
    }
}

/// Returns what a replica reports to the machines that place replicas, or `None` while it warms up.
fn usage_of(definition: &Definition, load: &Load) -> Option<Usage> {
    if !definition.has_replicas() {
        return None;
    }
    let cpu = *load.totals.get(&LoadKind::Cpu)?;
    let memory = *load.totals.get(&LoadKind::Memory)?;
    let mut usage = Usage {
        cpu_milli: thousandths(cpu, ONE),
        memory_mib: saturate(i128::from(memory / ONE) >> 20),
        load: None,
        shared_load: 0,
    };

    // The highest load relative to its target counts, and none does unless all are known.
    let targets = definition.replica_targets().map(Scaling::targets).unwrap_or_default();
    if targets.is_empty() || targets.iter().any(|(kind, _)| !load.totals.contains_key(kind)) {
        return Some(usage);
    }
    let mut own_load = 0;
    for (kind, target) in targets {
        let relative = thousandths(load.totals[&kind], target);
        if kind == LoadKind::Queue {
            usage.shared_load = usage.shared_load.max(relative);
        } else {
            own_load = own_load.max(relative);
        }
    }
    usage.load = Some(own_load);
    Some(usage)
}

/// Returns `value` in thousandths of `unit`.
fn thousandths(value: Value, unit: Value) -> u32 {
    saturate(i128::from(value) * 1000 / i128::from(unit.max(1)))
}

fn saturate(number: i128) -> u32 {
    u32::try_from(number.max(0)).unwrap_or(u32::MAX)
}

/// Returns the most instances up to `next` that have room. A new one is taken to need what the others do.
fn fit_into_memory(definition: &Definition, load: &Load, running: u16, next: u16) -> Result<u16, Obstacle> {
    if next < running {
        return Ok(next);
    }
    let used_bytes = load.totals.get(&LoadKind::Memory).map_or(0, |total| (total / ONE).unsigned_abs());
    let each_bytes = (used_bytes / u64::from(running)).max(definition.resources.memory.unwrap_or(0));
    let each_mib = each_bytes.div_ceil(1 << 20);
    let free_mib = memory_mib("MemAvailable:").unwrap_or(u64::MAX);

    for count in (running + 1..=next).rev() {
        let added_mib = each_mib.saturating_mul((count - running).into());
        if added_mib <= free_mib && check_total(definition, 0, count).is_ok() {
            return Ok(count);
        }
    }

    // Not even one more fits. If the machine as a whole is too small, that is the reason to give.
    check_total(definition, 0, running + 1)?;
    Err(Obstacle::NoMemory { each_mib, free_mib })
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
        assert_eq!((fit(1, 1, 4).unwrap(), fit(total, 2, 1).unwrap()), (4, 1));
        assert!((2..10).contains(&fit(free / 4, 1, 64).unwrap()));
        assert!(fit(total, 1, 2).unwrap_err().to_string().contains("MiB are available"));
    }
}
