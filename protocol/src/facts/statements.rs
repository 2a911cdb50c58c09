//! Statements that nodes sign: votes, ballots, proposals and beacons.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::health::HealthNumbers;
use super::trial::TrialReport;
use crate::bounds::{ADDRESS_BYTES_MAX, ADDRESSES_MAX, ATTEMPTS_MAX, BEACON_ACTIVE_MAX, BEACON_BEHIND_MAX};
use crate::identity::NodeId;
use crate::measure::Readings;
use crate::time::UnixSeconds;
use crate::trust::names::is_note;
use crate::trust::rings::CheckResult;
use crate::version::AgentVersion;

pub use crate::trust::manifest::RolloutId;

/// Why a node takes no part in a rollout.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum SkipReason {
    /// The component is not configured on this node.
    NoComponent,
    /// Out of disk space, refused by the machine, or fetching or building kept failing; the note says which.
    NoSpace,
    /// What runs here is newer.
    Newer,
}

/// The cause of a failure, judged by probing the old version again.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// The old version has not answered yet, or there is none.
    Unknown,
    /// The old version fails too, so the release may not be at fault.
    Doubt,
    /// The old version is healthy: the release is bad.
    Recovered,
}

/// A node's progress with a release.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum VoteState {
    /// The version is built, verified and on disk.
    Staged,
    Skip(SkipReason),
    /// Is about to switch, or on trial.
    Trying,
    Healthy,
    Failed(Failure),
}

/// A node's report on its own progress with a release.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Vote {
    pub rollout: RolloutId,
    pub node: NodeId,
    pub state: VoteState,
    /// From 1 to `ATTEMPTS_MAX`.
    pub attempt: u8,
    /// Orders votes with the same state. `Healthy`: [`Vote::BAKED`] after the bake. `Trying`: even when announced, odd
    /// when retracted before the switch, and then with [`Vote::SKIPS`] if no trial will follow. With `readings` it rises by 2 for new numbers, and the bake adds
    /// [`Vote::BAKED_WITH_READINGS`].
    pub beat: u32,
    pub numbers: HealthNumbers,
    pub note: String,
    /// Under `judge = 2`.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readings: Option<Box<Readings>>,
    /// If it has run its ring's check.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Box<CheckResult>>,
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial: Option<TrialReport>,
}

impl Vote {
    /// The beat of a node that has been healthy for the plan's bake on its own clock.
    pub const BAKED: u32 = 1;
    pub const BAKED_WITH_READINGS: u32 = 1 << 31;
    /// A vote to skip ranks below a retracted `Trying`, so this bit of the beat says it.
    pub const SKIPS: u32 = 1 << 30;

    /// A device adds this to the beat of `Trying` once the release is up.
    pub const RUNS: u32 = 1 << 29;

    /// Of a device: whether it is about to switch.
    pub fn is_announcement(&self) -> bool {
        self.state == VoteState::Trying && self.beat.is_multiple_of(2) && self.beat & Self::RUNS == 0
    }

    /// Whether it has failed in doubt, and no later trial has given a verdict.
    pub fn is_in_doubt(&self) -> bool {
        match self.state {
            VoteState::Failed(failure) => failure != Failure::Recovered,
            state => self.attempt > 1 && state != VoteState::Healthy,
        }
    }

    pub fn is_baked(&self) -> bool {
        self.state == VoteState::Healthy && self.beat >= Self::baked_beat(self.readings.is_some())
    }

    pub fn baked_beat(has_readings: bool) -> u32 {
        if has_readings { Self::BAKED_WITH_READINGS } else { Self::BAKED }
    }

    /// A retracted `Trying` counts as `Staged`, or as `Skip`.
    pub fn effective_state(&self) -> VoteState {
        match self.state {
            VoteState::Trying if self.beat % 2 == 1 && self.beat & Self::SKIPS != 0 => {
                VoteState::Skip(SkipReason::Newer)
            }
            VoteState::Trying if self.beat % 2 == 1 => VoteState::Staged,
            state => state,
        }
    }

    /// `Failed(Recovered)` outranks everything; otherwise by attempt, state and beat.
    pub fn rank(&self) -> u64 {
        Self::rank_of(self.attempt, self.state, self.beat)
    }

    pub fn rank_of(attempt: u8, state: VoteState, beat: u32) -> u64 {
        let number: u64 = match state {
            VoteState::Staged => 0,
            VoteState::Skip(_) => 1,
            VoteState::Trying => 2,
            VoteState::Healthy => 3,
            VoteState::Failed(Failure::Unknown) => 4,
            VoteState::Failed(Failure::Doubt) => 5,
            VoteState::Failed(Failure::Recovered) => 6,
        };
        let top = u64::from(state == VoteState::Failed(Failure::Recovered));
        top << 63 | u64::from(attempt) << 40 | number << 32 | u64::from(beat)
    }

    pub(super) fn is_valid(&self) -> bool {
        (1..=ATTEMPTS_MAX).contains(&self.attempt)
            && is_note(&self.note)
            && self.readings.as_deref().is_none_or(Readings::is_valid)
            && self.check.as_ref().is_none_or(|check| is_note(&check.note))
    }
}

