//! Plans the releases that give what runs today another audience: to rename an environment, or to shut later ones out.
//!
//! No machine's version changes by them, not even between two steps.

use std::collections::BTreeSet;

use groundswell_protocol::bounds::MANIFEST_LIST_MAX;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::{ComponentKind, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::UNNAMED;
use groundswell_release::rollback::{ReissueNote, Renaming};
use groundswell_settings::certificates::component_of;

use crate::fleet::{Fleet, environment};
use crate::release::{Release, Stage};

/// The component that updates the agent.
const AGENT: &str = "swell";

/// A release that is to be signed again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReissueStep<'a> {
    pub release: &'a Release,
    pub audience: Select,
    pub confines_to: Vec<String>,
    /// It goes out once all lower rounds are done. Of one component, the highest number goes first, so that a wider
    /// release never displaces a narrower one.
    pub round: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CannotReissue {
    #[error("a release of {0} is being rolled out")]
    UnderWay(ComponentName),
    #[error("the environment {environment} has a release of {component} of its own")]
    Taken { component: ComponentName, environment: String },
    #[error("{component} has a host that it would not have in the environment {environment}")]
    LosesHost { component: ComponentName, environment: String },
    #[error("no machine has {0}")]
    Unused(ComponentName),
    #[error("the fleet has more than {MANIFEST_LIST_MAX} environments")]
    TooManyEnvironments,
}

impl Release {
    /// Whether it keeps the machine itself up to date, which every environment wants.
    pub(crate) fn is_for_the_system(&self) -> bool {
        matches!(self.manifest.kind, ComponentKind::Kernel | ComponentKind::SecurityPatch)
            || self.component().as_str() == AGENT
    }

    pub(crate) fn names(&self, environment: &str) -> bool {
        self.audience().rings.iter().any(|ring| ring == environment)
    }
}

impl Fleet {
    /// Returns the release that a machine with these labels runs, or is on its way to.
    pub(crate) fn release_on(&self, component: &ComponentName, machine: &Enrolment) -> Option<&Release> {
        self.unabandoned(component).find(|release| release.audience().selects(machine))
    }

    fn unabandoned(&self, component: &ComponentName) -> impl Iterator<Item = &Release> + use<'_> {
        self.releases(component).iter().filter(|release| release.stage != Stage::Abandoned)
    }

    /// Returns the renamings that releases were signed for.
    pub(crate) fn renamings(&self) -> impl Iterator<Item = Renaming> {
        let releases = self.components().flat_map(|component| self.releases(component));
        releases.filter_map(|release| ReissueNote::of(&release.manifest)?.renaming)
    }

    /// Fails while a release for an environment's new name is not done, as after an interrupted command. A machine that got
    /// the name now would take that for a move, and stop the component.
    pub fn check_no_renaming_under_way(&self) -> Result<(), CannotReissue> {
        for release in self.components().flat_map(|component| self.unabandoned(component)) {
            let renames = ReissueNote::of(&release.manifest).is_some_and(|note| note.renaming.is_some());
            if renames && release.stage != Stage::Done {
                return Err(CannotReissue::UnderWay(release.component().clone()));
            }
        }
        Ok(())
    }

    /// Returns the names that environments have given up. Whoever joins under one must not get what they run.
    fn former_names(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<_> = self.renamings().map(|renaming| renaming.from).collect();
        names.insert(UNNAMED.to_owned());
        names.retain(|name| self.machines(&environment(name)).next().is_none());
        names
    }

    /// Returns the parts of applications that the first machine of a later environment would get.
    pub fn unconfined(&self) -> Vec<&ComponentName> {
        let former = self.former_names();
        self.components_in_use_with(|release| {
            let reaches_later = release.is_open_ended() || former.iter().any(|name| release.names(name));
            reaches_later && !release.is_for_the_system()
        })
    }

    /// Returns these components and the unconfined parts of these applications, or all that are unconfined if none is named.
    pub fn to_confine<'a>(&'a self, named: &'a [ComponentName]) -> Vec<&'a ComponentName> {
        let mut components = self.unconfined();
        if named.is_empty() {
            return components;
        }
        let sites = named.iter().flat_map(|name| self.application(name, &Select::default()).sites());
        let certificates: Vec<_> = sites.map(|site| component_of(&site.host.name)).collect();
        components.retain(|component| {
            let mut owners = self.releases(component).iter().filter_map(Release::application);
            certificates.contains(component) || owners.any(|owner| named.contains(&owner))
        });
        components.extend(named);
        components
    }

    /// Returns the components that are still released under an environment's former name.
    pub fn released_under_former(&self, name: &str) -> Vec<&ComponentName> {
        if !self.former_names().contains(name) {
            return Vec::new();
        }
        self.components_in_use_with(|release| release.names(name))
    }

    fn components_in_use_with(&self, matches: impl Fn(&Release) -> bool) -> Vec<&ComponentName> {
        let has_match = |component: &&ComponentName| {
            self.unabandoned(component).any(|release| !release.is_removal() && matches(release))
        };
        let is_in_use = |component: &&ComponentName| !self.present(component, &Select::default()).is_empty();
        self.components().filter(has_match).filter(is_in_use).collect()
    }

    /// Plans that everything in an environment is for its new name too. Its machines can then change their label.
    /// The steps are in the order in which they must be numbered.
    pub fn plan_renaming(&self, renaming: &Renaming) -> Result<Vec<ReissueStep<'_>>, CannotReissue> {
        let mut steps = Vec::new();
        for component in self.components() {
            let mut lacking = self.present(component, &environment(&renaming.from));
            lacking.retain(|release| !release.is_open_ended() && !release.names(&renaming.to));
            if lacking.is_empty() {
                continue;
            }
            self.check_renaming(component, &lacking, renaming)?;
            steps.extend(self.steps_for(component, |release| {
                if !lacking.contains(&release) {
                    return None;
                }
                let mut rings = self.environments_of(release);
                rings.insert(renaming.to.clone());
                Some(rings)
            })?);
        }
        Ok(with_settings_first(steps))
    }

    fn check_renaming(
        &self,
        component: &ComponentName,
        lacking: &[&Release],
        Renaming { from, to }: &Renaming,
    ) -> Result<(), CannotReissue> {
        let (component, new) = (component.clone(), environment(to));
        if self.present(&component, &new).iter().any(|release| !release.names(from)) {
            return Err(CannotReissue::Taken { component, environment: to.clone() });
        }
        for Release { definition, .. } in lacking {
            let kept = definition.sites(&new);
            if !definition
                .sites(&environment(from))
                .iter()
                .all(|old| kept.iter().any(|site| site.host == old.host))
            {
                return Err(CannotReissue::LosesHost { component, environment: to.clone() });
            }
        }
        Ok(())
    }

    /// Plans that no later environment gets these components. The steps are in the order in which they must be numbered.
    pub fn plan_confinement(
        &self,
        components: &[&ComponentName],
    ) -> Result<Vec<ReissueStep<'_>>, CannotReissue> {
        let mut steps = Vec::new();
        for component in BTreeSet::from_iter(components) {
            steps.extend(self.confine(component)?);
        }
        Ok(with_settings_first(steps))
    }

    fn confine(&self, component: &ComponentName) -> Result<Vec<ReissueStep<'_>>, CannotReissue> {
        let present = self.present(component, &Select::default());
        let Some(newest) = present.first().copied() else {
            return Err(CannotReissue::Unused(component.clone()));
        };
        // An environment that has only guests, or is between two machines, keeps what names it.
        let mut allowed = BTreeSet::from_iter(self.environment_names(&Select::default()));
        allowed.extend(self.unabandoned(component).flat_map(|release| release.audience().rings.clone()));
        let allowed: Vec<String> = allowed.difference(&self.former_names()).cloned().collect();
        if allowed.len() > MANIFEST_LIST_MAX {
            return Err(CannotReissue::TooManyEnvironments);
        }
        let is_confined = |release: &Release| release.audience().stays_within(&allowed);
        if self.unabandoned(component).all(is_confined) {
            return Ok(Vec::new());
        }

        // If only a release that no machine runs any more is open-ended, another one has to end it.
        let needs_carrier = present.iter().copied().all(is_confined);
        let mut steps = self.steps_for(component, |release| {
            let is_due = !is_confined(release) || (needs_carrier && release == newest);
            is_due.then(|| self.environments_of(release))
        })?;
        // This one goes out last, when no machine needs an earlier release any more.
        if let Some(lowest) = steps.first_mut() {
            lowest.confines_to = allowed;
        }
        Ok(steps)
    }

    /// Returns the environments in which a machine runs the release, and those without members that it names.
    fn environments_of(&self, release: &Release) -> BTreeSet<String> {
        let former = self.former_names();
        let is_empty =
            |ring: &&String| self.machines(&environment(ring)).next().is_none() && !former.contains(*ring);
        let mut rings: BTreeSet<String> = release.audience().rings.iter().filter(is_empty).cloned().collect();
        for machine in self.machines(release.audience()) {
            if self.release_on(release.component(), machine).is_some_and(|own| own.rollout == release.rollout)
            {
                rings.insert(machine.ring.clone());
            }
        }
        rings
    }

    /// Returns a step for each present release that gets `new_rings`, and for each that has to stay ahead of one.
    fn steps_for(
        &self,
        component: &ComponentName,
        new_rings: impl Fn(&Release) -> Option<BTreeSet<String>>,
    ) -> Result<Vec<ReissueStep<'_>>, CannotReissue> {
        let mut steps: Vec<ReissueStep<'_>> = Vec::new();
        for release in self.present(component, &Select::default()).into_iter().rev() {
            if release.stage != Stage::Done {
                return Err(CannotReissue::UnderWay(component.clone()));
            }
            let mut audience = release.audience().clone();
            match new_rings(release) {
                Some(rings) => audience.rings = rings.into_iter().collect(),
                None if steps.iter().any(|step| step.audience.overlaps(&audience)) => {}
                None => continue,
            }
            steps.push(ReissueStep { release, audience, confines_to: Vec::new(), round: 0 });
        }
        for (round, step) in steps.iter_mut().rev().enumerate() {
            step.round = round;
        }
        Ok(steps)
    }
}

