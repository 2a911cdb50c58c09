//! Finds releases that wait for each other, and components that need each other.

use groundswell_protocol::trust::names::ComponentName;

use super::{Dependency, Finding, KnownRelease, Standing, newest};
use crate::definition::find_cycle;

const BREAK_CYCLE: &str = "take one of these out and build that release again";

/// A dependency that holds a release up.
struct Wait<'a> {
    /// The release that has the dependency: the waiting one, or another part of its bundle.
    dependent: &'a KnownRelease,
    dependency: Dependency<'a>,
    /// The indexes of the known releases that meet it. Any one of them ends the wait.
    met_by: Vec<usize>,
}

/// Lists what `release` waits for. No part of a bundle is done before the last, so each waits for what the others
/// wait for.
fn waits_of<'a>(known: &'a [KnownRelease], release: &KnownRelease) -> Vec<Wait<'a>> {
    let mut waits = Vec::new();
    for dependent in known.iter().filter(|part| part.goes_with(release) && part.standing != Standing::Done) {
        for dependency in dependent.dependencies().filter(|dependency| !dependency.is_optional()) {
            let meeting = (0..known.len()).filter(|index| dependency.is_met_by(&known[*index]));
            let (in_bundle, met_by): (Vec<usize>, Vec<usize>) =
                meeting.partition(|index| known[*index].goes_with(release));
            let is_met_in_bundle = !in_bundle.is_empty() && matches!(dependency, Dependency::OnMachine(_));
            if !is_met_in_bundle && !met_by.is_empty() {
                waits.push(Wait { dependent, dependency, met_by });
            }
        }
    }
    waits
}

/// Returns the first wait that only stuck releases could end.
fn blocking_wait<'a>(waits: &'a [Wait<'a>], is_stuck: &[bool]) -> Option<&'a Wait<'a>> {
    waits.iter().find(|wait| wait.met_by.iter().all(|index| is_stuck[*index]))
}

/// Returns for each release whether it can never complete. All begin as stuck, and are freed one by one.
fn find_stuck(waits: &[Vec<Wait<'_>>]) -> Vec<bool> {
    let mut is_stuck = vec![true; waits.len()];
    loop {
        let can_be_freed =
            |index: &usize| is_stuck[*index] && blocking_wait(&waits[*index], &is_stuck).is_none();
        let Some(index) = (0..waits.len()).find(can_be_freed) else { return is_stuck };
        is_stuck[index] = false;
    }
}

/// Finds a checked release that can never complete, and describes its chain of waits until that closes.
pub(super) fn find_deadlock(known: &[KnownRelease], knows_fleet: bool) -> Option<Finding> {
    let waits: Vec<Vec<Wait<'_>>> = known.iter().map(|release| waits_of(known, release)).collect();
    let is_stuck = find_stuck(&waits);
    let mut current = (0..known.len()).find(|index| is_stuck[*index] && known[*index].is_checked())?;

    let mut steps = Vec::new();
    let mut visited = Vec::<usize>::new();
    let mut is_sure = true;
    while !visited.iter().any(|earlier| known[*earlier].goes_with(&known[current])) {
        let Wait { dependent, dependency, met_by } = blocking_wait(&waits[current], &is_stuck)?;
        let next = *met_by.iter().min_by_key(|index| known[**index].order)?;
        if !std::ptr::eq(*dependent, &known[current]) {
            steps.push(format!("{} is not done before {dependent} of its bundle", known[current]));
        }
        steps.push(format!("{dependent} {dependency}, which is {}", known[next].described()));
        is_sure &= knows_fleet || dependency.excludes_earlier_than(&known[next]);
        visited.push(current);
        current = next;
    }

    let unless = if is_sure { "" } else { ", unless the fleet has earlier ones that will do" };
    let why = format!("releases wait for each other{unless}: {}", steps.join("; "));
    Some(Finding { why, todo: BREAK_CYCLE, is_fatal: is_sure, needs_unpublished: false })
}

/// Finds a cycle among the needs of `start`. Whatever the versions, a machine cannot start components that need each
/// other.
pub(super) fn find_cycle_of_needs(known: &[KnownRelease], start: &KnownRelease) -> Option<Finding> {
    let needs = |component: &ComponentName| {
        newest(known, component).map(|release| release.needs.clone()).unwrap_or_default()
    };
    let mut steps = Vec::new();
    let mut is_fatal = true;
    for pair in find_cycle(&start.component, needs)?.windows(2) {
        let release = newest(known, &pair[0])?;
        let need = release.needs.iter().find(|need| need.component == pair[1])?;
        steps.push(format!("{} {}", release.described(), Dependency::OnMachine(need)));
        is_fatal &= !need.optional;
    }
    let why = format!("needs form a cycle, which a machine with all of them refuses: {}", steps.join("; "));
    Some(Finding { why, todo: BREAK_CYCLE, is_fatal, needs_unpublished: false })
}
