//! Words for replicas: where they are, and why one has no place.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::fit::{Obstacle, Obstacles};
use groundswell_protocol::placement::message::ReplicaState;
use groundswell_protocol::placement::status::{GroupStatus, PlacementStatus, ReplicaStatus};
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::placement::Replicas;
use groundswell_release::audiences;
use groundswell_units::formatting::{count, truncated_list};

use crate::Wording;

const REPLICAS_SHOWN: usize = 8;

/// `web`, or `web for ring staging`.
pub fn name(group: &GroupStatus) -> String {
    format!("{}{}", group.component, audiences::suffix(&group.audience))
}

/// `4 machines lack memory, 2 have the wrong label`.
pub fn describe_obstacles(obstacles: &Obstacles, rules: &Replicas) -> String {
    let mut sorted = obstacles.clone();
    sorted.sort_by_key(|(obstacle, machines)| (*obstacle == Obstacle::HasOne, std::cmp::Reverse(*machines)));
    let describe = |(index, (obstacle, machines)): (usize, &(Obstacle, u32))| {
        let required = rules.require.iter().map(|(key, values)| format!("{key}={}", values.join("|")));
        let (one, several, rest) = match obstacle {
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
        let subject = if index == 0 { count(*machines, "machine") } else { machines.to_string() };
        format!("{subject} {} {rest}", if *machines == 1 { one } else { several })
    };
    sorted.iter().enumerate().map(describe).collect::<Vec<_>>().join(", ")
}

/// Empty for one that is seated and ready.
pub fn describe_state(replica: &ReplicaStatus) -> &'static str {
    match replica.state {
        _ if replica.is_restarting => "its agent restarts",
        _ if replica.is_silent => "silent",
        ReplicaState::Failing => "failing",
        ReplicaState::Stopping => "stopping",
        _ if replica.is_leaving => "leaving",
        ReplicaState::Waiting => "not started",
        ReplicaState::Starting => "starting",
        ReplicaState::Ready if replica.seat.is_none() => "extra",
        ReplicaState::Ready => "",
    }
}

/// `web-1, web-4 (starting)`, with those first that need attention.
pub fn describe_machines(group: &GroupStatus, wording: &Wording) -> String {
    let describe = |replica: &ReplicaStatus| {
        let name = wording.names.name(&replica.node).map_or_else(|| replica.node.short(), str::to_owned);
        let state = describe_state(replica);
        let is_shown_first = !state.is_empty() && group.replicas.len() > REPLICAS_SHOWN;
        (!is_shown_first, if state.is_empty() { name } else { format!("{name} ({state})") })
    };
    let mut all: Vec<_> = group.replicas.iter().map(describe).collect();
    all.sort();
    truncated_list(&all.into_iter().map(|(_, text)| text).collect::<Vec<_>>(), REPLICAS_SHOWN)
}

/// Who sets the number, if it has a range.
pub fn describe_number(group: &GroupStatus) -> String {
    let Replicas { min, max, autoscaling, .. } = group.rules;
    match (group.scaled_to, autoscaling) {
        _ if min == max => String::new(),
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

/// What keeps the groups from having their replicas, a sentence each. What holds for several is said once.
pub fn problems<'a>(
    status: &PlacementStatus,
    groups: impl IntoIterator<Item = &'a GroupStatus>,
    wording: &Wording,
) -> Vec<String> {
    let mut all: Vec<String> =
        groups.into_iter().flat_map(|group| problems_of(status, group, wording)).collect();
    all.dedup();
    all
}

fn problems_of(status: &PlacementStatus, group: &GroupStatus, wording: &Wording) -> Vec<String> {
    let name = name(group);
    let grantors = wording.machines(&status.grantors);
    if status.told_by.is_none() {
        return vec![format!("nothing is known of the replicas: this agent reaches none of {grantors}")];
    }
    if !group.has_majority {
        let has_exclusive = status.groups.iter().any(|one| one.rules.is_exclusive);
        let more = if has_exclusive { ", and no exclusive one runs," } else { "" };
        return vec![format!(
            "no replica is placed or moved{more} until more than half of {grantors} reach each other"
        )];
    }
    let staying = group.replicas.iter().filter(|replica| !replica.is_leaving).count();
    let missing = usize::from(group.wanted).saturating_sub(staying);
    let absent =
        group.fixed.iter().flatten().filter(|node| group.replicas.iter().all(|one| one.node != **node));
    let absent: Vec<NodeId> = absent.copied().collect();
    let why = describe_obstacles(&group.obstacles, &group.rules);
    let failing = group.replicas.iter().filter(|replica| replica.state == ReplicaState::Failing);
    let failing: Vec<NodeId> = failing.map(|replica| replica.node).collect();
    let unplaced = match missing {
        0 => None,
        _ if !group.is_complete => {
            Some(format!("{name}: not all replicas have reported since the agents started"))
        }
        _ if !absent.is_empty() && group.is_done => Some(format!(
            "{name} is missing on {}, and has state, so it moves only with `swell component move`",
            wording.machines(&absent)
        )),
        _ if why.is_empty() => None,
        1 => Some(format!("a replica of {name} has no place: {why}")),
        _ => Some(format!("{missing} replicas of {name} have no place: {why}")),
    };
    let fails = failing.first().map(|first| {
        let machine = wording.names.name(first).map_or_else(|| first.short(), str::to_owned);
        format!(
            "{name} fails on {}: see `swell logs {} --machine {machine}`",
            wording.machines(&failing),
            group.component
        )
    });
    unplaced.into_iter().chain(fails).collect()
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
