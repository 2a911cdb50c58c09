//! The history of one rollout: gates, terms, proposals, trial results, stops and exposure.

use std::collections::BTreeMap;

use groundswell_protocol::facts::StopReason;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Hold;

use super::timeline::{Coarsen, Series, Sums};
use crate::fleet::Release;
use crate::time::Moment;

/// Limit for each list; a rollout needs a few dozen entries.
const LIST_MAX: usize = 512;

/// An opening of further ranks, as seen by the first machine to learn of it.
#[derive(Clone, Copy, Debug)]
pub struct Gate {
    pub at: Moment,
    pub node: u32,
    /// Open ranks; members + 1 once the rollout is done.
    pub open: u32,
}

/// The start of a term, as first seen by any machine.
#[derive(Clone, Copy, Debug)]
pub struct Term {
    pub at: Moment,
    pub term: u32,
    pub leader: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
pub struct Proposal {
    pub at: Moment,
    pub node: u32,
    /// Proposed number of open ranks.
    pub open: u32,
}

#[derive(Clone, Copy, Debug)]
pub struct StopBallot {
    pub at: Moment,
    pub node: u32,
    pub reason: StopReason,
}

/// The end of a rollout, as seen by the first machine to learn of it.
#[derive(Clone, Debug)]
pub struct RolloutEnd {
    pub at: Moment,
    pub node: u32,
    /// Why it was stopped; `None`: it is done.
    pub stopped: Option<String>,
}

/// Index of passed trials in `trial_results`.
pub const HEALTHY: usize = 0;
/// Index of failed trials in `trial_results`.
pub const FAILED: usize = 1;

#[derive(Clone, Debug)]
pub struct RolloutHistory {
    pub version: String,
    pub members: u32,
    /// The sizes of its waves.
    pub targets: Vec<u32>,
    pub jurors: u32,
    /// Jurors needed to open ranks.
    pub quorum: u32,
    /// Jurors needed to stop the rollout.
    pub stoppers: u32,
    /// When and on which machine it was published.
    pub published: Option<(Moment, u32)>,
    /// Openings, by time.
    pub gates: Vec<Gate>,
    /// Terms, by time.
    pub terms: Vec<Term>,
    /// Proposals, by time, without repeats.
    pub proposals: Vec<Proposal>,
    /// Jurors who said stop, by time.
    pub stops: Vec<StopBallot>,
    pub end: Option<RolloutEnd>,
    /// Nodes that run it now.
    pub running: Series,
    /// Nodes that ever ran it.
    pub exposed: Series,
    /// Nodes on which it ever failed.
    pub failed: Series,
    /// How many ranks a quorum had opened.
    pub open: Series,
    /// Passed and failed trials per bucket.
    pub trial_results: Sums<2>,
    /// The jurors' most common hold reason, as an index into [`HOLDS`].
    pub hold: Series,
    first_leader: Option<u32>,
    jury: Vec<u32>,
    ran: Vec<bool>,
    has_failed: Vec<bool>,
    holds: BTreeMap<u32, usize>,
}

/// All hold reasons. In a tie, the earlier one is shown.
pub const HOLDS: [Hold; 29] = [
    Hold::None,
    Hold::WaitingForHealth,
    Hold::WaitingForLeader,
    Hold::TooFewJurors,
    Hold::Failures,
    Hold::Paused,
    Hold::Superseded,
    Hold::Bound,
    Hold::Conflict,
    Hold::SignersRevoked,
    Hold::OutsideLimits,
    Hold::CensusOutdated,
    Hold::Expired,
    Hold::SequenceTooFar,
    Hold::RequirementNotDone,
    Hold::Ended,
    Hold::Rule,
    Hold::Comparison,
    Hold::NotKnown,
    Hold::BudgetUsedUp,
    Hold::Window,
    Hold::Pinned,
    Hold::Approval,
    Hold::Soak,
    Hold::Check,
    Hold::CheckFailed,
    Hold::NoGoodMachine,
    Hold::Bundle,
    Hold::Unrefuted,
];

pub fn describe_hold(hold: Hold) -> &'static str {
    match hold {
        Hold::None => "free to go on",
        Hold::WaitingForHealth => "waits for health",
        Hold::WaitingForLeader => "waits for the leader",
        Hold::Window => "waits for its window",
        Hold::Pinned => "waits for pinned machines",
        Hold::Approval => "waits for an approval",
        Hold::Soak => "waits while a ring soaks",
        Hold::Check => "waits for a ring's check",
        Hold::CheckFailed => "held: a ring's check failed",
        Hold::NoGoodMachine => "held: no machine of a ring runs it",
        Hold::Bundle => "waits for another part of its bundle",
        Hold::Devices => "devices take it as they come",
        Hold::DevicesMissing => "held: devices have not come back",
        Hold::DevicesFailed => "held: it fails on devices",
        Hold::Unrefuted => "held: it failed with more requests than it passed with",
        Hold::TooFewJurors => "too few jurors fresh",
        Hold::Failures => "too many failures",
        Hold::Paused => "paused",
        Hold::Superseded => "superseded",
        Hold::Bound => "bound to another",
        Hold::Conflict => "conflict",
        Hold::SignersRevoked => "signers revoked",
        Hold::CensusOutdated => "census outdated",
        Hold::Expired => "expired",
        Hold::SequenceTooFar => "sequence too far",
        Hold::RequirementNotDone => "requirement not done",
        Hold::OutsideLimits => "outside the policy's limits",
        Hold::Rule => "held by a rule",
        Hold::Comparison => "measures worse",
        Hold::NotKnown => "numbers not known",
        Hold::BudgetUsedUp => "error budget used up",
        Hold::Ended => "ended",
    }
}

