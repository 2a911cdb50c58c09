//! The few electors that answer for the whole fleet in one matter, such as who may run a migration.
//!
//! Every machine derives a committee from the census alone, so there is no election. **Who is chosen must never
//! change:** agents of two versions that chose differently could each find a majority, and grant one lease twice.
//!
//! A rollout's jury is no committee, since it depends on the release too: see [`crate::rollout::roster`].

use crate::bounds::{GRANTORS_MAX, HUBS_NAMED_MAX, JURY_MAX};
use crate::identity::NodeId;
use crate::trust::census::Census;

/// A job that a few electors do for the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committee {
    /// Grants places in a budget of unavailable machines.
    BudgetGrantors,
    /// Grants the seats of replicas.
    SeatGrantors,
    /// Grants the right to do what only one machine may, such as a migration.
    DutyGrantors,
    /// Decides which machine sends a notification, and remembers who owns each dataset.
    Witnesses,
    /// Collects the troubles that members report.
    TroubleCollectors,
    /// Collects the requests of machines that want to join.
    JoinCollectors,
    /// Answers the check-ins of devices, and keeps the files of their releases.
    Hubs,
}

impl Committee {
    /// The number of its members in a fleet that has enough electors.
    pub const fn size_max(self) -> usize {
        match self {
            Self::BudgetGrantors => JURY_MAX,
            Self::SeatGrantors => GRANTORS_MAX,
            Self::DutyGrantors => 64,
            Self::Witnesses | Self::TroubleCollectors => 5,
            Self::JoinCollectors => 3,
            Self::Hubs => HUBS_NAMED_MAX,
        }
    }

    /// Its members, in the order in which they take the lead.
    pub fn members(self, census: &Census) -> Vec<NodeId> {
        if self == Self::SeatGrantors {
            return spread_over_zones(census, self.size_max());
        }
        census.electors().take(self.size_max()).collect()
    }
}

/// The smallest part of a committee that shares a member with every other part of that size.
pub const fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// Takes electors from one zone after the other, so that most of them survive the loss of a zone.
fn spread_over_zones(census: &Census, size: usize) -> Vec<NodeId> {
    let mut taken_by_zone = vec![0; census.zones.len()];
    let mut ranked = Vec::new();
    for member in census.members.iter().filter(|member| member.elector) {
        let Some(taken) = taken_by_zone.get_mut(usize::from(member.zone)) else { continue };
        if *taken < size {
            ranked.push((*taken, member.node));
            *taken += 1;
        }
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, node)| node).take(size).collect()
}
