//! Rejects shrunk scenarios in which a correct fleet would fail too, such as one that never publishes the release.

use std::collections::BTreeSet;

use crate::scenario::{Act, DiskFault, Fault, Order, Scenario, When};

/// Obstacles to progress that remain at the end of the scenario.
fn lasting_obstacles(scenario: &Scenario) -> BTreeSet<String> {
    let mut open = BTreeSet::from(["the goal's release is not published".to_owned()]);
    let is_published = |index| {
        scenario.steps.iter().any(|step| matches!(step.act, Act::Publish { release, .. } if release == index))
    };
    for (index, release) in scenario.releases.iter().enumerate() {
        if (release.expect.is_some() || release.bundle.is_some()) && !is_published(index) {
            open.insert(format!("{} is not published", release.version));
        }
    }
    let mut steps: Vec<(u64, &Act)> = Vec::new();
    let mut last = 0;
    for step in &scenario.steps {
        // A conditional step has no known time, so it keeps its position in the list.
        last = match step.when {
            When::At(milliseconds) => milliseconds,
            When::After(milliseconds) => last + milliseconds,
            When::Opened { .. } | When::Running { .. } => last,
        };
        steps.push((last, &step.act));
    }
    steps.sort_by_key(|(at, _)| *at);
    for (_, act) in steps {
        match *act {
            Act::Publish { release, .. } if release == scenario.goal.release() => {
                open.remove("the goal's release is not published");
            }
            Act::Split { .. } => {
                open.insert("split".to_owned());
            }
            Act::Heal => {
                open.remove("split");
            }
            Act::Disk { who, broken: true } => {
                open.insert(format!("disk of {who}"));
            }
            Act::Disk { who, broken: false } => {
                open.remove(&format!("disk of {who}"));
            }
            Act::Command { release, order: Order::Pause } => {
                open.insert(format!("pause of {release}"));
            }
            Act::Command { release, order: Order::Resume } => {
                open.remove(&format!("pause of {release}"));
            }
            Act::Crash { who, back_after: None } => {
                open.insert(format!("{who} is gone"));
            }
            Act::Core => {
                open.insert("all but a core is cut off".to_owned());
            }
            Act::Publish { .. }
            | Act::Approve { .. }
            | Act::Pin(_)
            | Act::Move { .. }
            | Act::Enrol { .. }
            | Act::Rotate
            | Act::OwnVoters
            | Act::KillFlag { .. }
            | Act::Drain { .. }
            | Act::Scale { .. }
            | Act::Crash { .. }
            | Act::Fault(_)
            | Act::Snapshot { .. }
            | Act::Restore { .. }
            | Act::Command { .. } => {}
        }
    }
    open
}

/// Whether fewer than a third of the machines lie, leave permanently or lose signed state.
fn within_fault_budget(scenario: &Scenario) -> bool {
    let makes_faulty = |act: &Act| match act {
        Act::Crash { back_after, .. } => back_after.is_none(),
        Act::Restore { .. } => true,
        Act::Fault(fault) => {
            fault.removes_machines()
                || matches!(fault, Fault::Wipe { .. } | Fault::BadDisk { how: DiskFault::Forgets, .. })
        }
        _ => false,
    };
    let faulty = scenario.steps.iter().filter(|step| makes_faulty(&step.act)).count() + scenario.liars.len();
    faulty * 3 < scenario.nodes as usize
}

/// Whether `scenario` demands no more of the fleet than `original`.
pub(super) fn is_as_fair_as(scenario: &Scenario, original: &Scenario, liveness: bool) -> bool {
    (within_fault_budget(scenario) || !within_fault_budget(original))
        && (!liveness || lasting_obstacles(scenario).is_subset(&lasting_obstacles(original)))
}
