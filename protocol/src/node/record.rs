//! The records that a node persists across restarts.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::committee::handover::Adoptions;
use crate::digest::Digest;
use crate::facts::{Fact, Key, RolloutId, SignedFact};
use crate::identity::NodeId;
use crate::lease::Claim;
use crate::placement::usage::History;
use crate::trust::directive::GroupId;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::trust::policy::FleetId;
use crate::trust::probe::Probe;
use crate::wire::codec::{self, Malformed};

/// One release in a slot.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct SlotRecord {
    pub rollout: RolloutId,
    pub order: ReleaseOrder,
    pub version: String,
    pub tree: Digest,
    pub probes: Vec<Probe>,
}

/// What is installed of a component, and what is being tried.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Installed {
    /// The last release that passed its trial, or that a revert returned to.
    pub active: Option<SlotRecord>,
    pub previous: Option<SlotRecord>,
    /// The newest release that completed fleet-wide while it was here.
    pub anchor: Option<SlotRecord>,
    /// On trial. While it is set, the switch to it may or may not have happened.
    pub trial: Option<SlotRecord>,
    /// Agent starts inside the trial.
    pub trial_boots: u8,
    /// Failed trials of the rollout in `trial` or, without one, of the last that failed.
    pub attempts: u8,
}

impl Installed {
    pub(super) fn clear_trial(&mut self) {
        self.trial = None;
        self.trial_boots = 0;
    }
}

/// How a rollout ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    /// Every member was opened, and enough were good.
    Done,
    /// Jurors, an operator or a conflict ended it.
    Stopped,
    /// A later release came before it ended.
    Superseded,
}

/// Something that must survive a restart.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Record {
    /// One of this node's own facts, a document, or a ballot behind a decision.
    Fact(SignedFact),
    /// How often the agent has started.
    Boot(u32),
    /// This juror has opened this rollout, and must open no other of the same order (S8).
    Binding {
        component: ComponentName,
        order: ReleaseOrder,
        rollout: RolloutId,
    },
    Installed {
        component: ComponentName,
        installed: Box<Installed>,
    },
    /// The outcome of a retired rollout.
    Tombstone {
        component: ComponentName,
        order: ReleaseOrder,
        rollout: RolloutId,
        ending: Ending,
    },
    /// This node has granted a lease.
    Lease {
        node: NodeId,
        round: u64,
        claim: Claim,
    },
    /// What this grantor has seen a group of replicas use.
    Usage {
        group: GroupId,
        history: Box<History>,
    },
    /// How long a release had baked on this device, or had been put off, when its agent ended in order.
    Progress {
        rollout: RolloutId,
        baked_ms: u64,
        put_off_ms: u64,
    },
    /// It is written only under a census that the previous agent cannot read either.
    Adoptions(Adoptions),
}

impl Record {
    /// The key under which the driver keeps it; at most 128 bytes. A later record of the same key replaces it.
    pub fn key(&self, fleet: FleetId) -> Vec<u8> {
        match self {
            Self::Fact(signed) => match Fact::read(fleet, signed.clone()) {
                Ok(fact) => Self::fact_key(&fact.key),
                Err(_) => [b"unread/", &Digest::of(&signed.body).0[..]].concat(),
            },
            Self::Adoptions(_) => b"adoptions".to_vec(),
            Self::Boot(_) => b"boot".to_vec(),
            Self::Binding { component, order, .. } => {
                let number = Digest::of_parts(
                    "groundswell 2026 binding",
                    &[
                        component.as_str().as_bytes(),
                        &order.epoch.to_be_bytes(),
                        &order.sequence.to_be_bytes(),
                    ],
                );
                [b"binding/", &number.0[..]].concat()
            }
            Self::Installed { component, .. } => [b"installed/", component.as_str().as_bytes()].concat(),
            Self::Tombstone { rollout, .. } => Self::tombstone_key(*rollout),
            Self::Lease { node, .. } => Self::lease_key(node),
            Self::Progress { rollout, .. } => Self::progress_key(*rollout),
            Self::Usage { group, .. } => Self::usage_key(*group),
        }
    }

    pub fn fact_key(key: &Key) -> Vec<u8> {
        format!("fact/{:016x}", key.short()).into_bytes()
    }

    pub fn tombstone_key(rollout: RolloutId) -> Vec<u8> {
        [b"tombstone/", &rollout.0.0[..]].concat()
    }

    pub fn progress_key(rollout: RolloutId) -> Vec<u8> {
        [b"progress/", &rollout.0.0[..]].concat()
    }

    pub fn lease_key(node: &NodeId) -> Vec<u8> {
        [b"lease/", &node.0[..]].concat()
    }

    pub fn usage_key(group: GroupId) -> Vec<u8> {
        format!("usage/{:016x}", group.0).into_bytes()
    }

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        codec::decode(bytes)
    }
}
