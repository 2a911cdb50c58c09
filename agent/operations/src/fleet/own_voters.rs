//! The step that gives each environment of an older fleet its own voters: a member list that needs a newer agent.

use std::collections::BTreeSet;

use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::member;
use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;

use crate::members::describe_members;

/// What a command adds to its output once it has taken the step.
pub(super) const TAKEN: &str = "each environment now has its own voters; migrations and updates under a budget wait \
                                for about a minute, until the former voters' leases have ended";

/// Fails unless every voter that stays is known to understand the step. An older one would go on granting leases for
/// all environments, and could never say that it has stopped.
pub(super) fn check_step(
    census: &Census,
    agent: Option<&AgentStatus>,
    leaving: &BTreeSet<NodeId>,
    names: &Admitted,
) -> Result<(), Problem> {
    let refuse = |why: String, todo: &str| {
        Err(Problem::refused("cannot give each environment its own voters", why, todo))
    };
    let Some(agent) = agent else {
        return refuse("no agent can say which version the voters run".to_owned(), "name one with --agent");
    };

    let mut older = Vec::new();
    let mut unknown = Vec::new();
    for voter in census.electors().filter(|voter| !leaving.contains(voter)) {
        match member(&agent.node, &voter).and_then(|member| member.agent) {
            None => unknown.push(voter),
            Some(version) if version < OWN_VOTERS_SINCE => older.push(voter),
            Some(_) => {}
        }
    }
    if !older.is_empty() {
        let why = format!(
            "voters with an agent before {OWN_VOTERS_SINCE} are left: {}",
            describe_members(&older, names)
        );
        return refuse(why, "upgrade them first");
    }
    if !unknown.is_empty() {
        let why =
            format!("it is not known which agent these voters run: {}", describe_members(&unknown, names));
        return refuse(why, "start them, or remove those that are gone with `swell fleet retire MACHINE`");
    }

    if let Some(rollout) =
        agent.node.rollouts.iter().find(|rollout| rollout.migrates && rollout.ending.is_none())
    {
        let why = format!("the migration of {} {} could lose its lease", rollout.component, rollout.version);
        return refuse(why, "wait until that rollout has ended");
    }
    Ok(())
}
