//! Encrypted copies of snapshots, which other members keep for the day that a machine is lost.
//!
//! A copy is a [`Head`] that its owner signed, and objects: the snapshot's pieces, each encrypted by itself under a name
//! that only the secret links to its content. Unchanged pieces keep their names, so only changes travel. The secret is
//! sealed for the fleet's recovery key, which no agent has.
//!
//! | module | job |
//! |---|---|
//! | `head`, `cipher` | the format |
//! | [`store`] | the one interface of all places that keep copies, and the transfer between two of them |
//! | `folder`, [`member`] | that interface for a directory, and for another machine |
//! | [`sending`], [`fetching`] | from a snapshot to a copy, and back |
//! | [`standby`] | from an owner's snapshot straight to a standby's |
//! | [`frames`] | the encrypted stream of an import or export |

mod cipher;
mod error;
pub mod fetching;
mod folder;
pub mod frames;
mod head;
pub mod member;
pub mod sending;
pub mod standby;
pub mod store;
#[cfg(test)]
mod tests;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;

pub use cipher::Cipher;
pub use error::CopyError;
pub use folder::{Budget, CopyStore};
pub use head::{Head, StateCopy};

/// A machine in this ring waits for the state of the one that it replaces, and takes no release meanwhile.
pub const RESTORING_RING: &str = "swell-restoring";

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
