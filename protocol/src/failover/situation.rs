//! What the driver tells a participant with every input.

use super::message::CopyId;
use super::participant::Stored;
use super::record::{Binding, Record};
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// What a release has signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    pub after: Span,
    pub lose_at_most: Span,
    pub standbys: usize,
}

pub struct Situation<'a> {
    pub now: Time,
    pub unix_ms: u64,
    /// Makes a change durable, and returns whether that has worked.
    pub store: &'a dyn Fn(&Stored) -> bool,

    /// This is `None` once the service has no `failover`.
    pub terms: Option<Terms>,
    /// The machine that operators have bound the service to.
    pub signed: Option<(NodeId, Binding)>,
    /// The latest of the service and of all that shares its files, with releases that are under way.
    pub bindings: &'a [Binding],
    pub is_member: &'a dyn Fn(&NodeId) -> bool,
    /// Whether the service's audience and environment include a machine.
    pub may_own: &'a dyn Fn(&NodeId) -> bool,
    /// The other machines that could be standbys, the best first.
    pub candidates: &'a [NodeId],
    /// The [voters](crate::committee::failover_voters) of its environment. They all keep the record, and fill up its grantors.
    pub voters: &'a [NodeId],
    /// How often a machine without a part asks for the record.
    pub look_every: Span,

    /// The owner's copies that are fit for a takeover, the newest last. Each has all writes before its time.
    pub copies: &'a [(CopyId, Time)],
    /// The copy that this machine has as a standby, if it could run the service.
    pub held: Option<CopyId>,
    /// That copy has been read and found intact.
    pub is_verified: bool,
    /// This machine refuses the service, or has no room for it.
    pub is_unfit: bool,
    /// An operator has restored or accepted the data here, since this machine last had a lease.
    pub is_data_accepted: bool,
    /// Nothing that may write the data runs here.
    pub is_stopped: bool,
    /// The agent ends in order.
    pub is_leaving: bool,
}

impl Situation<'_> {
    /// Returns the machine that operators have named since the record was made, unless that is its owner.
    pub(super) fn appointed(&self, record: Option<&Record>) -> Option<NodeId> {
        let (node, binding) = self.signed?;
        if record.is_some_and(|record| record.overrides(&binding) || record.owner.node == node) {
            return None;
        }
        Some(node)
    }
}
