//! Where the machines of each release were when it was signed.
//!
//! Today's labels cannot tell an environment that has lost its database from one that never had any.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::names::ComponentName;

use crate::fleet::Fleet;
use crate::release::Release;

#[derive(Clone, Debug, Default)]
pub struct Origins(pub(crate) BTreeMap<RolloutId, Origin>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Origin {
    /// The environment that each machine of the fleet had.
    pub(crate) environments: BTreeMap<NodeId, String>,
    /// The machines that took part in the rollout, or that its state has been moved to since.
    pub(crate) members: Vec<NodeId>,
    /// It runs only on its members, since they have its state.
    pub(crate) is_bound: bool,
}

impl Origins {
    pub fn of_node(node: &Node, component: &ComponentName, groups: &[GroupStatus]) -> Self {
        let mut origins = BTreeMap::new();
        for (rollout, manifest) in node.manifests_of(component) {
            let Some(census) = node.census_of(rollout) else { continue };
            let group = groups.iter().find(|group| {
                group.component == *component
                    && group.order == manifest.order
                    && group.audience == manifest.select
            });
            let members = match group.and_then(|group| group.fixed.clone()) {
                Some(fixed) => fixed,
                None => manifest.members(census).map(|member| member.node).collect(),
            };
            let environments =
                census.enrolments().into_iter().map(|machine| (machine.node, machine.ring)).collect();
            let is_bound = manifest.placement.as_ref().is_some_and(|placement| placement.replicas.has_state);
            origins.insert(rollout, Origin { environments, members, is_bound });
        }
        Self(origins)
    }

    /// Returns a machine's environment at the time when the release was signed.
    pub(crate) fn environment_at(&self, release: &Release, node: &NodeId) -> Option<&str> {
        self.0.get(&release.rollout)?.environments.get(node).map(String::as_str)
    }

    /// Returns the environments of the release's members at that time.
    pub(crate) fn first_environments(&self, release: &Release) -> BTreeSet<&str> {
        let members = self.0.get(&release.rollout).into_iter().flat_map(|origin| &origin.members);
        members.filter_map(|node| self.environment_at(release, node)).collect()
    }

    /// Whether the release prepared a new name for an environment: it names both, and no machine had the new one yet.
    pub(crate) fn renames(&self, release: &Release, former: &str, new: &str) -> bool {
        let Some(origin) = self.0.get(&release.rollout) else { return false };
        let names = |name: &str| release.audience().rings.iter().any(|ring| ring == name);
        former != new && names(former) && names(new) && origin.environments.values().all(|name| name != new)
    }

    /// Whether the release was signed to run on this machine's state.
    pub(crate) fn binds(&self, release: &Release, node: NodeId) -> bool {
        self.0.get(&release.rollout).is_some_and(|origin| origin.is_bound && origin.members.contains(&node))
    }

    /// Returns the machines that the release was or is meant to run on, including those that have left the fleet.
    pub(crate) fn machines(&self, release: &Release, fleet: &Fleet) -> BTreeSet<NodeId> {
        let origin = self.0.get(&release.rollout);
        let mut machines: BTreeSet<NodeId> =
            origin.into_iter().flat_map(|origin| &origin.members).copied().collect();
        if origin.is_none_or(|origin| !origin.is_bound) {
            machines.extend(fleet.machines(release.audience()).map(|machine| machine.node));
        }
        machines
    }
}

#[cfg(test)]
impl Origins {
    /// Adds a release to the fleet, as if it were signed now.
    pub(crate) fn sign(&mut self, fleet: &mut Fleet, release: Release) -> &mut Origin {
        let origin = self.0.entry(release.rollout).or_default();
        let everybody = Default::default();
        origin.environments =
            fleet.machines(&everybody).map(|machine| (machine.node, machine.ring.clone())).collect();
        origin.members = fleet.machines(release.audience()).map(|machine| machine.node).collect();
        fleet.insert(release);
        origin
    }
}

/// Returns the fleet with its machines in these environments. One whose entry is empty was retired.
#[cfg(test)]
pub(crate) fn relabelled(fleet: &Fleet, environments: &[&str]) -> Fleet {
    let mut machines: Vec<_> =
        crate::testing::fleet(environments).machines(&Default::default()).cloned().collect();
    machines.retain(|machine| !machine.ring.is_empty());
    Fleet::new(machines, fleet.components().flat_map(|component| fleet.releases(component)).cloned())
}
