//! Decides which machines a name in a port's `from` stands for.

use std::collections::BTreeSet;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;

use crate::fleet::{Fleet, environment};
use crate::release::{Release, Stage};

impl Fleet {
    /// Returns the machines of an environment on which an application, or one process, may run.
    ///
    /// Only signed audiences count, not what runs: a client needs its database to become ready.
    pub fn machines_of_client(&self, client: &ComponentName, ring: &str) -> BTreeSet<NodeId> {
        let is_client = |release: &Release| {
            release.component() == client || release.definition.application.as_ref() == Some(client)
        };
        let mut found = BTreeSet::new();
        for machine in self.machines(&environment(ring)) {
            for component in self.components() {
                for release in
                    self.releases(component).iter().filter(|release| release.audience().selects(machine))
                {
                    if is_client(release) && !release.is_removal() {
                        found.insert(machine.node);
                    }
                    // Until one is done, the machine may run the one before.
                    if release.stage == Stage::Done {
                        break;
                    }
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::manifest::Select;

    use super::*;
    use crate::testing::{fleet, name, release};

    #[test]
    fn a_client_is_admitted_in_its_environment_from_its_signing_until_its_removal_is_done() {
        let mut fleet = fleet(&["production", "production", "staging"]);
        let count = |fleet: &Fleet, client| fleet.machines_of_client(&name(client), "production").len();
        let all = Select::default();
        fleet.insert(release("web", 1, &environment("staging"), "run = ['a']"));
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
