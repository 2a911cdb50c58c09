//! An application, as some machines have it.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{MAIN_PROCESS, Site};

use crate::fleet::Fleet;
use crate::release::{Release, Role};

/// Each list has the [installed](Fleet::installed) releases, the newest first. There are several if the machines differ, and
/// a removal counts as a release. Hosts, schedules and state are in the definitions of its [running](Self::running) releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Application<'a> {
    pub name: ComponentName,
    /// These machines were asked about. Usually they are one [environment](crate::environment).
    pub audience: Select,
    pub main: Vec<&'a Release>,
    /// Those besides the main one.
    pub processes: BTreeMap<&'a ComponentName, Vec<&'a Release>>,
    /// They include its secrets.
    pub variables: Vec<&'a Release>,
}

impl Fleet {
    /// Returns an application as these machines have it. It has no releases if they know nothing of it.
    pub fn application(&self, name: &ComponentName, audience: &Select) -> Application<'_> {
        self.applications(audience).remove(name).unwrap_or_else(|| Application::empty(name, audience))
    }

    /// Returns every application that these machines have a part of.
    pub fn applications(&self, audience: &Select) -> BTreeMap<ComponentName, Application<'_>> {
        let mut applications = BTreeMap::new();
        for release in self.components().flat_map(|component| self.installed(component, audience)) {
            let Some(name) = release.application() else { continue };
            applications
                .entry(name)
                .or_insert_with_key(|name| Application::empty(name, audience))
                .add(release);
        }
        applications
    }
}

impl<'a> Application<'a> {
    fn empty(name: &ComponentName, audience: &Select) -> Self {
        Self {
            name: name.clone(),
            audience: audience.clone(),
            main: Vec::new(),
            processes: BTreeMap::new(),
            variables: Vec::new(),
        }
    }

    fn add(&mut self, release: &'a Release) {
        match release.role() {
            Role::Main => self.main.push(release),
            Role::ProcessOf(_) => self.processes.entry(release.component()).or_default().push(release),
            Role::VariablesOf(_) => self.variables.push(release),
            Role::Certificate => {}
        }
    }

    /// Returns the releases of all processes that are not removed, those of the main one first.
    pub fn running(&self) -> impl Iterator<Item = &'a Release> {
        let all = self.main.iter().chain(self.processes.values().flatten());
        all.copied().filter(|release| !release.is_removal())
    }

    /// Returns the processes besides the main one that are not removed.
    pub fn running_processes(&self) -> BTreeSet<&'a ComponentName> {
        self.running().map(Release::component).filter(|component| **component != self.name).collect()
    }

    /// Returns its hosts on these machines.
    pub fn sites(&self) -> Vec<Site> {
        let mut sites = Vec::new();
        for release in self.running() {
            if let Some(audience) = release.audience().intersection(&self.audience) {
                sites.extend(release.definition.sites(&audience));
            }
        }
        sites
    }
}

/// Returns the application whose main process a typed name means, provided that no component has that name.
pub fn main_process_named(typed: &str) -> Option<&str> {
    typed.strip_suffix(MAIN_PROCESS)?.strip_suffix('-')
}

/// Whether a component's definition is worth fetching in a search for an application's processes. Only that decides.
pub fn may_be_process_of(component: &ComponentName, application: &ComponentName) -> bool {
    component != application && component.as_str().starts_with(application.as_str())
}

/// Returns the component that a typed name means as one process: `shop-main` is the main process of `shop`.
pub fn single_process(name: &ComponentName, node: &Status) -> ComponentName {
    let is_known = |name: &ComponentName| node.rollouts.iter().any(|rollout| rollout.component == *name);
    if !is_known(name)
        && let Some(application) = main_process_named(name.as_str())
        && let Ok(application) = ComponentName::new(application)
        && is_known(&application)
    {
        return application;
    }
    name.clone()
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::{rollout, status};

    use super::single_process;
    use crate::environment;
    use crate::testing::{fleet, name, release};

    #[test]
    fn main_names_the_main_process_unless_a_component_is_called_so() {
        let node = status(vec![rollout("shop", 1), rollout("db", 2), rollout("db-main", 3)]);
        for (typed, meant) in [("shop-main", "shop"), ("db-main", "db-main"), ("mail-main", "mail-main")] {
            assert_eq!(single_process(&name(typed), &node).as_str(), meant);
        }
    }

    #[test]
    fn parts_are_joined_by_what_is_signed_and_only_within_an_environment() {
        let mut fleet = fleet(&["production", "staging"]);
        let (production, staging) = (environment("production"), environment("staging"));
        fleet.insert(release("shop", 1, &production, "run = ['web']"));
        fleet.insert(release("shop-jobs", 1, &production, "run = ['jobs']\napplication = 'shop'"));
        fleet.insert(release("shop-db", 1, &production, "run = ['db']"));
        fleet.insert(release("shop.variables", 1, &staging, "kind = 'config'"));

        let shop = fleet.application(&name("shop"), &production);
        assert_eq!(shop.running_processes(), [&name("shop-jobs")].into());
        assert!(shop.variables.is_empty());
        let shop = fleet.application(&name("shop"), &staging);
        assert_eq!((shop.running().count(), shop.variables.len()), (0, 1));
    }
}
