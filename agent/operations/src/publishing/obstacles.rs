//! Tells whoever publishes a release of the pins and the error budget that will hold it up, and of a pause that will not.

use groundswell_explain::Wording;
use groundswell_protocol::measure::Budget;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::pin::Pin;
use groundswell_release::joining::admitted::Admitted;
use groundswell_units::formatting::count;

use crate::catalog::rollouts_of;

/// Returns the pins in force that keep the release from a member that it selects.
pub(crate) fn blocking_pins<'a>(node: &'a Status, manifest: &Manifest) -> Vec<&'a Pin> {
    let selected = selected(node, manifest);
    let in_force = node.pins.iter().filter(|status| status.in_force).map(|status| &status.pin);
    let blocking = in_force.filter(|pin| pin.blocks(&manifest.component, manifest.order));
    blocking
        .filter(|pin| selected.iter().any(|member| pin.machines.include(&member.node, &member.ring)))
        .collect()
}

fn selected<'a>(node: &'a Status, manifest: &Manifest) -> Vec<&'a Enrolment> {
    node.members
        .iter()
        .map(|member| &member.enrolment)
        .filter(|member| manifest.select.selects(member))
        .collect()
}

/// Warns of pins and pauses.
pub(super) fn warnings(node: &Status, manifest: &Manifest) -> Vec<String> {
    [describe_pins(node, manifest), describe_pause(node, manifest)].into_iter().flatten().collect()
}

fn describe_pause(node: &Status, manifest: &Manifest) -> Option<String> {
    let paused = rollouts_of(node, &manifest.component)
        .filter(|rollout| rollout.order < manifest.order && rollout.select.overlaps(&manifest.select))
        .rfind(|rollout| rollout.paused && rollout.ending.is_none())?;
    Some(format!(
        "an operator has paused {0} {1}, and that does not hold this release: `swell rollout pause {0}` does, and `swell pin` holds all",
        paused.component, paused.version
    ))
}

/// Counts the pins that hold the release. For an urgent release it lists each.
fn describe_pins(node: &Status, manifest: &Manifest) -> Option<String> {
    let pins = blocking_pins(node, manifest);
    if pins.is_empty() {
        return None;
    }
    let selected = selected(node, manifest);
    let is_pinned =
        |member: &Enrolment| pins.iter().any(|pin| pin.machines.include(&member.node, &member.ring));
    let summary = format!(
        "{} {} is kept from {} of {} by {}",
        manifest.component,
        manifest.version,
        selected.iter().filter(|member| is_pinned(member)).count(),
        count(selected.len() as u64, "machine"),
        count(pins.len() as u64, "pin")
    );
    if manifest.kind != ComponentKind::SecurityPatch && manifest.plan.lane != Lane::Critical {
        return Some(format!("{summary}: see `swell pins`"));
    }
    let wording = Wording::of(node);
    let lines: String = pins.iter().map(|pin| format!("\n  {}", wording.pin(pin))).collect();
    Some(format!("{summary}, which `swell unpin` lifts:{lines}"))
}

/// Warns of an error budget that is used up. An agent knows only its own machine's share before the rollout begins.
pub(super) fn describe_error_budget(node: &Status, manifest: &Manifest, names: &Admitted) -> Option<String> {
    let component = node.components.iter().find(|local| local.component == manifest.component)?;
    let budget = component.condition.as_ref()?.budget.filter(Budget::is_used_up)?;
    let effect = match manifest.plan.objective {
        Some(objective) if objective.wait && !manifest.rolls_back => {
            "the release waits if the fleet's is too"
        }
        _ => "this release does not wait for it",
    };
    Some(format!(
        "the error budget of {} is used up on machine {}, where {} of {} requests failed: {effect}",
        manifest.component,
        names.describe(&node.node),
        budget.bad,
        budget.total
    ))
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::measure::Objective;
    use groundswell_protocol::measure::budget::{Budget, Served};
    use groundswell_protocol::measure::condition::{AlertLevel, Condition, Trend};
    use groundswell_release::rollback::PastRelease;
    use groundswell_release::{sample, testing};

    use super::*;

    #[test]
    fn a_pause_of_an_earlier_release_is_said_not_to_hold_this_one() {
        let (keys, fleet) = testing::small_fleet();
        let signed = testing::released(&fleet, "web", &keys.release).1;
        let mut manifest = Manifest::clone(&PastRelease::of(signed, &fleet).unwrap().manifest);
        let mut node = sample::status(vec![sample::rollout("web", 1)]);
        manifest.order = sample::rollout("web", 2).order;
        assert_eq!(warnings(&node, &manifest).concat(), "");
        node.rollouts[0].paused = true;
        assert!(warnings(&node, &manifest).concat().contains("has paused web 1.1.0"));
    }

    #[test]
    fn only_an_error_budget_that_is_used_up_is_mentioned() {
        let (keys, fleet) = testing::small_fleet();
        let signed = testing::released(&fleet, "web", &keys.release).1;
        let mut manifest = Manifest::clone(&PastRelease::of(signed, &fleet).unwrap().manifest);
        let objective = Objective { target: 990_000, over_s: 3_600, wait: true };
        let after = |bad, manifest: &Manifest| {
            let mut node = sample::status(Vec::new());
            let budget = Some(Budget::of(objective, &[Served { over_s: 3_600, bad, total: 10_000 }], 0));
            let trend = Trend::Steady;
            let level = AlertLevel::Warning;
            node.components = vec![sample::component("web", "1.0")];
            node.components[0].condition =
                Some(Condition { score: 0, trend, level, rules: Vec::new(), values: Vec::new(), budget });
            describe_error_budget(&node, manifest, &Admitted::default()).unwrap_or_default()
        };
        assert_eq!(after(50, &manifest), "");
        assert!(after(200, &manifest).contains("200 of 10000 requests failed: this release does not wait"));
        manifest.plan.objective = Some(objective);
        assert!(after(200, &manifest).contains("the release waits"));
    }
}
