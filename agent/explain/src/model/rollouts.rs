//! The order in which rollouts are listed, and those that are stopped or blocked and deserve a warning.

use std::cmp::Reverse;

use groundswell_protocol::measure::panel::RuleSummary;
use groundswell_protocol::node::status::gates::PinStatus;
use groundswell_protocol::node::status::{RolloutStatus, Status};

use super::releases::routine_rollouts;
use crate::describe::gates::{pins_of, urgency};
use crate::describe::{CONCERN_SERIOUS, needs_operator, rule_concern};
use crate::watch;

/// How a list orders the rollouts that are equally urgent.
#[derive(Clone, Copy, Debug)]
pub enum ThenBy {
    /// Higher lanes come first, and within a lane the agent's order stays.
    Lane,
    /// Higher lanes come first, and within a lane the highest sequence.
    LaneAndNewest,
    /// Components come by name, each with its highest sequence first.
    Component,
}

/// Returns the rollouts: live ones before ended ones, and among both first those that need an operator. Finished changes of
/// variables and certificates are left out.
pub fn by_urgency(status: &Status, then_by: ThenBy) -> Vec<&RolloutStatus> {
    // A lane counts only while the rollout is live.
    let lane =
        |rollout: &RolloutStatus| if rollout.ending.is_none() { Some(rollout.gates.lane) } else { None };
    let mut rollouts: Vec<_> = status.rollouts.iter().collect();
    let routine = routine_rollouts(status);
    rollouts.retain(|rollout| is_urgent(rollout) || !routine.contains(&rollout.rollout));
    match then_by {
        ThenBy::Lane => rollouts.sort_by_key(|rollout| Reverse(lane(rollout))),
        ThenBy::LaneAndNewest => rollouts
            .sort_by_key(|rollout| (Reverse(lane(rollout)), Reverse(rollout.order), &rollout.component)),
        ThenBy::Component => rollouts.sort_by_key(|rollout| (&rollout.component, Reverse(rollout.order))),
    }
    // The sort is stable, so the order above breaks its ties.
    rollouts.sort_by_key(|rollout| (rollout.ending.is_some(), !is_urgent(rollout)));
    rollouts
}

fn is_urgent(rollout: &RolloutStatus) -> bool {
    needs_operator(rollout) || !watch::failed_on(rollout).is_empty()
}

/// Returns the rollouts that have not ended, in the agent's order.
pub fn live(status: &Status) -> impl Iterator<Item = &RolloutStatus> {
    status.rollouts.iter().filter(|rollout| rollout.ending.is_none())
}

/// An urgent release that pins keep from some machines.
pub struct BlockedRelease<'a> {
    pub rollout: &'a RolloutStatus,
    /// What such a release is called, as in `security patch`.
    pub urgency: &'static str,
    /// The pins, in the order in which they end. There is at least one.
    pub pins: Vec<&'a PinStatus>,
}

pub fn blocked_by_pins(status: &Status) -> Vec<BlockedRelease<'_>> {
    let mut blocked = Vec::new();
    for rollout in &status.rollouts {
        let Some(urgency) = urgency(rollout) else { continue };
        let pins = pins_of(status, rollout);
        if !pins.is_empty() {
            blocked.push(BlockedRelease { rollout, urgency, pins });
        }
    }
    blocked
}

/// Returns the rule of a rollout that deserves most attention, if any does.
pub fn worst_rule(rollout: &RolloutStatus) -> Option<&RuleSummary> {
    let summary = rollout.measured.as_ref()?;
    if !summary.is_counted_here || rollout.open == 0 {
        return None;
    }
    let least_concern = if rollout.ending.is_some() { CONCERN_SERIOUS } else { 1 };
    let concerning = summary.rules.iter().filter(|rule| rule_concern(rule) >= least_concern);
    // Unlike `max_by_key`, this picks the first of equals.
    concerning.min_by_key(|rule| Reverse(rule_concern(rule)))
}
