//! The operations on replicas, and what they share: finding a group, and waiting for it to change.
//!
//! A group is the replicas of one component for one audience. Throughout this module, `what` is the headline of the
//! error if a step fails.

pub mod directive;
pub mod drain;
pub(crate) mod homes;
pub(crate) mod location;
pub mod members;
pub mod rebalance;
pub mod scale;
pub mod standbys;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_api::calls::request;
use groundswell_api::causes::Obstacle;
use groundswell_api::reports::Trouble;
use groundswell_application::single_process;
use groundswell_explain::replicas::{is_superseded, name, problems};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::Offer;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;

use crate::context::Context;
use crate::daemon::Daemon;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a problem may last before it ends a wait.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(15);
const WAIT_MAX: Duration = Duration::from_secs(30 * 60);

/// Finds the one group of a component that `audience` means.
pub(crate) fn find_group<'a>(
    component: &ComponentName,
    audience: &Select,
    status: &'a Status,
    what: &str,
) -> Result<&'a GroupStatus, Problem> {
    let groups = groups_of(&single_process(component, status), status, what)?;
    if let Some(group) = group_for(audience, &groups) {
        return Ok(group);
    }

    let names: Vec<String> = groups.iter().map(|group| audiences::describe(&group.audience)).collect();
    let why = format!("{component} has replicas for {}", names.join(", and for "));
    let choices: Vec<String> = groups
        .iter()
        .map(|group| match audiences::options(&group.audience).trim() {
            "" => "no labels".to_owned(),
            options => options.to_owned(),
        })
        .collect();
    Err(Problem::usage(what, why, format!("choose one with {}", choices.join(", or with "))))
}

/// Returns the groups of a component, and fails if it has none.
fn groups_of<'a>(
    component: &ComponentName,
    status: &'a Status,
    what: &str,
) -> Result<Vec<&'a GroupStatus>, Problem> {
    let own = status.placement.groups.iter().filter(|group| group.component == *component);
    let groups: Vec<_> = own.filter(|group| !is_superseded(group, status)).collect();
    if !groups.is_empty() {
        return Ok(groups);
    }

    let known: Vec<&str> = status.rollouts.iter().map(|rollout| rollout.component.as_str()).collect();
    if known.contains(&component.as_str()) {
        let todo = "write replicas = 3 in its definition, and deploy that";
        return Err(Problem::not_found(what, format!("{component} has no replicas"), todo));
    }
    let todo = match nearest(component.as_str(), &known) {
        Some(near) => format!("did you mean {near}?"),
        None => "`swell status` lists them".to_owned(),
    };
    Err(Problem::not_found(what, format!("{component} is no component of this fleet"), todo))
}

/// Returns the group of exactly this audience, or else the only one within it.
fn group_for<'a>(audience: &Select, groups: &[&'a GroupStatus]) -> Option<&'a GroupStatus> {
    let exact = if audience.is_everybody() {
        groups.iter().find(|group| group.audience.is_everybody())
    } else {
        groups.iter().find(|group| group.audience.is_same_as(audience))
    };
    if let Some(group) = exact {
        return Some(group);
    }

    let within: Vec<_> = groups.iter().filter(|group| audience.covers(&group.audience)).collect();
    match within[..] {
        [only] => Some(only),
        _ => None,
    }
}

pub(crate) fn has_replica_on(group: &GroupStatus, node: NodeId) -> bool {
    group.replicas.iter().any(|replica| replica.node == node)
}

