//! The leases that one grantor has given.

use std::collections::BTreeSet;

use super::{Answer, Claim, Place};
use crate::bounds::{LEASE_REMIND_EVERY, LEASE_ROUND_KEPT};
use crate::identity::NodeId;
use crate::lease::LeaseTable;
use crate::mutations::swappable;
use crate::time::{Span, Time};
use crate::trust::census::Census;

#[derive(Debug)]
pub(crate) struct Entry {
    /// The machine's latest request. Earlier ones are ignored.
    pub(crate) round: u64,
    /// `None` after a release or refusal.
    pub(crate) claim: Option<Claim>,
    /// An index into the newest census' zones.
    pub(crate) zone: u16,
    pub(crate) asked_at: Time,
    pub(crate) reminded_at: Time,
    pub(crate) is_being_written: bool,
}

/// A member that uses up a place without a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Absent {
    pub(crate) node: NodeId,
    pub(crate) zone: u16,
    /// Otherwise it is on trial.
    pub(crate) is_silent: bool,
}

/// The machine that claims a place.
#[derive(Clone, Copy)]
pub(crate) struct Claimant<'a> {
    pub(crate) node: NodeId,
    pub(crate) zone: u16,
    /// Whether another machine counts in the same budget.
    pub(crate) shares_with: &'a dyn Fn(&NodeId) -> bool,
}

/// The places that absent members use up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AbsentTake {
    Highest,
    HighestFree,
}

/// At most one entry for each member.
#[derive(Debug, Default)]
pub(crate) struct Book {
    pub(crate) entries: LeaseTable<NodeId, Entry>,
    /// When the oldest upgrade that is under way became known.
    pub(crate) upgrading_since: Option<Time>,
}

impl Entry {
    pub(crate) fn is_endless(&self) -> bool {
        self.claim.is_some_and(Claim::is_endless)
    }

    /// How long it is kept after the machine's latest request.
    fn duration(&self) -> Span {
        if self.is_being_written {
            return Span(u64::MAX);
        }
        self.claim.map_or(LEASE_ROUND_KEPT, |claim| Span::seconds(claim.lasts_s.into()))
    }
}

impl Book {
    pub(crate) fn holders(&self) -> impl Iterator<Item = (&NodeId, &Entry)> {
        self.entries.iter().filter(|(_, entry)| entry.claim.is_some())
    }

    pub(crate) fn holds(&self, node: &NodeId) -> bool {
        self.entries.get(node).is_some_and(|entry| entry.claim.is_some())
    }

    /// Whether an upgrade that has ended has left the machine with its place. That blocks only further upgrades.
    pub(crate) fn is_left_by_upgrade(&self, node: &NodeId) -> bool {
        let Some(entry) = self.entries.get(node) else { return false };
        entry.is_endless() && self.upgrading_since.is_none_or(|since| entry.asked_at <= since)
    }

    /// Whether a machine may have the places that it claims.
    pub(crate) fn judge(&self, claimant: Claimant<'_>, claim: Claim, absent: &[Absent]) -> Answer {
        self.find_places(claimant, claim, absent, AbsentTake::Highest)
    }

    /// For the only grantor that counts the absent. It offers no more numbers than there is room for, and the same as
    /// another would. So claims that pass different first grantors collide at the quorum.
    pub(crate) fn judge_first(&self, claimant: Claimant<'_>, claim: Claim, absent: &[Absent]) -> Answer {
        self.find_places(claimant, claim, absent, AbsentTake::HighestFree)
    }

    fn find_places(
        &self,
        claimant: Claimant<'_>,
        claim: Claim,
        absent: &[Absent],
        rule: AbsentTake,
    ) -> Answer {
        swappable!(judge());
        let Claimant { node, zone, shares_with } = claimant;
        let free = |place: Option<Place>, zone: Option<u16>, of: fn(Claim) -> Option<Place>| {
            let Some(place) = place else { return Some(0) };
            let counts = |other: &NodeId, its_zone| {
                let is_ignored = *other == node || (!claim.is_endless() && self.is_left_by_upgrade(other));
                !is_ignored && zone.is_none_or(|zone| zone == its_zone) && shares_with(other)
            };
            let others = || self.holders().filter(|(other, entry)| counts(other, entry.zone));
            let down = absent.iter().filter(|one| counts(&one.node, one.zone) && !self.holds(&one.node));
            // Some machine of a large fleet is always off. An upgrade needs a majority of the others instead.
            let down = down.filter(|one| !(one.is_silent && claim.is_endless()));
            let mut usable = place.of.checked_sub(u32::try_from(down.count()).ok()?)?;
            if others().count() as u64 >= u64::from(usable) {
                return None;
            }
            let taken: BTreeSet<u32> =
                others().filter_map(|(_, entry)| Some(of(entry.claim?)?.number)).collect();
            if rule == AbsentTake::HighestFree {
                for number in taken.range(..place.of).rev() {
                    if *number >= usable {
                        usable = usable.checked_sub(1)?;
                    }
                }
            }
            let first = place.number.min(usable);
            (first..usable).chain(0..first).find(|number| !taken.contains(number))
        };
        let number = |place: Option<Place>| place.map_or(0, |place| place.number);
        match (free(claim.zone, Some(zone), |claim| claim.zone), free(claim.fleet, None, |claim| claim.fleet))
        {
            (Some(zone), Some(fleet)) if (zone, fleet) == (number(claim.zone), number(claim.fleet)) => {
                Answer::Granted
            }
            (Some(zone), Some(fleet)) => Answer::Taken { zone, fleet },
            _ => Answer::Full,
        }
    }

    /// A few holders that have not been asked lately whether they still need their lease, with their rounds.
    pub(crate) fn take_reminders(&mut self, now: Time) -> Vec<(NodeId, u64)> {
        let is_due = |entry: &Entry| {
            entry.claim.is_some() && !entry.is_being_written && now >= entry.reminded_at + LEASE_REMIND_EVERY
        };
        let mut due: Vec<_> = self.entries.iter_mut().filter(|(_, entry)| is_due(entry)).collect();
        due.sort_by_key(|(_, entry)| entry.reminded_at);
        let remind = |(node, entry): (&NodeId, &mut Entry)| {
            entry.reminded_at = now;
            (*node, entry.round)
        };
        due.into_iter().take(4).map(remind).collect()
    }

    /// Returns the machines whose leases ran out.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<NodeId> {
        let ended = self.entries.expire(now, Entry::duration);
        ended.into_iter().filter(|(_, entry)| entry.claim.is_some()).map(|(node, _)| node).collect()
    }

    /// Returns the machines that lose their leases because they are members no more.
    pub(crate) fn follow(&mut self, census: &Census) -> Vec<NodeId> {
        let mut retired = Vec::new();
        for (node, entry) in self.entries.iter_mut() {
            match census.member(node) {
                Some(member) => entry.zone = member.zone,
                None => retired.push(*node),
            }
        }
        let holders = retired.iter().copied().filter(|node| self.holds(node)).collect();
        for node in &retired {
            self.entries.release(node);
        }
        holders
    }
}
