//! Finds the members whose agent version is too old for a document, as far as the local agent knows.

use groundswell_api::jury::needs_overlay;
use groundswell_protocol::bounds::DIRECT_FLEET_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

/// How many members are listed by name.
const NAMED_MAX: usize = 8;

/// Members that may not meet a minimum agent version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutdatedAgents {
    pub(crate) older: Vec<NodeId>,
    /// The queried agent has not been linked to these since it started.
    pub(crate) unknown: Vec<NodeId>,
}

impl OutdatedAgents {
    pub(crate) fn of(status: &Status, needs: AgentVersion) -> Self {
        let mut agents = Self::default();
        for member in &status.members {
            let version = match member.agent {
                // A device runs at least the first agent that can be one.
                None if member.enrolment.is_device() => Some(AgentVersion::DEVICES),
                reported => reported,
            };
            match version {
                Some(version) if version < needs => agents.older.push(member.enrolment.node),
                Some(_) => {}
                None => agents.unknown.push(member.enrolment.node),
            }
        }
        agents
    }

    /// Like [`Self::of`], for a release. In a large fleet an agent meets only its neighbours, and the others count as
    /// running the first version that can take part in one, or the one that the policy `requires`: all were asked for that.
    pub(crate) fn for_release(status: &Status, needs: AgentVersion, requires: AgentVersion) -> Self {
        let mut agents = Self::of(status, needs);
        if needs <= AgentVersion::OVERLAY.max(requires) && needs_overlay(status) {
            agents.unknown.clear();
        }
        agents
    }
}

/// Refuses a release that would never start. In a large fleet, agents exchange with members that are not their
/// neighbours only what the policy requires all to understand.
pub(crate) fn check_declared(
    what: &str,
    status: &Status,
    needs: AgentVersion,
    requires: AgentVersion,
) -> Result<(), Problem> {
    if needs <= AgentVersion::OVERLAY.max(requires) || !needs_overlay(status) {
        return Ok(());
    }
    Err(Problem::refused(
        what,
        format!(
            "it needs agent {needs}, and a fleet of more than {DIRECT_FLEET_MAX} machines must first require that of all"
        ),
        format!("update all agents, then run `swell fleet rotate --needs-agent {needs}` once"),
    ))
}

/// Counts and names members, as in `3 members (web-1, 1a2b3c4d, …)`.
pub(crate) fn describe_members(nodes: &[NodeId], names: &Admitted) -> String {
    let shown: Vec<String> = nodes.iter().take(NAMED_MAX).map(|node| names.name_or_id(node)).collect();
    let more = if nodes.len() > NAMED_MAX { ", …" } else { "" };
    format!("{} ({}{more})", count(nodes.len() as u64, "member"), shown.join(", "))
}

/// Parses a version argument. Rejects versions newer than this program, whose features it cannot know.
pub(crate) fn parse_agent(text: &str) -> Result<AgentVersion, String> {
    let version: AgentVersion = text.parse().map_err(|error| format!("{error}"))?;
    if text.contains(['-', '+']) {
        return Err(format!("pre-release and build suffixes are not supported: write {version}"));
    }
    if version > AgentVersion::OWN {
        return Err(format!(
            "this program is {}, and cannot tell what agent {version} understands: use that program",
            AgentVersion::OWN
        ));
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample;

    use super::*;

    #[test]
    fn members_are_grouped_by_agent_version() {
        let mut status = sample::status(Vec::new());
        status.members[1].agent = Some(AgentVersion::FIRST);
        status.members[2].agent = None;
        let agents = OutdatedAgents::of(&status, AgentVersion::EXTENSIBLE);
        assert_eq!(agents.older, [status.members[1].enrolment.node]);
        assert_eq!(agents.unknown, [status.members[2].enrolment.node]);
        assert_eq!(describe_members(&agents.older, &Admitted::default()), "1 member (01010101)");
        assert!(OutdatedAgents::of(&status, AgentVersion::FIRST).older.is_empty());
    }

    #[test]
    fn a_release_to_a_large_fleet_does_not_wait_for_all_versions() {
        let mut status = sample::large_status(73, Vec::new());
        status.members[1].agent = Some(AgentVersion::FIRST);
        let agents = OutdatedAgents::for_release(&status, AgentVersion::DEPLOY, AgentVersion::FIRST);
        assert_eq!(agents, OutdatedAgents { older: vec![sample::node(1)], unknown: Vec::new() });
        assert_eq!(OutdatedAgents::of(&status, AgentVersion::DEPLOY).unknown.len(), 72);
        let unknown = |requires| OutdatedAgents::for_release(&status, AgentVersion::OWN, requires).unknown;
        assert_eq!(unknown(AgentVersion::FIRST).len(), 72);
        assert_eq!(unknown(AgentVersion::OWN), []);

        status.members.pop();
        assert_eq!(
            OutdatedAgents::for_release(&status, AgentVersion::DEPLOY, AgentVersion::FIRST).unknown.len(),
            71
        );
    }

    #[test]
    fn a_large_fleet_must_require_a_version_before_it_uses_its_features() {
        let mut status = sample::large_status(73, Vec::new());
        let old = AgentVersion::FIRST;
        let new = AgentVersion::OWN;
        assert!(check_declared("", &status, new, old).is_err());
        assert!(check_declared("", &status, new, new).is_ok());
        assert!(check_declared("", &status, AgentVersion::OVERLAY, old).is_ok());

        status.members.pop();
        assert!(check_declared("", &status, new, old).is_ok());
    }

    #[test]
    fn future_and_malformed_versions_are_rejected() {
        assert_eq!(parse_agent("v0.2"), Ok(AgentVersion::new(0, 2, 0)));
        assert!(parse_agent("99.0.0").expect_err("later").contains("use that program"));
        assert!(parse_agent("two").is_err() && parse_agent("0.2.0-rc1").is_err());
    }
}