impl RolloutHistory {
    pub(super) fn new(release: &Release, index_of: impl Fn(NodeId) -> Option<u32>) -> Self {
        let roster = &release.roster;
        let nodes = release.roster.members.len();
        Self {
            version: release.spec.version.to_string(),
            members: roster.count(),
            targets: roster.targets.clone(),
            jurors: roster.quorum.jurors,
            quorum: roster.quorum.quorum,
            stoppers: roster.quorum.stoppers(),
            published: None,
            gates: Vec::new(),
            terms: Vec::new(),
            proposals: Vec::new(),
            stops: Vec::new(),
            end: None,
            running: Series::default(),
            exposed: Series::default(),
            failed: Series::default(),
            open: Series::default(),
            trial_results: Sums::default(),
            hold: Series::default(),
            first_leader: roster.leader(0).and_then(&index_of),
            jury: roster.jury.iter().filter_map(|juror| index_of(*juror)).collect(),
            ran: vec![false; nodes],
            has_failed: vec![false; nodes],
            holds: BTreeMap::new(),
        }
    }

    /// Starts term 0 when the first machine accepts the release.
    pub(super) fn begins(&mut self, bucket: u32, at: Moment, node: u32) {
        if self.published.is_none() {
            self.published = Some((at, node));
            self.terms.push(Term { at, term: 0, leader: self.first_leader });
            // Jurors report only changes, so fill in their initial reason.
            for juror in self.jury.clone() {
                self.set_hold(bucket, juror, Hold::WaitingForHealth);
            }
        }
    }

    pub(super) fn opened(&mut self, bucket: u32, gate: Gate) {
        let before = self.gates.last().map_or(0, |last| last.open);
        if gate.open > before && self.gates.len() < LIST_MAX {
            self.open.set(bucket, u64::from(gate.open.min(self.members)));
            self.gates.push(gate);
        }
    }

    pub(super) fn term(&mut self, term: Term) {
        let newest = self.terms.last().map_or(0, |last| last.term);
        if term.term > newest && self.terms.len() < LIST_MAX {
            self.terms.push(term);
        }
    }

    pub(super) fn proposed(&mut self, proposal: Proposal) {
        let last = self.proposals.last().map(|last| (last.node, last.open));
        if last != Some((proposal.node, proposal.open)) && self.proposals.len() < LIST_MAX {
            self.proposals.push(proposal);
        }
    }

    pub(super) fn add_stop(&mut self, ballot: StopBallot) {
        if self.stops.iter().all(|known| known.node != ballot.node) && self.stops.len() < LIST_MAX {
            self.stops.push(ballot);
        }
    }

    pub(super) fn set_hold(&mut self, bucket: u32, node: u32, hold: Hold) {
        let index = HOLDS.iter().position(|one| *one == hold).unwrap_or(0);
        self.holds.insert(node, index);
        let mut counts = [0_u32; HOLDS.len()];
        for index in self.holds.values() {
            counts[*index] += 1;
        }
        let most = counts.iter().max().copied().unwrap_or(0);
        let winner = counts.iter().position(|count| *count == most).unwrap_or(0);
        self.hold.set(bucket, winner as u64);
    }

    pub(super) fn set_running(&mut self, bucket: u32, node: u32, count: u64) {
        self.running.set(bucket, count);
        if first_time(&mut self.ran, node) {
            self.exposed.set(bucket, self.exposed.last() + 1);
        }
    }

    pub(super) fn add_trial_result(&mut self, bucket: u32, node: u32, verdict: usize) {
        self.trial_results.add(bucket, verdict, 1);
        if verdict == FAILED && first_time(&mut self.has_failed, node) {
            self.failed.set(bucket, self.failed.last() + 1);
        }
    }
}

fn first_time(seen: &mut Vec<bool>, node: u32) -> bool {
    let index = usize::try_from(node).unwrap_or(0);
    if seen.len() <= index {
        seen.resize(index + 1, false);
    }
    !std::mem::replace(&mut seen[index], true)
}

impl Coarsen for RolloutHistory {
    fn coarsen(&mut self) {
        for series in [&mut self.running, &mut self.exposed, &mut self.failed, &mut self.open, &mut self.hold]
        {
            series.coarsen();
        }
        self.trial_results.coarsen();
    }
}
