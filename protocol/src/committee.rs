//! The few electors that answer for the whole fleet in one matter, such as who may run a migration.
//!
//! Every machine derives a committee from the census alone, so there is no election. **Who is chosen from a given census
//! must never change:** agents of two versions that chose differently could each find a majority, and grant one lease
//! twice. A new rule therefore applies only to censuses that older agents cannot read, as [`OWN_VOTERS_SINCE`] does.
//!
//! Under such a census each environment has committees of its own (L11): see [`voters_for`]. [`handover`] keeps a committee
//! from granting while its predecessor still may (S27).
//!
//! A rollout's jury is no committee, since it depends on the release too: see [`crate::rollout::roster`].

pub mod handover;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::bounds::{GRANTORS_MAX, HUBS_NAMED_MAX, JURY_MAX};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::trust::census::{Census, Member};
use crate::version::AgentVersion;

/// Environments decide for themselves under a census that needs this agent or a later one.
pub const OWN_VOTERS_SINCE: AgentVersion = AgentVersion::UNRELEASED;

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

    /// Its members for the whole fleet, in the order in which they take the lead.
    pub fn members(self, census: &Census) -> Vec<NodeId> {
        self.members_for(census, &[])
    }

    /// Its members for one environment.
    pub fn members_in(self, census: &Census, ring: &str) -> Vec<NodeId> {
        self.members_for(census, &[ring.to_owned()])
    }

    /// Its members for the whole fleet, and then those for each environment that are not among them.
    pub fn members_everywhere(self, census: &Census) -> Vec<NodeId> {
        let mut all = self.members(census);
        if !census.has_own_voters() {
            return all;
        }
        for member in census.rings.iter().flat_map(|ring| self.members_in(census, ring)) {
            if !all.contains(&member) {
                all.push(member);
            }
        }
        all
    }

    /// Its members for what concerns only these environments. An empty list stands for all.
    pub fn members_for(self, census: &Census, rings: &[String]) -> Vec<NodeId> {
        let voters = voters_for(census, rings);
        match self {
            // Most of them survive the loss of a zone.
            Self::SeatGrantors => spread(&voters, |voter| voter.zone, self.size_max()),
            // Devices find one in their own environment.
            Self::Hubs if census.has_own_voters() => spread(&voters, |voter| voter.ring, self.size_max()),
            _ => voters.iter().map(|voter| voter.node).take(self.size_max()).collect(),
        }
    }
}

/// The smallest part of a committee that shares a member with every other part of that size.
pub const fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// The electors that decide what concerns only these environments, by rising key. An empty list stands for all.
///
/// They are the environments' own. Environments without any use the whole fleet's. Two get a third from outside, so that
/// either of them may fail.
pub fn voters_for<'a>(census: &'a Census, rings: &[String]) -> Vec<&'a Member> {
    voters_among(census.members.iter().filter(|member| member.elector).collect(), census, rings)
}

/// Like [`voters_for`], if only these `electors` may take part.
pub(crate) fn voters_among<'a>(
    electors: Vec<&'a Member>,
    census: &Census,
    rings: &[String],
) -> Vec<&'a Member> {
    if !census.has_own_voters() || !prefers_own_voters() {
        return electors;
    }
    let is_own = |voter: &&Member| rings.iter().any(|ring| census.is_in_ring(voter, ring));
    let mut own: Vec<&Member> = electors.iter().copied().filter(is_own).collect();
    if own.is_empty() {
        return electors;
    }
    if own.len() == 2 {
        own.extend(tie_breaker(electors.into_iter().filter(|voter| !is_own(voter)), &own));
        own.sort_by_key(|voter| voter.node);
    }
    own
}

/// The machines that keep the records of an environment's services with failover, and fill up their grantors.
///
/// A takeover needs three. An environment's only voter is therefore joined by another of its machines and an outsider.
pub fn failover_voters(census: &Census, ring: &str) -> Vec<NodeId> {
    let mut voters = Committee::SeatGrantors.members_in(census, ring);
    let &[only] = voters.as_slice() else { return voters };
    if !census.has_own_voters() {
        return voters;
    }
    let (own, outside): (Vec<&Member>, Vec<&Member>) =
        census.always_on().partition(|member| census.is_in_ring(member, ring));
    let Some(second) = own.iter().find(|member| member.node != only) else { return voters };
    let Some(third) = tie_breaker(outside.into_iter().filter(|member| member.elector), &own) else {
        return voters;
    };
    voters.extend([second.node, third.node]);
    voters
}

fn prefers_own_voters() -> bool {
    swappable!(prefers_own_voters());
    true
}

/// Prefers an outsider that shares no zone with the environment's `own` machines.
fn tie_breaker<'a>(outsiders: impl Iterator<Item = &'a Member>, own: &[&Member]) -> Option<&'a Member> {
    outsiders.min_by_key(|outsider| (own.iter().any(|member| member.zone == outsider.zone), outsider.node))
}

/// Takes a voter with each `label` in turn.
fn spread(voters: &[&Member], label: fn(&Member) -> u16, size: usize) -> Vec<NodeId> {
    let mut taken_by_label = BTreeMap::new();
    let mut ranked = Vec::new();
    for voter in voters {
        let taken = taken_by_label.entry(label(voter)).or_insert(0);
        if *taken < size {
            ranked.push((*taken, voter.node));
            *taken += 1;
        }
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, node)| node).take(size).collect()
}
