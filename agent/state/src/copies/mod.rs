//! Encrypted copies of snapshots, which other members keep for the day that a machine is lost.
//!
//! A copy is a [`Head`] that its owner signed, and objects: the snapshot's pieces, each encrypted by itself under a name
//! that only the secret links to its content. Unchanged pieces keep their names, so only changes travel. The secret is
//! sealed for the fleet's recovery key, which no agent has.

mod cipher;
pub mod fetching;
pub mod frames;
pub mod sending;
mod store;
#[cfg(test)]
mod tests;
pub mod transfer;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_release::signed::{Message, Signed};
use serde::Serialize;
use wincode::{SchemaRead, SchemaWrite};

pub use cipher::Cipher;
pub use store::CopyStore;

/// A machine in this ring waits for the state of the one that it replaces, and takes no release meanwhile.
pub const RESTORING_RING: &str = "swell-restoring";

/// Describes a copy: whose state it is, from when, and which objects belong to it.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize)]
pub struct Head {
    pub owner: NodeId,
    /// The owner's name.
    pub name: String,
    pub component: ComponentName,
    pub version: String,
    /// When the snapshot was made. It tells the copies of one component apart.
    pub unix_ms: u64,
    pub bytes: u64,
    pub recovery_key: PublicKey,
    #[serde(skip)]
    pub sealed_secret: Vec<u8>,
    /// The digest of the names of all objects.
    #[serde(skip)]
    pub list: Digest,
    /// So many names at the start of the list are the pieces of the index.
    #[serde(skip)]
    index_pieces: u32,
}

impl Message for Head {
    const KIND: &str = "copy 1";
}

/// A head whose owner has signed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateCopy {
    pub head: Head,
    pub signed: Signed,
}

impl StateCopy {
    /// Decodes a head. Returns `None` unless its owner has signed it and its names are valid.
    pub fn open(signed: Signed) -> Option<Self> {
        let (head, signers) = signed.open::<Head>()?;
        let is_valid = signers.include(&head.owner) && head.component.is_valid() && is_label(&head.name);
        is_valid.then_some(Self { head, signed })
    }
}

/// The other members, in the order in which `owner` offers them its copies: electors and other zones first. Few places
/// change when members come and go.
pub fn holders_for(owner: NodeId, census: &Census) -> Vec<NodeId> {
    let zone = census.member(&owner).map(|member| member.zone);
    let mut others: Vec<_> = census.members.iter().filter(|member| member.node != owner).collect();
    others.sort_by_cached_key(|member| {
        let is_in_same_zone = Some(member.zone) == zone;
        let rank = Digest::of_parts("groundswell 2026 holder", &[&owner.0, &member.node.0]);
        // `false` sorts first.
        (!member.elector, is_in_same_zone, rank)
    });
    others.into_iter().map(|member| member.node).collect()
}
