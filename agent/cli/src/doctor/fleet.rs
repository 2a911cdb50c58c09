//! Checks the fleet, by what its machines report.

use std::collections::BTreeMap;

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{ComponentReport, TroubleKind};
use groundswell_api::silence::{SILENT_AFTER_MS, hears_all, is_silent};
use groundswell_explain::Wording;
use groundswell_explain::health::attention;
use groundswell_explain::health::components::{coverage, installations};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;
use groundswell_units::formatting::{count, span, when};

use super::{Findings, Level};
use crate::context::Context;

const DAY: u64 = 86_400;
/// Logs are merged by time, and windows open by it.
const CLOCK_TOLERANCE_MS: u64 = 5_000;
/// Of one check, so that a large fleet still gets a short report.
const FINDINGS_MAX: usize = 12;

pub(super) fn check(all: &mut Findings, agent: &AgentStatus, context: &Context) {
    let wording = context.wording(&agent.node);
    check_troubles(all, agent, &wording);
    check_quorum(all, agent, &wording);
    check_expiry(all, agent, &wording);
    check_agents(all, agent, &wording);
    check_names(all, agent, &wording);
    if let Some(coverage) = coverage(agent) {
        all.add(
            "coverage",
            Level::NotChecked,
            coverage,
            "run this again soon, or ask that machine with --agent ssh://HOST; its agent must be 0.3.0 or later",
        );
    }
    if agent.health.reports.is_empty() {
        return;
    }
    let asked = count(agent.health.reports.len() as u64, "machine");
    all.otherwise("health", format!("nothing needs attention on {asked}"));
    all.otherwise("disks", format!("there is room on {asked}"));
    check_clocks(all, agent, &wording);
    all.otherwise("clocks", format!("they agree on {asked}"));
    check_components(all, agent, &wording);
    check_machines(all, agent, &wording);
}

fn check_troubles(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    for item in attention::find(agent, &installations(agent, &[]), wording).into_iter().take(FINDINGS_MAX) {
        let (check, is_disk) =
            if item.kind == TroubleKind::Disk { ("disks", true) } else { ("health", false) };
        let level = if item.is_severe() || is_disk { Level::Problem } else { Level::Warning };
        let remedy = item.remedies.first().map(|one| format!("`{}`", one.command_line())).or(item.advice);
        all.add(
            check,
            level,
            format!("{}: {}", item.title, item.why),
            remedy.unwrap_or_else(|| "see `swell status`".to_owned()),
        );
    }
}

fn check_quorum(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let status = &agent.node;
    let quorum = agent.node.quorum;
    if !hears_all(status) {
        let what = "this agent does not hear all machines that may vote";
        return all.add(
            "quorum",
            Level::NotChecked,
            what,
            "watch the alert GroundswellAgentDown, and retire machines that are gone",
        );
    }
    let electors = status.members.iter().filter(|member| member.enrolment.elector);
    let gone = electors.filter(|one| {
        let node = &one.enrolment.node;
        agent.health.is_unanswered(node)
            || agent.health.report_of(node).is_none() && is_silent(status, one, SILENT_AFTER_MS)
    });
    let gone: Vec<NodeId> = gone.map(|member| member.enrolment.node).collect();
    let present = u64::from(quorum.jurors).saturating_sub(gone.len() as u64);
    let state = format!(
        "{present} of {} voting machines answer, and a rollout needs {}",
        quorum.jurors, quorum.quorum
    );
    let remedy = match gone.is_empty() {
        true => "add machines: three can lose one".to_owned(),
        false => format!(
            "start the agent on {}, or if it is gone for good: `swell fleet retire {}`",
            wording.machines(&gone),
            wording.names.argument(&gone[0])
        ),
    };
    match present.checked_sub(quorum.quorum.into()) {
        None => {
            all.add("quorum", Level::Problem, format!("no release or rollback can go out: {state}"), remedy);
        }
        Some(0) => all.add("quorum", Level::Warning, format!("there is none to spare: {state}"), remedy),
        Some(spare) => all.otherwise("quorum", format!("{spare} to spare: {state}")),
    }
}

fn check_expiry(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let end = agent.node.policy_expires;
    let now = wording.now;
    let what = format!("the policy {} {}", if end <= now { "expired" } else { "expires" }, when(end, now));
    match end.saturating_sub(now) / DAY {
        0..7 => all.add("expiry", Level::Problem, what, "`swell fleet rotate`, with the root key"),
        7..30 => all.add("expiry", Level::Warning, what, "`swell fleet rotate`, with the root key"),
        _ => all.otherwise("expiry", what),
    }
}

fn check_agents(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let known =
        || agent.node.members.iter().filter_map(|member| Some((member.enrolment.node, member.agent?)));
    let newest = known().map(|(_, version)| version).fold(AgentVersion::OWN, AgentVersion::max);
    let mut older = BTreeMap::<_, Vec<NodeId>>::new();
    known()
        .filter(|(_, version)| *version < newest)
        .for_each(|(node, version)| older.entry(version).or_default().push(node));
    for (version, nodes) in older {
        let what = format!("agent {version} is older than {newest}, on {}", wording.machines(&nodes));
        all.add(
            "agents",
            Level::Warning,
            what,
            "install the newer package there, or release the agent as a component",
        );
    }
    if newest > AgentVersion::OWN {
        all.add(
            "agents",
            Level::Warning,
            format!("this program is {}, and the fleet has {newest}", AgentVersion::OWN),
            "update `swell` here",
        );
    }
    all.otherwise("agents", format!("{newest} on {}", count(known().count() as u64, "machine")));
}

