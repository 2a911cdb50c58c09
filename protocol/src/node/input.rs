//! Inputs that a driver passes to a node.

use wincode::{SchemaRead, SchemaWrite};

use super::upgrades::UpgradePhase;
use crate::device::message::{Line, Sighting};
use crate::digest::Digest;
use crate::facts::health::HealthReport;
use crate::facts::{RolloutId, SignedFact};
use crate::identity::NodeId;
use crate::measure::Measurement;
use crate::measure::traffic::Traffic;
use crate::placement::fit::Capacity;
use crate::placement::message::Usage;
use crate::time::UnixSeconds;
use crate::trust::census::Labels;
use crate::trust::names::ComponentName;
use crate::trust::rings::CheckResult;
use crate::version::AgentVersion;

/// Increases with every write. `Persisted(n)` covers all writes up to `n`.
pub type WriteId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Via {
    /// Through the gossip overlay; `from` is the neighbour that relayed it.
    Gossip,
    /// From the peer itself.
    Direct,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DriverError {
    /// No peer supplied the bytes in time.
    Unreachable(String),
    /// The bytes were not what the manifest says: the publisher's fault, or the old slot's.
    BadBytes(String),
    NoSpace(String),
    /// The disk, the process or the machine failed.
    Local(String),
    /// This machine does not allow what the release asks for, or lacks what it needs. Nothing was fetched.
    Refused(String),
    /// Nothing has failed, but chunks are fewer bytes than these deltas.
    Dearer(String),
}

impl DriverError {
    pub fn words(&self) -> &str {
        match self {
            Self::Unreachable(w)
            | Self::BadBytes(w)
            | Self::NoSpace(w)
            | Self::Local(w)
            | Self::Refused(w)
            | Self::Dearer(w) => w,
        }
    }
}

#[derive(Clone, Debug, SchemaRead, SchemaWrite)]
pub enum Input<'a> {
    /// The deadline has passed. Also the first input.
    Wake,
    /// Sent at the start and about once a minute; used for expiry, windows and pins.
    WallClock(UnixSeconds),
    /// A frame arrived. The driver has checked that the link belongs to `from`.
    Received {
        /// The peer, or for gossip the neighbour.
        from: NodeId,
        via: Via,
        /// Untrusted.
        frame: &'a [u8],
    },
    /// A link to this peer is up.
    LinkUp(NodeId),
    /// The last link to this peer is gone.
    LinkDown(NodeId),
    /// Where others can reach this node; at most `ADDRESSES_MAX` are used.
    Addresses(Vec<String>),
    /// All writes up to this one are durable.
    Persisted(WriteId),
    /// This write and all later ones up to now failed and left nothing: the core will write again.
    PersistFailed(WriteId),
    /// A `fetch` ended.
    Stored { rollout: RolloutId, outcome: Result<(), DriverError> },
    /// A `stage` ended: with `Ok` the tree is complete, verified and durable.
    Staged { rollout: RolloutId, outcome: Result<(), DriverError> },
    /// An `activate` or `revert` ended: with `Ok` the tree runs, and will after a crash.
    Activated {
        component: ComponentName,
        /// The tree that was asked for; `None` if the component was to stop.
        tree: Option<Digest>,
        /// After an error the previously active slot is still active.
        outcome: Result<(), DriverError>,
    },
    /// Probe results for the active slot: on every change, and periodically with fresh numbers.
    Probed {
        component: ComponentName,
        /// The tree in its active slot.
        tree: Digest,
        report: HealthReport,
    },
    /// A fact submitted locally. It is validated like any other, then gossiped.
    Submitted(SignedFact),
    /// A peer's agent version. Until then it counts as running this agent.
    PeerRuns { peer: NodeId, version: AgentVersion },
    /// A `fetch` has made progress. Sent at most every [`crate::bounds::RECEIVING_EVERY`].
    Receiving(RolloutId),
    /// How many components may be on trial on this machine at once. The default is one.
    TrialsAtOnce(u16),
    /// An `activate` or `revert` is in a long step with a time limit of its own, such as a migration.
    Switching(ComponentName),
    /// This component is the agent itself: it is tried alone, and its first release can be reverted to the installed
    /// program. Must be the first input.
    AgentComponent(ComponentName),
    /// While no census lists this node, it takes the done releases for these labels and signs nothing.
    Guest(Labels),
    /// One round of measuring the active slot. [`Node::wanted`](super::Node::wanted) says what and how often.
    Measured { component: ComponentName, tree: Digest, measurement: Measurement },
    /// A `run_check` ended.
    Checked { rollout: RolloutId, result: CheckResult },
    /// An operator ends the pause before the next try of this component's done release.
    Retry(ComponentName),
    /// The agent ends in order. It is the last input.
    Leaving,
    /// A `migrate` ended: with `Ok` the migration has succeeded, here or on another machine.
    Migrated { rollout: RolloutId, outcome: Result<(), DriverError> },
    /// This machine takes the releases of any component, not only of those that are configured. It must be the first input.
    TakesAll,
    /// Which of a release's builds this machine takes. Only `TakesAll` may come before it.
    Platform(String),
    /// What this machine has for replicas. Without it, it takes none.
    Capacity(Capacity),
    /// What the component's replica uses, every few seconds.
    Usage { component: ComponentName, usage: Usage },
    /// An operator wants the component's replica to move to another machine.
    Vacate(ComponentName),
    /// This machine is a [device](crate::device). It must come before the first input that starts the node, and again
    /// when the line changes.
    Device(Line),
    /// Nobody answered the last `check_in`. An answer is `Received` like any frame.
    CheckInFailed,
    /// The device has woken up or has a network again, or somebody has asked for it.
    CheckInNow,
    /// The device is about to sleep.
    Sleeping,
    /// The members in a device's local network.
    Neighbours(Vec<NodeId>),
    /// What [`Node::sightings`](super::Node::sightings) gave before the last end, aged by the time since.
    Sightings(Vec<Sighting>),
    /// This release came from a file, whose facts were submitted. It does not start the node.
    Imported(RolloutId),
    /// Who asks that nothing be switched now; `None` if nobody does.
    Busy(Option<String>),
    /// What a proxy has counted of the active slot. It belongs to the `Measured` that follows it.
    Counted { component: ComponentName, tree: Digest, traffic: Traffic },
    /// An operator puts earlier data of this component back.
    Restored(ComponentName),
    /// The version that a `revert` has ended left its data as it found it. It comes before that revert's `Activated`.
    WroteNothing { component: ComponentName, tree: Digest },
    /// This machine has moved to another environment, and cannot take what it has of this component along.
    Evict(ComponentName),
    /// All records of failover that this machine has. It does not start the node, and must come before that too.
    Failovers(Vec<crate::failover::Record>),
    /// What an upgrade has done to this machine. It does not start the node, and must come before that too.
    Upgrading(UpgradePhase),
    /// A `stage` ended, and has found that this upgrade has nothing to do here.
    Unneeded(RolloutId),
}
