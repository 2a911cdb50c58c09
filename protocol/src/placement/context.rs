//! What signed documents say about placement. Every node that holds the same documents derives the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::bounds::{
    EXCLUSIVE_EXTRA, FRESH_PERIODS, HEARTBEAT_EVERY, HEARTBEAT_EVERY_SLOW, JURY_MAX, SILENCE_TOLERATED,
    SPARES_MIN,
};
use crate::committee::handover::Predecessor;
use crate::committee::{Committee, majority};
use crate::digest::{Digest, prefix_u64};
use crate::failover::{Binding, Phase, Record};
use crate::identity::NodeId;
use crate::time::Span;
use crate::trust::audience::Select;
use crate::trust::census::{Census, Member};
use crate::trust::directive::GroupId;
use crate::trust::manifest::Manifest;
use crate::trust::names::ComponentName;
use crate::trust::placement::{Placement, Replicas};
use crate::wire::codec;

impl GroupId {
    pub fn of(component: &ComponentName, audience: &Select) -> Self {
        let sorted = |all: &Vec<String>| Vec::from_iter(BTreeSet::from_iter(all.iter().cloned()));
        let lists = Vec::from([&audience.zones, &audience.rings, &audience.classes].map(sorted));
        let own: Vec<_> = audience.labels.iter().map(|(key, all)| (key.clone(), sorted(all))).collect();
        // 53 bits, so that every reader of JSON keeps it exact.
        Self(prefix_u64(&Digest::of(&codec::encode(&(component.clone(), lists, own))).0) >> 11)
    }

    /// An order of the machines that differs from group to group.
    pub fn draw(self, node: &NodeId) -> u64 {
        let mixed = (prefix_u64(&node.0) ^ self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed ^ mixed >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93)
    }
}

#[derive(Clone, Debug)]
pub struct Group {
    pub id: GroupId,
    /// The newest done release for its audience; before there is one, the newest under way.
    pub manifest: Arc<Manifest>,
    pub placement: Arc<Placement>,
    /// Until then only the release's members run it, and no seat is filled.
    pub is_done: bool,
    /// A release for some of its machines is under way.
    pub is_changing: bool,
    /// The audiences of later done releases, whose machines are not this group's.
    pub yields_to: Vec<Select>,
    /// An operator's number.
    pub scaled_to: Option<u16>,
    /// The machines of replicas with state.
    pub fixed: Option<Vec<NodeId>>,
    /// The one machine that operators have named, if they have, and the documents that say so.
    pub signed_home: Option<NodeId>,
    pub binding: Binding,
    /// The record that decides on its machine: its own, or that of a service whose files it shares.
    pub failover: Option<Record>,
}

impl Group {
    /// Binds the group to the owner that a record names, unless operators have bound it anew since.
    pub(crate) fn follow_failover(&mut self, records: &[Record]) {
        let Some([home]) = self.fixed.as_deref() else { return };
        self.signed_home = Some(*home);
        let overriding = records.iter().filter(|record| record.overrides(&self.binding));
        let Some(record) = overriding.min_by_key(|record| record.phase == Phase::Closed) else { return };
        self.fixed = Some(vec![record.owner.node]);
        if record.phase != Phase::Closed {
            self.failover = Some(record.clone());
        }
    }

    /// Whether an election has given the machine this replica, so that it needs no invitation.
    pub(crate) fn is_owned_by(&self, node: &NodeId) -> bool {
        self.failover.as_ref().is_some_and(|record| record.owner.node == *node)
    }

    pub fn component(&self) -> &ComponentName {
        &self.manifest.component
    }

    pub fn replicas(&self) -> &Replicas {
        &self.placement.replicas
    }

    /// `by_load` is the autoscaler's number.
    pub fn wanted(&self, by_load: u16) -> u16 {
        let Replicas { min, max, autoscaling, .. } = *self.replicas();
        match &self.fixed {
            Some(machines) => u16::try_from(machines.len()).unwrap_or(max).min(max),
            None if self.scaled_to == Some(0) => 0,
            None => self.scaled_to.or(autoscaling.map(|_| by_load)).unwrap_or(min).max(min).min(max),
        }
    }

    pub fn is_for(&self, census: &Census, member: &Member) -> bool {
        self.manifest.select.includes(census, member)
            && !self.yields_to.iter().any(|audience| audience.includes(census, member))
    }

    /// Whether the machine keeps the release's files, so that it could take a seat at once. The planner asks machines
    /// in the same order.
    pub fn is_spare(&self, node: &NodeId) -> bool {
        if let Some(record) = &self.failover {
            return record.standbys.contains(node);
        }
        let spares = 2 * u64::from(self.wanted(0)) + SPARES_MIN;
        let share = (u64::MAX / u64::from(self.placement.eligible.max(1))).saturating_mul(spares);
        self.fixed.is_none() && self.id.draw(node) <= share
    }
}

