//! When each vote and wave of a rollout reached this agent. Kept in memory, for charts.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Event;
use serde::{Deserialize, Serialize};

/// How many steps are kept of all rollouts together, in 24 MB. That is enough for the largest fleet to vote three
/// times.
const STEPS_MAX: usize = 500_000;
const ROLLOUTS_MAX: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The release arrived.
    Began,
    Opened(u32),
    Voted(NodeId, VoteState),
    Ended,
}

/// A change with its time in Unix milliseconds, which never goes back.
pub type Step = (u64, Change);

/// The timelines of the latest rollouts. Clones share them.
#[derive(Clone, Default)]
pub struct Timelines(Arc<Mutex<Store>>);

#[derive(Default)]
struct Store {
    /// Each rollout's steps, the newest rollout last.
    rollouts: VecDeque<(RolloutId, Vec<Step>)>,
    /// How many steps all rollouts have together.
    steps: usize,
}

impl Timelines {
    /// Adds the event to its rollout's timeline, if it is one that charts show.
    pub fn observe(&self, event: &Event, unix_ms: u64) {
        let (rollout, change) = match *event {
            Event::Rollout { rollout, .. } => (rollout, Change::Began),
            Event::Opened { rollout, to, .. } => (rollout, Change::Opened(to)),
            Event::Vote { rollout, node, state, .. } => (rollout, Change::Voted(node, state)),
            Event::Done { rollout } | Event::Stopped { rollout, .. } => (rollout, Change::Ended),
            _ => return,
        };
        self.lock().push(rollout, change, unix_ms);
    }

    /// Returns a rollout's steps, without the first `skipped`.
    pub fn steps(&self, rollout: RolloutId, skipped: usize) -> Vec<Step> {
        let mut store = self.lock();
        let Some(steps) = store.steps_of(rollout) else { return Vec::new() };
        steps.get(skipped..).unwrap_or_default().to_vec()
    }

    fn lock(&self) -> MutexGuard<'_, Store> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store {
    fn push(&mut self, rollout: RolloutId, change: Change, unix_ms: u64) {
        if self.steps_of(rollout).is_none() {
            self.rollouts.push_back((rollout, Vec::new()));
        }

        // Older rollouts make room. If this one fills the store alone, the step is dropped.
        while self.rollouts.len() > ROLLOUTS_MAX || self.steps >= STEPS_MAX {
            let Some(oldest) = self.rollouts.iter().position(|(id, _)| *id != rollout) else { return };
            if let Some((_, evicted)) = self.rollouts.remove(oldest) {
                self.steps -= evicted.len();
            }
        }

        if let Some(steps) = self.steps_of(rollout) {
            let latest_ms = steps.last().map_or(0, |(at, _)| *at);
            steps.push((unix_ms.max(latest_ms), change));
            self.steps += 1;
        }
    }

    fn steps_of(&mut self, rollout: RolloutId) -> Option<&mut Vec<Step>> {
        let (_, steps) = self.rollouts.iter_mut().rfind(|(id, _)| *id == rollout)?;
        Some(steps)
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;

    use super::*;

    #[test]
    fn a_storm_displaces_older_rollouts_and_time_never_goes_back() {
        let timelines = Timelines::default();
        let [old, new] = [1, 2].map(|byte| RolloutId(Digest([byte; 32])));
        timelines.observe(&Event::Opened { rollout: old, from: 0, to: 1 }, 9);
        timelines.observe(&Event::Done { rollout: old }, 5);
        assert_eq!(timelines.steps(old, 1), [(9, Change::Ended)]);
        (0..STEPS_MAX + 10)
            .for_each(|_| timelines.observe(&Event::Opened { rollout: new, from: 0, to: 1 }, 10));
        assert_eq!([old, new].map(|rollout| timelines.steps(rollout, 0).len()), [0, STEPS_MAX]);
    }
}
