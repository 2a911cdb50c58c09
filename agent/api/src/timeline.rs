//! When each vote and wave of a rollout reached this agent. Kept in memory, for charts.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Event;
use serde::{Deserialize, Serialize};

/// Over all rollouts; 24 MB. The largest fleet votes three times within it.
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

/// With its time in Unix milliseconds, which never goes back.
pub type Step = (u64, Change);

/// Clones share it.
#[derive(Clone, Default)]
pub struct Timelines(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    /// The newest last.
    rollouts: VecDeque<(RolloutId, Vec<Step>)>,
    steps: usize,
}

impl Timelines {
    pub fn observe(&self, event: &Event, unix_ms: u64) {
        let (rollout, change) = match *event {
            Event::Rollout { rollout, .. } => (rollout, Change::Began),
            Event::Opened { rollout, to, .. } => (rollout, Change::Opened(to)),
            Event::Vote { rollout, node, state, .. } => (rollout, Change::Voted(node, state)),
            Event::Done { rollout } | Event::Stopped { rollout, .. } => (rollout, Change::Ended),
            _ => return,
        };
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = kept.rollouts.iter().rev().all(|(id, _)| *id != rollout);
        if is_new {
            kept.rollouts.push_back((rollout, Vec::new()));
        }
        while kept.rollouts.len() > ROLLOUTS_MAX || kept.steps >= STEPS_MAX {
            let Some(oldest) = kept.rollouts.iter().position(|(id, _)| *id != rollout) else { return };
            kept.steps -= kept.rollouts.remove(oldest).map_or(0, |(_, steps)| steps.len());
        }
        kept.steps += 1;
        if let Some((_, steps)) = kept.rollouts.iter_mut().rfind(|(id, _)| *id == rollout) {
            steps.push((unix_ms.max(steps.last().map_or(0, |(at, _)| *at)), change));
        }
    }

    /// All but the first `skipped`.
    pub fn steps(&self, rollout: RolloutId, skipped: usize) -> Vec<Step> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let steps =
            kept.rollouts.iter().find(|(id, _)| *id == rollout).and_then(|(_, steps)| steps.get(skipped..));
        steps.unwrap_or_default().to_vec()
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
