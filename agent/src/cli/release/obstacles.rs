//! Tells whoever publishes a release of the pins and the error budget that will hold it up.

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::census::{Enrolment, Labels};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};

use crate::cli::clock;
use crate::cli::formatting::{count, when};

/// Those in force that keep the release from a member that it selects.
pub(super) fn blocking_pins<'a>(node: &'a Status, manifest: &Manifest) -> Vec<&'a Pin> {
    let selected = selected(node, manifest);
    let in_force = node.pins.iter().filter(|one| one.in_force).map(|one| &one.pin);
    let blocking = in_force.filter(|pin| pin.blocks(&manifest.component, manifest.order));
    blocking
        .filter(|pin| selected.iter().any(|member| pin.machines.include(&member.node, &member.ring)))
        .collect()
}

fn selected<'a>(node: &'a Status, manifest: &Manifest) -> Vec<&'a Enrolment> {
    let is_selected = |Enrolment { zone, ring, class, .. }: &&Enrolment| {
        manifest.select.matches(&Labels { zone: zone.clone(), ring: ring.clone(), class: class.clone() })
    };
    node.members.iter().map(|member| &member.enrolment).filter(is_selected).collect()
}

pub(in crate::cli) fn warnings(node: &Status, manifest: &Manifest) -> Vec<String> {
    describe_pins(node, manifest).into_iter().chain(describe_error_budget(node, manifest)).collect()
}

/// An urgent release lists each.
fn describe_pins(node: &Status, manifest: &Manifest) -> Option<String> {
    let pins = blocking_pins(node, manifest);
    if pins.is_empty() {
        return None;
    }
    let selected = selected(node, manifest);
    let is_pinned = |one: &&&Enrolment| pins.iter().any(|pin| pin.machines.include(&one.node, &one.ring));
    let summary = format!(
        "{} {} is kept from {} of {} by {}",
        manifest.component,
        manifest.version,
        selected.iter().filter(is_pinned).count(),
        count(selected.len() as u64, "machine"),
        count(pins.len() as u64, "pin")
    );
    if manifest.kind != ComponentKind::SecurityPatch && manifest.plan.lane != Lane::Critical {
        return Some(format!("{summary}: see `swell pins`"));
    }
    let lines: String = pins.iter().map(|pin| format!("\n  {}", describe_pin(pin))).collect();
    Some(format!("{summary}, until an operator runs `swell unpin`:{lines}"))
}

fn describe_pin(pin: &Pin) -> String {
    let machines = match &pin.machines {
        Machines::One(node) => format!("machine {}", node.short()),
        Machines::Ring(ring) => format!("ring {ring}"),
        Machines::All => "every machine".to_owned(),
    };
    let component = pin.component.as_ref().map_or("all components", |component| component.as_str());
    let keeps = match &pin.keeps {
        Keeps::Running => format!("keeps what it runs of {component}"),
        Keeps::AtMost { version, .. } => format!("takes nothing after {component} {version}"),
        Keeps::Skip { version, .. } => format!("skips {component} {version}"),
    };
    format!("{machines} {keeps}, ending {}: {}", when(pin.until, clock::now()), pin.reason)
}

/// An agent knows only its own machine's share before the rollout begins.
fn describe_error_budget(node: &Status, manifest: &Manifest) -> Option<String> {
    let component = node.components.iter().find(|one| one.component == manifest.component)?;
    let budget = component.condition.as_ref()?.budget.filter(|budget| budget.is_used_up())?;
    let effect = match manifest.plan.objective {
        Some(objective) if objective.wait && !manifest.rolls_back => {
            "the release waits if the fleet's is too"
        }
        _ => "this release does not wait for it",
    };
    Some(format!(
        "the error budget of {} is used up on machine {}, where {} of {} requests failed: {effect}",
        manifest.component,
        node.node.short(),
        budget.bad,
        budget.total
    ))
}
