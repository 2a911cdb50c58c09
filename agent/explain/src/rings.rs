//! Describes rings: how each has fared, and what stands between one and the next.

use groundswell_api::rollouts::{describe_ring, lacks_approval};
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::status::gates::{RingState, RingStatus};
use groundswell_units::formatting::{count, seconds};

use crate::check::describe_check;
use crate::describe::nonzero_counts;
use crate::{Wording, canary};

/// Lists the rings with their states, as in `staging (passed), production (needs approval)`.
pub(super) fn overview(rollout: &RolloutStatus) -> Option<String> {
    let ring = |ring: &RingStatus| format!("{} ({})", ring.plan.name, describe_ring(ring));
    let rings: Vec<String> = rollout.gates.rings.iter().map(ring).collect();
    (!rings.is_empty()).then(|| format!("Environments: {}.", rings.join(", ")))
}

/// Counts a ring's votes, as in `3 of 4 machines healthy, 1 failed`.
pub fn votes(rollout: &RolloutStatus, ring: &RingStatus) -> String {
    let mut healthy = 0;
    let mut trying = 0;
    let mut failed = 0;
    let mut skip = 0;
    for vote in rollout.votes.iter().filter(|vote| (ring.first..ring.end).contains(&vote.rank)) {
        match vote.state {
            Some(VoteState::Healthy) => healthy += 1,
            Some(VoteState::Trying) => trying += 1,
            Some(VoteState::Failed(_)) => failed += 1,
            Some(VoteState::Skip(_)) => skip += 1,
            Some(VoteState::Staged) | None => {}
        }
    }
    let others = nonzero_counts(&[(trying, "on trial"), (failed, "failed"), (skip, "skipped")]);
    format!("{healthy} of {} healthy{others}", count(ring.end - ring.first, "machine"))
}

/// Says how the ring's check stands, if it has one.
pub fn check(ring: &RingStatus, wording: &Wording) -> Option<String> {
    let check = ring.plan.check.as_ref()?;
    Some(describe_check(
        check,
        ring.checked_by,
        ring.check.as_ref(),
        ring.state != RingState::Passed,
        wording,
    ))
}

/// Says how the ring's soak stands, if it has one.
pub fn soak(ring: &RingStatus, wording: &Wording) -> Option<String> {
    if ring.plan.soak_s == 0 {
        return None;
    }
    let soak = format!("soak of {}", seconds(ring.plan.soak_s));
    Some(match soak_left_ms(ring) {
        Some(left) => format!("{soak} ends {}", wording.time(wording.after(left))),
        None if has_soaked(ring) => format!("{soak} is over"),
        None => format!("{soak} has not begun"),
    })
}

pub(super) fn soak_left_ms(ring: &RingStatus) -> Option<u64> {
    ring.soak_left_ms.filter(|left| *left > 0 && ring.state == RingState::Complete)
}

fn has_soaked(ring: &RingStatus) -> bool {
    ring.state == RingState::Passed || ring.state == RingState::Complete && soak_left_ms(ring).is_none()
}

/// Lists the soaks, checks and approvals that jurors would wait for before they open this many ranks.
pub fn gates_before(rollout: &RolloutStatus, open: u32) -> Vec<String> {
    let mut gates = Vec::new();
    for ring in rollout.gates.rings.iter().filter(|ring| ring.first < ring.end.min(open)) {
        let name = &ring.plan.name;
        if lacks_approval(ring) {
            gates.push(format!("the approval of environment {name}"));
        }
        // Nothing follows the last ring, so it neither soaks nor runs a check.
        if ring.end >= open.min(rollout.members) || ring.state == RingState::Passed {
            continue;
        }
        if ring.plan.soak_s > 0 && !has_soaked(ring) {
            gates.push(format!("the soak of environment {name}"));
        }
        match &ring.check {
            Some(result) if !result.passed => gates.push(format!("the failed check of environment {name}")),
            None if ring.plan.check.is_some() => gates.push(format!("the check of environment {name}")),
            _ => {}
        }
    }
    gates.extend(canary::gates_before(rollout, open));
    gates
}