/// A fleet from before 0.3.0 has its names only in the fleet directory. An old agent shows none.
fn check_names(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let members = agent.node.members.iter().map(|member| &member.enrolment);
    let unnamed = Vec::from_iter(members.filter(|one| one.description.name.is_none()).map(|one| one.node));
    if unnamed.is_empty() || agent.health.reports.is_empty() {
        return;
    }
    let known = unnamed.iter().filter(|node| wording.names.name(node).is_some()).take(FINDINGS_MAX);
    let remedy = match &Vec::from_iter(known.map(|node| wording.names.argument(node)))[..] {
        [] => format!("`swell fleet enrol {} --name NAME`", unnamed[0]),
        known => format!("`swell fleet enrol {}` tells the fleet their names", known.join(" ")),
    };
    all.add(
        "names",
        Level::Warning,
        format!("messages give only the ids of {}", wording.machines(&unnamed)),
        remedy,
    );
}

/// Against the fleet's median, since the agent that was asked may be the one that is wrong.
fn check_clocks(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let mut clocks: Vec<_> =
        agent.health.reports.iter().map(|report| (report.clock_ahead_ms, report.node)).collect();
    clocks.sort_unstable();
    let median = clocks[clocks.len() / 2].0;
    for (ahead_ms, node) in
        clocks.iter().filter(|(ms, _)| ms.abs_diff(median) > CLOCK_TOLERANCE_MS).take(FINDINGS_MAX)
    {
        let off = span(ahead_ms.abs_diff(median) / 1000 * 1000);
        let direction = if *ahead_ms > median { "ahead of" } else { "behind" };
        let what = format!("the clock of {} is {off} {direction} the others", wording.machine(node));
        all.add(
            "clocks",
            Level::Warning,
            what,
            "let it follow a time server: `timedatectl set-ntp true` there",
        );
    }
}

fn check_components(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let machines_with = |finding: fn(&ComponentReport) -> Option<&str>| {
        let mut found = BTreeMap::<_, Vec<NodeId>>::new();
        for report in &agent.health.reports {
            for (one, what) in report.components.iter().filter_map(|one| Some((one, finding(one)?))) {
                found.entry((&one.component, what)).or_default().push(report.node);
            }
        }
        found.into_iter().take(FINDINGS_MAX)
    };
    for ((component, _), nodes) in machines_with(|one| one.traits.runs_as_root.then_some("")) {
        let remedy = format!(
            "write `user = \"swell-{component}\"` in its component.toml and deploy that; each machine makes this user"
        );
        all.add(
            "users",
            Level::Warning,
            format!("{component} runs as root on {}", wording.machines(&nodes)),
            remedy,
        );
    }
    all.otherwise("users", "no service runs as root; containers and existing units were not looked into");
    let mut unwatched = BTreeMap::<&str, std::collections::BTreeSet<&str>>::new();
    let components = agent.health.reports.iter().flat_map(|report| &report.components);
    for one in components.filter(|one| one.is_ready() && one.traits.downtime.is_some()) {
        one.unwatched
            .iter()
            .for_each(|rules| _ = unwatched.entry(rules).or_default().insert(one.component.as_str()));
    }
    for (rules, names) in unwatched.into_iter().take(FINDINGS_MAX) {
        let names = groundswell_units::formatting::truncated_list(&Vec::from_iter(names), 12);
        let what = format!("rules of {names} have no data: {rules}");
        let remedy = "give it a port behind the proxy or [metrics] in its component.toml, and a probe in [ready] or [live]; \
                      or leave those rules out with `without` in its plan";
        all.add("rules", Level::Warning, what, remedy);
    }
    all.otherwise("rules", "no rule is known to lack data");
}

fn check_machines(all: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let reports = &agent.health.reports;
    let warnings =
        reports.iter().flat_map(|report| report.warnings.iter().map(|warning| (report.node, warning)));
    for (node, warning) in warnings.take(FINDINGS_MAX) {
        let (what, remedy) =
            warning.split_once(": ").unwrap_or((warning, "see `swell status` on that machine"));
        all.add("machines", Level::Warning, format!("{}: {what}", wording.machine(&node)), remedy);
    }
    let senders: Vec<NodeId> =
        reports.iter().filter(|report| !report.receivers.is_empty()).map(|report| report.node).collect();
    let remedy = "put the same [[receiver]] into agent.toml on three machines, and run `swell reload` there";
    match senders.len() {
        0 => all.add(
            "notifications",
            Level::Warning,
            "no machine that was asked has a receiver, so nobody is told of trouble",
            remedy,
        ),
        1 if reports.len() > 1 => {
            all.add(
                "notifications",
                Level::Warning,
                format!("only {} sends them, and cannot tell of its own loss", wording.machines(&senders)),
                remedy,
            );
        }
        _ => all.otherwise("notifications", format!("receivers are set on {}", wording.machines(&senders))),
    }
}
