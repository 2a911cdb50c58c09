//! Where replicas are, as plain data.

use serde::{Deserialize, Serialize};

use super::context::{Grantors, Group};
use super::fit::Obstacles;
use super::message::{ReplicaState, Usage};
use super::usage::Recommendation;
use crate::failover::Record;
use crate::identity::NodeId;
use crate::trust::audience::Select;
use crate::trust::directive::{Directive, GroupId};
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::trust::placement::Replicas;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementStatus {
    /// Those of the whole fleet, in the order in which they become planner. Empty while no release has replicas.
    pub grantors: Vec<NodeId>,
    /// A grantor whose view `groups` has, of some at least. With `None` they list no replicas.
    pub told_by: Option<NodeId>,
    pub groups: Vec<GroupStatus>,
    /// By register, lifted ones too.
    pub directives: Vec<Directive>,
}

impl PlacementStatus {
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.directives.is_empty()
    }

    /// In the order in which they become planner.
    pub fn grantors_of<'a>(&'a self, group: &'a GroupStatus) -> &'a [NodeId] {
        if group.grantors.is_empty() { &self.grantors } else { &group.grantors }
    }

    /// Whether one of the group's grantors has said where its replicas are.
    pub fn knows(&self, group: &GroupStatus) -> bool {
        self.told_by.is_some() && !group.is_unheard
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    pub id: GroupId,
    pub component: ComponentName,
    pub audience: Select,
    /// Of the release whose `rules` count.
    pub version: String,
    pub order: ReleaseOrder,
    pub rules: Replicas,
    /// Otherwise its first release is still under way.
    pub is_done: bool,
    /// The audiences of later releases, whose machines are not this group's.
    pub yields_to: Vec<Select>,
    /// An operator's number.
    pub scaled_to: Option<u16>,
    /// The machines of replicas with state.
    pub fixed: Option<Vec<NodeId>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<Record>,
    pub wanted: u16,
    /// Those of its environments. The list is empty if it has the whole fleet's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grantors: Vec<NodeId>,
    /// None of its grantors has told of it, whatever those of other groups have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unheard: bool,
    /// Earlier grantors that may lack the member list. No exclusive replica runs while they could find a majority.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<NodeId>,
    /// The grantor hears from enough others to place replicas.
    pub has_majority: bool,
    /// The grantor has listened for long enough to know all replicas.
    pub is_complete: bool,
    pub replicas: Vec<ReplicaStatus>,
    /// Why a seat stays free.
    pub obstacles: Obstacles,
    pub recommendation: Option<Recommendation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub node: NodeId,
    /// `None` if it is beyond the wanted number, or still claims one.
    pub seat: Option<u16>,
    pub state: ReplicaState,
    /// It ends once it is replaced.
    pub is_leaving: bool,
    /// Its agent has ended in order, and its seat is kept for a while.
    pub is_restarting: bool,
    /// `state` may be outdated.
    pub is_silent: bool,
    pub usage: Option<Usage>,
}

impl ReplicaStatus {
    pub fn is_ready(&self) -> bool {
        self.state == ReplicaState::Ready && !self.is_silent
    }
}

impl GroupStatus {
    /// What the documents alone say.
    pub(crate) fn of(group: &Group, grantors: &Grantors) -> Self {
        Self {
            id: group.id,
            component: group.component().clone(),
            audience: group.manifest.select.clone(),
            version: group.manifest.version.clone(),
            order: group.manifest.order,
            rules: group.replicas().clone(),
            is_done: group.is_done,
            yields_to: group.yields_to.clone(),
            scaled_to: group.scaled_to,
            fixed: group.fixed.clone(),
            failover: group.failover.clone(),
            wanted: group.wanted(0),
            grantors: if grantors.rings.is_empty() { Vec::new() } else { grantors.members.clone() },
            is_unheard: true,
            awaited: Vec::new(),
            has_majority: false,
            is_complete: false,
            replicas: Vec::new(),
            obstacles: Vec::new(),
            recommendation: None,
        }
    }

    pub fn ready(&self) -> usize {
        self.replicas.iter().filter(|replica| replica.is_ready()).count()
    }

    /// The wanted replicas are seated and ready, and no others are left.
    pub fn is_settled(&self) -> bool {
        self.replicas.len() == usize::from(self.wanted)
            && self.replicas.iter().all(|replica| replica.is_ready() && replica.seat.is_some())
    }
}
