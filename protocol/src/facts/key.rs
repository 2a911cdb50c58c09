//! Register keys. They sort in dependency order, so facts sorted by key can be accepted front to back.

use super::statements::{BallotKind, RolloutId};
use crate::digest::{Digest, prefix_u64};
use crate::identity::NodeId;
use crate::trust::command::CommandKind;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::version::AgentVersion;

/// Different documents with the same version get separate registers: the pair proves a conflict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Policy(u32, Digest),
    Census(u32, Digest),
    Inventory,
    Manifest(ComponentName, ReleaseOrder, RolloutId),
    Command(RolloutId, CommandKind),
    Ballot(RolloutId, NodeId, BallotKind),
    Propose(RolloutId, NodeId),
    Vote(RolloutId, NodeId),
    Beacon(NodeId),
    /// A beacon for agents of at least this version, covering all that they understand.
    LaterBeacon(NodeId, AgentVersion),
    Pin(u16),
    Kill(u16),
    Directive(u16),
}

impl Key {
    /// Whether a [short](Self::short) key is that of a census or the inventory.
    pub(crate) fn is_of_table(short: u64) -> bool {
        short >> 62 == 1
    }

    pub(crate) fn is_of_policy_or_manifest(short: u64) -> bool {
        matches!(short >> 62, 0 | 2)
    }

    /// The key as used in summaries: two bits for dependency order, the rest a digest. Keys that collide are synced
    /// together.
    pub fn short(&self) -> u64 {
        let numbers;
        let (class, parts): (u64, Vec<&[u8]>) = match self {
            Self::Policy(_, id) => (0, vec![b"p", &id.0]),
            Self::Census(_, id) => (1, vec![b"c", &id.0]),
            Self::Inventory => (1, vec![b"i"]),
            Self::Manifest(_, _, id) => (2, vec![b"m", &id.0.0]),
            Self::Command(rollout, kind) => (3, vec![b"o", &rollout.0.0, command_tag(*kind)]),
            Self::Ballot(rollout, node, kind) => (3, vec![b"b", &rollout.0.0, &node.0, ballot_tag(*kind)]),
            Self::Propose(rollout, node) => (3, vec![b"l", &rollout.0.0, &node.0]),
            Self::Vote(rollout, node) => (3, vec![b"v", &rollout.0.0, &node.0]),
            Self::Beacon(node) => (3, vec![b"n", &node.0]),
            Self::LaterBeacon(node, needs) => {
                numbers = [needs.major, needs.minor, needs.patch].map(u16::to_be_bytes).concat();
                (3, vec![b"N", &node.0, &numbers])
            }
            Self::Pin(register) => {
                numbers = register.to_be_bytes().to_vec();
                (3, vec![b"k", &numbers])
            }
            Self::Kill(register) => {
                numbers = register.to_be_bytes().to_vec();
                (3, vec![b"f", &numbers])
            }
            Self::Directive(register) => {
                numbers = register.to_be_bytes().to_vec();
                (3, vec![b"d", &numbers])
            }
        };
        let digest = Digest::of_parts("groundswell 2026 key", &parts);
        class << 62 | prefix_u64(&digest.0) >> 2
    }

    pub fn rollout(&self) -> Option<RolloutId> {
        match self {
            Self::Manifest(_, _, rollout)
            | Self::Command(rollout, _)
            | Self::Ballot(rollout, _, _)
            | Self::Propose(rollout, _)
            | Self::Vote(rollout, _) => Some(*rollout),
            Self::Policy(..)
            | Self::Census(..)
            | Self::Inventory
            | Self::Beacon(_)
            | Self::LaterBeacon(..)
            | Self::Pin(_)
            | Self::Kill(_)
            | Self::Directive(_) => None,
        }
    }

    /// The policy, census or manifest that the register is about; `None` for the inventory, beacons and operators' orders.
    pub fn document(&self) -> Option<Digest> {
        match self {
            Self::Policy(_, id) | Self::Census(_, id) => Some(*id),
            _ => self.rollout().map(|rollout| rollout.0),
        }
    }

    pub fn is_beacon(&self) -> bool {
        matches!(self, Self::Beacon(_) | Self::LaterBeacon(..))
    }
}

fn command_tag(kind: CommandKind) -> &'static [u8] {
    match kind {
        CommandKind::Flow => b"f",
        CommandKind::Promote => b"p",
        CommandKind::Stop => b"s",
        CommandKind::Approve => b"a",
        CommandKind::Waive => b"w",
    }
}

fn ballot_tag(kind: BallotKind) -> &'static [u8] {
    match kind {
        BallotKind::Term => b"t",
        BallotKind::Open => b"o",
        BallotKind::Stop => b"s",
    }
}
