//! What only a juror knows of a rollout, and the call that asks for it.

use std::time::Duration;

use groundswell_protocol::device::waves::DeviceTally;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::panel::Summary;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::status::gates::{CanaryStatus, FullBudget, RingStatus};
use groundswell_protocol::node::status::{RolloutStatus, Status, Tally, VoteStatus};
use serde::{Deserialize, Serialize};

use crate::calls::{Call, Request};

/// Votes are compared in pages of this many ranks. Those of earlier waves rarely change, and so travel once.
const PAGE_RANKS: usize = 32;

/// Asks a juror for its view. The answer is `None` if it does not know the rollout, or is not on its jury.
pub struct ViewRequest {
    pub rollout: RolloutId,
    /// The digests of the pages of votes that the caller has.
    pub known: Vec<Digest>,
}

impl Request for ViewRequest {
    type Answer = Option<JurorView>;
    const TIME_LIMIT: Duration = Duration::from_secs(4);

    fn to_call(&self) -> Call {
        Call::JurorView { rollout: self.rollout, known: self.known.clone() }
    }
}

/// The parts of a [`RolloutStatus`] that come from counting votes and hearing beacons.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JurorView {
    tally: Tally,
    allowed: u32,
    hold: Hold,
    hold_left_ms: Option<u64>,
    outside_limits: Option<String>,
    silent_jurors: Vec<NodeId>,
    measured: Option<Summary>,
    rings: Vec<RingStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    canary: Option<CanaryStatus>,
    full_budgets: Vec<FullBudget>,
    devices: Vec<DeviceTally>,
    /// The index of the part of its bundle that it waits for.
    awaited_part: Option<usize>,
    /// The votes that were cast in each page, or `None` if the caller has that page.
    pages: Vec<Option<Vec<VoteStatus>>>,
}

impl JurorView {
    /// Answers a request from the status of the member that is asked.
    pub fn of(status: Status, request: &ViewRequest) -> Option<Self> {
        let rollout = status.rollouts.into_iter().find(|rollout| rollout.rollout == request.rollout)?;
        if rollout.ballots.iter().all(|ballot| ballot.juror != status.node) {
            return None;
        }

        let mut pages = Vec::new();
        for (index, page) in rollout.votes.chunks(PAGE_RANKS).enumerate() {
            let cast: Vec<VoteStatus> = page.iter().filter(|vote| vote.state.is_some()).cloned().collect();
            let is_known = request.known.get(index) == Some(&digest_of(&cast));
            pages.push(if is_known { None } else { Some(cast) });
        }
        let silent = rollout.ballots.iter().filter(|ballot| !ballot.fresh);
        Some(Self {
            tally: rollout.tally,
            allowed: rollout.allowed,
            hold: rollout.hold,
            hold_left_ms: rollout.hold_left_ms,
            outside_limits: rollout.outside_limits,
            silent_jurors: silent.map(|ballot| ballot.juror).collect(),
            measured: rollout.measured,
            rings: rollout.gates.rings,
            canary: rollout.gates.canary,
            full_budgets: rollout.gates.full,
            devices: rollout.gates.devices,
            awaited_part: rollout.gates.bundle.iter().position(|part| part.awaited),
            pages,
        })
    }

    pub(super) fn page_digests(&self) -> Vec<Digest> {
        self.pages.iter().map(|page| digest_of(page.as_deref().unwrap_or_default())).collect()
    }

    /// Takes the pages that were not sent from the view whose digests the request had.
    pub(super) fn fill_from(&mut self, earlier: &Self) {
        for (page, known) in self.pages.iter_mut().zip(&earlier.pages) {
            if page.is_none() {
                page.clone_from(known);
            }
        }
    }

    fn votes(&self) -> impl Iterator<Item = &VoteStatus> {
        self.pages.iter().flatten().flatten()
    }

    /// Whether an operator's key might sign something because of it: a waiver for absent jurors, or the abort of a
    /// release that runs nowhere.
    pub(super) fn is_alarming(&self, rollout: &RolloutStatus) -> bool {
        if rollout.ending.is_some() {
            return false;
        }
        let heard = rollout.ballots.len().saturating_sub(self.silent_jurors.len());
        if heard < rollout.quorum.quorum as usize {
            return true;
        }

        let mut shown = rollout.clone();
        self.apply_to(&mut shown);
        let mut open = shown.votes.iter().filter(|vote| vote.rank < rollout.open);
        rollout.open > 0
            && open.all(|vote| matches!(vote.state, Some(VoteState::Failed(_) | VoteState::Skip(_))))
    }

    pub(super) fn apply_to(&self, rollout: &mut RolloutStatus) {
        for vote in self.votes() {
            if let Some(own) = rollout.votes.get_mut(vote.rank as usize)
                && own.node == vote.node
            {
                own.clone_from(vote);
            }
        }
        for ballot in &mut rollout.ballots {
            ballot.fresh |= !self.silent_jurors.contains(&ballot.juror);
        }
        rollout.tally = self.tally;
        rollout.allowed = self.allowed;
        rollout.measured.clone_from(&self.measured);
        rollout.gates.devices.clone_from(&self.devices);
        for (own, ring) in rollout.gates.rings.iter_mut().zip(&self.rings) {
            own.checked_by = ring.checked_by;
            own.check.clone_from(&ring.check);
        }
        if let Some((own, canary)) = rollout.gates.canary.as_mut().zip(self.canary.as_ref()) {
            own.is_reached = canary.is_reached;
            own.checked_by = canary.checked_by;
            own.check.clone_from(&canary.check);
        }

        // One of the two may learn of the end a moment before the other.
        if rollout.ending.is_none() && self.hold != Hold::Ended {
            self.apply_waits_to(rollout);
        }
    }

    fn apply_waits_to(&self, rollout: &mut RolloutStatus) {
        rollout.hold = self.hold;
        rollout.hold_left_ms = self.hold_left_ms;
        rollout.outside_limits.clone_from(&self.outside_limits);

        let gates = &mut rollout.gates;
        for (own, ring) in gates.rings.iter_mut().zip(&self.rings) {
            own.state = ring.state;
            own.soak_left_ms = ring.soak_left_ms;
        }
        for (index, part) in gates.bundle.iter_mut().enumerate() {
            part.awaited = self.awaited_part == Some(index);
        }
        if gates.full.is_empty() {
            gates.full.clone_from(&self.full_budgets);
        }
    }
}

fn digest_of(votes: &[VoteStatus]) -> Digest {
    Digest::of(&serde_json::to_vec(votes).unwrap_or_default())
}
