//! The census: the signed list of the fleet's nodes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::inventory::{DEVICE_ROLE, Description, Inventory, ROLE_LABEL};
use super::names::is_label;
use crate::bounds::{LABELS_MAX, MEMBERS_MAX};
use crate::committee::{Committee, OWN_VOTERS_SINCE, voters_for};
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::search::index_of;
use crate::version::AgentVersion;

/// Zone, ring and class are indexes into the census' lists, to keep 100,000 members small.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Member {
    pub node: NodeId,
    pub zone: u16,
    pub ring: u16,
    pub class: u16,
    /// Whether it may sit on juries: an always-on machine.
    pub elector: bool,
}

/// One version of the census.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Census {
    /// Rises by one; the first is 1.
    pub version: u32,
    /// The policy whose enrol role signs it.
    pub policy: u32,
    /// Id of the census before; zeros in the first.
    pub previous: Digest,
    pub zones: Vec<String>,
    pub rings: Vec<String>,
    pub classes: Vec<String>,
    /// Sorted by key.
    pub members: Vec<Member>,
    /// Minimum agent version; [`AgentVersion::FIRST`] by default.
    #[wincode(skip)]
    pub needs_agent: AgentVersion,
    /// No part of the signed census: whoever holds both documents joins them.
    #[wincode(skip)]
    pub inventory: Option<Arc<Inventory>>,
}

/// A census' node ids, sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    pub nodes: Vec<NodeId>,
    /// Those that may sit on juries.
    pub electors: Vec<NodeId>,
    pub devices: Vec<NodeId>,
    /// Those that are no devices; empty if there are none of those.
    beside_devices: Vec<NodeId>,
    pub(crate) electors_digest: [u8; 32],
    /// The voters of each ring; empty while all environments share theirs.
    pub(crate) voters_by_ring: Vec<Vec<NodeId>>,
    pub(crate) hubs: Vec<NodeId>,
}

impl Members {
    pub fn is_device(&self, node: &NodeId) -> bool {
        self.devices.binary_search(node).is_ok()
    }

    /// `ring` is an index into the census' rings.
    pub(crate) fn voters_in(&self, ring: u16) -> &[NodeId] {
        self.voters_by_ring.get(usize::from(ring)).unwrap_or(&self.electors)
    }

    pub fn always_on(&self) -> &[NodeId] {
        if self.devices.is_empty() { &self.nodes } else { &self.beside_devices }
    }
}

impl Enrolment {
    pub fn is_device(&self) -> bool {
        !self.elector && self.description.labels.get(ROLE_LABEL).is_some_and(|role| role == DEVICE_ROLE)
    }

    /// A device is no elector.
    pub fn set_device(&mut self, is_device: bool) {
        self.description.labels.remove(ROLE_LABEL);
        if is_device {
            self.description.labels.insert(ROLE_LABEL.to_owned(), DEVICE_ROLE.to_owned());
            self.elector = false;
        }
    }
}

/// A node with its labels spelled out, as people write and read it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Enrolment {
    pub node: NodeId,
    /// Failure domain: a rack, a site, a region.
    pub zone: String,
    /// Environment: test, staging, production.
    pub ring: String,
    /// What sort of machine it is.
    pub class: String,
    /// Whether it may sit on juries.
    pub elector: bool,
    #[serde(flatten)]
    pub description: Description,
}

/// The labels of a node that is not enrolled.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Labels {
    pub zone: String,
    pub ring: String,
    pub class: String,
}

impl Default for Labels {
    fn default() -> Self {
        let [zone, ring, class] = ["default"; 3].map(str::to_owned);
        Self { zone, ring, class }
    }
}

impl Census {
    /// A census of `nodes`; a node that is named twice keeps its last enrolment.
    pub fn new(version: u32, policy: u32, previous: Digest, nodes: &[Enrolment]) -> Self {
        let list = |of: fn(&Enrolment) -> &String| -> Vec<String> {
            let mut labels: Vec<String> = nodes.iter().map(|n| of(n).clone()).collect();
            labels.sort_unstable();
            labels.dedup();
            labels
        };
        let zones = list(|n| &n.zone);
        let rings = list(|n| &n.ring);
        let classes = list(|n| &n.class);
        let index = |labels: &[String], label: &String| {
            u16::try_from(labels.binary_search(label).expect("BUG: label was listed")).unwrap_or(u16::MAX)
        };
        let by_node: std::collections::BTreeMap<_, _> = nodes.iter().map(|n| (n.node, n)).collect();
        let members = by_node
            .into_values()
            .map(|n| Member {
                node: n.node,
                zone: index(&zones, &n.zone),
                ring: index(&rings, &n.ring),
                class: index(&classes, &n.class),
                elector: n.elector,
            })
            .collect();
        let needs_agent = AgentVersion::FIRST;
        Self { version, policy, previous, zones, rings, classes, members, needs_agent, inventory: None }
    }

