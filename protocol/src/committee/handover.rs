//! How a committee learns that its predecessor grants nothing more (S27).
//!
//! Two committees need not share a member, so the old one could go on in a part of the fleet that lacks the new census. A
//! voter that has a census on its disk grants under no earlier one. Once most of the old committee say so, it has no
//! majority left, and its leases run out. `node/handing_over.rs` asks them.

use wincode::{SchemaRead, SchemaWrite};

use super::majority;
use crate::bounds::ADOPTIONS_MAX;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::trust::census::Census;

/// What a machine knows of the censuses that voters have adopted. It only rises, and voters pass it on, so that one which
/// joins later need not ask another environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Adoptions {
    /// Each voter with the [order](Census::order) of a census on its disk, by rising key.
    censuses: Vec<(NodeId, u64)>,
    /// The leases of migrations and budgets have ended that were granted while all environments shared their voters.
    pub(crate) have_shared_leases_ended: bool,
}

impl Adoptions {
    pub(crate) fn is_valid(&self) -> bool {
        self.censuses.len() <= ADOPTIONS_MAX && self.censuses.is_sorted_by(|one, next| one.0 < next.0)
    }

    /// Returns 0 for a voter of which nothing is known.
    pub(crate) fn of(&self, voter: &NodeId) -> u64 {
        self.position(voter).map_or(0, |index| self.censuses[index].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.censuses.iter().copied()
    }

    /// Returns whether it was news.
    pub(crate) fn raise(&mut self, voter: NodeId, order: u64) -> bool {
        match self.position(&voter) {
            Ok(index) if self.censuses[index].1 < order => self.censuses[index].1 = order,
            Err(index) if self.censuses.len() < ADOPTIONS_MAX => self.censuses.insert(index, (voter, order)),
            Ok(_) | Err(_) => return false,
        }
        true
    }

    pub(crate) fn forget_retired(&mut self, census: &Census) {
        self.censuses.retain(|(voter, _)| census.member(voter).is_some());
    }

    fn position(&self, voter: &NodeId) -> Result<usize, usize> {
        self.censuses.binary_search_by_key(voter, |(known, _)| *known)
    }
}

/// The committee of an earlier census.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Predecessor {
    pub(crate) members: Vec<NodeId>,
    /// The order of the census that has replaced it.
    pub(crate) replaced_by: u64,
}

impl Predecessor {
    /// Returns the members that may still grant, or none once they are too few for a majority.
    ///
    /// A retired member counts as stopped. It never answers, and retiring it is the operator's word that it is gone.
    pub(crate) fn awaited(&self, adoptions: &Adoptions, newest: &Census) -> Vec<NodeId> {
        swappable!(awaited_predecessors());
        let may_grant =
            |member: &NodeId| newest.member(member).is_some() && adoptions.of(member) < self.replaced_by;
        let remaining: Vec<NodeId> = self.members.iter().copied().filter(may_grant).collect();
        if remaining.len() < majority(self.members.len()) { Vec::new() } else { remaining }
    }
}
