//! Each node's state over time, for the report's raster.

use groundswell_protocol::node::event::Stage;

use super::timeline::Coarsen;

/// Larger fleets are sampled down to this many rows.
pub const ROWS_MAX: usize = 400;
/// A sample always includes this many of the first ranks.
const FIRST_RANKS: usize = 64;

/// A node's install stage, simplified for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DisplayState {
    /// Without power.
    Off,
    /// On, and nothing to do.
    Idle,
    /// Takes no part.
    Skipped,
    /// Downloading, or building the tree.
    Fetching,
    /// Waiting for its rank to open.
    Staged,
    /// Refreshing its view, notifying jurors or activating.
    Switching,
    Trial,
    /// Passed the trial.
    Healthy,
    /// Running a release that completed fleet-wide.
    Confirmed,
    /// The release failed here; reverting or reverted.
    Failed,
    /// Reverted because the rollout was stopped.
    Reverted,
    /// Unhealthy, with no version to revert to.
    Stuck,
}

impl DisplayState {
    pub const ALL: [Self; 12] = [
        Self::Off,
        Self::Idle,
        Self::Skipped,
        Self::Fetching,
        Self::Staged,
        Self::Switching,
        Self::Trial,
        Self::Healthy,
        Self::Confirmed,
        Self::Failed,
        Self::Reverted,
        Self::Stuck,
    ];

    pub(super) fn of(stage: Stage) -> Self {
        match stage {
            Stage::NotMine | Stage::Known => Self::Idle,
            Stage::Fetching | Stage::Staging => Self::Fetching,
            Stage::Staged => Self::Staged,
            Stage::Freshening | Stage::Announcing | Stage::Activating => Self::Switching,
            Stage::Trial => Self::Trial,
            Stage::Healthy => Self::Healthy,
            Stage::Confirmed => Self::Confirmed,
            Stage::Reverting | Stage::Reprobing | Stage::Failed => Self::Failed,
            Stage::Reverted => Self::Reverted,
            Stage::Skipped => Self::Skipped,
            Stage::Stuck => Self::Stuck,
        }
    }

    /// Whether the node must finish this before it starts anything else.
    pub(super) fn is_busy(self) -> bool {
        matches!(self, Self::Switching | Self::Trial)
    }

    /// Display priority when several states fall in one bucket.
    fn weight(self) -> u8 {
        match self {
            Self::Stuck => 6,
            Self::Failed => 5,
            Self::Trial => 4,
            Self::Off => 3,
            Self::Reverted => 2,
            Self::Healthy => 1,
            _ => 0,
        }
    }
}

/// One node's states by time.
#[derive(Clone, Debug)]
pub struct StateRow {
    pub node: u32,
    /// Its rank in the goal release.
    pub rank: Option<u32>,
    /// State changes, as (first bucket, state).
    pub runs: Vec<(u32, DisplayState)>,
}

impl StateRow {
    pub(super) fn set(&mut self, bucket: u32, state: DisplayState) {
        push(&mut self.runs, bucket, state);
    }
}

impl Coarsen for StateRow {
    fn coarsen(&mut self) {
        let mut merged = Vec::with_capacity(self.runs.len());
        for (bucket, state) in &self.runs {
            push(&mut merged, bucket / 2, *state);
        }
        self.runs = merged;
    }
}

/// Appends a state. If a more important state occupies the bucket, the new one moves to the next bucket.
fn push(runs: &mut Vec<(u32, DisplayState)>, bucket: u32, state: DisplayState) {
    let Some(last) = runs.last_mut() else { return runs.push((bucket, state)) };
    if last.1 == state {
        return;
    }
    if last.0 < bucket {
        return runs.push((bucket, state));
    }
    if last.0 == bucket && last.1.weight() > state.weight() {
        return runs.push((bucket + 1, state));
    }
    last.1 = state;
    if let [.., before, last] = runs.as_slice()
        && before.1 == last.1
    {
        runs.pop();
    }
}

/// The positions in rank order to show: all, or the first ranks and an even sample of the rest.
pub(super) fn sample(by_rank: &[u32]) -> Vec<usize> {
    if by_rank.len() <= ROWS_MAX {
        return (0..by_rank.len()).collect();
    }
    let others = ROWS_MAX - FIRST_RANKS;
    let rest = by_rank.len() - FIRST_RANKS;
    // Always includes the last rank.
    let even = (1..=others).map(|nth| FIRST_RANKS + nth * rest / others - 1);
    (0..FIRST_RANKS).chain(even).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn important_states_survive_coarsening() {
        let mut row = StateRow { node: 0, rank: None, runs: Vec::new() };
        row.set(0, DisplayState::Idle);
        row.set(100, DisplayState::Trial);
        row.set(101, DisplayState::Failed);
        row.set(102, DisplayState::Idle);
        for _ in 0..5 {
            row.coarsen();
        }
        assert_eq!(row.runs, [(0, DisplayState::Idle), (3, DisplayState::Failed), (4, DisplayState::Idle)]);
    }

    #[test]
    fn sample_includes_first_and_last_without_duplicates() {
        for nodes in [1_usize, 400, 401, 1_000, 10_000] {
            let line: Vec<u32> = (0..u32::try_from(nodes).unwrap()).collect();
            let positions = sample(&line);
            assert_eq!(positions.len(), nodes.min(ROWS_MAX));
            assert!(positions.is_sorted_by(|a, b| a < b));
            assert_eq!((positions[0], positions[positions.len() - 1]), (0, nodes - 1));
        }
    }
}
