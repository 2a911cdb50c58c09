//! The signed releases behind a status, from which the model of applications is made.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_application::{Fleet, Release, Role, Stage};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::names::ComponentName;

/// What a view has fetched so far. A manifest never changes, so each is fetched once. One that cannot be verified is `None`.
#[derive(Clone, Debug, Default)]
pub struct Releases(BTreeMap<RolloutId, Option<Release>>);

impl Releases {
    /// Returns the rollouts whose manifests are still needed. That of settings only says whose output explains a failure.
    pub fn missing(&self, status: &Status) -> Vec<RolloutId> {
        let is_needed = |rollout: &&RolloutStatus| {
            rollout.kind != ComponentKind::Config
                || rollout.tally.bad > 0
                || rollout.ending == Some(Ending::Stopped)
        };
        let needed = status.rollouts.iter().filter(is_needed);
        needed.map(|rollout| rollout.rollout).filter(|id| !self.0.contains_key(id)).collect()
    }

    pub fn insert(&mut self, id: RolloutId, manifest: Option<Arc<Manifest>>) {
        self.0.insert(id, manifest.map(|manifest| Release::new(id, manifest, Stage::Waiting)));
    }

    pub fn forget_untracked(&mut self, status: &Status) {
        let tracked: BTreeSet<_> = status.rollouts.iter().map(|rollout| rollout.rollout).collect();
        self.0.retain(|id, _| tracked.contains(id));
    }

    pub(super) fn model(&self, status: &Status) -> Fleet {
        let machines = status.members.iter().map(|member| member.enrolment.clone()).collect();
        let mut fleet = Fleet::new(machines, []);
        for rollout in &status.rollouts {
            if let Some(Some(release)) = self.0.get(&rollout.rollout) {
                fleet.insert(Release { stage: stage_of(rollout), ..release.clone() });
            }
        }
        fleet
    }
}

pub fn stage_of(rollout: &RolloutStatus) -> Stage {
    match rollout.ending {
        Some(Ending::Done) => Stage::Done,
        Some(Ending::Stopped | Ending::Superseded) => Stage::Abandoned,
        None if rollout.stopped_why.is_some() => Stage::Abandoned,
        None if rollout.open == 0 => Stage::Waiting,
        None => Stage::UnderWay,
    }
}

/// Whether a component of settings holds variables or a certificate. No page may show its files.
pub fn is_accessory(settings: &ComponentName) -> bool {
    matches!(Role::of(settings, ComponentKind::Config, None), Role::VariablesOf(_) | Role::Certificate)
}

/// The components that hold variables or a certificate. Lists leave them out while all is well with them.
#[derive(Clone, Debug, Default)]
pub struct Accessories<'a>(BTreeMap<&'a ComponentName, Role>);

impl<'a> Accessories<'a> {
    pub fn of(status: &'a Status) -> Self {
        let mut roles = BTreeMap::new();
        for rollout in &status.rollouts {
            let role = Role::of(&rollout.component, rollout.kind, None);
            if matches!(role, Role::VariablesOf(_) | Role::Certificate) {
                roles.insert(&rollout.component, role);
            }
        }
        Self(roles)
    }

    pub fn role(&self, component: &ComponentName) -> Option<&Role> {
        self.0.get(component)
    }

    pub fn contains(&self, component: &ComponentName) -> bool {
        self.0.contains_key(component)
    }

    /// Whether a rollout is one of theirs, and has ended without a fault.
    pub fn is_routine(&self, component: &ComponentName, ending: Option<Ending>) -> bool {
        self.contains(component) && matches!(ending, Some(Ending::Done | Ending::Superseded))
    }
}

/// Returns the tracked rollouts that [are routine](Accessories::is_routine).
pub fn routine_rollouts(status: &Status) -> BTreeSet<RolloutId> {
    let accessories = Accessories::of(status);
    let routine =
        status.rollouts.iter().filter(|rollout| accessories.is_routine(&rollout.component, rollout.ending));
    routine.map(|rollout| rollout.rollout).collect()
}
