//! Finds the machines on which a release with state starts on its data.

use std::collections::BTreeSet;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;

use super::holders;

/// The owners of the datasets that concern an audience.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Owners {
    /// Its members.
    pub within: BTreeSet<NodeId>,
    /// Other members, whose data is of one of its environments.
    pub outside: BTreeSet<NodeId>,
    /// Machines of its environments that have left the fleet.
    pub retired: BTreeSet<NodeId>,
}

/// What is known of the machines of a release with state.
pub struct Evidence {
    /// The machines that placement names.
    pub placed: BTreeSet<NodeId>,
    /// Without those outside the audience that have a release of their own.
    pub owners: Owners,
    pub wanted: usize,
}

/// Why a release cannot be placed without a guess.
#[derive(Debug, PartialEq, Eq)]
pub enum Doubt {
    /// More machines have data than are to run it.
    Several(Vec<NodeId>),
    /// This owner is not in the audience.
    Outside(NodeId),
}

impl Evidence {
    /// Keeps the placed machines, but puts owners in the place of those that own nothing. Data that is left from a
    /// larger number of replicas is outdated, so its owner gets no place that is merely new.
    pub fn machines(&self) -> Result<BTreeSet<NodeId>, Doubt> {
        let Self { placed, owners, wanted } = self;
        let without_data: Vec<NodeId> = placed.difference(&owners.within).copied().collect();
        let places = if placed.is_empty() { *wanted } else { without_data.len() };
        if places == 0 {
            return Ok(placed.clone());
        }

        let idle: Vec<NodeId> = owners.within.difference(placed).copied().collect();
        if idle.len() > places {
            return Err(Doubt::Several(idle));
        }
        if idle.len() < places
            && let Some(owner) = owners.outside.first()
        {
            return Err(Doubt::Outside(*owner));
        }
        let mut machines = owners.within.clone();
        machines.extend(without_data.into_iter().skip(idle.len()));
        Ok(machines)
    }
}

/// Whether the audience merely takes in a machine that the component is bound to for another audience.
pub fn takes_in_home(status: &Status, component: &ComponentName, audience: &Select) -> bool {
    let has_same_machines =
        |other| audiences::members(status, other).eq(audiences::members(status, audience));
    let mut groups = status.placement.groups.iter().filter(|group| group.component == *component);
    let is_bound = groups.any(|group| group.fixed.is_some() && has_same_machines(&group.audience));
    !is_bound && !holders(status, component, audience).is_empty()
}

/// Whether a release without placement would free a component from these homes. An audience of its one home does not,
/// since `swell fleet admit` refuses a second machine for unbound state.
pub fn would_spread(status: &Status, audience: &Select, homes: &BTreeSet<NodeId>) -> bool {
    let members = audiences::members(status, audience).map(|member| member.node);
    let is_confined = homes.len() == 1 && members.eq(homes.iter().copied());
    !homes.is_empty() && !is_confined
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::node;

    use super::*;

    fn nodes(numbers: &[u8]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(node).collect()
    }

    fn machines(
        placed: &[u8],
        within: &[u8],
        outside: &[u8],
        wanted: usize,
    ) -> Result<BTreeSet<NodeId>, Doubt> {
        let owners = Owners { within: nodes(within), outside: nodes(outside), retired: nodes(&[9]) };
        Evidence { placed: nodes(placed), owners, wanted }.machines()
    }

    #[test]
    fn after_a_removal_it_returns_to_its_owners() {
        assert_eq!(machines(&[], &[2], &[], 1), Ok(nodes(&[2])));
        assert_eq!(machines(&[], &[2, 3], &[], 3), Ok(nodes(&[2, 3])));
        assert_eq!(machines(&[], &[], &[], 1), Ok(nodes(&[])));
    }

    #[test]
    fn an_owner_takes_the_place_of_a_machine_that_its_data_has_left() {
        assert_eq!(machines(&[1], &[2], &[], 1), Ok(nodes(&[2])));
        assert_eq!(machines(&[1, 3], &[2, 3], &[], 2), Ok(nodes(&[2, 3])));
    }

    #[test]
    fn a_placed_machine_stays_unless_an_owner_needs_its_place() {
        assert_eq!(machines(&[1], &[], &[], 1), Ok(nodes(&[1])));
        // The others are left from a larger number of replicas.
        assert_eq!(machines(&[1], &[1, 2], &[3], 2), Ok(nodes(&[1])));
    }

    #[test]
    fn it_refuses_to_choose_between_datasets_or_to_leave_one_behind() {
        assert_eq!(machines(&[], &[1, 2], &[], 1), Err(Doubt::Several(vec![node(1), node(2)])));
        assert_eq!(machines(&[], &[], &[2], 1), Err(Doubt::Outside(node(2))));
        assert_eq!(machines(&[1], &[], &[2], 1), Err(Doubt::Outside(node(2))));
        assert_eq!(machines(&[], &[1], &[2], 2), Err(Doubt::Outside(node(2))));
        assert_eq!(machines(&[], &[1], &[2], 1), Ok(nodes(&[1])));
    }
}
