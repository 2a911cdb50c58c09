//! Refuses a release that would leave data out of backups unasked, or migrate only a part of it.

use std::collections::BTreeMap;

use groundswell_api::calls::request;
use groundswell_explain::Wording;
use groundswell_project::compose::Mark;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Definition, StateTable};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::problem::Problem;

use crate::catalog::predecessors::Predecessors;
use crate::catalog::{Agent, definition_of, title_of};
use crate::members::may_answer;
use crate::risks::Risk;

/// In a larger audience, some machines stand for all.
const ASKED_MAX: usize = 256;

/// Refuses a definition that does not say what the files are which machines have in `$STATE_DIRECTORY`.
///
/// A machine that is not asked or does not answer loses nothing: it leaves its files in use, and backups report them.
pub(crate) fn check_declared(
    component: &ComponentName,
    definition: &Definition,
    audience: &Select,
    agent: Agent<'_>,
    what: &str,
) -> Result<(), Problem> {
    let status = agent.node;
    let has_run = status.rollouts.iter().any(|rollout| rollout.component == *component);
    if !has_run || !definition.leaves_state_undeclared() {
        return Ok(());
    }

    let members = status.members.iter().filter(|member| audience.selects(&member.enrolment));
    let reachable = members.filter(|member| !member.enrolment.is_device() && may_answer(member, status));
    let asked: Vec<NodeId> = reachable.map(|member| member.enrolment.node).take(ASKED_MAX).collect();
    let mut keepers = Vec::new();
    for (node, answer) in agent.daemon.ask_each(&asked, &request::HasFiles { component: component.clone() }) {
        if matches!(answer, Ok(true)) {
            keepers.push(node);
        }
    }
    if keepers.is_empty() {
        return Ok(());
    }

    let machines = Wording::of(status).machines(&keepers);
    let why =
        format!("{component} has files in $STATE_DIRECTORY on {machines}, and no backup would have them");
    let todo = StateTable::of(component, definition.application.as_ref()).choices();
    Err(Problem::refused(what, why, todo).in_definition())
}

/// Makes [`check_declared`] for a release that may have been built without an agent.
pub(super) fn check_built_release(manifest: &Manifest, agent: Agent<'_>, what: &str) -> Result<(), Problem> {
    let definition = definition_of(manifest).unwrap_or_default();
    if !definition.closes_state_directory || !definition.has_process() {
        return Ok(());
    }
    check_declared(&manifest.component, &definition, &manifest.select, agent, what)
}

/// Refuses a release whose `folders` leave out what is backed up today.
pub(super) fn check_folders(
    manifest: &Manifest,
    agent: Agent<'_>,
    fleet: &FleetBundle,
    what: &str,
) -> Result<(), Problem> {
    // The folders of a Compose service follow its mounts, so it cannot write to one that is dropped.
    let is_compose = manifest.definition.as_deref().and_then(Mark::parse).is_some();
    if manifest.rolls_back || is_compose {
        return Ok(());
    }
    let Some(state) = definition_of(manifest).and_then(|definition| definition.state) else { return Ok(()) };

    for earlier in Predecessors::at(agent, &manifest.component, &manifest.select, fleet).in_force {
        let saved = definition_of(&earlier.manifest).and_then(|definition| definition.state);
        let Some(folder) = saved.and_then(|saved| saved.dropped_by(&state)) else { continue };
        let why = format!(
            "{} has all of \"{}\" in its backups, and this release would not",
            title_of(&earlier.manifest),
            folder.display()
        );
        let todo = format!(
            "add that to `folders`, and name what may be lost in `exclude`; or add {}",
            Risk::LostData
        );
        return Err(Problem::refused(what, why, todo));
    }
    Ok(())
}

/// Refuses a migration, which runs on one machine, if several have state of their own.
pub(super) fn check_migration(release: &ReleaseDirectory, what: &str) -> Result<(), Problem> {
    let manifest = release.manifest();
    if !manifest.migrates {
        return Ok(());
    }
    let Statement::Census(census) = &release.pinned_census()?.statement else { return Ok(()) };
    let machines = most_in_one(manifest.members(census).map(|member| member.ring));
    if !migrates_only_a_part(&definition_of(manifest).unwrap_or_default(), machines) {
        return Ok(());
    }
    let why =
        format!("each machine of {} has its own state, and `migrate` runs on only one", manifest.component);
    let todo = "rename that hook to `before_switch`, which runs on each machine";
    Err(Problem::refused(what, why, todo))
}

/// Whether it has a migration, and state on several machines of one environment: on `machines` now, or on more later.
pub(crate) fn migrates_only_a_part(definition: &Definition, machines: usize) -> bool {
    let may_spread =
        definition.is_on_each_machine || definition.replica_rules().is_some_and(|rules| rules.max > 1);
    definition.migrates() && definition.state.is_some() && (machines > 1 || may_spread)
}

/// Takes the environment of each machine, and returns how many machines the largest has.
pub(crate) fn most_in_one(environments: impl Iterator<Item = impl Ord>) -> usize {
    let mut machines = BTreeMap::new();
    for environment in environments {
        *machines.entry(environment).or_insert(0) += 1;
    }
    machines.into_values().max().unwrap_or(0)
}
