//! A node's status as plain data, for screens and tools.

pub mod devices;
pub mod gates;

use serde::{Deserialize, Serialize};

use self::devices::{CheckInStatus, DeviceStatus};
use self::gates::{ClockStatus, Gates, PinStatus};
use super::event::{Hold, Stage};
use super::record::{Ending, Installed};
use super::signers::SignedBy;
use super::versions::NewerDocument;
use crate::facts::health::{HealthNumbers, HealthReport};
use crate::facts::{BeaconInstalled, BehindReason, RolloutId, StopReason, TrialReport, VoteState};
use crate::identity::NodeId;
use crate::identity::PublicKey;
use crate::measure::Readings;
use crate::measure::condition::Condition;
use crate::measure::panel::Summary;
use crate::placement::status::PlacementStatus;
pub use crate::rollout::quorum::Quorum;
pub use crate::rollout::view::Tally;
use crate::trust::census::Enrolment;
use crate::trust::kill::Kill;
use crate::trust::manifest::{ComponentKind, ReleaseOrder, Select};
use crate::trust::names::ComponentName;
use crate::trust::policy::FleetId;
use crate::version::AgentVersion;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub fleet: FleetId,
    pub fleet_name: String,
    pub node: NodeId,
    /// How often the agent has started.
    pub boot: u32,
    pub signing: Signing,
    /// Version of the newest policy.
    pub policy: u32,
    /// When the policy is due for rotation, in Unix seconds.
    pub policy_expires: u64,
    /// Version of the newest census.
    pub census: u32,
    /// Two policies or censuses have the same version.
    pub conflict: bool,
    /// For the census' electors.
    pub quorum: Quorum,
    /// Each environment with the voters that decide for it. The list is empty while all share the fleet's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub environments: Vec<EnvironmentStatus>,
    /// The members of the newest census.
    pub members: Vec<MemberStatus>,
    pub components: Vec<ComponentStatus>,
    /// The rollouts that are kept, by component and order.
    pub rollouts: Vec<RolloutStatus>,
    /// How earlier rollouts ended.
    pub ended: Vec<EndedStatus>,
    /// How many facts are kept.
    pub facts: u64,
    /// This machine takes any component that is released to its labels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_all: bool,
    /// Signed documents that this agent is too old for.
    #[serde(default)]
    pub needs_agent: Vec<NewerDocument>,
    /// By register, ended ones too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<PinStatus>,
    /// By register, lifted ones too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kills: Vec<KillStatus>,
    #[serde(default)]
    pub clock: ClockStatus,
    /// By machine and component. With more electors than a jury has seats, only this machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<BehindStatus>,
    #[serde(default, skip_serializing_if = "PlacementStatus::is_empty")]
    pub placement: PlacementStatus,
    /// Exactly on a device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check_in: Option<CheckInStatus>,
    /// Set by a driver that has filled in the members' `silent_ms` from their watchers, since a large fleet has no
    /// beacons to tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<Watched>,
}

impl Status {
    /// Returns the members that are known to run an agent older than `needs`. One whose version is unknown is not among
    /// them: if it is old after all, it waits for its upgrade, and the others go on as if it were off.
    pub fn too_old_for(&self, needs: AgentVersion) -> Vec<NodeId> {
        let is_older = |member: &&MemberStatus| member.agent.is_some_and(|version| version < needs);
        self.members.iter().filter(is_older).map(|member| member.enrolment.node).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnvironmentStatus {
    pub name: String,
    pub voters: Vec<NodeId>,
    /// For a jury of them.
    pub quorum: Quorum,
}

/// A machine that lacks the newest done release that is for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BehindStatus {
    pub node: NodeId,
    pub component: ComponentName,
    /// Of the release that it lacks.
    pub version: String,
    pub rollout: RolloutId,
    pub reason: BehindReason,
    /// The machine's own words, if any.
    pub note: String,
    /// Milliseconds until the next try; known for this machine only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_in_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KillStatus {
    #[serde(flatten)]
    pub kill: Kill,
    /// Those that it carries signatures of.
    pub keys: Vec<PublicKey>,
}

/// A short summary of one rollout on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RolloutProgress {
    /// How many ranks are open.
    pub open: u32,
    pub term: u32,
    pub stage: Stage,
}

/// Whether a node may sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Signing {
    Yes,
    /// It has synced with `heard` of the `needed` electors.
    Recovering {
        heard: u32,
        needed: u32,
    },
    /// No: it is in no census.
    NotEnrolled,
    /// No: another machine uses its key.
    Cloned,
}

/// For how much of a large fleet its watchers speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Watched {
    All,
    /// Nothing is known of a member without `silent_ms`.
    Partly,
}

/// A member as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    #[serde(flatten)]
    pub enrolment: Enrolment,
    /// Milliseconds since its beacon last rose; `None` if it never did since this agent started.
    pub silent_ms: Option<u64>,
    /// Whether a link to it is up.
    pub linked: bool,
    /// From its beacons.
    pub installed: Vec<BeaconInstalled>,
    pub addresses: Vec<String>,
    /// The version of its agent; `None` if this node has not heard of it since it started.
    #[serde(default)]
    pub agent: Option<AgentVersion>,
    /// Of a device that is known to have checked in. `silent_ms` is since then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<DeviceStatus>,
}

