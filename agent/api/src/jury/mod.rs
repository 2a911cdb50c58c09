//! Shows a rollout through a member that does not count its votes.
//!
//! In a large fleet votes go to the jurors alone. A tool then asks one of them through its agent, and puts the answer
//! into the status, where every screen finds it. Nothing is asked while nobody looks.
//!
//! **A juror's answer is its word, and no proof.** How far a rollout is open, and how it has ended, always come from the
//! signed ballots that the tool's own agent holds.

mod asking;
#[cfg(test)]
mod tests;
mod view;

use groundswell_protocol::bounds::DIRECT_FLEET_MAX;
use groundswell_protocol::node::status::{RolloutStatus, Status};

pub use self::asking::JurorViews;
pub use self::view::{JurorView, ViewRequest};
use crate::silence::lacks_beacons;

/// Whether the fleet is too large for agents that link with all whom they talk to.
pub fn needs_overlay(status: &Status) -> bool {
    let mut always_on = status.members.iter().filter(|member| !member.enrolment.is_device());
    always_on.nth(DIRECT_FLEET_MAX).is_some()
}

/// Whether this is an always-on machine of a large fleet that has no seat on the rollout's jury.
pub fn is_outside(status: &Status, rollout: &RolloutStatus) -> bool {
    let is_juror = rollout.ballots.iter().any(|ballot| ballot.juror == status.node);
    !is_juror && status.check_in.is_none() && lacks_beacons(status)
}

/// Whether the status has neither a count of its own agent nor one of a juror.
pub fn lacks_votes(status: &Status, rollout: &RolloutStatus) -> bool {
    // Every count sets this limit.
    rollout.tally.hold_at == 0 && is_outside(status, rollout)
}
