//! The one call of failover. Both sides learn the newer record from it.

use serde::{Deserialize, Serialize};

use super::record::{Rank, SignedRecord};
use crate::identity::NodeId;
use crate::time::Time;

/// Names the snapshots of a service and of all that moves with it. Within a tenure, a later set is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyId {
    /// The sum of their counters.
    pub counters: u64,
    /// When the oldest was made.
    pub unix_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    Look,
    Renew,
    /// Asks whether a vote would be given. So a machine that cannot win disturbs no owner.
    Poll,
    Vote {
        term: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub purpose: Purpose,
    pub(super) disk: u32,
    pub(super) record: Option<SignedRecord>,
    /// The copy that an owner has for its standbys.
    pub(super) offered: Option<CopyId>,
    pub(super) unix_ms: u64,
}

impl Question {
    pub(super) fn rank(&self) -> Rank {
        self.record.as_ref().map(|signed| signed.record.rank()).unwrap_or_default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub(super) is_granted: bool,
    pub(super) disk: u32,
    /// The latest term in which it has voted.
    pub(super) term: u64,
    pub(super) newer: Option<SignedRecord>,
    /// The copy with which it could take over.
    pub(super) held: Option<CopyId>,
    pub(super) is_unfit: bool,
    pub(super) owner_heard_unix_ms: Option<u64>,
}

/// A call that the driver makes. It hands the request back with the answer.
#[derive(Clone, Debug)]
pub struct Request {
    pub to: NodeId,
    pub question: Question,
    pub(super) sent: Time,
}