    #[must_use]
    pub fn joined(self: &Arc<Self>, inventory: Option<&Arc<Inventory>>) -> Arc<Self> {
        match inventory {
            Some(_) => Arc::new(Self { inventory: inventory.cloned(), ..Self::clone(self) }),
            None => Arc::clone(self),
        }
    }

    /// Checks order, bounds and label indexes, but not signatures.
    pub fn is_valid(&self) -> bool {
        let labels = [&self.zones, &self.rings, &self.classes];
        self.version >= 1
            && (self.version == 1) == (self.previous == Digest([0; 32]))
            && (1..=MEMBERS_MAX).contains(&self.members.len())
            && labels.iter().all(|l| l.len() <= LABELS_MAX && l.is_sorted_by(|a, b| a < b))
            && labels.iter().all(|l| l.iter().all(|label| is_label(label)))
            && self.members.is_sorted_by(|a, b| a.node < b.node)
            && self.members.iter().all(|m| {
                usize::from(m.zone) < self.zones.len()
                    && usize::from(m.ring) < self.rings.len()
                    && usize::from(m.class) < self.classes.len()
            })
    }

    pub fn member(&self, node: &NodeId) -> Option<&Member> {
        self.index_of(node).map(|index| &self.members[index])
    }

    pub fn index_of(&self, node: &NodeId) -> Option<usize> {
        index_of(self.members.len(), node, |index| &self.members[index].node)
    }

    pub fn member_ids(&self) -> Members {
        let ids = |is_device: bool| -> Vec<NodeId> {
            self.members.iter().filter(|one| self.is_device(one) == is_device).map(|one| one.node).collect()
        };
        let electors: Vec<NodeId> = self.electors().collect();
        let devices = ids(true);
        Members {
            nodes: self.members.iter().map(|member| member.node).collect(),
            beside_devices: if devices.is_empty() { Vec::new() } else { ids(false) },
            electors_digest: Digest::of(&crate::wire::codec::encode(&electors)).0,
            electors,
            devices,
            voters_by_ring: self.voters_by_ring(),
            hubs: Committee::Hubs.members(self),
        }
    }

    fn voters_by_ring(&self) -> Vec<Vec<NodeId>> {
        if !self.has_own_voters() {
            return Vec::new();
        }
        let voters_in = |ring: &String| -> Vec<NodeId> {
            voters_for(self, std::slice::from_ref(ring)).iter().map(|voter| voter.node).collect()
        };
        self.rings.iter().map(voters_in).collect()
    }

    /// Orders censuses: by their policy, since a later one outranks any version, and then by their version.
    pub fn order(&self) -> u64 {
        (u64::from(self.policy) << 32) | u64::from(self.version)
    }

    /// Whether each environment has [committees](crate::committee) of its own. Otherwise all share the fleet's.
    pub fn has_own_voters(&self) -> bool {
        self.needs_agent >= OWN_VOTERS_SINCE
    }

    pub fn ring_of(&self, node: &NodeId) -> Option<&str> {
        self.rings.get(usize::from(self.member(node)?.ring)).map(String::as_str)
    }

    pub fn is_in_ring(&self, member: &Member, ring: &str) -> bool {
        self.rings.get(usize::from(member.ring)).is_some_and(|name| name == ring)
    }

    /// As far as the census is joined with an inventory.
    pub fn is_device(&self, member: &Member) -> bool {
        !member.elector && self.inventory.as_ref().is_some_and(|all| all.is_device(&member.node))
    }

    pub fn always_on(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|member| !self.is_device(member))
    }

    pub fn is_elector(&self, node: &NodeId) -> bool {
        self.member(node).is_some_and(|member| member.elector)
    }

    /// The members that may sit on juries, by rising key.
    pub fn electors(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().filter(|m| m.elector).map(|m| m.node)
    }

    /// `None` if a label index is out of range.
    pub fn enrolment(&self, member: &Member) -> Option<Enrolment> {
        Some(Enrolment {
            node: member.node,
            zone: self.zones.get(usize::from(member.zone))?.clone(),
            ring: self.rings.get(usize::from(member.ring))?.clone(),
            class: self.classes.get(usize::from(member.class))?.clone(),
            elector: member.elector,
            description: self.inventory.as_ref().map(|all| all.describe(&member.node)).unwrap_or_default(),
        })
    }

    pub fn enrolments(&self) -> Vec<Enrolment> {
        self.members.iter().filter_map(|m| self.enrolment(m)).collect()
    }
}
