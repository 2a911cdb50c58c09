//! The machines, and which release of each component is meant for them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::node::Node;
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;

use crate::release::{Release, Stage};

/// Returns the audience of all machines in an environment.
pub fn environment(name: &str) -> Select {
    Select { rings: vec![name.to_owned()], ..Select::default() }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fleet {
    machines: Vec<Enrolment>,
    /// Each component's newest comes first.
    releases: BTreeMap<ComponentName, Vec<Release>>,
}

impl Fleet {
    pub fn new(machines: Vec<Enrolment>, releases: impl IntoIterator<Item = Release>) -> Self {
        let mut fleet = Self { machines, releases: BTreeMap::new() };
        for release in releases {
            fleet.insert(release);
        }
        fleet
    }

    /// Returns what an agent's core knows of these components.
    pub fn of_node<'a>(
        node: &Node,
        census: &Census,
        components: impl IntoIterator<Item = &'a ComponentName>,
    ) -> Self {
        let mut fleet = Self::new(census.enrolments(), []);
        for component in components {
            for (rollout, manifest) in node.manifests_of(component) {
                if !crate::keys::is_within_scope(node, rollout) {
                    continue;
                }
                let stage = if node.is_done(rollout) {
                    Stage::Done
                } else if !node.is_under_way(rollout) {
                    Stage::Abandoned
                } else if node.standing(rollout).is_some_and(|progress| progress.open > 0) {
                    Stage::UnderWay
                } else {
                    Stage::Waiting
                };
                fleet.insert(Release::new(rollout, Arc::new(manifest.clone()), stage));
            }
        }
        fleet
    }

    pub fn insert(&mut self, release: Release) {
        let releases = self.releases.entry(release.component().clone()).or_default();
        releases.push(release);
        releases.sort_by_key(|release| Reverse(release.manifest.order));
    }

    pub fn machines<'a>(&'a self, audience: &Select) -> impl Iterator<Item = &'a Enrolment> {
        self.machines.iter().filter(|machine| audience.selects(machine))
    }

    /// Returns the environments that have a machine of the audience.
    pub fn environments(&self, audience: &Select) -> BTreeSet<&str> {
        self.machines(audience).map(|machine| machine.ring.as_str()).collect()
    }

    pub fn components(&self) -> impl Iterator<Item = &ComponentName> {
        self.releases.keys()
    }

    /// Returns all releases of a component, the newest first.
    pub fn releases(&self, component: &ComponentName) -> &[Release] {
        self.releases.get(component).map_or(&[], Vec::as_slice)
    }

    /// Returns the releases that these machines run or are on their way to, the newest first.
    pub fn present(&self, component: &ComponentName, audience: &Select) -> Vec<&Release> {
        self.newest(component, audience, |release| release.stage != Stage::Abandoned)
    }

    /// Returns the releases that these machines are left with if every rollout is stopped now, the newest first.
    pub fn done(&self, component: &ComponentName, audience: &Select) -> Vec<&Release> {
        self.newest(component, audience, |release| release.stage == Stage::Done)
    }

    /// Returns the present releases, or else the last stopped ones: a first release that was stopped stays installed.
    pub fn installed(&self, component: &ComponentName, audience: &Select) -> Vec<&Release> {
        let present = self.present(component, audience);
        if present.is_empty() {
            return self.newest(component, audience, |_| true);
        }
        present
    }

    /// Whether each of these machines has, or is getting, a release for which `is_same` holds.
    pub fn all_have(
        &self,
        component: &ComponentName,
        audience: &Select,
        is_same: impl Fn(&Manifest) -> bool,
    ) -> bool {
        let present = self.present(component, audience);
        let has_release = |machine| present.iter().any(|release| release.audience().selects(machine));
        present.iter().all(|release| is_same(&release.manifest)) && self.machines(audience).all(has_release)
    }

    /// Among the releases that `counts` accepts, returns those that are the newest for one of these machines.
    pub fn newest(
        &self,
        component: &ComponentName,
        audience: &Select,
        counts: impl Fn(&Release) -> bool,
    ) -> Vec<&Release> {
        let mut uncovered: Vec<_> = self.machines(audience).collect();
        let mut newest = Vec::new();
        for release in self.releases(component).iter().filter(|release| counts(release)) {
            if uncovered.extract_if(.., |machine| release.audience().selects(machine)).count() > 0 {
                newest.push(release);
            }
        }
        newest
    }
}
