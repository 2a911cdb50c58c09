//! The event stream behind logs, metrics, the console and the simulator's checkers.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::digest::Digest;
use crate::facts::health::{HealthNumbers, HealthReport};
use crate::facts::{RolloutId, StopReason, VoteState, WatchState};
use crate::identity::NodeId;
use crate::measure::compare::Verdict;
use crate::measure::{Rule, Value};
use crate::node::versions::DocumentName;
pub use crate::rollout::gate::Hold;
use crate::trust::command::Instruction;
use crate::trust::directive::Directive;
use crate::trust::kill::Kill;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::trust::pin::Pin;
use crate::version::AgentVersion;

/// Whose fault a refusal is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Blame {
    /// The peer that sent it.
    Peer,
    Signer,
    /// For example, a document that it refers to has not arrived yet.
    Nobody,
    Disk,
}

/// Why something was refused. The state did not change.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    BadFrame,
    /// Too large, not canonical, of an unknown type, or out of bounds.
    BadFact,
    OtherFleet,
    /// A signature is missing or wrong, or too few of the role's keys signed.
    Unsigned,
    /// The author is not in the newest census.
    NotAMember,
    /// The author has no such seat: not a juror, not a member of the rollout, not that term's leader.
    NoSeat,
    OutOfRange,
    /// It names a policy, census or rollout that is not here yet.
    MissingParent,
    /// Its rollout has been retired.
    Collected,
    /// It does not follow from the policy or census before it.
    BrokenChain,
    /// Its keys were removed, or its policy is older than its rollout's.
    StalePolicy,
    /// The limit on such documents is reached.
    Full,
    /// It could not be written to disk.
    NotKept,
    /// The frame's version is newer than this node supports.
    NewerFrame,
    NeedsAgent,
    /// A submitted release has the order of a known one, so both would be stopped. Between peers it is accepted, as
    /// the proof of that.
    SequenceTaken,
}

impl Refusal {
    pub fn blame(self) -> Blame {
        match self {
            Self::BadFrame
            | Self::BadFact
            | Self::OtherFleet
            | Self::Unsigned
            | Self::NoSeat
            | Self::OutOfRange => Blame::Peer,
            Self::BrokenChain | Self::StalePolicy | Self::SequenceTaken => Blame::Signer,
            Self::NotKept => Blame::Disk,
            Self::NotAMember
            | Self::MissingParent
            | Self::Collected
            | Self::Full
            | Self::NewerFrame
            | Self::NeedsAgent => Blame::Nobody,
        }
    }

    /// The cause and remedy, for users.
    pub fn words(self) -> &'static str {
        match self {
            Self::BadFrame => "the frame is damaged",
            Self::BadFact => "the document is damaged, too large or breaks a bound",
            Self::OtherFleet => "the document belongs to another fleet",
            Self::Unsigned => {
                "too few of the role's keys have signed it, or a signature is wrong: sign it with the keys that the policy names"
            }
            Self::NotAMember => "its author is not enrolled in the current census",
            Self::NoSeat => "its author has no such seat in this rollout",
            Self::OutOfRange => "its number is out of range",
            Self::MissingParent => {
                "it names a policy, census or rollout that this node does not have: publish that first, or wait for it to arrive"
            }
            Self::Collected => "its rollout ended and was retired",
            Self::BrokenChain => "it does not follow from the policy or census before it",
            Self::StalePolicy => {
                "its keys were removed, or it names a policy older than its rollout's: make it anew under the newest policy, as with `swell release build`"
            }
            Self::Full => {
                "the limit on documents of its type is reached, such as 256 components, or 128 for a limited key"
            }
            Self::NewerFrame => "the frame is of a later version than this agent speaks: update this agent",
            Self::NeedsAgent => {
                "it needs a later agent than this one: update this agent, or submit it to a later one"
            }
            Self::SequenceTaken => {
                "another release of the component with the same sequence came first: build it again with --socket, so that it gets a later one"
            }
            Self::NotKept => {
                "this agent could not store it: free some space on its disk, and submit it again"
            }
        }
    }
}

