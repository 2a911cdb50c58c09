//! Reads the model of the fleet's applications from an agent.

use groundswell_application::{Fleet, Release, Stage};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::{CliError, Code};

use super::Agent;

/// Fetches and verifies the manifest of each rollout in the agent's status.
pub(crate) fn read(agent: Agent<'_>) -> Result<Fleet, CliError> {
    let bundle = agent.daemon.bundle()?;
    let mut releases = Vec::new();
    for rollout in &agent.node.rollouts {
        let facts = match agent.daemon.request(async |client| client.release(rollout.rollout).await) {
            // The agent has retired it since it reported its status.
            Err(error) if error.code == Code::NotFound => continue,
            facts => facts?,
        };
        if let Some(release) = facts.into_iter().find_map(|fact| PastRelease::of(fact, &bundle)) {
            releases.push(Release::new(release.rollout, release.manifest, stage_of(rollout)));
        }
    }
    let machines = agent.node.members.iter().map(|member| member.enrolment.clone()).collect();
    Ok(Fleet::new(machines, releases))
}

fn stage_of(rollout: &RolloutStatus) -> Stage {
    match rollout.ending {
        Some(Ending::Done) => Stage::Done,
        Some(Ending::Stopped | Ending::Superseded) => Stage::Abandoned,
        None if rollout.open == 0 => Stage::Waiting,
        None => Stage::UnderWay,
    }
}
