//! `--needs-agent`: policies and censuses that older agents cannot follow.

use clap::Args;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;

use super::handover::Handover;
use crate::cli::agents::{Agents, members, parse_agent};
use crate::cli::failure::{Code, Failure};

/// Which agents are to follow the fleet's documents from now on.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct LeastAgent {
    /// From now on, for good, only agents of at least this version take part [default: as before]
    #[arg(long, value_name = "VERSION", value_parser = parse_agent)]
    needs_agent: Option<AgentVersion>,
    /// Leave out members with older agents: until they are updated they take no release and no change of the fleet
    #[arg(long)]
    pub(super) force: bool,
}

impl LeastAgent {
    /// The same, and no less than what the document holds.
    pub(super) fn with(self, needs: Option<AgentVersion>) -> Self {
        Self { needs_agent: self.needs_agent.max(needs), ..self }
    }

    /// The least agent of the next document, which is never lower than that of the one before. `leaving` go with it.
    ///
    /// # Errors
    /// When members would be left out, or may be, and nobody has said that they shall; and when it is to go to an agent
    /// that could not follow it.
    pub(super) fn after(
        &self,
        before: AgentVersion,
        handover: &Handover,
        leaving: &[NodeId],
    ) -> Result<AgentVersion, Failure> {
        let needs = self.needs_agent.unwrap_or(before);
        let refused = |why: String, todo: &str| {
            Failure::new(Code::Refused, format!("cannot ask for agent {needs}"), why, todo)
        };
        if needs < before {
            let why =
                format!("the fleet's documents need agent {before} already, and what follows them does too");
            return Err(refused(why, "leave --needs-agent away"));
        }
        let status = handover.status()?;
        let asked = status.as_ref().map(|status| status.version.parse::<AgentVersion>().unwrap_or_default());
        if let Some(asked) = asked.filter(|asked| *asked < needs) {
            let why = format!("the agent that it is to go to is {asked}, and could not follow it");
            return Err(refused(why, "name the socket of a later agent"));
        }
        if needs == before || self.force {
            return Ok(needs);
        }
        let Some(status) = status else {
            return Err(refused(
                "older agents could not follow the fleet any more, and nobody was asked which the members run"
                    .to_owned(),
                "name an agent with --socket, or leave out whoever is older with --force",
            ));
        };
        let mut agents = Agents::of(&status.node, needs);
        agents.older.retain(|node| !leaving.contains(node));
        agents.unknown.retain(|node| !leaving.contains(node));
        let older =
            (!agents.older.is_empty()).then(|| format!("older agents run on {}", members(&agents.older)));
        let unknown = (!agents.unknown.is_empty())
            .then(|| format!("it is not known what runs on {}", members(&agents.unknown)));
        let left_out: Vec<String> = older.into_iter().chain(unknown).collect();
        if left_out.is_empty() {
            return Ok(needs);
        }
        Err(refused(
            format!("{}; an older agent could not follow the fleet any more", left_out.join(", and ")),
            "update those agents first, or leave them out with --force",
        ))
    }
}
