//! What an operator's command will do, to show before it is signed.

use groundswell_protocol::node::status::RolloutStatus;
use groundswell_release::problem::Problem;

use super::formatting::count;
use super::rings::gates_before;
use crate::control::approval::next_unapproved;

pub const PAUSE: &str =
    "nothing more is opened; running trials finish normally; resume continues the rollout";
pub const RESUME: &str = "jurors open the next nodes as soon as the evidence allows";

pub fn promote(rollout: &RolloutStatus, open: u32) -> String {
    let mut next = if open > rollout.members {
        "the rollout is done whatever its votes say, and can no longer be stopped".to_owned()
    } else {
        format!(
            "{} may run it at once instead of {}, whatever their votes say; the rollout can still be stopped",
            count(open, "node"),
            rollout.open
        )
    };
    let skipped = gates_before(rollout, open);
    if !skipped.is_empty() {
        next.push_str(&format!("; this goes past {}", skipped.join(", ")));
    }
    let gates = &rollout.gates;
    let still = [
        (gates.start.is_some() || gates.windows.iter().any(|window| !window.open), "their window"),
        (!gates.pins.is_empty(), "pins"),
        (!gates.unavailable.is_empty(), "the budget"),
        (
            gates.bundle.first().is_some_and(|part| part.component != rollout.component),
            "earlier parts of the bundle",
        ),
    ];
    let still: Vec<&str> = still.iter().filter(|(applies, _)| *applies).map(|(_, what)| *what).collect();
    if !still.is_empty() {
        next.push_str(&format!("; machines still wait for {}", still.join(", ")));
    }
    next
}

pub fn abort(rollout: &RolloutStatus) -> String {
    let mut next =
        "every node on it goes back, the failing ones at once; a fix needs a higher sequence".to_owned();
    let others = rollout.gates.bundle.iter().filter(|part| part.component != rollout.component);
    let others: Vec<&str> = others.map(|part| part.component.as_str()).collect();
    if !others.is_empty() {
        next.push_str(&format!("; the rest of its bundle goes back too: {}", others.join(", ")));
    }
    next
}

/// The next wave. It ends with its ring, and enters no ring that lacks an approval.
pub fn next_step(rollout: &RolloutStatus) -> Result<u32, Problem> {
    let ends = rollout.targets.iter().copied().chain(rollout.gates.rings.iter().map(|ring| ring.end));
    let next = ends.filter(|end| *end > rollout.open).min().unwrap_or(rollout.members.saturating_add(1));
    match next_unapproved(rollout).filter(|ring| ring.first < next) {
        None => Ok(next),
        Some(ring) => Err(Problem::refused(
            "cannot promote the rollout",
            format!("its next wave is in ring {}, which is not approved", ring.plan.name),
            format!(
                "run `swell rollout approve {}`, or go past the approval with --to {next}",
                rollout.component
            ),
        )),
    }
}
