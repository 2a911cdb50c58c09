//! Describes a release's plan to its signers, one line for each thing that it says.

use groundswell_protocol::bounds::NAME_MAX;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::written::write_time;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};

use super::{gates, rules};
use crate::definition::Definition;

pub(crate) fn describe_plan(manifest: &Manifest, members: Option<u32>, targets: &[u32]) -> Vec<String> {
    let plan = &manifest.plan;
    let mut lines = Vec::new();
    if let Some(members) = members {
        let sizes: Vec<String> = targets.iter().map(u32::to_string).collect();
        lines.push(format!(
            "members: {members}; waves: {}; open after each: {}",
            targets.len(),
            sizes.join(", ")
        ));
    }
    lines.extend(gates::describe(plan));
    lines.push(format!(
        "a node tries it for {}, then must stay healthy for {} before it counts",
        write_time(plan.trial_s),
        write_time(plan.bake_s)
    ));
    if let Some(enough) = plan.enough.filter(|enough| enough.after_s < plan.trial_s) {
        let after = write_time(enough.after_s);
        let requests = enough.requests;
        lines.push(format!(
            "its trial may end after {after}, once it has served {requests} requests within the rules"
        ));
    }
    lines.extend(plan.whole_waves.then(|| "a wave may put all jurors on trial together".to_owned()));
    lines.extend(
        manifest.migrates.then(|| "one node of each ring runs its migration before any switches".to_owned()),
    );
    lines.push(format!(
        "failures of {} ‰ of the open nodes hold it, of {} ‰ stop it (with four or more nodes, a stop needs two failures)",
        plan.hold_permille, plan.stop_permille
    ));
    lines.push(format!(
        "no progress for {} stops it; a node that does not begin within {} is replaced",
        write_time(plan.hold_s),
        write_time(plan.stage_s)
    ));
    lines.extend(
        plan.busy_s.map(|most| {
            format!("a machine that is busy puts its switch off for at most {}", write_time(most))
        }),
    );
    if !plan.traffic.is_empty() {
        let shares = &plan.traffic;
        let kept = plan.keep_old_time().0 / 1_000;
        lines.push(format!("over its trial it gets {shares:?} % of a node's new connections; the old version runs {kept} s longer"));
    }
    let definition = manifest.definition.as_deref().and_then(|text| Definition::parse(text).ok());
    if definition.as_ref().is_some_and(|definition| definition.own_probe().is_some()) {
        lines.push("a node is healthy only while the probes of its definition pass".to_owned());
    } else if plan.probes.is_empty() && definition.as_ref().is_some_and(Definition::is_settings) {
        lines.push("a node is healthy as long as the services that read the settings are".to_owned());
    } else if plan.probes.is_empty() {
        lines.push("no probe: a node is healthy as long as its process stays up".to_owned());
    }
    lines.extend(plan.probes.iter().map(describe_probe));
    let rules = rules::describe(plan);
    if !rules.is_empty() && manifest.is_urgent_rollback() && targets.len() == 1 {
        lines.push("the probes alone decide this rollback, and these rules only report:".to_owned());
    }
    lines.extend(rules);
    lines
}

fn describe_probe(probe: &Probe) -> String {
    let action = match &probe.action {
        ProbeAction::Http { port: 0, path } => format!("GET {path} on its own port"),
        ProbeAction::Http { port, path } => format!("GET {path} on port {port}"),
        ProbeAction::Tcp { port: 0 } => "a connection to its own port".to_owned(),
        ProbeAction::Tcp { port } => format!("a connection to port {port}"),
        ProbeAction::Exec { command } => format!("the command {}", escape_and_truncate(&command.join(" "))),
        ProbeAction::Process => "its process".to_owned(),
    };
    format!(
        "healthy means: {action}, every {} ms, failed after {} times in a row",
        probe.period_ms, probe.failure_threshold
    )
}

/// The publisher controls this text, so it must not send control characters to the signer's terminal.
fn escape_and_truncate(text: &str) -> String {
    let clean: String = text.chars().flat_map(char::escape_debug).take(2 * NAME_MAX).collect();
    if clean.chars().count() < text.chars().count() { format!("{clean}…") } else { clean }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_commands_are_escaped_and_truncated() {
        assert_eq!(escape_and_truncate("check \u{1b}[2J"), "check \\u{1b}[2J");
        assert!(escape_and_truncate(&"x".repeat(1000)).ends_with('…'));
    }
}
