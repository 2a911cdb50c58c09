//! What an operator should know when approving a gate: the evidence so far, and what else stands before it.

use std::collections::BTreeSet;

use groundswell_api::approval::Gate;
use groundswell_api::rollouts::{canary_ahead, canary_ranks, describe_ring, reached_canary};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::gates::{PinStatus, RingState, RingStatus};
use groundswell_protocol::node::status::{RolloutStatus, Status};

use crate::describe::gates::pins_of;
use crate::describe::{RolloutState, describe_waiting};
use crate::gates::Gates;
use crate::{Wording, canary, measured, rings};

/// How many pins get a line each.
const PINS_SHOWN: usize = 4;

/// Puts the component's name before the line if a bundle has several.
fn with_part(parts: &[&RolloutStatus], part: &RolloutStatus, line: &str) -> String {
    if parts.len() > 1 { format!("{}: {line}", part.component) } else { line.to_owned() }
}

/// How the machines before the gate have fared.
pub fn evidence(parts: &[&RolloutStatus], gate: Gate, wording: &Wording) -> Vec<String> {
    let mut lines = Vec::new();
    for part in parts {
        let index = match gate {
            Gate::Ring(index) => index,
            Gate::Canary(_) => part.gates.rings.len().saturating_sub(1),
        };
        for ring in part.gates.rings.iter().take(index).filter(|ring| ring.first < ring.end) {
            let mut facts = vec![rings::votes(part, ring)];
            facts.extend(rings::soak(ring, wording));
            facts.extend(rings::check(ring, wording));
            let line =
                format!("environment {} ({}): {}", ring.plan.name, describe_ring(ring), facts.join("; "));
            lines.push(with_part(parts, part, &line));
        }
        if matches!(gate, Gate::Canary(_))
            && let Some(reached) = reached_canary(part)
        {
            let mut facts = vec![format!("passed on {}", canary::machines(part, wording))];
            facts.extend(canary::check(reached, wording));
            lines.push(with_part(parts, part, &format!("canary: {}", facts.join("; "))));
        }
        lines.extend(measured::findings(part, wording).iter().map(|line| with_part(parts, part, line)));
    }
    if lines.is_empty() {
        lines.push("none, since no environment comes before it".to_owned());
    }
    lines
}

/// Lists what must happen besides the approval before the machines after the gate switch.
pub fn remaining(status: &Status, parts: &[&RolloutStatus], gate: Gate, wording: &Wording) -> Vec<String> {
    let mut lines = Vec::new();
    for part in parts {
        let of_part = match gate {
            Gate::Ring(index) => remaining_for_ring(status, part, index, wording),
            Gate::Canary(_) => remaining_after_canary(part),
        };
        lines.extend(of_part.iter().map(|line| with_part(parts, part, line)));
    }
    lines
}

fn remaining_after_canary(part: &RolloutStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if canary_ahead(part).is_some_and(|canary| !canary.is_reached) {
        lines.push("the trial of the canary".to_owned());
    }

    // The approval itself is not to be listed.
    let mut approved = part.clone();
    if let Some(canary) = &mut approved.gates.canary {
        canary.approved = true;
    }
    lines.extend(canary::gates_before(&approved, canary_ranks(part).end + 1));
    if part.paused {
        lines.push(describe_waiting(part).to_owned());
    }
    lines
}

fn remaining_for_ring(status: &Status, part: &RolloutStatus, index: usize, wording: &Wording) -> Vec<String> {
    let Some(ring) = part.gates.rings.get(index).filter(|ring| ring.first >= part.open) else {
        return Vec::new();
    };
    let mut lines = Vec::new();
    for earlier in &part.gates.rings[..index] {
        if earlier.first < earlier.end && matches!(earlier.state, RingState::Waiting | RingState::Open) {
            lines.push(format!("the waves of environment {}", earlier.plan.name));
        }
    }

    // The approval itself is not to be listed.
    let mut approved = part.clone();
    approved.gates.rings[index].approved = true;
    lines.extend(rings::gates_before(&approved, ring.first + 1));

    if matches!(RolloutState::of(part), RolloutState::Held | RolloutState::Paused) {
        lines.push(describe_waiting(part).to_owned());
    }
    if !ring.plan.any_time && part.gates.windows.iter().any(|window| !window.open) {
        let gates = Gates { status, rollout: part, wording };
        lines.extend(gates.schedule().map(|text| format!("its window: {text}")));
    }

    let pins = pins_in_ring(status, part, ring);
    for signed in pins.iter().take(PINS_SHOWN) {
        lines.push(format!("a pin: {}", wording.pin(&signed.pin)));
    }
    if pins.len() > PINS_SHOWN {
        lines.push("further pins: see `swell pins`".to_owned());
    }
    lines
}

fn pins_in_ring<'a>(status: &'a Status, rollout: &RolloutStatus, ring: &RingStatus) -> Vec<&'a PinStatus> {
    let votes = rollout.votes.iter().filter(|vote| (ring.first..ring.end).contains(&vote.rank));
    let nodes: BTreeSet<NodeId> = votes.map(|vote| vote.node).collect();
    let enrolments = status.members.iter().map(|member| &member.enrolment);
    let members: Vec<_> = enrolments.filter(|member| nodes.contains(&member.node)).collect();

    let mut pins = pins_of(status, rollout);
    pins.retain(|signed| {
        members.iter().any(|member| signed.pin.machines.include(&member.node, &member.ring))
    });
    pins
}
