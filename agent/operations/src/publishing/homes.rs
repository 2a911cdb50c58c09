//! Refuses a release that was built without knowing which machines have its component's data.

use std::collections::BTreeSet;

use groundswell_application::homes::location::{takes_in_home, would_spread};
use groundswell_explain::Wording;
use groundswell_project::compose::Mark;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::problem::Problem;

use crate::catalog::{Agent, definition_of};
use crate::replicas::location::Search;

pub(super) fn check(release: &ReleaseDirectory, agent: Agent<'_>, what: &str) -> Result<(), Problem> {
    let manifest = release.manifest();
    let Some(definition) = definition_of(manifest) else { return Ok(()) };
    if definition.state.is_none() || definition.is_on_each_machine || !definition.has_process() {
        return Ok(());
    }
    let search = Search { agent, component: &manifest.component, audience: &manifest.select, replicas: None };
    if manifest.placement.is_none() {
        return check_unplaced(manifest, search, what);
    }

    // The data may have moved since the release was built.
    let Statement::Census(census) = &release.pinned_census()?.statement else { return Ok(()) };
    let named: BTreeSet<NodeId> = manifest.members(census).map(|member| member.node).collect();
    let replicas = definition.has_replicas().then_some(named.len());
    let machines = Search { replicas, ..search }.run(&mut Vec::new())?;
    let Some((owner, other)) = machines.difference(&named).zip(named.difference(&machines)).next() else {
        return Ok(());
    };
    let wording = Wording::of(agent.node);
    let why = format!(
        "the data of {} is on {}, and this release would start it on {}",
        manifest.component,
        wording.machine(owner),
        wording.machine(other)
    );
    Err(Problem::refused(what, why, "build it again with --agent"))
}

fn check_unplaced(manifest: &Manifest, search: Search<'_>, what: &str) -> Result<(), Problem> {
    // A Compose service is always built with an agent, and its `mode: global` is not in its definition.
    if manifest.definition.as_deref().and_then(Mark::parse).is_some() {
        return Ok(());
    }
    let Search { agent, component, audience, .. } = search;
    if takes_in_home(agent.node, component, audience) {
        return Ok(());
    }
    let homes = search.run(&mut Vec::new())?;
    if !would_spread(agent.node, audience, &homes) {
        return Ok(());
    }
    let why = format!("{component} stays with its state, and this release would start it on every machine");
    let todo = "build it again with --agent; or write replicas = \"all\" if that is meant";
    Err(Problem::refused(what, why, todo).in_definition())
}
