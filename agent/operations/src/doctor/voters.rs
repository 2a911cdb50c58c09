//! The checks of `swell doctor` on the voters: whether enough answer, and whether environments depend on each other's.

use std::collections::BTreeSet;

use groundswell_api::messages::AgentStatus;
use groundswell_api::silence::{SILENT_AFTER_MS, hears_all, is_silent};
use groundswell_explain::Wording;
use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::rollout::quorum::Quorum;

use super::{Findings, Level};

/// The voters that decide on some releases.
struct Electorate<'a> {
    /// Which releases, as in ` for production`. It is empty if these voters decide on all.
    scope: String,
    voters: &'a [NodeId],
}

pub(super) fn check(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let status = &agent.node;
    check_shared(findings, status);
    if !hears_all(status) {
        let what = "this agent does not hear all machines that may vote";
        findings.add(
            "quorum",
            Level::NotChecked,
            what,
            "watch the alert GroundswellAgentDown, and retire machines that are gone",
        );
        return;
    }

    let all: Vec<NodeId> = voters(status).map(|member| member.enrolment.node).collect();
    let mut electorates = Vec::new();
    for environment in status.environments.iter().filter(|environment| environment.voters != all) {
        electorates
            .push(Electorate { scope: format!(" for {}", environment.name), voters: &environment.voters });
    }
    let scope = if electorates.is_empty() { String::new() } else { describe_fleet_scope(status, &all) };
    electorates.push(Electorate { scope, voters: &all });

    let absent = absent_voters(agent);
    let mut spares = Vec::new();
    for electorate in &electorates {
        spares.extend(check_quorum(findings, electorate, &absent, wording));
    }
    findings.ok_unless_found("quorum", spares.join("; "));
}

fn voters(status: &Status) -> impl Iterator<Item = &MemberStatus> {
    status.members.iter().filter(|member| member.enrolment.elector)
}

/// Names what needs `all` voters: releases for the whole fleet, and the environments that have no fewer.
fn describe_fleet_scope(status: &Status, all: &[NodeId]) -> String {
    let mut names = vec!["all environments at once"];
    for environment in status.environments.iter().filter(|environment| environment.voters == all) {
        names.push(&environment.name);
    }
    format!(" for {}", names.join(" or for "))
}

fn check_shared(findings: &mut Findings, status: &Status) {
    let rings: BTreeSet<&String> = voters(status).map(|member| &member.enrolment.ring).collect();
    if !status.environments.is_empty() || rings.len() < 2 {
        return;
    }
    findings.add(
        "voters",
        Level::Warning,
        "all environments share their voters, so switching one off can stop the others' releases and exclusive replicas",
        format!("once every voter runs {OWN_VOTERS_SINCE}: `swell fleet enrol --needs-agent {OWN_VOTERS_SINCE}`"),
    );
}

/// Adds a finding unless there are voters to spare, and otherwise returns how many.
fn check_quorum(
    findings: &mut Findings,
    electorate: &Electorate<'_>,
    absent: &[NodeId],
    wording: &Wording,
) -> Option<String> {
    let Electorate { scope, voters } = electorate;
    let gone: Vec<NodeId> = absent.iter().copied().filter(|node| voters.contains(node)).collect();
    let quorum = Quorum::among(voters.len());
    let electors = voters.len() as u64;
    let present = electors - gone.len() as u64;
    // A drawn jury has about the same share of absent machines as all electors have.
    let needed = (electors * u64::from(quorum.quorum)).div_ceil(u64::from(quorum.jurors));
    let about = if electors > u64::from(quorum.jurors) { "about " } else { "" };
    let state = format!("{present} of {electors} voters answer, and a rollout needs {about}{needed}");
    let remedy = match gone.first() {
        None => "add machines: three can lose one".to_owned(),
        Some(first) => format!(
            "start the agent on {}, or if it is gone for good: `swell fleet retire {}`",
            wording.machines(&gone),
            wording.names.argument(first)
        ),
    };
    match present.checked_sub(needed) {
        None => {
            let what = format!("no release or rollback{scope} can go out: {state}");
            findings.add("quorum", Level::Problem, what, remedy);
        }
        Some(0) => {
            findings.add("quorum", Level::Warning, format!("there is none to spare{scope}: {state}"), remedy);
        }
        Some(spare) => return Some(format!("{spare} to spare{scope}: {state}")),
    }
    None
}

fn absent_voters(agent: &AgentStatus) -> Vec<NodeId> {
    let mut absent = Vec::new();
    for member in voters(&agent.node) {
        let node = member.enrolment.node;
        let is_unheard =
            agent.health.report_of(&node).is_none() && is_silent(&agent.node, member, SILENT_AFTER_MS);
        if is_unheard || agent.health.is_unanswered(&node) {
            absent.push(node);
        }
    }
    absent
}
