//! Releases that have stopped each other because they have the same sequence.

use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_release::audiences;

/// Returns those that no later release has followed. Only a new release mends that.
pub fn unresolved(status: &Status) -> impl Iterator<Item = &RolloutStatus> {
    let stopped = status.rollouts.iter().filter(|rollout| is_stopped_by_conflict(rollout));
    stopped.filter(|rollout| !status.rollouts.iter().any(|later| audiences::follows(later, rollout)))
}

/// Released agents send the cause of a stop only as text, so that is decoded here, and in no view.
fn is_stopped_by_conflict(rollout: &RolloutStatus) -> bool {
    rollout.stopped_why.as_deref() == Some(Stop::Conflict.message())
}
