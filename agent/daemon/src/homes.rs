//! Prepares for the loss of a machine that has a replica with state, or is the only one of a release.

use std::collections::BTreeMap;

use groundswell_application::keepers::{self, KEEPERS};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::status::{GroupStatus, PlacementStatus};
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::Definition;

use crate::node::LocalNode;

/// A release whose files are kept for a successor.
pub(crate) struct Kept {
    pub(crate) manifest: Manifest,
    /// These machines run it. In a large fleet they may have no link with this one.
    pub(crate) sources: Vec<NodeId>,
}

/// Returns the releases whose files this machine keeps for a successor. Nobody else may have them once their machine is
/// lost.
pub(crate) fn releases_to_keep(
    node: &LocalNode,
    own: NodeId,
    members: &[Enrolment],
) -> BTreeMap<RolloutId, Kept> {
    let mut releases = of_single_machines(node, own, members);
    releases.extend(of_replicas_with_state(node, own));
    releases
}

fn of_single_machines(node: &LocalNode, own: NodeId, members: &[Enrolment]) -> BTreeMap<RolloutId, Kept> {
    let mut releases = BTreeMap::new();
    for (rollout, manifest) in node.done_manifests() {
        if !keepers::needs_keepers(manifest, members) || !keepers::keepers(manifest, members).contains(&own) {
            continue;
        }
        let audience = members.iter().filter(|member| manifest.select.selects(member));
        let sources: Vec<NodeId> = audience.map(|member| member.node).collect();
        if !sources.contains(&own) {
            releases.insert(rollout, Kept { manifest: without_deltas(manifest), sources });
        }
    }
    releases
}

/// Their settings are kept too.
fn of_replicas_with_state(node: &LocalNode, own: NodeId) -> BTreeMap<RolloutId, Kept> {
    let placement = node.placement(node.now());
    let mut releases = BTreeMap::new();
    for group in placement.groups.iter().filter(|group| group.is_done) {
        if !keepers_of_group(&placement, group).contains(&own) {
            continue;
        }
        let Some(machines) = &group.fixed else { continue };
        if node.installed(&group.component).is_some_and(|slots| slots.active.is_some())
            && machines.contains(&own)
        {
            continue;
        }
        let sources: Vec<NodeId> = machines.iter().copied().filter(|machine| *machine != own).collect();
        let mut manifests = node.manifests_of(&group.component).map(|(_, manifest)| manifest);
        let Some(main) = manifests.find(|manifest| manifest.order == group.order) else { continue };
        let mut components = vec![group.component.clone()];
        components.extend(main.requires.iter().map(|required| required.component.clone()));
        if let Some(definition) = Definition::of(main) {
            components.extend(definition.config);
        }

        for component in &components {
            for (rollout, manifest) in node.manifests_of(component) {
                if node.is_done(rollout) && manifest.select.overlaps(&group.audience) {
                    releases.insert(
                        rollout,
                        Kept { manifest: without_deltas(manifest), sources: sources.clone() },
                    );
                }
            }
        }
    }
    releases
}

/// Puts the keepers first among the `holders` of a done release, if this machine is its only one, or has yet to start a
/// replica with state.
pub(crate) fn add_keepers(
    node: &LocalNode,
    own: NodeId,
    rollout: RolloutId,
    members: &[Enrolment],
    holders: &mut Vec<NodeId>,
) {
    let placement = node.placement(node.now());
    let is_successor = |group: &&GroupStatus| {
        let is_own = group.fixed.iter().flatten().any(|machine| *machine == own);
        is_own && node.installed(&group.component).is_none_or(|slots| slots.active.is_none())
    };
    let groups = placement.groups.iter().filter(is_successor);
    let mut all: Vec<NodeId> = groups.flat_map(|group| keepers_of_group(&placement, group)).collect();
    if let Some((_, manifest)) = node.done_manifests().find(|(done, _)| *done == rollout)
        && keepers::needs_keepers(manifest, members)
    {
        all.extend(keepers::keepers(manifest, members));
    }
    for keeper in all {
        if keeper != own && !holders.contains(&keeper) {
            holders.insert(0, keeper);
        }
    }
}

/// Returns the group's first grantors. The fleet's fill them up, since an environment may have a single machine.
fn keepers_of_group(placement: &PlacementStatus, group: &GroupStatus) -> Vec<NodeId> {
    let own = placement.grantors_of(group);
    let others = placement.grantors.iter().filter(|grantor| !own.contains(grantor));
    own.iter().chain(others).copied().take(KEEPERS).collect()
}

/// A successor has no earlier version, and the deltas may be gone.
fn without_deltas(manifest: &Manifest) -> Manifest {
    let mut manifest = manifest.clone();
    manifest.deltas.clear();
    manifest.earlier_deltas.clear();
    for build in manifest.builds.iter_mut().flat_map(|builds| &mut builds.others) {
        build.deltas.clear();
    }
    manifest
}