/// Returns the agent's status, once grantors have said where all replicas are that a machine of `audience` could have.
/// Those of other environments may be off.
pub(crate) fn informed_status(
    daemon: &Daemon,
    audience: &Select,
    what: &str,
    context: &Context,
) -> Result<Status, Problem> {
    let began = Instant::now();
    let _spinner = context.observer.spinner("asking where the replicas are");
    loop {
        let status = daemon.status()?.node;
        let mut groups = status.placement.groups.iter().filter(|group| group.audience.overlaps(audience));
        let unknown = groups.find(|group| !group.is_complete || !group.has_majority);
        let Some(group) = unknown else { return Ok(status) };

        if began.elapsed() >= PROBLEM_TIMEOUT.mul_f64(1.5) {
            let why = problems(&status.placement, [group], &context.wording(&status)).join("; ");
            let todo = "start those machines, or retire lost ones";
            return Err(Problem::unreachable(what, why, todo));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Finds a group like `find_group`, and returns it with an `informed_status`.
pub fn informed_group(
    component: &ComponentName,
    audience: &Select,
    daemon: &Daemon,
    what: &str,
    context: &Context,
) -> Result<(GroupStatus, Status), Problem> {
    let own_audience = find_group(component, audience, &daemon.status()?.node, what)?.audience.clone();
    let status = informed_status(daemon, &own_audience, what, context)?;
    Ok((find_group(component, audience, &status, what)?.clone(), status))
}

/// Asks machines what they can offer to a replica. Those that do not answer are left out.
pub(crate) fn offers_of(daemon: &Daemon, machines: &[NodeId]) -> BTreeMap<NodeId, Offer> {
    let answers = daemon.answers(machines, &request::Offer).into_iter();
    answers.filter_map(|(node, offer)| Some((node, offer?))).collect()
}

/// Finds a machine of the group that may not start it on the data that it has. Only that machine knows why.
pub(crate) fn find_held(daemon: &Daemon, group: &GroupStatus) -> Option<Trouble> {
    let is_held = |trouble: &Trouble| {
        trouble.obstacle == Some(Obstacle::DataHeld) && trouble.component.as_ref() == Some(&group.component)
    };
    for (_, answer) in daemon.ask_each(group.fixed.as_deref()?, &request::Report) {
        if let Ok((_, troubles)) = answer
            && let Some(trouble) = troubles.all.into_iter().find(is_held)
        {
            return Some(trouble);
        }
    }
    None
}

/// Shows a spinner with `label` while any group in `audience` is pending, and returns the status after that. Gives up on a
/// problem that lasts; what was ordered stays in force then.
pub(crate) fn wait_while(
    daemon: &Daemon,
    audience: &Select,
    label: &str,
    what: &str,
    context: &Context,
    is_pending: impl Fn(&GroupStatus) -> bool,
) -> Result<Status, Problem> {
    let began = Instant::now();
    let mut last_without_problem = Instant::now();
    let _spinner = context.observer.spinner(label);
    loop {
        let status = daemon.status()?.node;
        let placement = &status.placement;
        let is_unknown = |group: &GroupStatus| !placement.knows(group) || !group.is_complete;
        let groups = placement.groups.iter().filter(|group| group.audience.overlaps(audience));
        let pending: Vec<_> = groups.filter(|group| is_unknown(group) || is_pending(group)).collect();
        let Some(first) = pending.first() else { return Ok(status) };

        let wording = context.wording(&status);
        if pending.iter().any(|group| problems(placement, [*group], &wording).is_empty()) {
            last_without_problem = Instant::now();
        }
        if last_without_problem.elapsed() >= PROBLEM_TIMEOUT || began.elapsed() >= WAIT_MAX {
            for group in &pending {
                if let Some(held) = find_held(daemon, group) {
                    let machine = wording.machine(&held.node);
                    let why = format!("{} stays down on {machine}: {}", name(group), literal(&held.why));
                    let todo = "do what that reason says; repeating this command will not start it";
                    return Err(Problem::waiting(what, why, todo));
                }
            }
            let mut why = problems(placement, pending.iter().copied(), &wording).join("; ");
            if why.is_empty() {
                why = format!("{} is not ready after half an hour", name(first));
            }
            let todo = "the fleet keeps trying; `swell status` shows how it goes";
            return Err(Problem::waiting(what, why, todo));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
