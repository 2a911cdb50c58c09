//! Raises the minimum agent version of a policy or census.

use std::collections::BTreeSet;

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::present_min_agent;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;

use super::own_voters;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::describe_members;

/// The minimum agent version for the fleet's documents.
#[derive(Clone, Copy, Debug, Default)]
pub struct MinAgent {
    /// With `None` it stays as it is.
    pub needs_agent: Option<AgentVersion>,
    /// Whether members with older agents may be excluded.
    pub force: bool,
}

impl MinAgent {
    /// Returns the agent's status. If a version is asked for, that has the version of every member that answers.
    pub(super) fn ask(
        &self,
        daemon: Option<&Daemon>,
        context: &Context,
    ) -> Result<Option<AgentStatus>, Problem> {
        let Some(daemon) = daemon else { return Ok(None) };
        if self.needs_agent.is_none() {
            return daemon.status().map(Some);
        }
        daemon.member_status(&*context.observer).map(Some)
    }

    /// Like [`Self::resolve`], for the next member list. Also fails if that would give environments their own voters too
    /// early, whatever `--force` says.
    pub(super) fn resolve_for_members(
        &self,
        bundle: &FleetBundle,
        status: Option<&AgentStatus>,
        leaving: &BTreeSet<NodeId>,
        names: &Admitted,
    ) -> Result<AgentVersion, Problem> {
        let Some(census) = bundle.census() else {
            return self.resolve(
                self.needs_agent.unwrap_or(present_min_agent(bundle)),
                status,
                leaving,
                names,
            );
        };
        if !census.has_own_voters() && self.needs_agent >= Some(OWN_VOTERS_SINCE) {
            own_voters::check_step(census, status, leaving, names)?;
        }
        self.resolve(census.needs_agent, status, leaving, names)
    }

    /// Returns the minimum version for the next document, never lower than `before`. Members in `leaving` are ignored.
    ///
    /// Fails if the receiving agent is too old, or if members that are known to be too old would be excluded
    /// without `--force`.
    pub(super) fn resolve(
        &self,
        before: AgentVersion,
        status: Option<&AgentStatus>,
        leaving: &BTreeSet<NodeId>,
        names: &Admitted,
    ) -> Result<AgentVersion, Problem> {
        let needs = self.needs_agent.unwrap_or(before);
        let refused =
            |why: String, todo: &str| Problem::refused(format!("cannot ask for agent {needs}"), why, todo);
        if needs < before {
            let why =
                format!("the fleet's documents need agent {before} already, and that cannot be lowered");
            return Err(refused(why, "omit --needs-agent"));
        }

        if let Some(status) = status {
            let version = status.version.parse::<AgentVersion>().unwrap_or_default();
            if version < needs {
                let why = format!("the receiving agent is {version}, and could not read the document");
                return Err(refused(why, "name a newer one with --agent"));
            }
        }
        if needs == before || self.force {
            return Ok(needs);
        }

        let Some(status) = status else { return Ok(needs) };
        let mut too_old = status.node.too_old_for(needs);
        too_old.retain(|node| !leaving.contains(node));
        if too_old.is_empty() {
            return Ok(needs);
        }
        Err(refused(
            format!(
                "older agents run on {}, and could not follow the fleet any more",
                describe_members(&too_old, names)
            ),
            "update those agents first, or leave them out with --force",
        ))
    }
}
