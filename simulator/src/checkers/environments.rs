//! S2 for machines that move to another environment, and for components that are confined to some.

use super::Checkers;
use super::bundles::Runs;
use super::release::ReleaseModel;

impl Checkers {
    /// The move binds the machine once it has the census of this version.
    pub fn on_move(&mut self, machine: u32, census: u32, ring: &str) {
        self.moves.insert((machine, census), ring.to_owned());
    }

    pub(super) fn on_census(&mut self, machine: u32, version: u32) {
        let known = self.moves.extract_if((machine, 0)..=(machine, version), |_, _| true);
        let Some((_, ring)) = known.last() else { return };
        let labels = &mut self.labels[machine as usize];
        labels.ring = ring;
        // It may boot without what it has to give up.
        for model in self.releases.values().filter(|model| !labels.is_in(&model.select)) {
            self.began_from.remove(&(machine, model.tree));
        }
    }

    /// Says how a trial that begins now would mix two environments.
    pub(super) fn crossing(&self, machine: u32, model: &ReleaseModel, runs: Runs<'_>) -> Option<String> {
        let knows_as_done =
            |rollout| self.node_rollouts.get(&(machine, rollout)).is_some_and(|state| state.done);
        if model.confined_by.iter().copied().any(knows_as_done) {
            return Some("begins a release that a confinement has ended".to_owned());
        }
        let mut foreign =
            self.releases.values().filter(|other| !self.labels[machine as usize].is_in(&other.select));
        let running = foreign.find(|other| runs(&other.component) == Some(other.tree))?;
        Some(format!("begins a release while it runs {} of its former environment", running.component))
    }
}
