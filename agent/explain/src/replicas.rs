//! Words for replicas: where they are, and why one has no place.

use std::cmp::Reverse;

use groundswell_api::reports::FleetHealth;
use groundswell_application::homes::has_moved_away;
pub use groundswell_application::homes::yields;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::{Obstacle, Obstacles};
use groundswell_protocol::placement::message::ReplicaState;
use groundswell_protocol::placement::status::{GroupStatus, PlacementStatus, ReplicaStatus};
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::placement::Replicas;
use groundswell_release::audiences;
use groundswell_units::formatting::{count, truncated_list};

use crate::Wording;
use crate::members::member;

const REPLICAS_SHOWN: usize = 8;

/// Names a group, as in `web` or `web for ring staging`.
pub fn name(group: &GroupStatus) -> String {
    format!("{}{}", group.component, audiences::suffix(&group.audience))
}

/// Whether later releases have taken all of the group's machines. It remains only for machines that may join.
pub fn is_superseded(group: &GroupStatus, status: &Status) -> bool {
    let machines: Vec<NodeId> = match &group.fixed {
        Some(fixed) => fixed.clone(),
        None => audiences::members(status, &group.audience).map(|member| member.node).collect(),
    };
    !machines.is_empty() && machines.iter().all(|node| is_given_up(group, node, status))
}

/// Another environment's release does not make up for a home that has moved there.
fn is_given_up(group: &GroupStatus, node: &NodeId, status: &Status) -> bool {
    yields(group, node, status) && !has_moved_away(group, node, status)
}

/// Returns the placement without the machines that groups have yielded, which would otherwise seem to lack a replica.
pub fn current_placement(status: &Status) -> PlacementStatus {
    let mut placement = status.placement.clone();
    placement.groups.retain(|group| !is_superseded(group, status));
    for group in &mut placement.groups {
        let Some(mut fixed) = group.fixed.take() else { continue };
        fixed.retain(|node| !is_given_up(group, node, status));
        group.wanted = group.wanted.min(u16::try_from(fixed.len()).unwrap_or(u16::MAX));
        group.fixed = Some(fixed);
    }
    placement
}

/// Says why machines cannot take a replica, as in `4 machines lack memory, 2 have the wrong label`.
pub fn describe_obstacles(obstacles: &Obstacles, rules: &Replicas) -> String {
    let mut sorted = obstacles.clone();
    sorted.sort_by_key(|(obstacle, machines)| (*obstacle == Obstacle::HasOne, Reverse(*machines)));

    let mut parts = Vec::new();
    for (obstacle, machines) in sorted {
        let subject = if parts.is_empty() { count(machines, "machine") } else { machines.to_string() };
        parts.push(format!("{subject} {}", describe_obstacle(obstacle, machines, rules)));
    }
    parts.join(", ")
}

/// Says why one machine cannot take a replica, as in `web-1 lacks memory`.
pub fn describe_obstacle_on(machine: &str, obstacle: Obstacle, rules: &Replicas) -> String {
    format!("{machine} {}", describe_obstacle(obstacle, 1, rules))
}

/// Returns the words that follow the number of `machines`.
fn describe_obstacle(obstacle: Obstacle, machines: u32, rules: &Replicas) -> String {
    let required = rules.require.iter().map(|(key, values)| format!("{key}={}", values.join("|")));
    let (singular, plural, rest) = match obstacle {
        Obstacle::Label => (
            "has",
            "have",
            format!("the wrong label (it needs {})", truncated_list(&required.collect::<Vec<_>>(), 4)),
        ),
        Obstacle::Reserved => ("is", "are", "reserved".to_owned()),
        Obstacle::HasOne => ("has", "have", "one already".to_owned()),
        Obstacle::Silent => ("does", "do", "not answer".to_owned()),
        Obstacle::Drained => ("is", "are", "drained".to_owned()),
        Obstacle::Refuses => ("refuses", "refuse", "it or failed to run it".to_owned()),
        Obstacle::Beside => ("lacks", "lack", truncated_list(&rules.beside, 4)),
        Obstacle::Apart => ("runs", "run", "what it must be apart from".to_owned()),
        Obstacle::Gpu => ("lacks", "lack", "a GPU".to_owned()),
        Obstacle::Memory => ("lacks", "lack", "memory".to_owned()),
        Obstacle::Cpu => ("lacks", "lack", "CPU".to_owned()),
        Obstacle::Port => ("has", "have", "its port in use".to_owned()),
    };
    let verb = if machines == 1 { singular } else { plural };
    format!("{verb} {rest}")
}