/// A machine takes code for its new labels only once it has the settings for them.
fn with_settings_first(mut steps: Vec<ReissueStep<'_>>) -> Vec<ReissueStep<'_>> {
    let settings = steps.iter().filter(|step| step.release.definition.is_settings());
    let settings: BTreeSet<_> = settings.map(|step| step.release.component()).collect();
    let delay = steps.iter().map(|step| step.round + 1).max().unwrap_or(0);
    for step in steps.iter_mut().filter(|step| !settings.contains(step.release.component())) {
        step.round += delay;
    }
    steps
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use groundswell_release::testing::enrolment;
    use proptest::prelude::*;
    use proptest::sample::{select, subsequence};

    use super::*;
    use crate::testing::{name, release};

    const RINGS: &[&str] = &[UNNAMED, "staging"];
    const CLASSES: &[&str] = &["a", "b"];

    fn any_fleet() -> impl Strategy<Value = Fleet> {
        let machines = prop::collection::vec((select(RINGS), select(CLASSES)), 1..5);
        let audiences = prop::collection::vec((subsequence(RINGS, 0..=2), subsequence(CLASSES, 0..=1)), 1..5);
        (machines, audiences).prop_map(|(machines, audiences)| {
            let machines = (1..).zip(machines).map(|(number, (ring, class))| Enrolment {
                ring: ring.to_owned(),
                class: class.to_owned(),
                ..enrolment(number)
            });
            let owned = |labels: Vec<&str>| labels.into_iter().map(str::to_owned).collect();
            let releases = (1..).zip(audiences).map(|(sequence, (rings, classes))| {
                let audience = Select { rings: owned(rings), classes: owned(classes), ..Select::default() };
                release("web", sequence, &audience, "run = ['web']")
            });
            Fleet::new(machines.collect(), releases)
        })
    }

    fn version_on(fleet: &Fleet, machine: &Enrolment) -> Option<String> {
        fleet.release_on(&name("web"), machine).map(|release| release.manifest.version.clone())
    }

    /// Does what agents do with the steps, and checks after each that every machine has its version.
    fn carry_out(before: &Fleet, steps: Vec<ReissueStep<'_>>) -> Fleet {
        let machines: Vec<_> = before.machines(&Select::default()).cloned().collect();
        let mut numbered: Vec<_> = (100..).zip(steps).collect();
        numbered.sort_by_key(|(_, step)| step.round);
        let mut fleet = before.clone();
        for (sequence, step) in numbered {
            let mut new = release("web", sequence, &step.audience, "run = ['web']");
            Arc::make_mut(&mut new.manifest).version.clone_from(&step.release.manifest.version);
            let mut releases = fleet.releases(&name("web")).to_vec();
            if !step.confines_to.is_empty() {
                releases.retain(|old| {
                    old.manifest.order > new.manifest.order || old.audience().stays_within(&step.confines_to)
                });
            }
            releases.push(new);
            fleet = Fleet::new(machines.clone(), releases);
            for machine in &machines {
                assert_eq!(version_on(&fleet, machine), version_on(before, machine));
            }
        }
        fleet
    }

    proptest! {
        #[test]
        fn confining_changes_no_machine_and_leaves_nothing_for_a_later_environment(before in any_fleet()) {
            let web = name("web");
            prop_assume!(!before.present(&web, &Select::default()).is_empty());
            let after = carry_out(&before, before.plan_confinement(&[&web]).unwrap());
            prop_assert!(!after.releases(&web).iter().any(Release::is_open_ended));
            prop_assert!(after.unconfined().is_empty());
            prop_assert!(after.plan_confinement(&[&web]).unwrap().is_empty());
        }

        #[test]
        fn each_machine_keeps_its_version_under_the_new_name(before in any_fleet()) {
            let renaming = Renaming { from: UNNAMED.to_owned(), to: "production".to_owned() };
            let after = carry_out(&before, before.plan_renaming(&renaming).unwrap());
            for machine in before.machines(&environment(UNNAMED)) {
                let renamed = Enrolment { ring: renaming.to.clone(), ..machine.clone() };
                prop_assert_eq!(version_on(&after, &renamed), version_on(&before, machine));
            }
            prop_assert!(after.plan_renaming(&renaming).unwrap().is_empty());
        }
    }

    #[test]
    fn no_machine_gets_the_new_name_before_its_releases_are_done() {
        let both = Select { rings: vec!["new".to_owned(), "old".to_owned()], ..Select::default() };
        let mut shop = release("shop", 2, &both, "run = ['web']");
        let renaming = Some(Renaming { from: "old".to_owned(), to: "new".to_owned() });
        Arc::make_mut(&mut shop.manifest).note = ReissueNote { sequence: 1, renaming }.encode();
        for (stage, may_go_on) in [(Stage::Waiting, false), (Stage::UnderWay, false), (Stage::Done, true)] {
            let fleet = Fleet::new(Vec::new(), [Release { stage, ..shop.clone() }]);
            assert_eq!(fleet.check_no_renaming_under_way().is_ok(), may_go_on);
        }
    }
}
