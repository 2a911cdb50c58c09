//! Resolves a scenario's selectors to machine indices.

use std::collections::BTreeSet;

use super::World;
use crate::fleet::{Fleet, Release};
use crate::generator::{Generator, fold};
use crate::scenario::{Lie, Scenario, Selector};

/// Picks `count` machines at random.
fn sample(mut order: Vec<u32>, count: u32, mut rng: Generator) -> Vec<u32> {
    rng.shuffle(&mut order);
    order.truncate(usize::try_from(count).unwrap_or(usize::MAX));
    order
}

/// The machine indices of a release's jurors, by seat.
fn jury(fleet: &Fleet, release: &Release) -> Vec<u32> {
    release.roster.jury.iter().filter_map(|juror| fleet.index_of(*juror)).collect()
}

fn sample_share(order: Vec<u32>, permille: u32, rng: Generator) -> Vec<u32> {
    let whole = u32::try_from(order.len()).unwrap_or(u32::MAX);
    sample(order, Selector::share_of(whole, permille), rng)
}

fn zone(scenario: &Scenario, zone: u32) -> Vec<u32> {
    let Some(name) = scenario.zones().into_iter().nth(zone as usize) else { return Vec::new() };
    (0..).zip(scenario.labels()).filter(|(_, labels)| labels.zone == name).map(|(index, _)| index).collect()
}

fn ring(scenario: &Scenario, ring: u32) -> Vec<u32> {
    let Some(name) = scenario.rings().into_iter().nth(ring as usize) else { return Vec::new() };
    (0..).zip(scenario.labels()).filter(|(_, labels)| labels.ring == name).map(|(index, _)| index).collect()
}

/// A random stream seeded by the `Debug` text of a step or liar, so it is independent of the rest of the scenario.
/// Renaming anything in that text changes the runs.
fn rng_for(selection_rng: &Generator, item: &impl std::fmt::Debug) -> Generator {
    selection_rng.split("words", fold(0, format!("{item:?}").as_bytes()))
}

/// Resolves the liars before the run. Roles that arise only later, such as the publisher, select no machine.
pub(super) fn liars(
    scenario: &Scenario,
    fleet: &Fleet,
    releases: &[Release],
    selection_rng: &Generator,
) -> Vec<(u32, Lie)> {
    let nodes = scenario.nodes;
    let goal = &releases[scenario.goal.release()];
    let mut liars = Vec::new();
    for liar in &scenario.liars {
        let rng = rng_for(selection_rng, liar);
        let indices = match liar.who {
            Selector::Leader => {
                goal.roster.leader(0).and_then(|node| fleet.index_of(node)).into_iter().collect()
            }
            Selector::OfFleet(permille) => sample_share((0..nodes).collect(), permille, rng),
            Selector::OfJury(permille) => sample_share(jury(fleet, goal), permille, rng),
            Selector::Zone(number) => zone(scenario, number),
            Selector::Ring(number) => ring(scenario, number),
            Selector::Any => sample((0..nodes).collect(), 1, rng),
            fixed => fixed.fixed_index(nodes).into_iter().collect(),
        };
        liars.extend(indices.into_iter().map(|index| (index, liar.lie)));
    }
    let mut seen = BTreeSet::new();
    liars.retain(|(index, lie)| seen.insert((*index, format!("{lie:?}"))));
    liars
}

impl World {
    pub(super) fn step_rng(&self, step: usize) -> Generator {
        rng_for(&self.selection_rng, &self.scenario.steps[step])
    }

    /// The machines that `who` selects at this moment.
    pub(super) fn select_machines(&self, step: usize, who: Selector) -> Vec<u32> {
        let nodes = self.scenario.nodes;
        let goal = &self.releases[self.scenario.goal.release()];
        match who {
            Selector::Leader => {
                let first = || goal.roster.leader(0).and_then(|node| self.fleet.index_of(node));
                self.last_leader.or_else(first).into_iter().collect()
            }
            Selector::Migrating => self.migrations.running().collect(),
            Selector::OnTrial => self.last_switched.into_iter().collect(),
            Selector::Publisher => self.narrator.publisher(goal.rollout).into_iter().collect(),
            Selector::Any => {
                let on = (0..nodes).filter(|index| self.machines[*index as usize].is_on());
                sample(on.collect(), 1, self.step_rng(step))
            }
            Selector::OfFleet(permille) => sample_share((0..nodes).collect(), permille, self.step_rng(step)),
            Selector::OfJury(permille) => {
                sample_share(jury(&self.fleet, goal), permille, self.step_rng(step))
            }
            Selector::Zone(number) => zone(&self.scenario, number),
            Selector::Ring(number) => ring(&self.scenario, number),
            Selector::Node(_) | Selector::At(_) => who.fixed_index(nodes).into_iter().collect(),
        }
    }
}
