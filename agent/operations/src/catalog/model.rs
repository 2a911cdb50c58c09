//! Reads the model of the fleet's applications from an agent.

use groundswell_application::{Fleet, Release, may_be_process_of, single_process};
use groundswell_explain::model::releases::stage_of;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_state::copies::RESTORING_RING;

use super::Agent;
use super::archive::signed_release;

/// Fetches and verifies the manifest of each rollout in the agent's status.
pub fn read(agent: Agent<'_>) -> Result<Fleet, Problem> {
    read_some(agent, |_| true)
}

/// Returns the releases of one component that these machines run or are on their way to, the newest first.
pub(crate) fn present_releases(
    component: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<Release>, Problem> {
    let fleet = read_some(agent, |other| other == component)?;
    Ok(fleet.present(component, audience).into_iter().cloned().collect())
}

/// Returns the components that a typed name stands for on these machines, the main process first. An application's name
/// means all its processes.
pub fn resolve(
    name: &ComponentName,
    audience: &Select,
    agent: Agent<'_>,
) -> Result<Vec<ComponentName>, Problem> {
    let mut components = vec![single_process(name, agent.node)];
    let fleet = read_some(agent, |other| may_be_process_of(other, name))?;
    components.extend(fleet.application(name, audience).running_processes().into_iter().cloned());
    Ok(components)
}

pub(crate) fn read_some(
    agent: Agent<'_>,
    is_wanted: impl Fn(&ComponentName) -> bool,
) -> Result<Fleet, Problem> {
    let bundle = agent.daemon.bundle()?;
    let mut releases = Vec::new();
    for rollout in agent.node.rollouts.iter().filter(|rollout| is_wanted(&rollout.component)) {
        match signed_release(rollout.rollout, agent.daemon, &bundle) {
            Ok(Some(release)) => {
                releases.push(Release::new(release.rollout, release.manifest, stage_of(rollout)));
            }
            Ok(None) => {}
            // The agent has retired it since it reported its status.
            Err(error) if error.kind == ProblemKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let members = agent.node.members.iter().map(|member| &member.enrolment);
    // A machine that is being restored is in no environment yet.
    let machines = members.filter(|machine| machine.ring != RESTORING_RING).cloned().collect();
    Ok(Fleet::new(machines, releases))
}
