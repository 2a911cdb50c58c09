//! Describes a release's plan to its signers, one line for each thing that it says.

use groundswell_protocol::bounds::NAME_MAX;
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::written::write_time;
use groundswell_protocol::trust::plan::{Plan, Watch};
use groundswell_protocol::trust::probe::{Probe, ProbeAction};

use super::{gates, rules};
use crate::definition::Definition;

/// Describes the manifest's plan. `members` is how many machines take part, if that is known, and `targets` how many
/// are open after each wave.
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
    lines.extend(describe_trial(plan));
    lines.extend(describe_later(plan));
    let watch = plan.watch.filter(|_| manifest.watch_time() > Span(0));
    lines.extend(
        watch.and_then(|watch| describe_watch(Watch { rolls_back: manifest.may_be_recalled(), ..watch })),
    );
    if plan.whole_waves {
        lines.push("a wave may put all jurors on trial together".to_owned());
    }
    if manifest.migrates {
        lines.push("one node of each environment runs its migration before any switches".to_owned());
    }
    if manifest.rolls_back {
        lines.push("once a node has gone back, neither failures nor a stall stop it".to_owned());
    } else {
        lines.extend(describe_limits(plan));
    }
    if !plan.traffic.is_empty() {
        let shares = &plan.traffic;
        let kept = plan.keep_old_time().0 / 1_000;
        lines.push(format!("over its trial it gets {shares:?} % of a node's new connections; the old version runs {kept} s longer"));
    }
    lines.extend(describe_health(manifest));

    let rules = rules::describe(plan);
    let probes_alone_decide = manifest.is_urgent_rollback() && targets.len() == 1;
    if probes_alone_decide && !rules.is_empty() {
        lines.push("the probes alone decide this rollback, and these rules only report:".to_owned());
    }
    lines.extend(rules);
    lines
}

/// Says how long a node tries the release.
fn describe_trial(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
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
    lines
}

/// Says how long the machines after the canary try the release, if the plan has other times for them.
pub fn describe_later(plan: &Plan) -> Option<String> {
    let later = plan.later?;
    let (trial, bake) = (write_time(later.trial_s), write_time(later.bake_s));
    Some(format!("after the canary, the trial is {trial} and the bake {bake}"))
}

/// Says for how long a release is watched once it is done, and whether it may be rolled back then.
pub fn describe_watch(watch: Watch) -> Option<String> {
    if watch.for_s == 0 {
        return None;
    }
    let then = if watch.rolls_back { "it is rolled back" } else { "only an alarm is raised" };
    Some(format!("it is watched for up to {}; if it is clearly worse, {then}", write_time(watch.for_s)))
}

/// Says how many failures and how much delay the rollout tolerates.
fn describe_limits(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    lines.push(format!(
        "failures of {} ‰ of the open nodes hold it, of {} ‰ stop it (with four or more nodes, a stop needs two failures)",
        plan.hold_permille, plan.stop_permille
    ));
    lines.push(format!(
        "no progress for {} stops it; a node that does not begin within {} is replaced",
        write_time(plan.hold_s),
        write_time(plan.stage_s)
    ));
    if let Some(busy_s) = plan.busy_s {
        lines.push(format!("a machine that is busy puts its switch off for at most {}", write_time(busy_s)));
    }
    lines
}

/// Says what makes a node count as healthy.
fn describe_health(manifest: &Manifest) -> Vec<String> {
    let mut lines = Vec::new();
    let plan = &manifest.plan;
    let definition = Definition::of(manifest);
    if definition.as_ref().is_some_and(|definition| definition.own_probe().is_some()) {
        lines.push("a node is healthy only while the probes of its definition pass".to_owned());
    } else if plan.probes.is_empty() && definition.as_ref().is_some_and(Definition::is_settings) {
        lines.push("a node is healthy as long as the services that read the settings are".to_owned());
    } else if plan.probes.is_empty() {
        lines.push("no probe: a node is healthy as long as its process stays up".to_owned());
    }
    lines.extend(plan.probes.iter().map(describe_probe));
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

/// Makes a publisher's text safe to show: it must not send control characters to the signer's terminal.
fn escape_and_truncate(text: &str) -> String {
    let clean: String = text.chars().flat_map(char::escape_debug).take(2 * NAME_MAX).collect();
    if clean.chars().count() < text.chars().count() { format!("{clean}…") } else { clean }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::{Fact, Statement};
    use groundswell_protocol::trust::manifest::ComponentKind;

    use super::*;
    use crate::testing::{released, small_fleet};

    /// Returns a rollback with the usual rules and no bake.
    fn urgent_rollback() -> Manifest {
        let (keys, bundle) = small_fleet();
        let (_, signed) = released(&bundle, "web", &keys.release);
        let Ok((_, Statement::Manifest(release))) = Fact::read_body(&signed.body, None) else {
            panic!("a manifest")
        };
        Manifest {
            rolls_back: true,
            plan: Plan { bake_s: 0, judge: 3, ..Plan::default() },
            ..(*release).clone()
        }
    }

    /// Returns the lines after the one that says that the probes alone decide, if there is one.
    fn rules_that_only_report(manifest: &Manifest, targets: &[u32]) -> Option<Vec<String>> {
        let heading = "the probes alone decide this rollback, and these rules only report:";
        let lines = describe_plan(manifest, targets.last().copied(), targets);
        let position = lines.iter().position(|line| line == heading)?;
        Some(lines[position + 1..].to_vec())
    }

    #[test]
    fn probes_alone_decide_only_an_urgent_rollback_in_one_wave() {
        let urgent = urgent_rollback();
        assert_eq!(rules_that_only_report(&urgent, &[3]), Some(rules::describe(&urgent.plan)));
        assert_eq!(rules_that_only_report(&urgent, &[1, 3]), None, "two waves");
        assert_eq!(rules_that_only_report(&urgent, &[]), None, "unknown waves");

        let forward = Manifest { rolls_back: false, ..urgent.clone() };
        assert_eq!(rules_that_only_report(&forward, &[3]), None);

        let baking = Manifest { plan: Plan { bake_s: 1, ..urgent.plan.clone() }, ..urgent.clone() };
        assert_eq!(rules_that_only_report(&baking, &[3]), None);

        let definition = Some("boot.kernel = 'vmlinuz'".to_owned());
        let rebooting = Manifest { kind: ComponentKind::Kernel, definition, ..urgent.clone() };
        assert_eq!(rules_that_only_report(&rebooting, &[3]), None);

        let without_rules = Manifest { plan: Plan { bake_s: 0, judge: 1, ..Plan::default() }, ..urgent };
        assert_eq!(rules_that_only_report(&without_rules, &[3]), None);
    }

    #[test]
    fn signers_see_whether_the_watch_may_roll_back() {
        let watched = Manifest { rolls_back: false, plan: Plan::usual(3), ..urgent_rollback() };
        let said = |manifest: &Manifest| {
            describe_plan(manifest, None, &[]).into_iter().find(|line| line.starts_with("it is watched"))
        };
        assert!(said(&watched).unwrap().ends_with("1 d; if it is clearly worse, it is rolled back"));
        assert!(
            said(&Manifest { migrates: true, ..watched.clone() }).unwrap().ends_with("an alarm is raised")
        );
        assert_eq!(said(&Manifest { removes: true, ..watched }), None);
    }

    #[test]
    fn probe_commands_are_escaped_and_truncated() {
        assert_eq!(escape_and_truncate("check \u{1b}[2J"), "check \\u{1b}[2J");
        assert!(escape_and_truncate(&"x".repeat(1000)).ends_with('…'));
    }
}
