//! Says which machines placement binds a component to.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::audience::Select;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;

pub(super) struct Binding {
    /// Those of all audiences.
    pub(super) machines: Vec<NodeId>,
    /// The audience of the machine that asks has just one.
    pub(super) is_single: bool,
}

impl Binding {
    /// Adds a machine that a rollout gives a further replica. Placement names it only once that rollout is done.
    pub(super) fn widened_to(mut self, node: NodeId) -> Self {
        self.machines.push(node);
        Self { is_single: false, ..self }
    }
}

/// Whether a rollout is under way that runs the component on this machine and on others.
pub(crate) fn is_one_of_several(component: &ComponentName, node: &Node, me: NodeId) -> bool {
    node.manifests_of(component).any(|(rollout, manifest)| {
        let Some(census) = node.census_of(rollout).filter(|_| node.is_under_way(rollout)) else {
            return false;
        };
        let members: Vec<NodeId> = manifest.members(census).map(|member| member.node).collect();
        members.len() > 1 && members.contains(&me)
    })
}

/// Returns `None` if no release for this machine binds the component.
pub(super) fn binding(
    groups: &[GroupStatus],
    component: &ComponentName,
    me: NodeId,
    census: Option<&Census>,
) -> Option<Binding> {
    let includes = |audience: &Select, node: &NodeId| {
        census.and_then(|census| Some(audience.includes(census, census.member(node)?))).unwrap_or(false)
    };
    let has_yielded =
        |group: &GroupStatus, node: &NodeId| group.yields_to.iter().any(|later| includes(later, node));

    let mut machines = Vec::new();
    let mut own_size = None;
    for group in groups.iter().filter(|group| group.component == *component) {
        let Some(fixed) = &group.fixed else { continue };
        machines.extend(fixed.iter().filter(|node| !has_yielded(group, node)));
        if (fixed.contains(&me) || includes(&group.audience, &me)) && !has_yielded(group, &me) {
            own_size = own_size.max(Some(fixed.len()));
        }
    }
    own_size.map(|size| Binding { machines, is_single: size == 1 })
}
