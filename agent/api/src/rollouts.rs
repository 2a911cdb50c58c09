//! The stored record of one rollout, and where its rings and its canary's gate stand.

use std::collections::BTreeMap;
use std::ops::Range;

use groundswell_protocol::facts::{Failure, RolloutId, VoteState};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::SignedBy;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::gates::{CanaryStatus, RingState, RingStatus};
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::notes::without_values;
use serde::{Deserialize, Serialize};

/// Votes kept in full, failures first. The rest are only counted.
const VOTES_MAX: usize = 32;

/// A snapshot of a rollout at its start or end, as seen by this agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRecord {
    /// Rises by one with every record that this agent writes.
    #[serde(default)]
    pub number: u64,
    pub rollout: RolloutId,
    pub component: ComponentName,
    pub version: String,
    /// Position among the component's releases.
    pub order: ReleaseOrder,
    /// Its audience.
    #[serde(default, skip_serializing_if = "Select::is_everybody")]
    pub select: Select,
    /// The signers' note.
    #[serde(default)]
    pub note: String,
    /// Who signed and approved the release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signed_by: Vec<SignedBy>,
    pub members: u32,
    /// Members that were open.
    pub open: u32,
    /// When this agent learned of it; `None` if unknown.
    pub began_unix_ms: Option<u64>,
    /// When this agent learned of its end; `None` if in progress or unknown.
    pub ended_unix_ms: Option<u64>,
    /// `None` while in progress.
    pub ending: Option<Ending>,
    pub stopped_why: Option<String>,
    /// It was stopped after it was done.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recalled: bool,
    /// What this agent's comparisons found worse, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found_worse: Vec<String>,
    /// Who stopped it, as far as this agent knows.
    #[serde(default)]
    pub stopped_by: Vec<Stopper>,
    #[serde(default, skip_serializing_if = "Lane::is_normal")]
    pub lane: Lane,
    /// The components of its bundle, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bundle: Vec<ComponentName>,
    /// Each ring of its plan, with its state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rings: Vec<String>,
    /// The approvals that this agent saw arrive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<RingApproval>,
    /// The first few pins that kept it from machines at its end, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<String>,
    /// Number of nodes in each vote state.
    #[serde(default)]
    pub counts: BTreeMap<String, u32>,
    /// Sorted by rank; at most `VOTES_MAX`, preferring failures.
    #[serde(default)]
    pub votes: Vec<VoteStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingApproval {
    /// Empty if the plan has no rings.
    pub ring: String,
    /// It is for the machines after the ring's canary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_after_canary: bool,
    pub keys: Vec<PublicKey>,
    pub note: String,
    /// When this agent learned of it.
    pub unix_ms: u64,
}

/// What `GET /v1/rollouts` answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutsAnswer {
    /// The last record of each rollout, newest first.
    pub rollouts: Vec<RolloutRecord>,
}

/// A juror or operator who stopped a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stopper {
    /// A juror, by its node.
    Juror(PublicKey),
    /// An operator, by the key that signed the command.
    Operator(PublicKey),
}

/// Takes the values of variables and settings out of the notes of a status.
pub fn remove_values(rollouts: &mut [RolloutStatus]) {
    for rollout in rollouts {
        rollout.note = without_values(&rollout.component, &rollout.note);
    }
}

impl RolloutRecord {
    /// Takes the values of variables and settings out of the note, where an older agent has recorded them.
    #[must_use]
    pub fn without_values(self) -> Self {
        Self { note: without_values(&self.component, &self.note), ..self }
    }

    /// Builds a record from a status, without timestamps.
    pub fn of(status: &RolloutStatus) -> Self {
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        for vote in status.votes.iter().filter_map(|vote| vote.state) {
            *counts.entry(vote_key(vote).to_owned()).or_default() += 1;
        }
        let stop_ballots = status.ballots.iter().filter(|ballot| ballot.stop.is_some());
        Self {
            number: 0,
            rollout: status.rollout,
            component: status.component.clone(),
            version: status.version.clone(),
            order: status.order,
            select: status.select.clone(),
            note: status.note.clone(),
            signed_by: status.signed_by.clone(),
            members: status.members,
            open: status.open.min(status.members),
            began_unix_ms: None,
            ended_unix_ms: None,
            ending: status.ending,
            stopped_why: status.stopped_why.clone(),
            is_recalled: status.is_recalled,
            found_worse: found_worse(status),
            stopped_by: stop_ballots.map(|ballot| Stopper::Juror(ballot.juror)).collect(),
            lane: status.gates.lane,
            bundle: status.gates.bundle.iter().map(|part| part.component.clone()).collect(),
            rings: status
                .gates
                .rings
                .iter()
                .map(|ring| format!("{} ({})", ring.plan.name, describe_ring(ring)))
                .collect(),
            approvals: Vec::new(),
            pins: Vec::new(),
            counts,
            votes: select_votes(&status.votes),
        }
    }
}

