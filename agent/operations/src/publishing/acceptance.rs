//! Asks the machines that a release is for whether they would take it, before it is signed or published.

use std::collections::BTreeMap;

use groundswell_api::calls::request;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::builds::Builds;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_units::formatting::literal;

use super::checks::Checker;
use crate::catalog::definition_of;
use crate::daemon::Daemon;
use crate::members::{describe_members, machines_to_ask};

/// Returns warnings for each release. A refusal names every part of a bundle that no machine would take.
pub(super) fn check(set: &ReleaseSet, checker: &Checker<'_>) -> Result<Vec<Vec<String>>, Problem> {
    let mut warnings = Vec::new();
    let mut refusals = Vec::new();
    for manifest in set.manifests() {
        match check_release(manifest, checker) {
            Ok(found) => warnings.push(found),
            Err(refusal) => refusals.push(refusal),
        }
    }
    let Some(first) = refusals.first() else { return Ok(warnings) };
    let reasons: Vec<&str> = refusals.iter().map(|refusal| refusal.why.as_str()).collect();
    Err(Problem { why: reasons.join("\n  "), ..first.clone() })
}

/// Refuses a release if all machines that are asked would, and returns warnings if some would. Only containers, hosts,
/// network policies and builds for certain platforms are asked about.
fn check_release(manifest: &Manifest, checker: &Checker<'_>) -> Result<Vec<String>, Problem> {
    let Checker { agent, what, .. } = *checker;
    let definition = definition_of(manifest).unwrap_or_default();
    let depends_on_machine = definition.image().is_some()
        || definition.has_host()
        || definition.has_network_policy()
        || manifest.builds.is_some();
    if !depends_on_machine || manifest.rolls_back {
        return Ok(Vec::new());
    }

    let asked = machines_to_ask(agent.node, &manifest.select);
    let refusals = collect_refusals(manifest, &asked, agent.daemon);
    let names = checker.context.names();
    let reasons: Vec<_> = refusals
        .iter()
        .map(|(why, machines)| format!("on {} {why}", describe_members(machines, &names)))
        .collect();

    let name = &manifest.component;
    let refusing: usize = refusals.values().map(Vec::len).sum();
    if refusing > 0 && refusing == asked.len() && !checker.force {
        let audience_size = audiences::members(agent.node, &manifest.select).count();
        let which = if refusing == audience_size { "no machine" } else { "no machine that was asked" };
        let why = format!("{which} would take {name}: {}", reasons.join("; "));
        let todo = "change that, or choose other machines; with --force it waits for them";
        return Err(Problem::refused(what, why, todo));
    }
    Ok(reasons.iter().map(|reason| format!("{name} will be refused: {reason}")).collect())
}

/// Returns the machines that would refuse the release, grouped by their reason.
pub(super) fn collect_refusals(
    manifest: &Manifest,
    machines: &[NodeId],
    daemon: &Daemon,
) -> BTreeMap<String, Vec<NodeId>> {
    let mut refusals: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for (machine, answer) in daemon.ask_each(machines, &question_about(manifest)) {
        if let Ok(Some(why)) = answer {
            refusals.entry(literal(&why)).or_default().push(machine);
        }
    }
    refusals
}

/// Returns the request to which a machine answers why it would not take the release.
pub(crate) fn question_about(manifest: &Manifest) -> request::Accepts {
    request::Accepts {
        component: manifest.component.clone(),
        definition: manifest.definition.clone(),
        platforms: manifest.builds.iter().flat_map(Builds::platforms).cloned().collect(),
    }
}