/// A component on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentStatus {
    pub component: ComponentName,
    pub installed: Installed,
    pub health: Option<HealthReport>,
    /// `None` while its running version is not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<Condition>,
}

/// A rollout as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutStatus {
    pub rollout: RolloutId,
    pub component: ComponentName,
    pub kind: ComponentKind,
    pub version: String,
    pub order: ReleaseOrder,
    /// Its audience.
    #[serde(default, skip_serializing_if = "Select::is_everybody")]
    pub select: Select,
    pub note: String,
    /// Size of the tree.
    pub bytes: u64,
    /// How it ended, if it did.
    pub ending: Option<Ending>,
    pub stopped_why: Option<String>,
    /// Whether an operator paused it.
    pub paused: bool,
    /// The next counter for a pause or resume.
    pub next_flow_counter: u32,
    pub members: u32,
    /// Cumulative wave sizes.
    pub targets: Vec<u32>,
    /// How many ranks are open; one more than there are members when it is done.
    pub open: u32,
    pub term: u32,
    pub leader: NodeId,
    /// The leader's proposal, if it has made one in this term.
    pub proposed: Option<u32>,
    pub quorum: Quorum,
    /// This node's view of the open ranks.
    pub tally: Tally,
    /// How many ranks this node would open as a juror.
    pub allowed: u32,
    /// Why it is not going on, as this node sees it.
    pub hold: Hold,
    /// Who signed and approved the release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signed_by: Vec<SignedBy>,
    /// The limit of the newest policy that it breaks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outside_limits: Option<String>,
    /// Milliseconds until a stall stops the rollout; `None` while the timer is paused.
    pub hold_left_ms: Option<u64>,
    /// `None` if the rollout does not include this node.
    pub my_rank: Option<u32>,
    pub my_stage: Stage,
    /// Other trials on this node that it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_wait: Option<TrialWait>,
    /// Why this node could not fetch or build it, until a try succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_error: Option<LocalError>,
    /// Releases of other components that must be done first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<RequirementStatus>,
    /// Milliseconds until this node's trial ends.
    pub trial_left_ms: Option<u64>,
    /// Every vote, by rank.
    pub votes: Vec<VoteStatus>,
    /// Every juror's registers, by seat.
    pub ballots: Vec<BallotStatus>,
    pub plan: PlanStatus,
    /// Minimum agent version.
    #[serde(default)]
    pub needs_agent: AgentVersion,
    /// Members of the census that the release leaves out, because their agents are too old.
    #[serde(default)]
    pub left_out: Vec<NodeId>,
    /// Its rules and their numbers, under `judge = 2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured: Option<Summary>,
    #[serde(default)]
    pub gates: Gates,
    /// Whether a migration precedes the first switch in each ring.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub migrates: bool,
    /// While it is done, its plan has a watch, and no later release has come. The votes say who still watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<WatchStatus>,
    /// It was done, and was then stopped by its watch or by that of its bundle.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recalled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchStatus {
    /// The longest that any machine still watches. An alarm lasts beyond that, until its cause has gone.
    pub left_ms: u64,
    /// Otherwise it only raises an alarm.
    pub rolls_back: bool,
}

impl RolloutStatus {
    /// Whether an open machine has its files, and nothing but the migration can keep all open ones from beginning.
    pub fn awaits_migration(&self) -> bool {
        let open = || self.votes.iter().filter(|vote| vote.rank < self.open).filter_map(|vote| vote.state);
        self.migrates
            && self.ending.is_none()
            && open().any(|state| state == VoteState::Staged)
            && open().all(|state| matches!(state, VoteState::Staged | VoteState::Skip(_)))
    }
}

/// The last failure to fetch or build a release on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalError {
    pub what: String,
    /// Milliseconds until the next try: 0 while one runs, `None` if the rollout was stopped.
    pub retry_in_ms: Option<u64>,
}

/// What a release requires of another component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequirementStatus {
    pub component: ComponentName,
    pub min_sequence: u64,
    /// Whether such a release is done in the fleet.
    pub done: bool,
}

/// The times of a plan that explain a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanStatus {
    pub trial_s: u32,
    pub bake_s: u32,
    pub stage_s: u32,
    pub hold_s: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteStatus {
    pub rank: u32,
    pub node: NodeId,
    /// `None` if it has not voted.
    pub state: Option<VoteState>,
    pub attempt: u8,
    pub numbers: HealthNumbers,
    pub note: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readings: Option<Readings>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<TrialReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotStatus {
    pub juror: NodeId,
    pub term: u32,
    /// How many ranks it opened.
    pub open: u32,
    pub stop: Option<StopReason>,
    /// Whether its beacon is fresh.
    pub fresh: bool,
}

/// The outcome of a retired rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedStatus {
    pub rollout: RolloutId,
    pub component: ComponentName,
    pub order: ReleaseOrder,
    pub ending: Ending,
}

/// Trials that keep another from beginning on the same machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialWait {
    pub reason: WaitReason,
    pub rollouts: Vec<RolloutId>,
}

/// Why a trial cannot run beside others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WaitReason {
    /// Both are releases of one component.
    SameComponent,
    /// One requires the other's component.
    Dependency,
    /// One is a kernel, on which everything depends.
    Kernel,
    /// The machine runs as many as it may.
    Limit,
    /// One is the agent, whose switch would interrupt the other.
    Agent,
}
