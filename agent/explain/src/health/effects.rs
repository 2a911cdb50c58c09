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

/// Sentences, and whether anything that serves now will not for a while.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    pub lines: Vec<String>,
    pub has_downtime: bool,
}

impl Effects {
    fn harmless(line: String) -> Self {
        Self { lines: vec![line], has_downtime: false }
    }
}

/// Completes "on each machine, ".
pub fn of_switch(downtime: Downtime) -> &'static str {
    match downtime {
        Downtime::None => "the old processes serve until the new ones are ready, so this causes no downtime",
        Downtime::ConnectionsWait => {
            "it stops before it starts again, and connections to its ports wait meanwhile"
        }
        Downtime::Down => "it stops before it starts again, and is down until it is ready",
    }
}

/// Whether other machines of the same environment serve it meanwhile.
fn others(agent: &AgentStatus, component: &ComponentName, node: &NodeId) -> String {
    let environment = environment_of(&agent.node, node);
    let reports = agent
        .health
        .reports
        .iter()
        .filter(|one| one.node != *node && environment_of(&agent.node, &one.node) == environment);
    match reports.filter(|one| one.component(component).is_some_and(ComponentReport::is_ready)).count() {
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
    let (names, Some(first)) = (wording.machines(machines), machines.first()) else {
        return Effects::default();
    };
    let order = if machines.len() > 1 { ", one machine after the other; a failure ends that" } else { "" };
    let mut effects = Effects::harmless(format!("{component} will be restarted on {names}{order}"));
    let reports: Vec<_> =
        machines.iter().map(|node| agent.health.report_of(node)?.component(component)).collect();
    let running = reports.iter().flatten().filter(|one| one.state == ComponentState::Running);
    match running.filter_map(|one| one.traits.downtime).max() {
        _ if reports.contains(&None) => {
            effects.lines.push(
                "whether it is down meanwhile is not known, since not every machine reports it".to_owned(),
            );
            effects.has_downtime = true;
        }
        None => effects.lines.push("it does not run there now, so nothing is interrupted".to_owned()),
        Some(Downtime::None) => effects.lines.push(of_switch(Downtime::None).to_owned()),
        Some(downtime) => {
            effects.lines.push(format!(
                "downtime: {}; {}",
                of_switch(downtime),
                others(agent, component, first)
            ));
            effects.has_downtime = reports.iter().flatten().any(|one| one.is_ready());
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
    let mut lines = vec![format!(
        "downtime: {component} will stop on {}, until it is started again",
        wording.machines(machines)
    )];
    if let [node] = machines {
        lines.push(others(agent, component, node));
    }
    Effects { lines, has_downtime: true }
}

pub fn of_start(component: &ComponentName, machines: &[NodeId], wording: &Wording) -> Effects {
    let names = wording.machines(machines);
    Effects::harmless(format!(
        "{component} will start on {names} unless it runs; if the fleet's newest version has failed there, it is tried again"
    ))
}

/// `None` is `auto`.
pub fn of_instances(
    agent: &AgentStatus,
    component: &ComponentName,
    node: &NodeId,
    number: Option<u16>,
    wording: &Wording,
) -> Effects {
    let machine = wording.machine(node);
    let report = agent.health.report_of(node).and_then(|one| one.component(component));
    let now = report.map(|report| format!(" instead of {}", report.instances)).unwrap_or_default();
    Effects::harmless(match number {
        Some(number) => format!(
            "{machine} will run {} of {component}{now}; those that stay are not interrupted",
            count(number, "instance")
        ),
        None => format!("the number of instances of {component} on {machine} follows its load"),
    })
}

/// `None` is `auto`.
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
    let machine = wording.machine(node);
    let groups = agent.node.placement.groups.iter();
    let mut effects = Effects::harmless(format!(
        "{machine} takes no replicas until the drain is lifted; what has none stays there"
    ));
    let own: Vec<&GroupStatus> =
        groups.filter(|group| group.replicas.iter().any(|one| one.node == *node)).collect();
    let mut say = |is_meant: fn(&GroupStatus) -> bool, what: &str| {
        let names: Vec<String> =
            own.iter().filter(|group| is_meant(group)).map(|group| replicas::name(group)).collect();
        effects.lines.extend((!names.is_empty()).then(|| format!("{}: {what}", truncated_list(&names, 8))));
        !names.is_empty()
    };
    say(|group| group.fixed.is_some(), "stays, since it has state");
    say(
        |group| group.fixed.is_none() && !group.rules.is_exclusive,
        "stops there once a replacement is ready, so there is no downtime",
    );
    say(
        |group| group.fixed.is_none() && group.replicas.iter().any(|one| !one.is_ready()),
        "it has a replica that is not ready or is stopped, and the drain waits for that",
    );
    effects.has_downtime = say(
        |group| group.fixed.is_none() && group.rules.is_exclusive,
        "downtime: it is exclusive, so it stops before its replacement starts",
    );
    effects
}

pub fn of_task(component: &ComponentName, task: &str, node: &NodeId, wording: &Wording) -> Effects {
    Effects::harmless(format!(
        "{} will run the task {task} once, beside {component}, which is not stopped",
        wording.machine(node)
    ))
}