/// The machines that grant the seats of all groups whose audiences name the same environments.
#[derive(Debug)]
pub(crate) struct Grantors {
    /// Those environments, sorted. The list is empty for the whole fleet.
    pub(crate) rings: Vec<String>,
    /// In the order in which they become planner.
    pub(crate) members: Vec<NodeId>,
    /// Holders and grantors count each other only while they agree on it.
    pub(crate) id: u64,
}

impl Grantors {
    /// Returns the `rings` of the grantors that an audience with these has.
    pub(crate) fn rings_for(census: &Census, rings: &[String]) -> Vec<String> {
        if !census.has_own_voters() {
            return Vec::new();
        }
        Vec::from_iter(BTreeSet::from_iter(rings.iter().cloned()))
    }

    pub(crate) fn of(census: &Census, rings: &[String]) -> Self {
        let rings = Self::rings_for(census, rings);
        let members = Committee::SeatGrantors.members_for(census, &rings);
        let mut bytes = codec::encode(&Vec::from_iter(BTreeSet::from_iter(members.iter().copied())));
        // Even the whole fleet's get another id. One that still serves all groups would take a heartbeat without those of
        // an environment for the return of their seats.
        if census.has_own_voters() {
            bytes.extend(codec::encode(&rings));
        }
        Self { rings, members, id: prefix_u64(&Digest::of(&bytes).0) }
    }

    pub(crate) fn majority(&self) -> usize {
        majority(self.members.len())
    }

    pub(crate) fn includes(&self, node: &NodeId) -> bool {
        self.members.contains(node)
    }

    /// Returns the grantors that these have replaced in a `history` of censuses, which ends with their own.
    pub(crate) fn predecessors(&self, history: &[&Census]) -> Vec<Predecessor> {
        let mut predecessors = Vec::new();
        let mut terms = history.iter().map(|census| (Self::of(census, &self.rings), census.order()));
        let Some((mut earlier, _)) = terms.next() else { return predecessors };
        for (later, order) in terms {
            if later.id != earlier.id {
                predecessors.push(Predecessor { members: earlier.members, replaced_by: order });
            }
            earlier = later;
        }
        predecessors
    }
}

pub(crate) struct Context {
    pub(crate) me: NodeId,
    pub(crate) census: Arc<Census>,
    /// Those of every group that is not in `grantors_by_group`.
    pub(crate) grantors: Arc<Grantors>,
    pub(crate) grantors_by_group: BTreeMap<GroupId, Arc<Grantors>>,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) drained: BTreeSet<NodeId>,
}

impl Context {
    pub(crate) fn grantors_of(&self, group: GroupId) -> &Grantors {
        self.grantors_by_group.get(&group).unwrap_or(&self.grantors)
    }

    /// Returns the part of it that concerns these grantors.
    pub(crate) fn narrowed_to(&self, grantors: &Arc<Grantors>) -> Self {
        let mut groups = self.groups.clone();
        groups.retain(|group, _| self.grantors_of(*group).id == grantors.id);
        Self {
            me: self.me,
            census: Arc::clone(&self.census),
            grantors: Arc::clone(grantors),
            grantors_by_group: BTreeMap::new(),
            groups,
            drained: self.drained.clone(),
        }
    }

    /// Whether an operator wants the machine's replica elsewhere.
    pub(crate) fn is_sent_away(&self, group: GroupId, node: &NodeId) -> bool {
        let fixed = self.groups.get(&group).and_then(|group| group.fixed.as_ref());
        fixed.map_or_else(|| self.drained.contains(node), |machines| !machines.contains(node))
    }

    pub(crate) fn is_large(&self) -> bool {
        self.census.always_on().nth(JURY_MAX).is_some()
    }

    /// Between the heartbeats of a machine that is not at rest.
    pub(crate) fn period(&self) -> Span {
        if self.is_large() { HEARTBEAT_EVERY_SLOW } else { HEARTBEAT_EVERY }
    }

    /// How long after its last heartbeat a machine counts as silent. It may have been at rest, unless `is_exclusive`.
    pub(crate) fn silent_after(&self, is_exclusive: bool) -> Span {
        let longest_pause = if is_exclusive { self.period() } else { HEARTBEAT_EVERY_SLOW };
        Span(longest_pause.0 + self.period().times(FRESH_PERIODS - 1).0)
    }

    /// How long a grantor keeps a seat after a heartbeat. A silence may begin just before one, and end just after one.
    pub(crate) fn lease(&self, is_exclusive: bool) -> Span {
        // The same in every fleet, since holder and grantor may know different censuses.
        match is_exclusive {
            true => Span(SILENCE_TOLERATED.0 + 2 * HEARTBEAT_EVERY.0 + EXCLUSIVE_EXTRA.0),
            false => Span(SILENCE_TOLERATED.0 + 2 * self.period().0),
        }
    }
}
