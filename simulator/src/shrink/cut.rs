//! Shrinking pass that removes steps, liars and releases: halves first, then quarters, down to single items.

use groundswell_units::formatting;

use super::{Failing, ShrinkCandidate, Shrinker};
use crate::scenario::{Act, Goal, Scenario, Step, When};

pub(super) fn all(shrinker: &mut Shrinker<'_>) {
    // Remove groups first, so that a fault goes together with the step that ends it.
    remove_chunks(shrinker, "step", &|scenario| groups(&scenario.steps), &|scenario, kept| {
        let groups = groups(&scenario.steps);
        let steps = groups.iter().zip(kept).filter(|(_, kept)| **kept).flat_map(|(group, _)| group.clone());
        scenario.steps = steps.map(|index| scenario.steps[index].clone()).collect();
    });
    remove_chunks(shrinker, "single step", &|scenario| single(scenario.steps.len()), &|scenario, kept| {
        scenario.steps = keep(&scenario.steps, kept);
    });
    remove_chunks(shrinker, "liar", &|scenario| single(scenario.liars.len()), &|scenario, kept| {
        scenario.liars = keep(&scenario.liars, kept);
    });
    remove_releases(shrinker);
    sort_steps(shrinker);
}

/// Sorts steps by time, where known, so that the scenario reads top down.
fn sort_steps(shrinker: &mut Shrinker<'_>) {
    let mut failing = shrinker.best.clone();
    let steps = &mut failing.scenario.steps;
    let mut sorted: Vec<Vec<Step>> =
        groups(steps).iter().map(|group| group.iter().map(|index| steps[*index].clone()).collect()).collect();
    sorted.sort_by_key(|group| match group.first().map(|step| step.when) {
        Some(When::At(milliseconds)) => milliseconds,
        _ => u64::MAX,
    });
    *steps = sorted.concat();
    shrinker.try_candidates(vec![ShrinkCandidate { failing, what: "steps in order".to_owned() }]);
}

fn single(count: usize) -> Vec<Vec<usize>> {
    (0..count).map(|index| vec![index]).collect()
}

fn keep<T: Clone>(list: &[T], kept: &[bool]) -> Vec<T> {
    list.iter().zip(kept).filter(|(_, kept)| **kept).map(|(one, _)| one.clone()).collect()
}

/// Groups the index of each step with those of the `After` steps that follow it.
fn groups(steps: &[Step]) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        match groups.last_mut() {
            Some(group) if matches!(step.when, When::After(_)) => group.push(index),
            _ => groups.push(vec![index]),
        }
    }
    groups
}

/// Tries removing ever smaller chunks of a list.
fn remove_chunks(
    shrinker: &mut Shrinker<'_>,
    what: &str,
    parts: &dyn Fn(&Scenario) -> Vec<Vec<usize>>,
    retain: &dyn Fn(&mut Scenario, &[bool]),
) {
    let mut length = parts(&shrinker.best.scenario).len();
    while length > 0 {
        let count = parts(&shrinker.best.scenario).len();
        if count == 0 {
            return;
        }
        let length_now = length.min(count);
        let candidates = (0..count)
            .step_by(length_now)
            .map(|begin| {
                let end = (begin + length_now).min(count);
                let kept: Vec<bool> = (0..count).map(|index| !(begin..end).contains(&index)).collect();
                let mut failing = shrinker.best.clone();
                retain(&mut failing.scenario, &kept);
                fix_first_step(&mut failing.scenario);
                ShrinkCandidate {
                    failing,
                    what: format!("{} removed", formatting::count((end - begin) as u64, what)),
                }
            })
            .collect();
        // After a success, retry the same size: one removal can enable another.
        if !shrinker.try_candidates(candidates) {
            length = if length_now == 1 { 0 } else { length_now / 2 };
        }
        if shrinker.search.timed_out() {
            return;
        }
    }
}

/// Turns a leading `After` step, whose predecessor was removed, into an `At` step.
fn fix_first_step(scenario: &mut Scenario) {
    if let Some(Step { when, .. }) = scenario.steps.first_mut()
        && let When::After(milliseconds) = *when
    {
        *when = When::At(milliseconds);
    }
}

/// Tries removing each release together with the steps that refer to it.
fn remove_releases(shrinker: &mut Shrinker<'_>) {
    loop {
        let scenario = &shrinker.best.scenario;
        let needed =
            [scenario.goal.release(), if scenario.installed { 0 } else { usize::MAX }, scenario.back_to];
        let candidates = (0..scenario.releases.len())
            .filter(|release| !needed.contains(release))
            .map(|release| ShrinkCandidate {
                what: format!("without release {}", scenario.releases[release].version),
                failing: Failing { scenario: without_release(scenario, release), seed: shrinker.best.seed },
            })
            .collect();
        if !shrinker.try_candidates(candidates) {
            return;
        }
    }
}

fn without_release(scenario: &Scenario, gone: usize) -> Scenario {
    let moved = |release: usize| if release > gone { release - 1 } else { release };
    let mut smaller = scenario.clone();
    smaller.releases.remove(gone);
    smaller.goal = match scenario.goal {
        Goal::Completes(release) => Goal::Completes(moved(release)),
        Goal::Stops(release) => Goal::Stops(moved(release)),
        Goal::Ends(release) => Goal::Ends(moved(release)),
    };
    smaller.back_to = moved(scenario.back_to);
    smaller.steps.retain(|step| !releases_of(&mut step.clone()).into_iter().any(|release| *release == gone));
    for step in &mut smaller.steps {
        for release in releases_of(step) {
            *release = moved(*release);
        }
    }
    fix_first_step(&mut smaller);
    smaller
}

/// The release indices that a step refers to.
fn releases_of(step: &mut Step) -> Vec<&mut usize> {
    let mut releases = Vec::new();
    match &mut step.when {
        When::Opened { release, .. } | When::Running { release, .. } => releases.push(release),
        When::At(_) | When::After(_) => {}
    }
    match &mut step.act {
        Act::Publish { release, .. }
        | Act::Command { release, .. }
        | Act::Approve { release, .. }
        | Act::Scale { release, .. } => {
            releases.push(release);
        }
        Act::Pin(pin) => releases.extend(&mut pin.release),
        Act::Fault(_)
        | Act::Core
        | Act::Rotate
        | Act::OwnVoters
        | Act::KillFlag { .. }
        | Act::Drain { .. }
        | Act::Move { .. }
        | Act::Enrol { .. }
        | Act::Crash { .. }
        | Act::Split { .. }
        | Act::Heal
        | Act::Disk { .. }
        | Act::Snapshot { .. }
        | Act::Restore { .. } => {}
    }
    releases
}