/// Returns `None` for a replica that is seated and ready.
fn describe_state(replica: &ReplicaStatus) -> Option<&'static str> {
    if replica.is_restarting {
        return Some("its agent restarts");
    }
    if replica.is_silent {
        return Some("silent");
    }
    match replica.state {
        ReplicaState::Failing => Some("failing"),
        ReplicaState::Stopping => Some("stopping"),
        _ if replica.is_leaving => Some("leaving"),
        ReplicaState::Waiting => Some("not started"),
        ReplicaState::Starting => Some("starting"),
        ReplicaState::Ready if replica.seat.is_none() => Some("extra"),
        ReplicaState::Ready => None,
    }
}

/// Lists a group's machines, as in `web-1, web-4 (starting)`. If not all fit, those that need attention come first.
pub fn describe_machines(group: &GroupStatus, wording: &Wording) -> String {
    describe_reported_machines(group, &FleetHealth::default(), wording)
}

/// Adds the machines' reports to [`describe_machines`]. The grantors take a stopped replica for one that starts.
pub fn describe_reported_machines(group: &GroupStatus, health: &FleetHealth, wording: &Wording) -> String {
    if is_scaled_to_zero(group) && group.replicas.is_empty() {
        return "scaled to 0".to_owned();
    }
    let mut machines = Vec::new();
    let mut ready = Vec::new();
    for replica in &group.replicas {
        let name = wording.names.name_or_id(&replica.node);
        if health.is_stopped(&group.component, &replica.node) {
            machines.push(format!("{name} (stopped)"));
            continue;
        }
        match describe_state(replica) {
            Some(state) => machines.push(format!("{name} ({state})")),
            None => ready.push(name),
        }
    }
    machines.sort();
    ready.sort();
    machines.extend(ready);
    if machines.len() <= REPLICAS_SHOWN {
        machines.sort();
    }
    truncated_list(&machines, REPLICAS_SHOWN)
}

/// Describes a service with failover, as in `db on m1: m2 (ready), m3 (not ready)`.
pub fn describe_standbys(group: &GroupStatus, wording: &Wording) -> Option<String> {
    let owner = wording.names.name_or_id(&group.failover.as_ref()?.owner.node);
    Some(format!("{} on {owner}: {}", name(group), list_standbys(group, wording)?))
}

/// Lists its standbys, and tells of its last takeover. Returns `None` without failover.
pub fn list_standbys(group: &GroupStatus, wording: &Wording) -> Option<String> {
    let record = group.failover.as_ref().filter(|record| record.group == group.id)?;
    let mut standbys = Vec::new();
    for node in &record.standbys {
        let state = if record.ready.contains(node) { "ready" } else { "not ready" };
        standbys.push(format!("{} ({state})", wording.names.name_or_id(node)));
    }
    standbys.sort();
    let mut text = if standbys.is_empty() { "none".to_owned() } else { standbys.join(", ") };
    if let Some(takeover) = record.takeover {
        let from = wording.names.name_or_id(&takeover.from);
        text += &format!(
            "; taken over from {from} with the data of {}",
            wording.date(takeover.copy_unix_ms / 1000)
        );
    }
    Some(text)
}

pub fn is_scaled_to_zero(group: &GroupStatus) -> bool {
    group.wanted == 0 && group.scaled_to == Some(0)
}

pub fn lacks_replicas(group: &GroupStatus) -> bool {
    group.ready() < usize::from(group.wanted)
}

/// Who sets the number, if it has a range.
pub fn describe_number(group: &GroupStatus) -> String {
    let Replicas { min, max, autoscaling, .. } = group.rules;
    if min == max {
        return String::new();
    }
    match (group.scaled_to, autoscaling) {
        (Some(_), _) => format!("by an operator, from {min} to {max}"),
        (None, Some(_)) => format!("by its load, from {min} to {max}"),
        (None, None) => format!("from {min} to {max}"),
    }
}

