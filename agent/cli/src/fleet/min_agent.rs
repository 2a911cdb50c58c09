//! `--needs-agent`: raises the minimum agent version of a policy or census.

use clap::Args;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::failure::{CliError, Code};

use super::handover::Handover;
use crate::agents::{OutdatedAgents, describe_members, parse_agent};

/// The minimum agent version for the fleet's documents.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct MinAgentArgs {
    /// Require at least this agent version; cannot be lowered later [default: as before]
    #[arg(long, value_name = "VERSION", value_parser = parse_agent)]
    needs_agent: Option<AgentVersion>,
    /// Exclude members with older agents: they get no releases or fleet changes until they are updated
    #[arg(long)]
    pub(super) force: bool,
}

impl MinAgentArgs {
    /// Raises the requested version to what the document's content needs.
    pub(super) fn at_least(self, needs: AgentVersion) -> Self {
        Self { needs_agent: self.needs_agent.max(Some(needs)), ..self }
    }

    /// Returns the minimum version for the next document, never lower than `before`. Members in `leaving` are ignored.
    ///
    /// Fails if the receiving agent is too old, or if members might be excluded without `--force`.
    pub(super) fn resolve(
        &self,
        before: AgentVersion,
        handover: &Handover,
        leaving: &[NodeId],
        names: &Admitted,
    ) -> Result<AgentVersion, CliError> {
        let needs = self.needs_agent.unwrap_or(before);
        let refused = |why: String, todo: &str| {
            CliError::new(Code::Refused, format!("cannot ask for agent {needs}"), why, todo)
        };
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

        let Some(status) = status else {
            return Err(refused(
                "older agents could not follow the fleet any more, and the members' versions are unknown"
                    .to_owned(),
                "name an agent with --agent, or exclude older agents with --force",
            ));
        };
        let left_out = describe_left_out(&status.node, needs, leaving, names);
        if left_out.is_empty() {
            return Ok(needs);
        }
        Err(refused(
            format!("{}; an older agent could not follow the fleet any more", left_out.join(", and ")),
            "update those agents first, or leave them out with --force",
        ))
    }
}

/// Says which members have an agent older than `needs`, and which may have one.
fn describe_left_out(
    status: &Status,
    needs: AgentVersion,
    leaving: &[NodeId],
    names: &Admitted,
) -> Vec<String> {
    let mut agents = OutdatedAgents::of(status, needs);
    agents.older.retain(|node| !leaving.contains(node));
    agents.unknown.retain(|node| !leaving.contains(node));

    let mut clauses = Vec::new();
    if !agents.older.is_empty() {
        clauses.push(format!("older agents run on {}", describe_members(&agents.older, names)));
    }
    if !agents.unknown.is_empty() {
        clauses.push(format!("it is not known what runs on {}", describe_members(&agents.unknown, names)));
    }
    clauses
}
