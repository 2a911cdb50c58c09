//! The rollouts that a node tracks, and queries across them. Those in [reserve](super::recall) are found by their id or
//! position, and are left out of all lists that do not say otherwise.

use super::event::Stage;
use super::rollout::Rollout;
use crate::facts::RolloutId;
use crate::time::Time;
use crate::trust::names::ComponentName;

#[derive(Default)]
pub(super) struct Rollouts {
    /// Sorted by id, which fixes the order of effects.
    all: Vec<(RolloutId, Box<Rollout>)>,
    /// Sorted by a hash of the component's name. Every pass asks about the component of every rollout.
    by_component: Vec<(u64, RolloutId)>,
}

fn name_hash(name: &ComponentName) -> u64 {
    name.as_str().bytes().fold(0, |hash: u64, byte| hash.wrapping_mul(257).wrapping_add(byte.into()))
}

/// Where a rollout is in [`Rollouts`]. Valid until one is added or removed.
#[derive(Clone, Copy)]
pub(super) struct Position(usize);

impl Rollouts {
    fn search(&self, id: RolloutId) -> Result<usize, usize> {
        self.all.binary_search_by(|(other, _)| other.cmp(&id))
    }

    pub(super) fn position(&self, id: RolloutId) -> Option<Position> {
        self.search(id).ok().map(Position)
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = Position> + use<> {
        (0..self.all.len()).map(Position)
    }

    pub(super) fn at(&self, position: Position) -> &Rollout {
        &self.all[position.0].1
    }

    pub(super) fn at_mut(&mut self, position: Position) -> &mut Rollout {
        &mut self.all[position.0].1
    }

    pub(super) fn get(&self, id: RolloutId) -> Option<&Rollout> {
        Some(self.at(self.position(id)?))
    }

    pub(super) fn get_mut(&mut self, id: RolloutId) -> Option<&mut Rollout> {
        Some(self.at_mut(self.position(id)?))
    }

    pub(super) fn insert(&mut self, rollout: Box<Rollout>) {
        match self.search(rollout.id) {
            Ok(index) => self.all[index].1 = rollout,
            Err(index) => {
                // Most simulated nodes only ever hold one.
                self.all.reserve_exact(1);
                self.by_component.reserve_exact(1);
                let key = (name_hash(&rollout.manifest.component), rollout.id);
                self.by_component.insert(self.by_component.partition_point(|other| *other < key), key);
                self.all.insert(index, (rollout.id, rollout));
            }
        }
    }

    pub(super) fn remove(&mut self, position: Position) -> Box<Rollout> {
        let (id, rollout) = self.all.remove(position.0);
        if let Ok(index) = self.by_component.binary_search(&(name_hash(&rollout.manifest.component), id)) {
            self.by_component.remove(index);
        }
        rollout
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Rollout> {
        self.with_reserves().filter(|rollout| !rollout.is_reserve)
    }

    pub(super) fn with_reserves(&self) -> impl Iterator<Item = &Rollout> {
        self.all.iter().map(|(_, rollout)| &**rollout)
    }

    /// With the reserves.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Rollout> {
        self.all.iter_mut().map(|(_, rollout)| &mut **rollout)
    }

    pub(super) fn of_component(&self, name: &ComponentName) -> impl Iterator<Item = &Rollout> + Clone {
        self.with_reserves_of(name).filter(|rollout| !rollout.is_reserve)
    }

    pub(super) fn with_reserves_of<'a>(
        &'a self,
        name: &ComponentName,
    ) -> impl Iterator<Item = &'a Rollout> + Clone {
        let hash = name_hash(name);
        let from = &self.by_component[self.by_component.partition_point(|(other, _)| *other < hash)..];
        let alike = from.iter().take_while(move |(other, _)| *other == hash);
        alike.filter_map(|(_, id)| self.get(*id)).filter(move |rollout| rollout.manifest.component == *name)
    }

    /// Neither done nor stopped.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = &Rollout> {
        self.iter().filter(|rollout| !rollout.ended())
    }

    pub(super) fn live(&self, now: Time) -> impl Iterator<Item = &Rollout> {
        self.iter().filter(move |rollout| rollout.is_live(now))
    }

    pub(super) fn any_in_stage(&self, stage: Stage) -> bool {
        self.iter().any(|rollout| rollout.install.stage == stage)
    }

    /// False for an unknown rollout.
    pub(super) fn is_stopped(&self, id: RolloutId) -> bool {
        self.get(id).is_some_and(Rollout::is_stopped)
    }

    pub(super) fn trials_of(&self, name: &ComponentName) -> impl Iterator<Item = &Rollout> {
        self.of_component(name).filter(|rollout| rollout.install.is_in_progress())
    }

    /// The rollout that is waiting for the driver to switch this component.
    pub(super) fn switching(&self, name: &ComponentName) -> Option<Position> {
        self.with_reserves()
            .position(|r| {
                r.manifest.component == *name
                    && matches!(r.install.stage, Stage::Activating | Stage::Reverting)
            })
            .map(Position)
    }

    pub(super) fn review_all_at(&mut self, now: Time) {
        self.iter_mut().for_each(|rollout| rollout.review_at = now);
    }
}
