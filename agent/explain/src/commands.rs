//! What an operator's command will do, to show before it is signed.

use groundswell_api::promotion::{absent_jurors, ready};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_units::formatting::count;

use crate::Wording;
use crate::rings::gates_before;

pub const PAUSE: &str =
    "nothing more is opened; running trials finish normally; resume continues the rollout";
pub const RESUME: &str = "voters open the next machines as soon as the evidence allows";

/// Says what happens if the rollout is promoted to `open` ranks.
pub fn promote(status: &Status, rollout: &RolloutStatus, open: u32) -> String {
    if let Some(devices) = groundswell_api::promotion::promoted_devices(rollout, open) {
        return format!(
            "{} in all may begin as they check in, whatever the others have reported",
            count(devices, "device")
        );
    }
    let mut text = if open > rollout.members {
        "the rollout is done whatever its votes say, and can no longer be stopped".to_owned()
    } else if open == rollout.open {
        format!("the open {} may run it at once; the rollout can still be stopped", count(open, "machine"))
    } else {
        format!(
            "{} may run it at once instead of {}, whatever their votes say; the rollout can still be stopped",
            count(open, "machine"),
            rollout.open
        )
    };
    let skipped = gates_before(rollout, open);
    if !skipped.is_empty() {
        text.push_str(&format!("; this goes past {}", skipped.join(", ")));
    }
    let waits = waits_after_promotion(rollout, open);
    if !waits.is_empty() {
        text.push_str(&format!("; machines still wait for {}", waits.join(", ")));
    }
    if !absent_jurors(rollout).is_empty() {
        text.push_str(&without_quorum(status, rollout, open));
    }
    text
}

/// Lists the waits that a promotion does not end.
fn waits_after_promotion(rollout: &RolloutStatus, open: u32) -> Vec<&'static str> {
    let gates = &rollout.gates;
    let mut waits = Vec::new();
    if rollout.paused && open <= rollout.members {
        waits.push("`resume`");
    }
    if rollout.requires.iter().any(|required| !required.done) {
        waits.push("the releases that it requires");
    }
    if gates.start.is_some() || gates.windows.iter().any(|window| !window.open) {
        waits.push("their window");
    }
    if !gates.pins.is_empty() {
        waits.push("pins");
    }
    if !gates.unavailable.is_empty() && absent_jurors(rollout).is_empty() {
        waits.push("the budget");
    }
    if gates.bundle.first().is_some_and(|part| part.component != rollout.component) {
        waits.push("earlier parts of the bundle");
    }
    waits
}

/// Says what a promotion does while too few jurors are heard.
fn without_quorum(status: &Status, rollout: &RolloutStatus, open: u32) -> String {
    let wording = Wording::of(status);
    let absent = absent_jurors(rollout);
    let silent = format!(
        "; {} of {} voters are silent ({})",
        absent.len(),
        rollout.quorum.jurors,
        wording.machines(&absent)
    );
    let budget = if rollout.gates.unavailable.is_empty() { "" } else { " and past the budget" };
    let mut text = format!(
        "{silent}, so machines begin without their news{budget}; a failing one still rolls back, but the rest may \
         need `abort`"
    );
    if open <= rollout.members && ready(rollout).all(|vote| vote.rank >= open) {
        text.push_str("; no machine that is heard is left to begin among them");
    }
    text
}

pub fn abort(rollout: &RolloutStatus) -> String {
    if rollout.component.is_os() {
        return "no further machine begins; those that have keep what they have installed".to_owned();
    }
    let mut text =
        "every machine on it rolls back, the failing ones at once; a fix needs a higher sequence".to_owned();
    let others = rollout.gates.bundle.iter().filter(|part| part.component != rollout.component);
    let others: Vec<&str> = others.map(|part| part.component.as_str()).collect();
    if !others.is_empty() {
        text.push_str(&format!("; the rest of its bundle rolls back too: {}", others.join(", ")));
    }
    text
}