/// Describes each rule by which machines with the release fared worse than those without.
fn found_worse(status: &RolloutStatus) -> Vec<String> {
    let rules = status.measured.iter().flat_map(|summary| &summary.rules);
    let worse =
        rules.filter(|rule| rule.comparison.as_ref().is_some_and(|found| found.verdict == Verdict::Worse));
    worse.map(ToString::to_string).collect()
}

/// Chooses the votes to keep in full, failures first, and returns them by rank.
fn select_votes(votes: &[VoteStatus]) -> Vec<VoteStatus> {
    let mut votes: Vec<&VoteStatus> = votes.iter().filter(|vote| vote.state.is_some()).collect();
    votes.sort_by_key(|vote| (!matches!(vote.state, Some(VoteState::Failed(_))), vote.rank));
    votes.truncate(VOTES_MAX);
    votes.sort_by_key(|vote| vote.rank);
    // Readings mean nothing without the plan, and would multiply the file's size.
    votes.into_iter().map(|vote| VoteStatus { readings: None, ..vote.clone() }).collect()
}

/// Returns a stable key for `counts`.
fn vote_key(state: VoteState) -> &'static str {
    match state {
        VoteState::Staged => "staged",
        VoteState::Skip(_) => "skipped",
        VoteState::Trying => "trying",
        VoteState::Healthy => "healthy",
        VoteState::Failed(Failure::Recovered) => "failed",
        VoteState::Failed(_) => "failed_in_doubt",
    }
}

/// Where a ring stands. It refines [`RingState`] by the ring's approval, check and soak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RingPhase {
    Empty,
    NeedsApproval,
    Approved,
    NotOpen,
    Open,
    CheckFailed,
    Checking,
    Soaking,
    Complete,
    Passed,
}

impl RingPhase {
    pub fn of(ring: &RingStatus) -> Self {
        if ring.first == ring.end {
            return Self::Empty;
        }
        match ring.state {
            RingState::Waiting if lacks_approval(ring) => Self::NeedsApproval,
            RingState::Waiting if ring.plan.approve => Self::Approved,
            RingState::Waiting => Self::NotOpen,
            RingState::Open => Self::Open,
            RingState::Complete if ring.check.as_ref().is_some_and(|check| !check.passed) => {
                Self::CheckFailed
            }
            RingState::Complete if ring.checked_by.is_some() && ring.check.is_none() => Self::Checking,
            RingState::Complete if ring.soak_left_ms.is_some() => Self::Soaking,
            RingState::Complete => Self::Complete,
            RingState::Passed => Self::Passed,
        }
    }
}

/// Says in a word or two where a ring stands.
pub fn describe_ring(ring: &RingStatus) -> &'static str {
    match RingPhase::of(ring) {
        RingPhase::Empty => "empty",
        RingPhase::NeedsApproval => "needs approval",
        RingPhase::Approved => "approved",
        RingPhase::NotOpen => "not open",
        RingPhase::Open => "open",
        RingPhase::CheckFailed => "check failed",
        RingPhase::Checking => "checking",
        RingPhase::Soaking => "soaking",
        RingPhase::Complete => "complete",
        RingPhase::Passed => "passed",
    }
}

/// Whether the ring cannot open until an operator approves it.
pub fn lacks_approval(ring: &RingStatus) -> bool {
    ring.plan.approve && !ring.approved && ring.state == RingState::Waiting && ring.first < ring.end
}

/// Returns the first ring of a live rollout that lacks an approval.
pub fn next_unapproved(rollout: &RolloutStatus) -> Option<&RingStatus> {
    if rollout.ending.is_some() {
        return None;
    }
    rollout.gates.rings.iter().find(|ring| lacks_approval(ring))
}

/// Returns the gate after the canary if a live rollout has come to it. A hold for a check or an approval is then this gate's.
pub fn reached_canary(rollout: &RolloutStatus) -> Option<&CanaryStatus> {
    rollout.gates.canary.as_ref().filter(|canary| canary.is_reached && rollout.ending.is_none())
}

/// Returns the gate after the canary, unless the rollout has ended or has been promoted past it.
pub fn canary_ahead(rollout: &RolloutStatus) -> Option<&CanaryStatus> {
    let canary = rollout.gates.canary.as_ref().filter(|_| rollout.ending.is_none())?;
    // A canary that is lost is replaced by the next rank.
    let is_past = rollout.open > canary_ranks(rollout).end.saturating_add(rollout.tally.lost);
    (canary.is_reached || !is_past).then_some(canary)
}

/// Returns the ranks of the first wave of the last ring.
pub fn canary_ranks(rollout: &RolloutStatus) -> Range<u32> {
    let first = rollout.gates.rings.last().map_or(0, |ring| ring.first);
    let end = rollout.targets.iter().copied().find(|target| *target > first);
    first..end.unwrap_or(rollout.members)
}

pub fn canary_lacks_approval(canary: &CanaryStatus) -> bool {
    canary.plan.approve && !canary.approved
}

/// Whether `swell rollout approve` has anything to approve now.
pub fn takes_approval(rollout: &RolloutStatus) -> bool {
    next_unapproved(rollout).is_some() || reached_canary(rollout).is_some_and(canary_lacks_approval)
}
