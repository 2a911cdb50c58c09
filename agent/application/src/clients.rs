//! Decides which machines a name in a port's `from` stands for.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::NetworkPolicy;

use crate::fleet::{Fleet, environment};
use crate::origins::Origins;
use crate::release::{Release, Stage};

/// What one machine must know of the applications that policies name.
#[derive(Debug, Default)]
pub struct Clients {
    /// The other machines of its environment.
    pub environment: BTreeSet<NodeId>,
    /// Those among them that each name stands for.
    pub machines: BTreeMap<ComponentName, BTreeSet<NodeId>>,
}

impl Fleet {
    /// Answers for the machine `own`, whose programs are those of the environment `ring`.
    pub fn clients(
        &self,
        names: BTreeSet<ComponentName>,
        own: &NodeId,
        ring: &str,
        origins_of: impl Fn(&ComponentName) -> Origins,
    ) -> Clients {
        let mut together: BTreeSet<NodeId> =
            self.machines(&environment(ring)).map(|machine| machine.node).collect();
        for component in self.components() {
            if self.releases(component).iter().any(|release| release.audience().rings.len() > 1) {
                together.extend(self.under_other_name(&origins_of(component), component, own, ring));
            }
        }
        together.remove(own);
        let mut machines = BTreeMap::new();
        for name in names {
            let found = &self.machines_of_client(&name) & &together;
            machines.insert(name, found);
        }
        Clients { environment: together, machines }
    }

    /// Returns the components with a policy that may admit something on the machine `own`.
    pub fn servers_of(&self, own: &NodeId) -> Vec<ComponentName> {
        let Some(machine) = self.machines(&Select::default()).find(|machine| machine.node == *own) else {
            return Vec::new();
        };
        let own_names = self.names_on(machine);
        let may_admit = |policy: &NetworkPolicy| {
            policy.environment && !machine.is_device()
                || policy.applications.iter().any(|name| own_names.contains(name))
        };
        let mut servers = Vec::new();
        for component in self.components() {
            let definitions = self.releases(component).iter().map(|release| &release.definition);
            let mut policies =
                definitions.flat_map(|found| found.ports.iter().filter_map(|port| found.policy_of(port)));
            if policies.any(may_admit) {
                servers.push(component.clone());
            }
        }
        servers
    }

    /// Returns the machines, of all environments, on which an application, or one process, may run.
    pub fn machines_of_client(&self, client: &ComponentName) -> BTreeSet<NodeId> {
        let everybody = Select::default();
        let found = self.machines(&everybody).filter(|machine| self.names_on(machine).contains(client));
        found.map(|machine| machine.node).collect()
    }

    /// Returns the applications and processes that may run on a machine.
    ///
    /// Only signed audiences count, not what runs: a client needs its database to become ready.
    fn names_on(&self, machine: &Enrolment) -> BTreeSet<&ComponentName> {
        let mut names = BTreeSet::new();
        for component in self.components() {
            for release in
                self.releases(component).iter().filter(|release| release.audience().selects(machine))
            {
                if !release.is_removal() {
                    names.insert(component);
                    names.extend(&release.definition.application);
                }
                // Until one is done, the machine may run the one before.
                if release.stage == Stage::Done {
                    break;
                }
            }
        }
        names
    }

    /// Returns the machines that are in the environment `ring` of the machine `own`, but have its other name, since it
    /// is being renamed one machine after another. The releases of `component` must show that.
    fn under_other_name(
        &self,
        origins: &Origins,
        component: &ComponentName,
        own: &NodeId,
        ring: &str,
    ) -> BTreeSet<NodeId> {
        let releases = self.releases(component);
        let mut found = BTreeSet::new();
        for machine in self.machines(&Select::default()) {
            let other = machine.ring.as_str();
            let renames_both = |release: &Release| {
                let Some(former) = origins.environment_at(release, own) else { return false };
                let new = if former == ring { other } else { ring };
                [ring, other].contains(&former)
                    && origins.environment_at(release, &machine.node) == Some(former)
                    && origins.renames(release, former, new)
            };
            // A release for only one of the names makes two environments of them.
            let newest = releases.iter().find(|release| release.names(ring) || release.names(other));
            let is_undivided = newest.is_some_and(|release| release.names(ring) && release.names(other));
            if is_undivided && releases.iter().any(renames_both) {
                found.insert(machine.node);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing::enrolment;

    use super::*;
    use crate::origins::relabelled;
    use crate::testing::{fleet, name, release};

    #[test]
    fn a_half_renamed_environment_is_one_until_a_release_divides_it() {
        let mut fleet = fleet(&["default", "default", "test"]);
        let mut origins = Origins::default();
        let both = Select { rings: vec!["default".to_owned(), "live".to_owned()], ..Select::default() };
        origins.sign(&mut fleet, release("web", 1, &both, "run = ['a']"));
        let mut fleet = relabelled(&fleet, &["default", "live", "live"]);
        let [first, second] = [1, 2].map(|number| enrolment(number).node);
        assert_eq!(fleet.under_other_name(&origins, &name("web"), &first, "default"), [second].into());
        assert_eq!(fleet.under_other_name(&origins, &name("web"), &second, "live"), [first].into());
        fleet.insert(release("web", 2, &environment("live"), "run = ['a']"));
        assert!(fleet.under_other_name(&origins, &name("web"), &first, "default").is_empty());
    }

    #[test]
    fn only_a_machine_of_a_named_client_has_servers() {
        let mut fleet = fleet(&["production", "staging"]);
        let all = environment("production");
        fleet.insert(release("web-jobs", 1, &all, "run = ['a']\napplication = 'web'"));
        fleet.insert(release("db", 1, &all, "run = ['a']\nports.sql = { address = 5432, from = 'web' }"));
        fleet.insert(release(
            "cache",
            1,
            &all,
            "run = ['a']\nports.main = { address = 6379, from = 'blog' }",
        ));
        assert_eq!(fleet.servers_of(&enrolment(1).node), [name("db")]);
        assert_eq!(fleet.servers_of(&enrolment(2).node), []);
    }

    #[test]
    fn a_client_is_admitted_from_its_signing_until_its_removal_is_done() {
        let mut fleet = fleet(&["production", "production", "staging"]);
        let count = |fleet: &Fleet, client| fleet.machines_of_client(&name(client)).len();
        let all = environment("production");
        fleet.insert(release("web-shop", 1, &all, "run = ['a']"));
        fleet.insert(release("web.variables", 1, &all, "kind = 'config'"));
        assert_eq!(count(&fleet, "web"), 0);

        let jobs = release("web-jobs", 1, &all, "run = ['a']\napplication = 'web'");
        fleet.insert(Release { stage: Stage::Waiting, ..jobs });
        assert_eq!([count(&fleet, "web"), count(&fleet, "web-jobs")], [2, 2]);
        fleet.insert(Release {
            stage: Stage::UnderWay,
            ..release("web-jobs", 2, &all, "removed = 'keep_state'")
        });
        assert_eq!(count(&fleet, "web"), 2);
        fleet.insert(release("web-jobs", 3, &all, "removed = 'keep_state'"));
        assert_eq!(count(&fleet, "web"), 0);
    }
}
