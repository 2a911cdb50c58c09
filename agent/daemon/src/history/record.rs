//! What is kept of one rollout.

use std::collections::BTreeMap;

use groundswell_protocol::facts::{Failure, RolloutId, VoteState};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::SignedBy;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, VoteStatus};
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

/// Votes that are kept with their numbers and words; of more, failures first, the rest is only counted.
const VOTES_MAX: usize = 32;

/// A rollout as this agent saw it begin or, once it has ended, as it stood then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRecord {
    /// Rises by one with every record that this agent writes.
    #[serde(default)]
    pub number: u64,
    /// Its name.
    pub rollout: RolloutId,
    /// The component.
    pub component: ComponentName,
    /// The release's name.
    pub version: String,
    /// Its place in the component's order.
    pub order: ReleaseOrder,
    /// The signers' note.
    #[serde(default)]
    pub note: String,
    /// Who signed and approved the release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signed_by: Vec<SignedBy>,
    /// Members.
    pub members: u32,
    /// How many of them were open.
    pub open: u32,
    /// When this agent heard of it, in milliseconds since 1970-01-01 UTC; none if nobody noted it.
    pub began_unix_ms: Option<u64>,
    /// When this agent heard of its end, on the same clock; none if it goes on, or nobody noted it.
    pub ended_unix_ms: Option<u64>,
    /// How it ended; none if it goes on.
    pub ending: Option<Ending>,
    /// Why it was stopped, in words.
    pub stopped_why: Option<String>,
    /// Who stopped it, as far as this agent heard.
    #[serde(default)]
    pub stopped_by: Vec<Stopper>,
    /// How many nodes voted what when it ended.
    #[serde(default)]
    pub counts: BTreeMap<String, u32>,
    /// Votes by rank; of a large fleet only some, failures first.
    #[serde(default)]
    pub votes: Vec<VoteStatus>,
}

/// What `GET /v1/rollouts` answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutsAnswer {
    /// The newest first; of each the last record.
    pub rollouts: Vec<RolloutRecord>,
}

/// Somebody who said stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stopper {
    /// A juror, by its node.
    Juror(PublicKey),
    /// An operator, by the key that signed the command.
    Operator(PublicKey),
}

impl RolloutRecord {
    /// The rollout as it stands in a status. Nothing is known of times.
    pub fn of(status: &RolloutStatus) -> Self {
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        for vote in status.votes.iter().filter_map(|vote| vote.state) {
            *counts.entry(case(vote).to_owned()).or_default() += 1;
        }
        let jurors = status.ballots.iter().filter(|ballot| ballot.stop.is_some());
        Self {
            number: 0,
            rollout: status.rollout,
            component: status.component.clone(),
            version: status.version.clone(),
            order: status.order,
            note: status.note.clone(),
            signed_by: status.signed_by.clone(),
            members: status.members,
            open: status.open.min(status.members),
            began_unix_ms: None,
            ended_unix_ms: None,
            ending: status.ending,
            stopped_why: status.stopped_why.clone(),
            stopped_by: jurors.map(|ballot| Stopper::Juror(ballot.juror)).collect(),
            counts,
            votes: votes(&status.votes),
        }
    }
}

fn votes(all: &[VoteStatus]) -> Vec<VoteStatus> {
    let mut votes: Vec<&VoteStatus> = all.iter().filter(|vote| vote.state.is_some()).collect();
    votes.sort_by_key(|vote| (!matches!(vote.state, Some(VoteState::Failed(_))), vote.rank));
    votes.truncate(VOTES_MAX);
    votes.sort_by_key(|vote| vote.rank);
    votes.into_iter().cloned().collect()
}

/// One word for a vote, as programs compare it.
fn case(state: VoteState) -> &'static str {
    match state {
        VoteState::Staged => "staged",
        VoteState::Skip(_) => "skipped",
        VoteState::Trying => "trying",
        VoteState::Healthy => "healthy",
        VoteState::Failed(Failure::Recovered) => "failed",
        VoteState::Failed(_) => "failed_in_doubt",
    }
}
