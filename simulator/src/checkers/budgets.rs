//! S13: the machines that are on trial never exceed the budget of their zone or of the fleet, over all rollouts.

use std::collections::BTreeMap;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::trust::unavailable::Unavailable;

use super::Checkers;
use crate::scenario::Group;
use crate::time::Moment;

/// By then every elector must have noticed that a machine is off.
const NOTICED_MILLISECONDS: u64 = 300_000;
/// A roll call is reused for this much longer with each member.
const ROLL_MILLISECONDS_PER_MEMBER: u64 = 20;

/// The machines that count in one budget. `None` stands for all.
#[derive(Clone, Copy)]
struct Scope<'a> {
    zone: Option<&'a str>,
    ring: Option<&'a str>,
}

impl Scope<'_> {
    fn includes(self, labels: &Group) -> bool {
        self.zone.is_none_or(|zone| labels.zone == zone) && self.ring.is_none_or(|ring| labels.ring == ring)
    }
}

impl Checkers {
    /// A trial lasts from its switch until it has passed or the old version is back, even while the power is off.
    pub(super) fn track_trial(&mut self, machine: u32, rollout: RolloutId, stage: Stage) {
        if !matches!(stage, Stage::Activating | Stage::Trial | Stage::Reverting) {
            self.on_trial.remove(&(machine, rollout));
        }
    }

    /// A machine that has lost its disk starts another version without reporting the end of its trial.
    pub fn end_forgotten_trials(&mut self, machine: u32, component: &ComponentName, started: Digest) {
        if !self.lost_disks.contains_key(&machine) {
            return;
        }
        for (rollout, model) in &self.releases {
            if model.component == *component && model.tree != started {
                self.on_trial.remove(&(machine, *rollout));
            }
        }
    }

    pub fn on_own_voters(&mut self) {
        self.has_own_voters = true;
    }

    fn noticed_milliseconds(&self) -> u64 {
        let called = if self.is_all_to_all() { 0 } else { self.nodes.len() as u64 };
        NOTICED_MILLISECONDS + called * ROLL_MILLISECONDS_PER_MEMBER
    }

    fn is_in(&self, scope: Scope<'_>, machine: u32) -> bool {
        scope.includes(&self.labels[machine as usize])
    }

    /// How many machines a release allows to be unavailable there.
    fn budget(&self, rollout: RolloutId, scope: Scope<'_>) -> Option<usize> {
        let Unavailable { zone, fleet } = self.releases.get(&rollout)?.plan.unavailable;
        let all = || self.labels.iter().filter(|labels| scope.includes(labels)).count();
        Some(match if scope.zone.is_some() { zone } else { fleet }? {
            Rung::Nodes(nodes) => nodes as usize,
            Rung::Permille(permille) => (all() * usize::from(permille) / 1000).max(1),
        })
    }

    fn scopes(&self, machine: u32) -> [Scope<'_>; 2] {
        let labels = &self.labels[machine as usize];
        let ring = self.has_own_voters.then_some(labels.ring.as_str());
        [Scope { zone: Some(&labels.zone), ring }, Scope { zone: None, ring }]
    }

    /// Of several budgets the largest counts: a trial cannot be made to end
    /// because one with a larger budget begins.
    pub(super) fn budget_overrun(&self, now: Moment, machine: u32, rollout: RolloutId) -> Option<String> {
        self.scopes(machine).into_iter().find_map(|scope| {
            let own = self.budget(rollout, scope)?;
            let trials = self.on_trial.iter().filter(|(other, _)| self.is_in(scope, *other) && !self.liars.contains(other));
            let mut budgets = BTreeMap::from([(machine, own)]);
            for (other, budget) in trials.filter_map(|(other, of)| Some((*other, self.budget(*of, scope)?))) {
                budgets.entry(other).and_modify(|least| *least = budget.min(*least)).or_insert(budget);
            }
            let most = budgets.values().copied().max()?;
            let is_down = |(other, since): &(&u32, &Moment)| {
                self.is_in(scope, **other) && !budgets.contains_key(other) && now.milliseconds_since(**since) > self.noticed_milliseconds()
            };
            let down = self.off.iter().filter(is_down).count();
            (budgets.len() + down > most).then(|| {
                let trying = budgets.keys().collect::<Vec<_>>();
                let of = scope.zone.or(scope.ring).unwrap_or("the fleet");
                format!("begins a trial: in {of}, {trying:?} are on trial and {down} down, and the budget is {most}")
            })
        })
    }

    /// Whether the machines that are `gone` leave this one no place.
    pub fn fills_budget(
        &self,
        rollout: RolloutId,
        machine: u32,
        gone: &(impl Iterator<Item = u32> + Clone),
    ) -> bool {
        self.scopes(machine).into_iter().any(|scope| {
            let taken = gone.clone().filter(|other| self.is_in(scope, *other)).count();
            self.budget(rollout, scope).is_some_and(|budget| taken >= budget)
        })
    }
}
