//! `--needs-agent`: raises the minimum agent version of a policy or census.

use clap::Args;
use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::present_min_agent;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;

use super::handover::Handover;
use super::own_voters;
use crate::members::describe_members;
use crate::options::parse_agent;

/// The minimum agent version for the fleet's documents.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct MinAgentArgs {
    /// Require at least this agent version; cannot be lowered later [default: as before]
    #[arg(long, value_name = "VERSION", value_parser = parse_agent)]
    needs_agent: Option<AgentVersion>,
    /// Exclude members with older agents: they get no releases or fleet changes until they are updated
    #[arg(long)]
    force: bool,
}

impl MinAgentArgs {
    /// Like [`Self::resolve`], for the next member list. Also fails if that would give environments their own voters too
    /// early, whatever `--force` says.
    pub(super) fn resolve_for_members(
        &self,
        bundle: &FleetBundle,
        handover: &Handover,
        leaving: &[NodeId],
        names: &Admitted,
    ) -> Result<AgentVersion, Problem> {
        let Some(census) = bundle.census() else {
            return self.resolve(
                self.needs_agent.unwrap_or(present_min_agent(bundle)),
                handover,
                leaving,
                names,
            );
        };
        if !census.has_own_voters() && self.needs_agent >= Some(OWN_VOTERS_SINCE) {
            own_voters::check_step(census, handover, leaving, names)?;
        }
        self.resolve(census.needs_agent, handover, leaving, names)
    }

    /// Returns the minimum version for the next document, never lower than `before`. Members in `leaving` are ignored.
    ///
    /// Fails if the receiving agent is too old, or if members that are known to be too old would be excluded
    /// without `--force`.
    pub(super) fn resolve(
        &self,
        before: AgentVersion,
        handover: &Handover,
        leaving: &[NodeId],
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

        let status = if needs > before { handover.member_status()? } else { handover.status()? };
        if let Some(status) = &status {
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
