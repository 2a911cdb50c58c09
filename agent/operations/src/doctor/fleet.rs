//! The checks of `swell doctor` on the fleet, by what its machines report.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::TroubleKind;
use groundswell_explain::health::attention;
use groundswell_explain::health::components::{coverage, installations};
use groundswell_explain::{Wording, older_agents};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::{count, span, truncated_list, when};

use super::{Deployed, Findings, Level};
use crate::context::Context;
use crate::daemon::Daemon;

const DAY: u64 = 86_400;
/// How far a clock may be off. Logs are merged by time, and windows open by it.
const CLOCK_TOLERANCE_MS: u64 = 5_000;
/// How many findings one check lists, so that a large fleet still gets a short report.
const FINDINGS_MAX: usize = 12;

pub(super) fn check(
    findings: &mut Findings,
    agent: &AgentStatus,
    daemon: &Daemon,
    deployed: &Result<Deployed<'_>, Problem>,
    context: &Context,
) {
    let wording = context.wording(&agent.node);
    check_troubles(findings, agent, &wording);
    super::voters::check(findings, agent, &wording);
    check_expiry(findings, agent, &wording);
    super::hosts::check(findings, agent, &wording);
    super::environments::check(findings, deployed);
    super::variables::check(findings, deployed);
    super::ports::check(findings, deployed);
    super::databases::check(findings, deployed);
    super::compose::check(findings, deployed);
    check_agents(findings, agent, &wording);
    check_names(findings, agent, &wording);
    if let Some(coverage) = coverage(agent) {
        findings.add(
            "coverage",
            Level::NotChecked,
            coverage,
            "run this again soon, or ask that machine with --agent ssh://HOST",
        );
    }

    // The remaining checks need the machines' own reports.
    if agent.health.reports.is_empty() {
        return;
    }
    let asked = count(agent.health.reports.len() as u64, "machine");
    findings.ok_unless_found("health", format!("nothing needs attention on {asked}"));
    findings.ok_unless_found("disks", format!("there is room on {asked}"));
    check_clocks(findings, agent, &wording);
    findings.ok_unless_found("clocks", format!("they agree on {asked}"));
    check_users(findings, agent, &wording);
    super::neighbours::check(findings, agent, &wording);
    check_rules(findings, agent);
    check_machines(findings, agent, &wording);
    super::setup::check(findings, agent, daemon, &wording, context);
    check_receivers(findings, agent, &wording);
}

fn check_troubles(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    for item in attention::find(agent, &installations(agent, &[]), wording).into_iter().take(FINDINGS_MAX) {
        let is_disk = item.kind == TroubleKind::Disk;
        let check = if is_disk { "disks" } else { "health" };
        let level = if item.is_severe() || is_disk { Level::Problem } else { Level::Warning };
        let remedy =
            item.remedies.first().map(|remedy| format!("`{}`", remedy.command_line())).or(item.advice);
        findings.add(
            check,
            level,
            format!("{}: {}", item.title, item.why),
            remedy.unwrap_or_else(|| "see `swell status`".to_owned()),
        );
    }
}

fn check_expiry(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let end = agent.node.policy_expires;
    let now = wording.now;
    let what = format!("the policy {} {}", if end <= now { "expired" } else { "expires" }, when(end, now));
    match end.saturating_sub(now) / DAY {
        0..7 => findings.add("expiry", Level::Problem, what, "`swell fleet rotate`, with the root key"),
        7..30 => findings.add("expiry", Level::Warning, what, "`swell fleet rotate`, with the root key"),
        _ => findings.ok_unless_found("expiry", what),
    }
}

fn check_agents(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let newest = older_agents::newest(&agent.node).max(AgentVersion::OWN);
    for older in older_agents::older_than(newest, agent) {
        findings.add("agents", Level::Warning, older.title(wording), older.remedy());
    }
    if newest > AgentVersion::OWN {
        findings.add(
            "agents",
            Level::Warning,
            format!("this program is {}, and the fleet has {newest}", AgentVersion::OWN),
            "update `swell` here",
        );
    }
    let machines = agent.node.members.iter().filter(|member| member.agent.is_some()).count();
    findings.ok_unless_found("agents", format!("{newest} on {}", count(machines as u64, "machine")));
}

/// Looks for members whose names the fleet does not know. A fleet from before 0.3.0 has its names only in the fleet
/// directory.
fn check_names(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let members = agent.node.members.iter().map(|member| &member.enrolment);
    let unnamed =
        Vec::from_iter(members.filter(|member| member.description.name.is_none()).map(|member| member.node));
    if unnamed.is_empty() {
        return;
    }
    let known = unnamed.iter().filter(|node| wording.names.name(node).is_some()).take(FINDINGS_MAX);
    let known: Vec<_> = known.map(|node| wording.names.argument(node)).collect();
    let remedy = if known.is_empty() {
        format!("`swell fleet enrol {} --name NAME`", unnamed[0])
    } else {
        format!("`swell fleet enrol {}` tells the fleet their names", known.join(" "))
    };
    findings.add(
        "names",
        Level::Warning,
        format!("messages give only the ids of {}", wording.machines(&unnamed)),
        remedy,
    );
}