/// Why a juror stops a rollout.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// Nothing could be opened for the plan's hold time.
    Expired,
    Evidence,
    /// Machines with the release are worse than those without. Only under `judge = 2`.
    Comparison,
    /// Another part of its bundle is stopped.
    Bundle,
    /// It was done, and machines have found it worse under watch. Only if its plan allows that.
    Recall,
    /// A later release took its place, and was stopped. Only if it weighs evidence.
    Superseded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BallotValue {
    /// The term that the juror votes for.
    Term(u32),
    /// How many ranks the juror has opened; the member count plus one means done.
    Open(u32),
    Stop(StopReason),
}

/// Which of a juror's three registers of a rollout a ballot is for.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum BallotKind {
    Term,
    Open,
    Stop,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Ballot {
    pub rollout: RolloutId,
    pub juror: NodeId,
    pub say: BallotValue,
}

impl Ballot {
    pub fn kind(&self) -> BallotKind {
        match self.say {
            BallotValue::Term(_) => BallotKind::Term,
            BallotValue::Open(_) => BallotKind::Open,
            BallotValue::Stop(_) => BallotKind::Stop,
        }
    }

    pub fn rank(&self) -> u64 {
        match self.say {
            BallotValue::Term(number) | BallotValue::Open(number) => u64::from(number),
            BallotValue::Stop(reason) => reason as u64,
        }
    }
}

/// A leader's proposal to open the first `open` ranks.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Propose {
    pub rollout: RolloutId,
    /// The term that the author leads.
    pub term: u32,
    pub leader: NodeId,
    pub open: u32,
}

impl Propose {
    pub fn rank(&self) -> u64 {
        u64::from(self.term) << 32 | u64::from(self.open)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct BeaconActive {
    pub rollout: RolloutId,
    /// How many ranks the author knows to be open.
    pub open: u32,
    /// Whether the author knows it to be stopped.
    pub stop: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct BeaconInstalled {
    /// The release in the component's active slot.
    pub rollout: RolloutId,
    /// Whether its probes pass.
    pub healthy: bool,
}

/// Why a machine lacks the newest done release that is for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BehindReason {
    /// It fetches or tries the release.
    UnderWay,
    /// The trial failed.
    Failed,
    /// It refuses the release, or cannot fetch or build it.
    Blocked,
    Pinned,
    /// The release's windows are closed.
    Window,
    /// Another component must go first.
    Waiting,
    /// It is not heard from.
    Silent,
    /// The release leaves it out.
    AgentTooOld,
    /// It does not say.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct BeaconBehind {
    /// The release that the author lacks.
    pub rollout: RolloutId,
    pub reason: BehindReason,
    pub note: String,
}

impl BeaconBehind {
    pub(super) fn are_valid(all: &[Self]) -> bool {
        all.len() <= BEACON_BEHIND_MAX && all.iter().all(|one| is_note(&one.note))
    }
}

/// A summary of the author's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Heads {
    /// Version of the newest policy.
    pub policy: u32,
    /// Version of the newest census.
    pub census: u32,
    /// First eight bytes of the digest of all facts but beacons: differing ones call for a sync.
    pub facts: u64,
}

/// A node's signed heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Beacon {
    pub node: NodeId,
    /// How many times the agent has started.
    pub boot: u32,
    /// Random for each start: two values with one boot number reveal a cloned key.
    pub incarnation: u64,
    /// Rises with every beacon of this boot.
    pub count: u32,
    pub heads: Heads,
    pub active: Vec<BeaconActive>,
    pub installed: Vec<BeaconInstalled>,
    pub addresses: Vec<String>,
    /// Minimum agent version. The beacon covers all that this version understands.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "AgentVersion::is_first")]
    pub needs_agent: AgentVersion,
    /// The author's wall clock, while it tracks a rollout with a schedule.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<UnixSeconds>,
    /// For people only. Never in a beacon that states no version.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<BeaconBehind>,
    /// The next one may take [`crate::bounds::BEACON_RESTING`]. Never in a beacon that states no version.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rests: bool,
}

impl Beacon {
    pub const LAST: u32 = u32::MAX;

    /// Whether its author is ending in order. Beside stops, `active` then names only releases that cause the restart.
    pub fn is_last(&self) -> bool {
        self.count == Self::LAST
    }

    pub fn rank(&self) -> u64 {
        u64::from(self.boot) << 32 | u64::from(self.count)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.active.len() <= BEACON_ACTIVE_MAX
            && self.installed.len() <= BEACON_ACTIVE_MAX
            && are_valid_addresses(&self.addresses)
    }
}

fn is_address(text: &str) -> bool {
    (1..=ADDRESS_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

pub(crate) fn are_valid_addresses(addresses: &[String]) -> bool {
    addresses.len() <= ADDRESSES_MAX && addresses.iter().all(|address| is_address(address))
}

/// Returns those of a machine's addresses that it may advertise.
pub(crate) fn valid_addresses(addresses: Vec<String>) -> Vec<String> {
    addresses.into_iter().filter(|address| is_address(address)).take(ADDRESSES_MAX).collect()
}
