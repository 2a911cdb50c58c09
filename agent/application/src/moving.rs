//! Decides what a machine takes along when it moves to another environment: only what is the same in both.

use std::collections::BTreeSet;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::UNNAMED;
use groundswell_release::definition::{Definition, Host};
use groundswell_settings::variables::read_by;

use crate::fleet::{Fleet, environment};
use crate::origins::Origins;
use crate::release::{Release, Stage};

pub struct Move<'a> {
    fleet: &'a Fleet,
    before: Enrolment,
    after: &'a Enrolment,
}

impl<'a> Move<'a> {
    /// `fleet` and `machine` are as after the move.
    pub fn new(fleet: &'a Fleet, machine: &'a Enrolment, from: &str) -> Self {
        Self { fleet, before: Enrolment { ring: from.to_owned(), ..machine.clone() }, after: machine }
    }

    /// Whether the component must stop, because it or something that it reads differs between the two environments.
    /// `has_overlay` says whether a component of settings has files for just one environment.
    pub fn ends(
        &self,
        component: &ComponentName,
        has_overlay: impl Fn(&ComponentName, &str) -> bool,
    ) -> bool {
        self.with_sources(component).iter().any(|part| {
            if self.rollouts_for(part, &self.before) != self.rollouts_for(part, self.after) {
                return true;
            }
            if self.empties_unnamed() {
                return false;
            }
            has_overlay(part, &self.before.ring)
                || has_overlay(part, &self.after.ring)
                || self
                    .release_for(part, self.after)
                    .is_some_and(|release| hosts(release, &self.before) != hosts(release, self.after))
        })
    }

    /// Whether the data that the component has written before the move is the new environment's.
    pub fn carries_state(&self, component: &ComponentName, origins: &Origins) -> bool {
        let Some(release) = self.release_for(component, &self.before) else {
            // A renaming ends the releases for the former name, perhaps before this machine hears of it.
            let successor = self.release_for(component, self.after);
            return self.is_last_to_leave()
                && successor.is_some_and(|release| origins.binds(release, self.after.node));
        };
        let (from, to) = (self.before.ring.as_str(), self.after.ring.as_str());
        if self.is_last_to_leave() && origins.renames(release, from, to) {
            return true;
        }
        if self.ends(component, |_, _| false) {
            return false;
        }

        let machines = origins.machines(release, self.fleet);
        let has_data_of_its_own = self.fleet.machines(&environment(to)).any(|other| {
            other.node != self.after.node
                && machines.contains(&other.node)
                && origins.environment_at(release, &other.node) != Some(from)
        });
        !has_data_of_its_own || self.empties_unnamed()
    }

    /// Returns the component and its [sources](sources_of).
    pub fn with_sources(&self, component: &ComponentName) -> Vec<ComponentName> {
        let mut parts = vec![component.clone()];
        if let Some(release) = self.release_for(component, &self.before) {
            parts.extend(sources_of(component, &release.definition));
        }
        parts
    }

    /// Returns the release that the machine is left with, and those that are about to bring it other files.
    fn rollouts_for(&self, component: &ComponentName, machine: &Enrolment) -> Vec<RolloutId> {
        let Some(own) = self.release_for(component, machine) else { return Vec::new() };
        let coming = self.fleet.releases(component).iter().filter(|release| {
            matches!(release.stage, Stage::Waiting | Stage::UnderWay)
                && release.audience().selects(machine)
                && release.manifest.tree != own.manifest.tree
        });
        coming.chain([own]).map(|release| release.rollout).collect()
    }

    fn release_for(&self, component: &ComponentName, machine: &Enrolment) -> Option<&'a Release> {
        let releases = self.fleet.releases(component).iter();
        let mut own = releases.filter(|release| release.audience().selects(machine));
        // Until a release is done, machines may run the one before it. A stopped first release goes on running.
        own.clone().find(|release| release.stage == Stage::Done).or_else(|| own.next())
    }

    fn is_last_to_leave(&self) -> bool {
        self.fleet.machines(&environment(&self.before.ring)).next().is_none()
    }

    fn empties_unnamed(&self) -> bool {
        self.before.ring == UNNAMED && self.is_last_to_leave()
    }
}

/// Returns what ties a component to an environment besides its own release: its settings, variables and main process.
pub fn sources_of(component: &ComponentName, definition: &Definition) -> Vec<ComponentName> {
    let mut sources = definition.config.clone();
    sources.extend(read_by(component, definition));
    sources.extend(definition.application.clone());
    sources
}

fn hosts(release: &Release, machine: &Enrolment) -> BTreeSet<Host> {
    release.definition.sites(&environment(&machine.ring)).into_iter().map(|site| site.host).collect()
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::manifest::Select;
    use proptest::prelude::*;

    use super::*;
    use crate::origins::relabelled;
    use crate::testing::{fleet, name, release};

    const SHOP: &str = "run = ['web']\nconfig = ['site']\n";

    /// Returns whether the shop ends on the first machine, and whether its state goes along.
    fn outcome(before: &[&str], releases: Vec<Release>, after: &[&str], overlay: &str) -> (bool, bool) {
        let mut fleet = fleet(before);
        let mut origins = Origins::default();
        for release in releases {
            origins.sign(&mut fleet, release);
        }
        let fleet = relabelled(&fleet, after);
        let machine = fleet.machines(&Select::default()).next().unwrap().clone();
        let moved = Move::new(&fleet, &machine, before[0]);
        let has_overlay =
            |part: &ComponentName, environment: &str| *part == name("site") && environment == overlay;
        (moved.ends(&name("shop"), has_overlay), moved.carries_state(&name("shop"), &origins))
    }

    proptest! {
        #[test]
        fn any_part_that_one_environment_has_for_itself_ends_the_application(
            part in prop::sample::select(vec!["shop", "shop.variables", "site"]),
            only_in in prop::sample::select(vec!["staging", "production"]),
        ) {
            let releases = vec![release("shop", 1, &Select::default(), SHOP), release(part, 2, &environment(only_in), SHOP)];
            prop_assert_eq!(outcome(&["staging"], releases, &["production"], ""), (true, false));
        }
    }

    #[test]
    fn a_shared_release_goes_on_unless_its_hosts_or_overlays_differ_and_mixes_no_data() {
        let shared = |lines: &str| vec![release("shop", 1, &Select::default(), &format!("{SHOP}{lines}"))];
        assert_eq!(outcome(&["a", "a"], shared(""), &["b", "b"], "c"), (false, true));
        assert_eq!(outcome(&["a", "b"], shared(""), &["b", "b"], ""), (false, false));
        assert!(outcome(&["a"], shared(""), &["b"], "a").0);
        assert!(outcome(&["a"], shared("host = { a = 'a.test', b = 'b.test' }"), &["b"], "").0);
    }

    #[test]
    fn naming_an_environment_keeps_everything_even_for_a_machine_that_hears_of_it_late() {
        let both = Select { rings: vec![UNNAMED.to_owned(), "production".to_owned()], ..Select::default() };
        let mut releases =
            vec![release("shop", 1, &environment(UNNAMED), SHOP), release("shop", 2, &both, SHOP)];
        assert_eq!(outcome(&[UNNAMED], releases.clone(), &["production"], "production"), (false, true));
        releases.push(release("shop", 3, &environment("production"), SHOP));
        assert!(outcome(&[UNNAMED], releases, &["production"], "").1);
    }
}
