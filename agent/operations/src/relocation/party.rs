//! Finds the components that must move together, and says where the data of each is to come from.

use std::collections::BTreeSet;

use groundswell_application::homes::uses_files_of;
use groundswell_explain::replicas::yields;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Definition;

use crate::catalog::Agent;
use crate::datasets::Datasets;
use crate::replicas::homes::definition_of_group;

/// A component that is bound to a machine.
#[derive(Clone)]
pub(super) struct Bound {
    pub(super) group: GroupStatus,
    /// `None` if the agent cannot show it.
    pub(super) definition: Option<Definition>,
}

impl Bound {
    pub(super) fn all_on(node: NodeId, agent: Agent<'_>, fleet: &FleetBundle) -> Vec<Self> {
        let mut found = Vec::new();
        for group in &agent.node.placement.groups {
            if group.fixed.iter().flatten().any(|holder| *holder == node) && !yields(group, &node, agent.node)
            {
                found.push(Self {
                    group: group.clone(),
                    definition: definition_of_group(group, agent, fleet),
                });
            }
        }
        found
    }

    pub(super) fn name(&self) -> &ComponentName {
        &self.group.component
    }

    /// Returns the machines of its replicas before the move.
    pub(super) fn holders(&self) -> &[NodeId] {
        self.group.fixed.as_deref().unwrap_or_default()
    }

    /// A service may also be bound only because the data of its project is there.
    pub(super) fn has_state(&self) -> bool {
        self.definition.as_ref().is_none_or(|definition| definition.state.is_some())
    }

    pub(super) fn is_copied(&self) -> bool {
        let state = self.definition.as_ref().and_then(|definition| definition.state.as_ref());
        state.is_none_or(|state| state.copies > 0)
    }

    pub(super) fn has_process(&self) -> bool {
        self.definition.as_ref().is_none_or(Definition::has_process)
    }

    fn moves_with(&self, other: &Self) -> bool {
        let has_same_failover = self.group.failover.is_some() && self.group.failover == other.group.failover;
        has_same_failover || self.uses_files_of(other) || other.uses_files_of(self)
    }

    fn uses_files_of(&self, owner: &Self) -> bool {
        self.definition.as_ref().is_some_and(|definition| uses_files_of(definition, owner.name()))
    }
}

/// Returns `first` and all of the `candidates` that share files with it, also through others. Owners come before those
/// that use their files.
pub(super) fn gather(first: &ComponentName, candidates: Vec<Bound>) -> Vec<Bound> {
    let (mut found, mut others): (Vec<_>, Vec<_>) =
        candidates.into_iter().partition(|bound| bound.name() == first);
    while let Some(index) = others.iter().position(|other| found.iter().any(|bound| bound.moves_with(other)))
    {
        found.push(others.remove(index));
    }

    let mut ordered = Vec::new();
    while !found.is_empty() {
        let is_free = |bound: &Bound| found.iter().all(|other| !bound.uses_files_of(other));
        // Two may use each other's volumes.
        let index = found.iter().position(is_free).unwrap_or(0);
        ordered.push(found.remove(index));
    }
    ordered
}

/// Where the current data of a replica is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whereabouts {
    Source,
    /// An earlier move has brought it there, and only its directive is gone.
    Target,
    Elsewhere(NodeId),
}

/// `idle` are the owners of the environment's datasets on which the component is not placed.
pub(super) fn whereabouts(
    datasets: &Datasets,
    idle: &BTreeSet<NodeId>,
    from: NodeId,
    to: NodeId,
) -> Whereabouts {
    if datasets.is_owner(&from) {
        return Whereabouts::Source;
    }
    if idle.contains(&to) {
        return Whereabouts::Target;
    }
    idle.first().map_or(Whereabouts::Source, |owner| Whereabouts::Elsewhere(*owner))
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::bound_group;
    use groundswell_release::sample::node;

    use super::*;
    use crate::datasets::tests::claim_of;

    fn party(first: &str, definitions: &[(&str, String)]) -> Vec<String> {
        let groups: Vec<_> = definitions.iter().map(|(name, _)| bound_group(name, &[node(1)])).collect();
        let mut candidates = Vec::new();
        for (group, (_, text)) in groups.iter().zip(definitions) {
            candidates
                .push(Bound { group: group.clone(), definition: Some(Definition::parse(text).unwrap()) });
        }
        let party = gather(&ComponentName::new(first).unwrap(), candidates);
        party.iter().map(|bound| bound.name().to_string()).collect()
    }

    #[test]
    fn all_that_share_a_volume_move_together_and_owners_first() {
        let container = |volumes: &str| format!("image = 'nginx:1'\ncontainer.volumes = [{volumes}]");
        let project = [
            ("reader", container("'worker/spool:/a:ro'")),
            ("worker", container("'app/uploads:/a', 'spool:/b'")),
            ("cache", container("'uploads:/a'")),
            ("app", container("'uploads:/a'")),
        ];
        for first in ["app", "worker", "reader"] {
            assert_eq!(party(first, &project), ["app", "worker", "reader"]);
        }
        assert_eq!(party("cache", &project), ["cache"]);
    }

    #[test]
    fn an_applications_processes_move_with_it_unless_they_have_replicas() {
        let process = |more: &str| format!("run = ['sleep', '1']\napplication = 'web'\n{more}");
        let application = [
            ("web-jobs", process("")),
            ("web-queue", process("replicas = 1\n[state]")),
            ("web", "run = ['sleep', '1']\n[state]".to_owned()),
        ];
        assert_eq!(party("web", &application), ["web", "web-jobs"]);
    }

    #[test]
    fn data_is_taken_only_from_its_owner() {
        let find = |owners: &[u8]| {
            let claims = owners.iter().copied().map(claim_of).collect();
            let datasets = Datasets::new(claims);
            let idle = owners.iter().copied().filter(|owner| *owner != 1).map(node).collect();
            whereabouts(&datasets, &idle, node(1), node(2))
        };
        assert_eq!(find(&[1, 2]), Whereabouts::Source);
        assert_eq!(find(&[2]), Whereabouts::Target);
        assert_eq!(find(&[3]), Whereabouts::Elsewhere(node(3)));
        assert_eq!(find(&[]), Whereabouts::Source);
    }
}