/// This node's progress with one rollout.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Not for this node.
    NotMine,
    Known,
    Fetching,
    /// The tree is being built.
    Staging,
    /// The tree is here; waits for its rank.
    Staged,
    /// Open; waits for fresh news from jurors.
    Freshening,
    /// Waits for jurors to acknowledge that it is about to switch.
    Announcing,
    Activating,
    Trial,
    Healthy,
    Reverting,
    /// Back on the old version, which is being probed.
    Reprobing,
    /// Failed; perhaps tries again later.
    Failed,
    /// Reverted because the rollout was stopped.
    Reverted,
    /// Completed fleet-wide, and runs here.
    Confirmed,
    Skipped,
    /// Should revert, but has no older version.
    Stuck,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The node has heard from enough electors to sign.
    Recovered {
        boot: u32,
    },
    /// A frame or fact was refused.
    Refused {
        /// `None` if it was submitted locally.
        from: Option<NodeId>,
        why: Refusal,
    },
    /// A newer policy is in force.
    Policy {
        version: u32,
    },
    /// A newer census is in force.
    Census {
        version: u32,
        members: u32,
    },
    /// Two signed documents have the same version or sequence.
    Conflict {
        what: String,
    },
    /// Another machine uses this node's key. It signs nothing more until one of them gets a new key.
    Cloned,
    /// A manifest was accepted.
    Rollout {
        rollout: RolloutId,
        component: ComponentName,
        version: String,
        order: ReleaseOrder,
        members: u32,
    },
    Vote {
        rollout: RolloutId,
        node: NodeId,
        state: VoteState,
        attempt: u8,
        numbers: HealthNumbers,
        note: String,
    },
    /// The number of open ranks rose.
    Opened {
        rollout: RolloutId,
        from: u32,
        to: u32,
    },
    /// A new term began.
    Term {
        rollout: RolloutId,
        term: u32,
        leader: NodeId,
    },
    /// This node proposed, as leader.
    Proposed {
        rollout: RolloutId,
        term: u32,
        open: u32,
    },
    /// This juror voted to stop.
    StopBallot {
        rollout: RolloutId,
        reason: StopReason,
    },
    Stopped {
        rollout: RolloutId,
        why: String,
    },
    Done {
        rollout: RolloutId,
    },
    /// An operator's command was accepted.
    Commanded {
        rollout: RolloutId,
        instruction: Instruction,
        note: String,
    },
    /// This juror's reason for holding the rollout changed.
    Holding {
        rollout: RolloutId,
        hold: Hold,
    },
    /// This node's stage changed.
    Stage {
        rollout: RolloutId,
        from: Stage,
        to: Stage,
        note: String,
    },
    /// The component's active slot changed.
    Switched {
        component: ComponentName,
        tree: Digest,
        revert: bool,
    },
    /// The verdict on the running version changed.
    Health {
        component: ComponentName,
        report: HealthReport,
    },
    /// A fetch, staging or switch failed; it is tried again.
    Trouble {
        rollout: RolloutId,
        what: String,
    },
    /// The disk refused a write; it is tried again, and nothing that depends on it was sent.
    PersistFailed,
    /// Too few electors were heard from for a long time; this node may be cut off.
    FreezeSuspected {
        heard: u32,
        needed: u32,
    },
    /// A sync with a peer ended.
    Synced {
        with: NodeId,
        /// Number of new facts.
        learned: u32,
    },
    /// A signed document needs a newer agent, so this node ignores it.
    NeedsAgent {
        needs: AgentVersion,
        name: DocumentName,
    },
    /// A stop is void because the newest policy removed the keys that caused it.
    StopTakenBack {
        rollout: RolloutId,
    },
    /// Something was done to a service on this machine. The core reports only those about replicas.
    Service {
        component: ComponentName,
        step: ServiceStep,
        what: String,
    },
    /// A rule with a limit began or ceased to fire on this machine.
    Alert {
        component: ComponentName,
        rule: Rule,
        firing: bool,
        /// In millionths of the metric's unit.
        value: Value,
    },
    /// This node's verdict on a comparison changed.
    Compared {
        rollout: RolloutId,
        verdict: Verdict,
        /// A sentence with the numbers.
        what: String,
    },
    /// A pin was set, changed or lifted.
    Pinned {
        pin: Pin,
    },
    /// This machine's clock is so far ahead of most electors', whose time it now goes by. 0 when it is right again.
    Clock {
        ahead_s: i64,
    },
    /// A machine has run its ring's check.
    Checked {
        rollout: RolloutId,
        node: NodeId,
        passed: bool,
        note: String,
    },
    /// A maintenance job ran on this machine. The driver reports these.
    Maintenance {
        job: String,
        ok: bool,
        what: String,
    },
    /// A feature flag was killed, or that was lifted.
    Killed {
        kill: Box<Kill>,
    },
    /// Names or own labels of machines have changed.
    Inventory {
        version: u32,
    },
    /// An operator's order about replicas was given or lifted.
    Directed {
        directive: Box<Directive>,
    },
    /// A release came from a file, here or at a neighbour.
    Imported {
        rollout: RolloutId,
    },
    /// A machine has found a done release clearly worse, or that is over.
    Watched {
        rollout: RolloutId,
        node: NodeId,
        state: WatchState,
        /// What is wrong.
        note: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceStep {
    Switch,
    Rollback,
    Hook,
    Snapshot,
    Restore,
    Traffic,
    /// An operator started, stopped, restarted or scaled it.
    Command,
    /// A switch or one of its steps failed.
    Failure,
    HealRestart,
    HealRepair,
    HealPrevious,
    HealStop,
    /// Instances were added or removed automatically.
    Scale,
    Maintenance,
    /// It took changed settings.
    Reload,
    /// It was given secrets.
    Secret,
    /// This machine got a replica of it, or gave one up.
    Placement,
}
