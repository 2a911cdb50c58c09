//! Finds where a failover had taken a service. No signed document says that, and a restored fleet has no record of it.

use groundswell_application::homes::{uses_files_of, yields};
use groundswell_explain::health::member;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Definition;
use groundswell_state::copies::Head;

use crate::catalog::Agent;
use crate::replicas::homes::definition_of_group;

pub(super) struct Successors<'a> {
    pub(super) agent: Agent<'a>,
    pub(super) fleet: &'a FleetBundle,
    pub(super) copies: Vec<&'a Head>,
    /// Returns the machine that has replaced this one, or else this one.
    pub(super) heir_of: &'a dyn Fn(NodeId) -> NodeId,
}

impl Successors<'_> {
    /// Returns the machine that last ran the group, as far as the copies show it.
    pub(super) fn last_home(&self, group: &GroupStatus) -> Option<NodeId> {
        let definition = definition_of_group(group, self.agent, self.fleet)?;
        if definition.state.is_some() {
            return self.last_owner(group);
        }
        for other in self.agent.node.placement.groups.iter().filter(|other| other.audience == group.audience)
        {
            let Some(theirs) = definition_of_group(other, self.agent, self.fleet) else { continue };
            let is_project = theirs.failover().is_some() && share_network(&definition, &theirs);
            if is_project || uses_files_of(&definition, &other.component) {
                return self.last_owner(other);
            }
        }
        None
    }

    fn last_owner(&self, group: &GroupStatus) -> Option<NodeId> {
        let Some([home]) = group.fixed.as_deref() else { return None };
        let status = self.agent.node;
        let is_in_audience = |head: &Head| {
            let heir = (self.heir_of)(head.owner);
            let is_selected =
                member(status, &heir).is_some_and(|member| group.audience.selects(&member.enrolment));
            is_selected && !yields(group, &heir, status)
        };
        let mut copies = self.copies.clone();
        copies.retain(|head| {
            head.component == group.component && (head.owner == *home || is_in_audience(head))
        });

        let own = copies.iter().filter(|head| head.owner == *home).max_by_key(|head| head.unix_ms);
        let dataset = own.or(copies.iter().max_by_key(|head| head.unix_ms))?.dataset?;
        copies.retain(|head| head.dataset == Some(dataset));
        copies.iter().max_by_key(|head| head.position).map(|head| head.owner)
    }
}

fn share_network(one: &Definition, other: &Definition) -> bool {
    let Some(own) = one.container() else { return false };
    let Some(theirs) = other.container() else { return false };
    own.networks.iter().any(|network| theirs.networks.contains(network))
}