pub fn drained(status: &PlacementStatus) -> impl Iterator<Item = (NodeId, &Directive)> {
    status.directives.iter().filter_map(|directive| match directive.demand {
        Demand::Drain { node } if !directive.is_lifted => Some((node, directive)),
        _ => None,
    })
}

/// Leaves out machines that were retired while they were drained.
pub fn drained_members(status: &Status) -> impl Iterator<Item = (NodeId, &Directive)> {
    drained(&status.placement).filter(|(node, _)| member(status, node).is_some())
}

/// What keeps the groups from having their replicas, a sentence each. What holds for several is said once.
pub fn problems<'a>(
    status: &PlacementStatus,
    groups: impl IntoIterator<Item = &'a GroupStatus>,
    wording: &Wording,
) -> Vec<String> {
    let mut problems: Vec<String> =
        groups.into_iter().flat_map(|group| problems_of(status, group, wording)).collect();
    problems.dedup();
    problems
}

fn problems_of(status: &PlacementStatus, group: &GroupStatus, wording: &Wording) -> Vec<String> {
    let grantors = wording.machines(status.grantors_of(group));
    if !status.knows(group) {
        return vec![format!("nothing is known of the replicas: this agent reaches none of {grantors}")];
    }
    if !group.has_majority {
        let has_exclusive =
            status.groups.iter().any(|other| other.rules.is_exclusive && other.grantors == group.grantors);
        let more = if has_exclusive { ", and no exclusive one runs," } else { "" };
        return vec![format!(
            "no replica is placed or moved{more} until more than half of {grantors} reach each other"
        )];
    }

    if !group.awaited.is_empty() {
        return vec![format!(
            "its voters have changed, and no exclusive replica runs until the former ones have the member list: start {}, \
             or retire those that are gone",
            wording.machines(&group.awaited)
        )];
    }

    let mut problems = Vec::new();
    problems.extend(describe_unplaced(group, wording));
    problems.extend(describe_failing(group, wording));
    problems
}

fn describe_unplaced(group: &GroupStatus, wording: &Wording) -> Option<String> {
    let name = name(group);
    let staying = group.replicas.iter().filter(|replica| !replica.is_leaving).count();
    let missing = usize::from(group.wanted).saturating_sub(staying);
    if missing == 0 {
        return None;
    }
    if !group.is_complete {
        return Some(format!("{name}: not all replicas have reported since the agents started"));
    }

    let mut absent = group.fixed.clone().unwrap_or_default();
    absent.retain(|node| group.replicas.iter().all(|replica| replica.node != *node));
    if !absent.is_empty() && group.failover.is_some() {
        return Some(format!("{name} is missing on {}", wording.machines(&absent)));
    }
    if !absent.is_empty() && group.is_done {
        return Some(format!(
            "{name} is missing on {}, and has state, so it moves only with `swell component move`",
            wording.machines(&absent)
        ));
    }

    if group.obstacles.is_empty() {
        return None;
    }
    let why = describe_obstacles(&group.obstacles, &group.rules);
    if missing == 1 {
        Some(format!("a replica of {name} has no place: {why}"))
    } else {
        Some(format!("{missing} replicas of {name} have no place: {why}"))
    }
}

fn describe_failing(group: &GroupStatus, wording: &Wording) -> Option<String> {
    let failing = group.replicas.iter().filter(|replica| replica.state == ReplicaState::Failing);
    let failing: Vec<NodeId> = failing.map(|replica| replica.node).collect();
    let machine = wording.names.name_or_id(failing.first()?);
    Some(format!(
        "{} fails on {}: see `swell logs {} --machine {machine}`",
        name(group),
        wording.machines(&failing),
        group.component
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn obstacles_are_counted_by_reason_with_the_commonest_first() {
        let rules =
            Replicas { require: vec![("disk".to_owned(), vec!["ssd".to_owned()])], ..Replicas::default() };
        let all = vec![(Obstacle::Label, 1), (Obstacle::HasOne, 9), (Obstacle::Memory, 4)];
        assert_eq!(
            describe_obstacles(&all, &rules),
            "4 machines lack memory, 1 has the wrong label (it needs disk=ssd), 9 have one already"
        );
    }
}
