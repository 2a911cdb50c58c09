//! Runs tasks by their schedules. The rules are in `groundswell_protocol::lease::scheduled`.
//!
//! The event loop calls [`Schedules::update`] every few seconds, which keeps a `driver` for each schedule that is installed.
//! A driver gives clocks and calls to the core's scheduler, and has the component's task run the command. On the other
//! machines, [`RunGrantor`] answers those calls.

mod driver;
mod grantor;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use groundswell_api::components::{ComponentState, ComponentView};
use groundswell_api::schedules::ScheduleReport;
use groundswell_components::jobs::{OneOff, OneOffError};
use groundswell_components::status::Statuses;
use groundswell_protocol::lease::scheduled::{Grantors, Readiness, TaskId};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::schedule::Schedule;

use self::driver::{Conditions, Demand, Handle, Surroundings};
pub(crate) use self::grantor::RunGrantor;
use crate::components::Components;
use crate::mailbox::{Mailbox, Responder};
use crate::membership::Membership;
use crate::node::LocalNode;
use crate::peers::Peers;

/// A machine that was off gets this long to hear that its version is no longer the current one.
const RUNS_FROM: Time = Time(5_000);

pub(crate) struct Schedules {
    pub(crate) grantor: Arc<RunGrantor>,
    drivers: BTreeMap<(ComponentName, String), Handle>,
    membership: Arc<Membership>,
    surroundings: Surroundings,
}

impl Schedules {
    pub(crate) fn open(data: &Path, membership: Arc<Membership>, peers: Peers, mailbox: Mailbox) -> Self {
        let folder = data.join("schedules");
        Self {
            grantor: Arc::new(RunGrantor::open(data, &folder, peers.clone())),
            drivers: BTreeMap::new(),
            membership,
            surroundings: Surroundings { data: data.to_owned(), folder, peers, mailbox },
        }
    }

    /// Tells each driver how its component stands, and starts those that are missing.
    pub(crate) fn update(&mut self, node: &LocalNode, statuses: &Statuses) {
        self.drivers.retain(|_, driver| !driver.has_ended());
        if self.membership.is_retired() {
            for driver in self.drivers.values() {
                driver.tell(Conditions::RETIRED);
            }
            return;
        }
        for (component, status) in statuses.all() {
            let schedules = status.borrow().schedules.clone();
            if schedules.is_empty() && self.drivers.keys().all(|(known, _)| *known != component) {
                continue;
            }
            let view = status.borrow().view(&component);

            // A driver whose schedule has changed sees its run to the end, and only then makes room for the next.
            for ((_, name), driver) in self.drivers.iter().filter(|((known, _), _)| *known == component) {
                let is_wanted = schedules.get(name) == Some(&driver.schedule)
                    && self.task_id(&component, name, &driver.schedule).as_ref() == Some(&driver.task);
                driver.tell(Conditions { is_wanted, ..conditions(node, &view, &driver.task) });
            }
            for (name, schedule) in schedules {
                let Some(task) = self.task_id(&component, &name, &schedule) else { continue };
                self.drivers.entry((component.clone(), name)).or_insert_with(|| {
                    let at_first = conditions(node, &view, &task);
                    Handle::spawn(self.surroundings.clone(), task, schedule, at_first)
                });
            }
        }
    }

    /// Runs a command of a component. An operator's run of a scheduled task takes the lease like any other run.
    pub(crate) fn run(
        &self,
        components: &Components,
        component: &ComponentName,
        wanted: OneOff,
        answer: Responder<Result<(), OneOffError>>,
    ) {
        if let OneOff::Task { name, output } = &wanted
            && let Some(driver) = self.drivers.get(&(component.clone(), name.clone()))
            && !driver.has_ended()
        {
            driver.demand(Demand { output: output.clone(), answer });
            return;
        }
        components.run(component, wanted, answer);
    }

    pub(crate) fn reports(&self) -> Vec<ScheduleReport> {
        self.drivers.values().filter_map(Handle::report).collect()
    }

    /// Returns `None` if the task is for the fleet, whose grantors a device or a guest cannot call.
    fn task_id(&self, component: &ComponentName, name: &str, schedule: &Schedule) -> Option<TaskId> {
        let ring = if schedule.is_on_every_machine { None } else { Some(self.own_ring()?) };
        Some(TaskId { component: component.clone(), name: name.to_owned(), ring })
    }

    fn own_ring(&self) -> Option<String> {
        let peers = &self.surroundings.peers;
        let census = peers.census()?;
        let member = census.member(&peers.own_node())?;
        if peers.is_device || census.is_device(member) {
            return None;
        }
        census.rings.get(usize::from(member.ring)).cloned()
    }
}

fn conditions(node: &LocalNode, view: &ComponentView, task: &TaskId) -> Conditions {
    let is_halted = matches!(view.state, ComponentState::Stopped | ComponentState::Empty);
    let mut conditions =
        Conditions { is_wanted: true, is_halted, readiness: Readiness::Unable, release_grantors: None };
    let Some(installed) = node.installed(&view.component) else { return conditions };
    let Some(slot) = installed.trial.as_ref().or(installed.active.as_ref()) else { return conditions };

    if let Some(ring) = &task.ring {
        conditions.release_grantors = node.census_of(slot.rollout).map(|census| Grantors::of(census, ring));
        let is_behind = node.own_behind(node.now()).iter().any(|lag| lag.component == view.component);
        // Healing may run another version than the core has installed.
        if is_behind || view.tree != Some(slot.tree) {
            return conditions;
        }
    }
    if !is_halted && view.state != ComponentState::Switching && node.now() >= RUNS_FROM {
        conditions.readiness = if installed.trial.is_some() { Readiness::OnTrial } else { Readiness::Ready };
    }
    conditions
}
