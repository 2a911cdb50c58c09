//! Finds what would keep an upgrade waiting, and what it takes down. The agents enforce the former themselves.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::health::member;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::committee::majority;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::unavailable::machines;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::{count, shell_word, truncated_list};

use super::UNCHANGED;
use super::survey::Survey;
use super::work::Work;

fn voters(status: &Status) -> Vec<NodeId> {
    let voting = status.members.iter().filter(|member| member.enrolment.elector);
    voting.map(|member| member.enrolment.node).take(JURY_MAX).collect()
}

pub(super) fn check(
    survey: &Survey,
    work: &Work,
    plan: &Plan,
    status: &Status,
    wording: &Wording,
) -> Result<(), Problem> {
    let refuse = |why: String, todo: &str| Err(Problem::refused(UNCHANGED, why, todo));

    let harmed = harmed_machines(survey);
    let others = Vec::from_iter(work.machines.iter().filter(|node| !harmed.contains(node)));
    let places =
        plan.unavailable.fleet.map_or(1, |budget| machines(budget, status.members.len()).max(1)) as usize;
    if !others.is_empty() && harmed.len() >= places {
        let name = shell_word(&wording.machine(&harmed[0]));
        let why = format!(
            "an earlier upgrade or reboot has left {} unhealthy or silent",
            wording.machines(&harmed)
        );
        let todo = format!(
            "mend it as `swell status` says, install a fix with `--machine {name}`, or run `swell fleet retire {name}`"
        );
        return refuse(why, &todo);
    }

    if status.environments.is_empty() {
        return check_voters(&voters(status), &others, survey, plan, places, wording);
    }
    for environment in &status.environments {
        let is_there = |node: &&NodeId| {
            status
                .members
                .iter()
                .any(|member| member.enrolment.node == **node && member.enrolment.ring == environment.name)
        };
        let own = Vec::from_iter(others.iter().copied().filter(is_there));
        check_voters(&environment.voters, &own, survey, plan, places, wording)?;
    }
    Ok(())
}

/// Fails if upgrading `machines`, `places` of them at a time, could leave no majority of `voters`.
fn check_voters(
    voters: &[NodeId],
    machines: &[&NodeId],
    survey: &Survey,
    plan: &Plan,
    places: usize,
    wording: &Wording,
) -> Result<(), Problem> {
    let refuse = |why: String, todo: &str| Err(Problem::refused(UNCHANGED, why, todo));
    let going_down = machines.iter().filter(|node| voters.contains(node)).count();
    let silent = Vec::from_iter(voters.iter().copied().filter(|node| !survey.offers.contains_key(node)));
    let spare = voters.len().saturating_sub(majority(voters.len()));
    if going_down > 0 && !silent.is_empty() && silent.len() >= spare {
        let why = format!(
            "without {}, one more reboot would leave no majority of the voters",
            wording.machines(&silent)
        );
        return refuse(why, "start or retire what does not answer");
    }
    let at_once = going_down.min(if plan.unavailable.fleet.is_some() { places } else { usize::MAX });
    if at_once > 1 && at_once + silent.len() > spare {
        let why = "the plan could take so many voters down at once that no majority is left".to_owned();
        let most = spare.saturating_sub(silent.len()).max(1);
        return refuse(why, &format!("write fleet = \"{most}\" in its `unavailable`"));
    }
    Ok(())
}

/// Returns those that say so, and the silent ones for which a voter keeps a place.
fn harmed_machines(survey: &Survey) -> Vec<NodeId> {
    let mut harmed = BTreeSet::new();
    for (node, offer) in &survey.offers {
        if offer.is_harmed {
            harmed.insert(*node);
        }
        harmed.extend(offer.places.iter().filter(|holder| !survey.offers.contains_key(holder)));
    }
    harmed.into_iter().collect()
}

pub(super) fn downtime(work: &Work, agent: &AgentStatus, wording: &Wording) -> Vec<String> {
    let mut warnings = Vec::new();
    let voters = voters(&agent.node);
    if voters.len() <= 2 && voters.iter().any(|node| work.machines.contains(node)) {
        warnings.push(format!(
            "downtime: the fleet has {}, so while one reboots, rollouts and schedules wait, and exclusive replicas stop",
            count(voters.len() as u64, "voter")
        ));
    }

    // Each environment needs an instance of its own.
    let mut places: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
    for report in &agent.health.reports {
        let ring = member(&agent.node, &report.node).map(|member| &member.enrolment.ring);
        for service in report.components.iter().filter(|component| component.instances > 0) {
            places.entry((&service.component, ring)).or_default().push(report.node);
        }
    }
    let mut down: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for ((name, _), nodes) in places {
        let groups =
            Vec::from_iter(agent.node.placement.groups.iter().filter(|group| group.component == *name));
        let is_bound = groups.iter().any(|group| group.fixed.is_some());
        let can_move = !groups.is_empty() && agent.node.members.len() > 1;
        if is_bound || (nodes.len() == 1 && !can_move) {
            for node in nodes.into_iter().filter(|node| work.machines.contains(node)) {
                down.entry(node).or_default().push(name);
            }
        }
    }
    for (node, names) in down {
        let machine = wording.machine(&node);
        warnings.push(format!(
            "downtime: while {machine} restarts, no other machine stands in for {}",
            truncated_list(&names, 8)
        ));
    }
    warnings
}

/// Names the services that a standby has taken over, as when a reboot has outlasted its patience.
pub(super) fn failovers_between(before: &Status, after: &Status, wording: &Wording) -> Vec<String> {
    let mut warnings = Vec::new();
    for record in after.placement.groups.iter().flat_map(|group| &group.failover) {
        let Some(takeover) = record.takeover else { continue };
        let mut earlier = before.placement.groups.iter().flat_map(|group| &group.failover);
        if earlier.any(|known| known.group == record.group && known.takeover == record.takeover) {
            continue;
        }
        warnings.push(format!(
            "{} has failed over from {} to {}, without its latest writes: see `swell status`",
            record.component,
            wording.machine(&takeover.from),
            wording.machine(&record.owner.node)
        ));
    }
    warnings
}