/// Compares each clock with the fleet's median, since the agent that was asked may be the one that is wrong.
fn check_clocks(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let mut clocks: Vec<_> =
        agent.health.reports.iter().map(|report| (report.clock_ahead_ms, report.node)).collect();
    clocks.sort_unstable();
    let (median, _) = clocks[clocks.len() / 2];
    clocks.retain(|(ahead_ms, _)| ahead_ms.abs_diff(median) > CLOCK_TOLERANCE_MS);

    for (ahead_ms, node) in clocks.iter().take(FINDINGS_MAX) {
        let off = span(ahead_ms.abs_diff(median) / 1000 * 1000);
        let direction = if *ahead_ms > median { "ahead of" } else { "behind" };
        let what = format!("the clock of {} is {off} {direction} the others", wording.machine(node));
        findings.add(
            "clocks",
            Level::Warning,
            what,
            "synchronise it with a time server: `timedatectl set-ntp true` there",
        );
    }
}

fn check_users(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let mut run_as_root = BTreeMap::<_, Vec<NodeId>>::new();
    for report in &agent.health.reports {
        for installed in &report.components {
            if installed.traits.runs_as_root {
                run_as_root.entry(&installed.component).or_default().push(report.node);
            }
        }
    }

    for (component, nodes) in run_as_root.into_iter().take(FINDINGS_MAX) {
        let remedy = format!(
            "write `user = \"swell-{component}\"` in its component.toml and deploy that; each machine creates this user"
        );
        findings.add(
            "users",
            Level::Warning,
            format!("{component} runs as root on {}", wording.machines(&nodes)),
            remedy,
        );
    }
    findings
        .ok_unless_found("users", "no service runs as root; containers and existing units were not checked");
}

/// Looks for running components whose health rules get no data.
fn check_rules(findings: &mut Findings, agent: &AgentStatus) {
    let mut unwatched = BTreeMap::<&str, BTreeSet<&str>>::new();
    for installed in agent.health.reports.iter().flat_map(|report| &report.components) {
        let has_process = installed.traits.downtime.is_some();
        if has_process
            && installed.is_ready()
            && let Some(rules) = &installed.unwatched
        {
            unwatched.entry(rules).or_default().insert(installed.component.as_str());
        }
    }

    for (rules, names) in unwatched.into_iter().take(FINDINGS_MAX) {
        let names = truncated_list(&Vec::from_iter(names), 12);
        let what = format!("rules of {names} have no data: {rules}");
        let remedy = "give it a port behind the proxy or [metrics] in its component.toml, and a probe in [ready] or [live]; \
                      or leave those rules out with `without` in its plan";
        findings.add("rules", Level::Warning, what, remedy);
    }
    findings.ok_unless_found("rules", "no rule is known to lack data");
}

/// A warning in a machine's report.
struct MachineWarning<'a> {
    what: &'a str,
    remedy: Option<&'a str>,
}

impl<'a> MachineWarning<'a> {
    /// Decodes `WHAT: REMEDY`. A report has both in one text.
    fn decode(text: &'a str) -> Self {
        match text.split_once(": ") {
            Some((what, remedy)) => Self { what, remedy: Some(remedy) },
            None => Self { what: text, remedy: None },
        }
    }
}

/// Passes on what the machines themselves warn of.
fn check_machines(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let reports = &agent.health.reports;
    let warnings =
        reports.iter().flat_map(|report| report.warnings.iter().map(|warning| (report.node, warning)));
    for (node, warning) in warnings.take(FINDINGS_MAX) {
        let MachineWarning { what, remedy } = MachineWarning::decode(warning);
        let remedy = remedy.unwrap_or("see `swell status` on that machine");
        findings.add("machines", Level::Warning, format!("{}: {what}", wording.machine(&node)), remedy);
    }
}

fn check_receivers(findings: &mut Findings, agent: &AgentStatus, wording: &Wording) {
    let reports = &agent.health.reports;
    let senders: Vec<NodeId> =
        reports.iter().filter(|report| !report.receivers.is_empty()).map(|report| report.node).collect();
    let remedy = "put the same [[receiver]] into agent.toml on three machines, and run `swell reload` there";
    match senders.len() {
        0 => findings.add(
            "notifications",
            Level::Warning,
            "no machine that was asked has a receiver, so nobody is notified of problems",
            remedy,
        ),
        1 if reports.len() > 1 => {
            findings.add(
                "notifications",
                Level::Warning,
                format!("only {} sends them, and cannot report its own failure", wording.machines(&senders)),
                remedy,
            );
        }
        _ => findings
            .ok_unless_found("notifications", format!("receivers are set on {}", wording.machines(&senders))),
    }
}
