//! The interface through which a node asks its driver to act.

use wincode::{SchemaRead, SchemaWrite};

use crate::digest::Digest;
use crate::facts::RolloutId;
use crate::identity::{NodeId, Signature};
use crate::time::Time;
use crate::trust::names::ComponentName;
use crate::trust::probe::Probe;
use crate::trust::rings::Check;

use super::event::{Event, Refusal};
use super::input::WriteId;
use super::record::Record;

/// How to build a tree from what the node already has.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Recipe {
    /// A slot already holds the tree: the same bytes were released before.
    Present,
    /// Apply a chain of deltas to the tree `from`.
    Deltas {
        /// A tree in a slot.
        from: Digest,
        /// The deltas; the last one leads to the tree to build.
        steps: Vec<DeltaStep>,
    },
    /// Fetch the index, and the chunks that no slot has.
    Chunks,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct DeltaStep {
    /// The resulting tree.
    pub tree: Digest,
    /// Size of that tree's files.
    pub tree_bytes: u64,
    pub blob: Digest,
    pub bytes: u64,
    /// It came with an earlier release, so nobody may have it any more.
    pub is_earlier: bool,
}

/// A request to fetch or stage one release.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Work {
    pub rollout: RolloutId,
    pub component: ComponentName,
    /// The tree to build.
    pub tree: Digest,
    /// Size of the tree's index.
    pub index_bytes: u64,
    /// Size of the tree's files.
    pub bytes: u64,
    pub recipe: Recipe,
}

/// The outcome for a fact or frame, for gossip scoring and for the submitter.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum InputVerdict {
    /// It was new: relay it.
    Accepted,
    /// Not new, or to be relayed later: neither relay it nor penalise the sender.
    Known,
    /// Refused; the state did not change.
    Refused(Refusal),
}

/// Performs what the core decides. Calls come in the order in which they must take effect; none may
/// call back into the core. Results come in as later inputs.
pub trait Outbox {
    /// Sends a frame to one peer. May be lost.
    fn send(&mut self, to: NodeId, frame: Vec<u8>);
    /// Sends a frame to several peers, in their order. May be lost.
    fn send_all(&mut self, to: impl Iterator<Item = NodeId>, frame: Vec<u8>)
    where
        Self: Sized,
    {
        to.for_each(|to| self.send(to, frame.clone()));
    }
    /// Gossips a frame to all. May be lost.
    fn broadcast(&mut self, frame: Vec<u8>);
    /// Hands a device's frame to any hub, or to a neighbour if none can be reached. What that sends in return comes in as
    /// `Received`; otherwise the answer is `CheckInFailed`.
    fn check_in(&mut self, _frame: Vec<u8>) {}

    /// The outcome for this input's frame or fact. Called at most once per input.
    fn verdict(&mut self, verdict: InputVerdict);
    /// Makes a record durable, then answers `Persisted(id)`.
    fn persist(&mut self, id: WriteId, record: Record);
    /// Eventually deletes the record with this key.
    fn forget(&mut self, key: Vec<u8>);
    /// Downloads a recipe's bytes, then answers `Stored`. `holders` claim to have the complete tree; a repeated call
    /// for the rollout updates them.
    fn fetch(&mut self, work: &Work, holders: &[NodeId]);
    /// Builds and verifies the tree in a slot, then answers `Staged`.
    fn stage(&mut self, work: &Work);
    /// Gives up fetching and staging for this rollout.
    fn cancel(&mut self, rollout: RolloutId);
    /// Switches the component to the tree, keeping the current slot, then answers `Activated`. If the tree is already
    /// active, only ensures that it runs.
    fn activate(&mut self, component: &ComponentName, tree: Digest);
    /// Switches back at once, without the network, then answers `Activated`. `None` stops the component.
    fn revert(&mut self, component: &ComponentName, tree: Option<Digest>);
    /// The tree completed fleet-wide: it becomes the component's anchor. Slots that are not among `keep` may go.
    fn confirm(&mut self, component: &ComponentName, tree: Digest, keep: &[Digest]);
    /// Probes the component's active slot from now on, instead of what was probed before, and reports by `Probed`.
    fn probe(&mut self, component: &ComponentName, tree: Digest, probes: &[Probe]);
    /// Runs a ring's check once for the active slot, which holds `tree`, then answers `Checked`. Without an answer it fails.
    fn run_check(&mut self, _rollout: RolloutId, _component: &ComponentName, _tree: Digest, _check: &Check) {}
    /// Has the migration of the staged `tree` run once in this machine's ring, then answers `Migrated`. It is repeated
    /// until then.
    fn migrate(&mut self, _rollout: RolloutId, _component: &ComponentName, _tree: Digest) {}
    /// Stops the component, whose replica this machine no longer has, then answers `Activated` without a tree.
    fn end_replica(&mut self, component: &ComponentName) {
        self.revert(component, None);
    }
    /// No process of this exclusive component may run after `until`, whether or not the agent does.
    fn run_until(&mut self, _component: &ComponentName, _until: Time) {}
    /// Sets the membership: links to other nodes are closed and refused.
    fn admit(&mut self, members: &[NodeId]);
    /// Passes on the addresses that a member advertises.
    fn learn(&mut self, node: NodeId, addresses: &[String]);
    fn report(&mut self, event: Event);
    /// Lets a recorder keep each signature, so that a replay needs no key.
    fn signed(&mut self, _signature: Signature) {}
}
