//! A rollout's progress: its waves, and how far each of their machines has got.

use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::status::RolloutStatus;

/// One step of a rollout's plan.
#[derive(Debug, PartialEq, Eq)]
pub struct Wave {
    /// Its position, counted from 1.
    pub number: usize,
    /// The progress of its machines, by rank.
    pub nodes: Vec<NodeProgress>,
    /// How many of them are open.
    pub open: usize,
}

impl Wave {
    pub fn all_of(rollout: &RolloutStatus) -> Vec<Self> {
        let progress = progress_by_rank(rollout);
        let mut waves = Vec::new();
        let mut start = 0;
        for target in &rollout.targets {
            let end = (*target as usize).clamp(start, progress.len());
            let open = (rollout.open as usize).clamp(start, end) - start;
            waves.push(Self { number: waves.len() + 1, nodes: progress[start..end].to_vec(), open });
            start = end;
        }
        waves
    }

    pub fn count(&self, progress: NodeProgress) -> usize {
        self.nodes.iter().filter(|node| **node == progress).count()
    }

    /// Returns each state that occurs, with its number of machines.
    pub fn counts(&self) -> Vec<(NodeProgress, usize)> {
        let counts = NodeProgress::ALL.map(|progress| (progress, self.count(progress)));
        counts.into_iter().filter(|(_, count)| *count > 0).collect()
    }
}

/// A node's progress in a rollout, in the order of a bar's segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeProgress {
    Healthy,
    Trying,
    Failed,
    Skips,
    /// It is open, but its trial has not started.
    Open,
    /// It is staged, but not open yet.
    Staged,
    /// It is neither open nor staged.
    Closed,
}

impl NodeProgress {
    pub const ALL: [Self; 7] =
        [Self::Healthy, Self::Trying, Self::Failed, Self::Skips, Self::Open, Self::Staged, Self::Closed];

    pub fn label(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Trying => "trying",
            Self::Failed => "failed",
            Self::Skips => "skipped",
            Self::Open => "open",
            Self::Staged => "staged",
            Self::Closed => "not staged",
        }
    }
}

/// Returns the number of the wave that is open, which is 0 before the first.
pub fn current_wave(rollout: &RolloutStatus) -> usize {
    if rollout.open == 0 {
        return 0;
    }
    let full = rollout.targets.iter().filter(|target| **target < rollout.open).count();
    (full + 1).min(rollout.targets.len())
}

fn progress_by_rank(rollout: &RolloutStatus) -> Vec<NodeProgress> {
    let without_vote =
        |rank: u32| if rank < rollout.open { NodeProgress::Open } else { NodeProgress::Closed };
    let mut states: Vec<_> = (0..rollout.members).map(without_vote).collect();
    for vote in &rollout.votes {
        let open = vote.rank < rollout.open;
        let state = match vote.state {
            Some(VoteState::Healthy) => NodeProgress::Healthy,
            Some(VoteState::Trying) => NodeProgress::Trying,
            Some(VoteState::Failed(_)) => NodeProgress::Failed,
            Some(VoteState::Skip(_)) => NodeProgress::Skips,
            Some(VoteState::Staged) if !open => NodeProgress::Staged,
            Some(VoteState::Staged) | None => continue,
        };
        if let Some(entry) = states.get_mut(vote.rank as usize) {
            *entry = state;
        }
    }
    states
}
