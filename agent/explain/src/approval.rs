//! What an operator should know when approving a ring: the evidence so far, and what else stands before it.

use std::collections::BTreeSet;

use groundswell_api::approval;
use groundswell_api::rollouts::describe_ring;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::gates::RingState;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_units::formatting::count;

use crate::describe::gates::pins_of;
use crate::describe::{describe_rollout_state, describe_waiting};
use crate::gates::Gates;
use crate::{Wording, measured, rings};

/// Pins that get a line each.
const PINS_SHOWN: usize = 4;

fn with_part(parts: &[&RolloutStatus], part: &RolloutStatus, line: &str) -> String {
    if parts.len() > 1 { format!("{}: {line}", part.component) } else { line.to_owned() }
}

/// How the rings before the one at `index` have fared.
pub fn evidence(parts: &[&RolloutStatus], index: usize, wording: &Wording) -> Vec<String> {
    let mut lines = Vec::new();
    for part in parts {
        for ring in part.gates.rings.iter().take(index).filter(|ring| ring.first < ring.end) {
            let facts =
                [Some(rings::votes(part, ring)), rings::soak(ring, wording), rings::check(ring, wording)];
            let facts: Vec<String> = facts.into_iter().flatten().collect();
            let line = format!("ring {} ({}): {}", ring.plan.name, describe_ring(ring), facts.join("; "));
            lines.push(with_part(parts, part, &line));
        }
        lines.extend(measured::findings(part, wording).iter().map(|line| with_part(parts, part, line)));
    }
    if lines.is_empty() {
        lines.push("none, since no ring comes before it".to_owned());
    }
    lines
}

/// What must happen besides the approval before machines of the ring at `index` switch.
pub fn remaining(status: &Status, parts: &[&RolloutStatus], index: usize, wording: &Wording) -> Vec<String> {
    let mut lines = Vec::new();
    for part in parts {
        let Some(ring) = part.gates.rings.get(index).filter(|ring| ring.first >= part.open) else { continue };
        let mut approved = (*part).clone();
        approved.gates.rings[index].approved = true;
        let unfinished = part.gates.rings[..index].iter().filter(|earlier| {
            earlier.first < earlier.end && matches!(earlier.state, RingState::Waiting | RingState::Open)
        });
        let mut own: Vec<String> =
            unfinished.map(|earlier| format!("the waves of ring {}", earlier.plan.name)).collect();
        own.extend(rings::gates_before(&approved, ring.first + 1));
        if matches!(describe_rollout_state(part), "held" | "paused") {
            own.push(describe_waiting(part).to_owned());
        }
        if !ring.plan.any_time && part.gates.windows.iter().any(|window| !window.open) {
            let gates = Gates { status, rollout: part, wording };
            own.extend(gates.schedule().map(|text| format!("its window: {text}")));
        }
        let mut pins = pins_of(status, part);
        let nodes: BTreeSet<NodeId> = part
            .votes
            .iter()
            .filter(|vote| (ring.first..ring.end).contains(&vote.rank))
            .map(|vote| vote.node)
            .collect();
        let members =
            || status.members.iter().map(|one| &one.enrolment).filter(|one| nodes.contains(&one.node));
        pins.retain(|one| members().any(|member| one.pin.machines.include(&member.node, &member.ring)));
        own.extend(pins.iter().take(PINS_SHOWN).map(|one| format!("a pin: {}", wording.pin(&one.pin))));
        own.extend((pins.len() > PINS_SHOWN).then(|| "further pins: see `swell pins`".to_owned()));
        lines.extend(own.iter().map(|line| with_part(parts, part, line)));
    }
    lines
}

/// What the console asks before it signs. Empty if the rollout is gone.
pub fn approval_question(status: &Status, rollout: RolloutId, index: usize) -> Vec<String> {
    let rollout = status.rollouts.iter().find(|one| one.rollout == rollout);
    let Some(parts) = rollout.and_then(|rollout| approval::parts(status, rollout).ok()) else {
        return Vec::new();
    };
    let Some(ring) = rollout.and_then(|rollout| rollout.gates.rings.get(index)) else { return Vec::new() };
    let names: Vec<String> =
        parts.iter().map(|part| format!("{} {}", part.component, part.version)).collect();
    let machines = count(ring.end - ring.first, "machine");
    let wording = Wording::of(status);
    let mut lines = vec![format!("Approve ring {} ({machines}) for {}?", ring.plan.name, names.join(", "))];
    lines.extend(evidence(&parts, index, &wording).iter().map(|line| format!("Evidence: {line}")));
    lines.extend(
        remaining(status, &parts, index, &wording).iter().map(|line| format!("Still before it: {line}")),
    );
    lines
}
