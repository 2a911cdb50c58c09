//! Predicts what clients will notice when a component is started, stopped, restarted or scaled.

use groundswell_api::components::{Action, ComponentState};
use groundswell_api::reports::{ComponentReport, Downtime};
use groundswell_explain::health::effects::of_switch;
use groundswell_explain::health::environment_of;
use groundswell_explain::outline::Outline;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use crate::orders::FleetView;

/// Returns the downtime that a restart of the component causes on those machines of the audience that report it.
pub(crate) fn downtime_of_restart(
    component: &ComponentName,
    audience: &Select,
    fleet: &FleetView,
) -> Vec<String> {
    let agent = &fleet.agent;
    let selected = agent.node.members.iter().filter(|member| audience.selects(&member.enrolment));
    let mut machines: Vec<NodeId> = selected.map(|member| member.enrolment.node).collect();
    machines.retain(|node| {
        agent.health.report_of(node).is_some_and(|report| report.component(component).is_some())
    });

    let mut outline = Outline::default();
    let subject = Subject { component, machines: &machines, fleet };
    subject.describe_restart(&fleet.wording.machines(&machines), &mut outline);
    outline.downtime
}

/// One component on the machines that an action is for.
pub(super) struct Subject<'a> {
    pub(super) component: &'a ComponentName,
    pub(super) machines: &'a [NodeId],
    pub(super) fleet: &'a FleetView,
}

impl Subject<'_> {
    /// Adds the effects of the action. Fails if the release is known to forbid it.
    pub(super) fn describe(&self, action: &Action, outline: &mut Outline) -> Result<(), Problem> {
        let component = self.component;
        let names = self.fleet.wording.machines(self.machines);
        match action {
            Action::Start => outline.steps.push(format!(
                "{component} will start on {names} unless it runs; if the fleet's newest version has failed there, it is tried again"
            )),
            Action::Stop | Action::Scale { instances: 0 } => {
                let mut line = format!("downtime: {component} will stop on {names}, until it is started again");
                if let [node] = self.machines {
                    line += &format!("; {}", self.describe_others(node));
                }
                outline.downtime.push(line);
            }
            Action::Restart => self.describe_restart(&names, outline),
            Action::Scale { instances } => {
                for node in self.machines {
                    outline.steps.push(self.describe_scaling(node, *instances)?);
                }
            }
            Action::ScaleAuto => {
                outline.steps.push(format!("the number of instances of {component} on {names} follows its load"));
            }
            Action::Snapshot | Action::Restore { .. } | Action::StartAsIs => {}
        }
        Ok(())
    }

    fn report(&self, node: &NodeId) -> Option<&ComponentReport> {
        self.fleet.agent.health.report_of(node)?.component(self.component)
    }

    fn describe_restart(&self, names: &str, outline: &mut Outline) {
        let Some(first) = self.machines.first() else { return };
        let order = if self.machines.len() > 1 {
            ", one machine after the other; a failure stops the sequence"
        } else {
            ""
        };
        outline.steps.push(format!("{} will be restarted on {names}{order}", self.component));

        let reports: Option<Vec<_>> = self.machines.iter().map(|node| self.report(node)).collect();
        let Some(reports) = reports else {
            outline.downtime.push(format!(
                "whether {} is down meanwhile is not known, since not every machine reports it",
                self.component
            ));
            return;
        };

        let running = reports.iter().filter(|report| report.state == ComponentState::Running);
        match running.filter_map(|report| report.traits.downtime).max() {
            None => outline.steps.push("it does not run there now, so nothing is interrupted".to_owned()),
            Some(Downtime::None) => outline.steps.push(of_switch(Downtime::None).to_owned()),
            Some(downtime) => {
                let component = self.component;
                let switch = of_switch(downtime);
                let line = format!("downtime: {component}: {switch}; {}", self.describe_others(first));
                // What is not ready serves nobody now.
                if reports.iter().any(|report| report.is_ready()) {
                    outline.downtime.push(line);
                } else {
                    outline.warnings.push(line);
                }
            }
        }
    }

    fn describe_scaling(&self, node: &NodeId, number: u16) -> Result<String, Problem> {
        let component = self.component;
        let machine = self.fleet.wording.machine(node);
        let instances = count(number, "instance");
        let Some(report) = self.report(node) else {
            return Ok(format!("{machine} will run {instances} of {component}, if its release allows that"));
        };

        let (min, max) = report.traits.instances;
        if !(min..=max).contains(&number) {
            let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
            let todo = format!(
                "write instances = {{ min = {}, max = {} }} in its definition, and deploy that",
                min.min(number),
                max.max(number)
            );
            let why = format!("its release allows {range}, not {number}");
            return Err(Problem::refused(format!("cannot scale {component} on {machine}"), why, todo));
        }
        Ok(format!(
            "{machine} will run {instances} of {component} instead of {}; those that stay are not interrupted",
            report.instances
        ))
    }

    /// Says whether other machines of the same environment serve the component meanwhile.
    fn describe_others(&self, node: &NodeId) -> String {
        let agent = &self.fleet.agent;
        let environment = environment_of(&agent.node, node);
        let others = agent.health.reports.iter().filter(|report| {
            report.node != *node && environment_of(&agent.node, &report.node) == environment
        });
        let ready = others.filter_map(|report| report.component(self.component)).filter(|own| own.is_ready());
        match ready.count() {
            0 => "no other machine of its environment is known to have it ready".to_owned(),
            ready => format!("it is ready on {}", count(ready as u64, "other machine")),
        }
    }
}
