//! Shrinking pass that reduces the fleet and remaps machine indices to fit.

use super::{Failing, ShrinkCandidate, Shrinker};
use crate::scenario::{Act, Count, Scenario, Selector, Step, When};

/// Sizes to try before stepping down one machine at a time.
const SMALL: [u32; 8] = [4, 7, 10, 16, 32, 64, 128, 256];
/// Extra seeds tried per size, because a seed behaves differently in a different fleet.
const OTHER_SEEDS: u64 = 6;

/// Tries fleets that are much smaller.
pub(super) fn coarse(shrinker: &mut Shrinker<'_>) -> bool {
    let nodes = shrinker.best.scenario.nodes;
    let mut sizes: Vec<u32> = SMALL.into_iter().filter(|size| *size < nodes).collect();
    sizes.extend([nodes / 2, nodes - nodes / 4].into_iter().filter(|size| *size > 16 && *size < nodes));
    sizes.sort_unstable();
    sizes.dedup();
    sizes.into_iter().any(|size| try_size(shrinker, size, OTHER_SEEDS))
}

/// Tries each smaller size of a small fleet, and the next smaller of a large one.
pub(super) fn fine(shrinker: &mut Shrinker<'_>) -> bool {
    let nodes = shrinker.best.scenario.nodes;
    let sizes = if nodes <= 12 { 1..nodes } else { nodes - 1..nodes };
    sizes.into_iter().any(|size| try_size(shrinker, size, 2 * OTHER_SEEDS))
}

fn try_size(shrinker: &mut Shrinker<'_>, size: u32, seeds: u64) -> bool {
    if size == 0 || shrinker.search.timed_out() {
        return false;
    }
    let best = &shrinker.best;
    let mappings: [fn(u32, u32, u32) -> u32; 2] = [scaled, wrapped];
    let mut scenarios: Vec<Scenario> = Vec::new();
    for remap in mappings {
        let candidate = resized(&best.scenario, size, remap);
        if !scenarios.contains(&candidate) {
            scenarios.push(candidate);
        }
    }
    let seeds = std::iter::once(best.seed).chain((1..=seeds).filter(|seed| *seed != best.seed));
    let candidates = seeds
        .flat_map(|seed| scenarios.iter().map(move |candidate| (seed, candidate.clone())))
        .map(|(seed, scenario)| ShrinkCandidate {
            failing: Failing { scenario, seed },
            what: format!("{size} machines, seed {seed}"),
        })
        .collect();
    shrinker.try_candidates(candidates)
}

/// Keeps the relative position in the fleet.
fn scaled(index: u32, from: u32, to: u32) -> u32 {
    let along = u64::from(index) * u64::from(to) / u64::from(from.max(1));
    u32::try_from(along).unwrap_or(0).min(to - 1)
}

fn wrapped(index: u32, _: u32, to: u32) -> u32 {
    index % to
}

fn resized(scenario: &Scenario, size: u32, remap: fn(u32, u32, u32) -> u32) -> Scenario {
    let mut smaller = scenario.clone();
    let from = std::mem::replace(&mut smaller.nodes, size);
    let remap_selector = |who: &mut Selector| {
        if let Selector::Node(index) = who {
            *index = remap(*index, from, size);
        }
    };
    for liar in &mut smaller.liars {
        remap_selector(&mut liar.who);
    }
    let mut liars = Vec::new();
    for liar in std::mem::take(&mut smaller.liars) {
        if !liars.contains(&liar) {
            liars.push(liar);
        }
    }
    smaller.liars = liars;
    for step in &mut smaller.steps {
        selectors_mut(step).into_iter().for_each(remap_selector);
        if let When::Opened { ranks: Count::Number(number), .. }
        | When::Running { nodes: Count::Number(number), .. } = &mut step.when
        {
            *number = (*number).min(size);
        }
    }
    smaller
}

fn selectors_mut(step: &mut Step) -> Vec<&mut Selector> {
    match &mut step.act {
        Act::Publish { on: who, .. }
        | Act::Crash { who, .. }
        | Act::Disk { who, .. }
        | Act::Drain { who, .. }
        | Act::Snapshot { who }
        | Act::Restore { who }
        | Act::Move { who, .. }
        | Act::Enrol { who } => vec![who],
        Act::Pin(pin) => vec![&mut pin.who],
        Act::Fault(fault) => fault.groups_mut().into_iter().flat_map(|whom| whom.0.iter_mut()).collect(),
        Act::Split { .. }
        | Act::Heal
        | Act::Core
        | Act::Rotate
        | Act::OwnVoters
        | Act::KillFlag { .. }
        | Act::Scale { .. }
        | Act::Command { .. }
        | Act::Approve { .. } => Vec::new(),
    }
}
