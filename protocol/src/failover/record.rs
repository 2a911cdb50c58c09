//! The owner's signed statement of who may take a service over, and who decides that.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::{GRANTORS_MAX, STANDBYS_MAX};
use crate::bounds::GROUPS_MAX;
use crate::digest::Digest;
use crate::identity::{KeyPair, NodeId, Signature};
use crate::trust::directive::GroupId;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::wire::codec;

/// A machine with its present disk. After a reinstallation it has forgotten its votes, and counts as another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Incarnation {
    pub node: NodeId,
    pub disk: u32,
}

/// Identifies the signed documents that bind a group to its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Binding {
    pub group: GroupId,
    pub release: ReleaseOrder,
    /// The release that an operator's move applies to, and the rank of that directive.
    pub moved: Option<(ReleaseOrder, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Serving,
    /// The owner has stopped the service for a move, and takes no lease.
    Released,
    /// The service has no `failover` any more.
    Closed,
}

/// How a standby has become the owner. Both times are by the former owner's clock, and are only shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Takeover {
    pub from: NodeId,
    pub copy_unix_ms: u64,
    /// This is `None` if a voter has restarted since then.
    pub last_heard_unix_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Record {
    pub group: GroupId,
    pub component: ComponentName,
    /// It rises with each election.
    pub term: u64,
    /// It rises with each change by the owner.
    pub version: u64,
    pub owner: Incarnation,
    pub phase: Phase,
    pub grantors: Vec<Incarnation>,
    pub standbys: Vec<NodeId>,
    /// The standbys that may take over.
    pub ready: Vec<NodeId>,
    /// How long the owner must be silent for that.
    pub patience_ms: u64,
    /// The latest that its owners knew for this group, and for those that share its files.
    pub bindings: Vec<Binding>,
    pub takeover: Option<Takeover>,
}

/// Orders the records of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    term: u64,
    version: u64,
}

impl Record {
    pub(super) fn rank(&self) -> Rank {
        Rank { term: self.term, version: self.version }
    }

    /// Whether the group runs on this record's owner, whatever `signed` says. A later release or move prevails.
    pub fn overrides(&self, signed: &Binding) -> bool {
        let Some(known) = self.bindings.iter().find(|known| known.group == signed.group) else {
            return false;
        };
        signed.release <= known.release && signed.moved <= known.moved
    }

    pub(super) fn note_bindings(&mut self, bindings: &[Binding]) {
        for binding in bindings {
            if let Some(known) = self.bindings.iter_mut().find(|known| known.group == binding.group) {
                known.release = known.release.max(binding.release);
                known.moved = known.moved.max(binding.moved);
            } else if self.bindings.len() < GROUPS_MAX {
                self.bindings.push(*binding);
            }
        }
    }

    pub(super) fn grantor(&self, node: &NodeId) -> Option<Incarnation> {
        self.grantors.iter().copied().find(|grantor| grantor.node == *node)
    }

    fn digest(&self) -> Digest {
        Digest::of_parts("groundswell 2027 failover record", &[&codec::encode(self)])
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedRecord {
    pub(super) record: Record,
    signature: Vec<u8>,
}

impl SignedRecord {
    pub(super) fn new(record: Record, key: &KeyPair) -> Self {
        Self { signature: key.sign(&record.digest().0).0.to_vec(), record }
    }

    pub(super) fn is_valid(&self) -> bool {
        let record = &self.record;
        // A new grantor is added before the one that it replaces is removed.
        let is_bounded = record.grantors.len() <= GRANTORS_MAX + 1
            && record.standbys.len() <= STANDBYS_MAX
            && record.ready.len() <= STANDBYS_MAX
            && record.bindings.len() <= GROUPS_MAX;
        if !is_bounded || !record.component.is_valid() {
            return false;
        }
        let Ok(signature) = self.signature.as_slice().try_into() else { return false };
        record.owner.node.verify(&record.digest().0, &Signature(signature))
    }
}
