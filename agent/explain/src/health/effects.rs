//! What an operation will do, and what clients will notice of it. It is said before anything is signed.

use groundswell_api::components::ComponentState;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{ComponentReport, Downtime};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::{count, truncated_list};

use super::environment_of;
use crate::{Wording, replicas};

/// What an operation will do, in sentences.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    pub lines: Vec<String>,
    /// Whether anything that serves now will not for a while.
    pub has_downtime: bool,
    /// The positions in `lines` of those that warn of downtime.
    downtime_lines: Vec<usize>,
}

impl Effects {
    pub fn harmless(line: String) -> Self {
        Self { lines: vec![line], ..Self::default() }
    }

    /// Adds a line that warns of downtime, and notes that there is some.
    pub fn push_downtime(&mut self, line: String) {
        self.downtime_lines.push(self.lines.len());
        self.lines.push(line);
        self.has_downtime = true;
    }

    pub fn downtime_lines(&self) -> &[usize] {
        &self.downtime_lines
    }

    pub fn warns_of_downtime(&self, line_index: usize) -> bool {
        self.downtime_lines.contains(&line_index)
    }
}

/// Returns the words that complete "on each machine, ".
pub fn of_switch(downtime: Downtime) -> &'static str {
    match downtime {
        Downtime::None => "the old processes serve until the new ones are ready, so this causes no downtime",
        Downtime::ConnectionsWait => {
            "it stops before it starts again, and connections to its ports wait meanwhile"
        }
        Downtime::Down => "it stops before it starts again, and is down until it is ready",
    }
}

/// Says whether other machines of the same environment serve the component meanwhile.
fn describe_other_machines(agent: &AgentStatus, component: &ComponentName, node: &NodeId) -> String {
    let environment = environment_of(&agent.node, node);
    let reports =
        agent.health.reports.iter().filter(|report| {
            report.node != *node && environment_of(&agent.node, &report.node) == environment
        });
    match reports.filter(|report| report.component(component).is_some_and(ComponentReport::is_ready)).count()
    {
        0 => "no other machine of its environment is known to have it ready".to_owned(),
        ready => format!("it is ready on {}", count(ready as u64, "other machine")),
    }
}

pub fn of_restart(
    agent: &AgentStatus,
    component: &ComponentName,
    machines: &[NodeId],
    wording: &Wording,
) -> Effects {
    let Some(first) = machines.first() else { return Effects::default() };
    let names = wording.machines(machines);
    let order =
        if machines.len() > 1 { ", one machine after the other; a failure stops the sequence" } else { "" };
    let mut effects = Effects::harmless(format!("{component} will be restarted on {names}{order}"));
    let reports: Vec<_> =
        machines.iter().map(|node| agent.health.report_of(node)?.component(component)).collect();
    if reports.contains(&None) {
        let line = "whether it is down meanwhile is not known, since not every machine reports it";
        effects.lines.push(line.to_owned());
        effects.has_downtime = true;
        return effects;
    }

    let running = reports.iter().flatten().filter(|report| report.state == ComponentState::Running);
    match running.filter_map(|report| report.traits.downtime).max() {
        None => effects.lines.push("it does not run there now, so nothing is interrupted".to_owned()),
        Some(Downtime::None) => effects.lines.push(of_switch(Downtime::None).to_owned()),
        Some(downtime) => {
            effects.push_downtime(format!(
                "downtime: {}; {}",
                of_switch(downtime),
                describe_other_machines(agent, component, first)
            ));
            // What is not ready serves nobody now.
            effects.has_downtime = reports.iter().flatten().any(|report| report.is_ready());
        }
    }
    effects
}

pub fn of_stop(
    agent: &AgentStatus,
    component: &ComponentName,
    machines: &[NodeId],
    wording: &Wording,
) -> Effects {
    let names = wording.machines(machines);
    let mut effects = Effects::default();
    effects.push_downtime(format!("downtime: {component} will stop on {names}, until it is started again"));
    if let [node] = machines {
        effects.lines.push(describe_other_machines(agent, component, node));
    }
    effects
}

pub fn of_start(component: &ComponentName, machines: &[NodeId], wording: &Wording) -> Effects {
    let names = wording.machines(machines);
    Effects::harmless(format!(
        "{component} will start on {names} unless it runs; if the fleet's newest version has failed there, it is tried again"
    ))
}

/// Describes scaling the instances on one machine. A `number` of `None` stands for `auto`.
pub fn of_instances(
    agent: &AgentStatus,
    component: &ComponentName,
    node: &NodeId,
    number: Option<u16>,
    wording: &Wording,
) -> Effects {
    let machine = wording.machine(node);
    let report = agent.health.report_of(node).and_then(|report| report.component(component));
    let now = report.map(|report| format!(" instead of {}", report.instances)).unwrap_or_default();
    Effects::harmless(match number {
        Some(number) => format!(
            "{machine} will run {} of {component}{now}; those that stay are not interrupted",
            count(number, "instance")
        ),
        None => format!("the number of instances of {component} on {machine} follows its load"),
    })
}

/// Describes scaling a group's replicas. A `number` of `None` stands for `auto`.
pub fn of_replicas(group: &GroupStatus, number: Option<u16>) -> Effects {
    let name = replicas::name(group);
    Effects::harmless(match number {
        Some(number) => format!(
            "{name} gets {} instead of {}, across restarts and releases; those that stay are not interrupted",
            count(number, "replica"),
            group.wanted
        ),
        None => format!("the number of replicas of {name} follows its release and its load"),
    })
}

pub fn of_drain(agent: &AgentStatus, node: &NodeId, wording: &Wording) -> Effects {
    let mut stateful = Vec::new();
    let mut replaced = Vec::new();
    let mut not_ready = Vec::new();
    let mut exclusive = Vec::new();
    for group in &agent.node.placement.groups {
        if group.replicas.iter().all(|replica| replica.node != *node) {
            continue;
        }
        let name = replicas::name(group);
        if group.fixed.is_some() {
            stateful.push(name);
            continue;
        }
        if group.replicas.iter().any(|replica| !replica.is_ready()) {
            not_ready.push(name.clone());
        }
        if group.rules.is_exclusive {
            exclusive.push(name);
        } else {
            replaced.push(name);
        }
    }

    let machine = wording.machine(node);
    let mut effects = Effects::harmless(format!(
        "{machine} takes no replicas until the drain is lifted; what has none stays there"
    ));
    let line = |names: &[String], effect: &str| format!("{}: {effect}", truncated_list(names, 8));
    for (names, effect) in [
        (stateful, "stays, since it has state"),
        (replaced, "stops there once a replacement is ready, so there is no downtime"),
        (not_ready, "it has a replica that is not ready or is stopped, and the drain waits for that"),
    ] {
        if !names.is_empty() {
            effects.lines.push(line(&names, effect));
        }
    }
    if !exclusive.is_empty() {
        let effect = "downtime: it is exclusive, so it stops before its replacement starts";
        effects.push_downtime(line(&exclusive, effect));
    }
    effects
}

pub fn of_task(component: &ComponentName, task: &str, node: &NodeId, wording: &Wording) -> Effects {
    Effects::harmless(format!(
        "{} will run the task {task} once, beside {component}, which is not stopped",
        wording.machine(node)
    ))
}
