//! Checks a release against the other components of this machine, as the last step of `admission`: the settings that it
//! reads, the components that need it, and those that it needs.
//!
//! A part of a bundle is checked against the machine as it will be once the earlier parts run. Refusing it for what one
//! of those brings would make jurors pass over this machine.

use groundswell_protocol::node::Node;
use groundswell_protocol::placement::Group;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Need, find_cycle, needs_of};
use groundswell_settings::variables::read_by;

use crate::status::Statuses;
use crate::unfit::Unfit;

pub(crate) fn check(
    manifest: &Manifest,
    definition: &Definition,
    node: &Node,
    statuses: &Statuses,
) -> Result<(), Unfit> {
    let earlier_parts = earlier_parts(manifest, node, statuses);
    let candidate = Candidate { manifest, definition, node, statuses, earlier_parts };
    candidate.check_settings()?;
    candidate.check_variables()?;
    candidate.check_dependents()?;
    candidate.check_needs()
}

/// The release that is checked, and the machine that it would run on.
struct Candidate<'a> {
    manifest: &'a Manifest,
    definition: &'a Definition,
    node: &'a Node,
    statuses: &'a Statuses,
    earlier_parts: Vec<&'a Manifest>,
}

impl Candidate<'_> {
    /// Keeps a machine that got other labels from starting the code for those with the settings and secrets for its old
    /// ones.
    fn check_settings(&self) -> Result<(), Unfit> {
        for settings in &self.definition.config {
            if self.earlier_part(settings).is_none()
                && let Some(why) = self.label_mismatch(settings)
            {
                return Err(why);
            }
        }
        Ok(())
    }

    /// Keeps an application from starting without its variables, or with those of another environment.
    fn check_variables(&self) -> Result<(), Unfit> {
        let Some(source) = read_by(&self.manifest.component, self.definition) else { return Ok(()) };
        let is_required = self.manifest.requires.iter().any(|required| required.component == source);
        let is_missing = match self.node.installed(&source) {
            // The core waits for a requirement only once it has taken that component.
            None => is_required,
            // A release that is older than the variables does not require them.
            Some(installed) => !is_required && installed.active.is_none() && self.node.lacks(&source),
        };
        if is_missing {
            return self.check_installed(&Need { component: source, min_version: None, optional: false });
        }
        let offer = self.statuses.get(&source).and_then(|status| status.borrow().offer.clone());
        if offer.is_some_and(|offer| offer.withheld_for.is_some()) {
            let application = self.definition.application.as_ref().unwrap_or(&self.manifest.component);
            return Err(Unfit::SecretsWithheld { application: application.clone() });
        }
        self.label_mismatch(&source).map_or(Ok(()), Err)
    }

    fn label_mismatch(&self, settings: &ComponentName) -> Option<Unfit> {
        let status = self.statuses.get(settings)?;
        let status = status.borrow();
        let (tree, _) = status.version.as_ref()?;
        let offer = status.offer.as_ref()?;

        let releases = manifests_of(self.node, settings).filter(|manifest| manifest.tree == *tree);
        let newest = releases.max_by_key(|manifest| manifest.order);
        offer.label_mismatch(newest.map(|manifest| &manifest.select), &self.manifest.select)
    }

    /// Checks that the other components still have what they need after this release.
    fn check_dependents(&self) -> Result<(), Unfit> {
        let name = &self.manifest.component;
        for other in &self.statuses.names() {
            // A reader gets the settings of its bundle only with its own part.
            if self.manifest.kind == ComponentKind::Config && self.is_this_or_later_part(other) {
                continue;
            }

            let mut needs = self.needs_at_switch(other);
            needs.retain(|need| need.component == *name);
            if self.definition.is_removal() {
                if needs.iter().any(|need| !need.optional) {
                    return Err(Unfit::StillNeeded { name: name.clone(), other: other.clone() });
                }
            } else if let Some(broken) = needs.iter().find(|need| !need.accepts(&self.manifest.version))
                && let Some(least) = &broken.min_version
            {
                return Err(Unfit::TooOldForOther {
                    name: name.clone(),
                    other: other.clone(),
                    least: least.clone(),
                });
            }
        }
        Ok(())
    }

    /// Checks that what this release needs is installed, or comes with an earlier part of its bundle.
    fn check_needs(&self) -> Result<(), Unfit> {
        let name = &self.manifest.component;
        let needs = self.definition.all_needs();
        check_cycle(name, &needs, |other| self.needs_at_switch(other))?;

        for need in &needs {
            if self.earlier_part(&need.component).is_some_and(|part| need.accepts(&part.version)) {
                continue;
            }
            if self.fails_over_with(&need.component) {
                continue;
            }
            if let Err(unmet) = self.check_installed(need) {
                // If two releases wait for each other, that is the reason to give.
                check_cycle(name, &needs, |other| self.newest_needs(other))?;
                return Err(unmet);
            }
        }
        Ok(())
    }

    /// A standby keeps the files of done releases that move together, and has none of them installed until it takes over.
    fn fails_over_with(&self, other: &ComponentName) -> bool {
        let is_own = |group: &&Group| group.is_done && *group.manifest == *self.manifest;
        let Some(record) = self.node.groups().find(is_own).and_then(|group| group.failover.as_ref()) else {
            return false;
        };
        self.node.groups().any(|group| group.component() == other && group.failover.as_ref() == Some(record))
    }

    fn check_installed(&self, need: &Need) -> Result<(), Unfit> {
        let other = &need.component;
        let wanted = match &need.min_version {
            Some(least) => format!("{other} {least} or later"),
            None => other.to_string(),
        };
        match self.installed_version(other) {
            Some(version) if need.accepts(version) => Ok(()),
            Some(version) => Err(Unfit::NeedTooOld { wanted, version: version.to_owned() }),
            None if need.optional => Ok(()),
            None if self.statuses.get(other).is_some() || self.node.takes_all() => {
                Err(Unfit::NeedNotInstalled { wanted })
            }
            None => Err(Unfit::NeedNotListed { wanted }),
        }
    }

    /// Returns the name of the component's version. Only one that has passed its trial counts.
    fn installed_version(&self, component: &ComponentName) -> Option<&str> {
        if self.statuses.get(component).is_some_and(|status| status.borrow().is_removed) {
            return None;
        }
        let active = self.node.installed(component)?.active.as_ref()?;
        Some(&active.version)
    }

    /// Returns what another component will need by the time that this release is switched to.
    fn needs_at_switch(&self, component: &ComponentName) -> Vec<Need> {
        if let Some(part) = self.earlier_part(component) {
            return needs_of(part);
        }
        self.statuses.get(component).map(|status| status.borrow().needs.clone()).unwrap_or_default()
    }

    /// Returns what another component's newest release needs, installed or not.
    fn newest_needs(&self, component: &ComponentName) -> Vec<Need> {
        let newest = manifests_of(self.node, component).max_by_key(|manifest| manifest.order);
        newest.map(needs_of).unwrap_or_default()
    }

    fn earlier_part(&self, component: &ComponentName) -> Option<&Manifest> {
        self.earlier_parts.iter().copied().find(|part| part.component == *component)
    }

    fn is_this_or_later_part(&self, component: &ComponentName) -> bool {
        let Some(bundle) = &self.manifest.bundle else { return false };
        let mut remaining = bundle.parts.iter().skip_while(|part| part.component != self.manifest.component);
        remaining.any(|part| part.component == *component)
    }
}

/// Returns the parts of its bundle that run here before the core lets this one begin.
fn earlier_parts<'a>(manifest: &'a Manifest, node: &'a Node, statuses: &Statuses) -> Vec<&'a Manifest> {
    let Some(bundle) = &manifest.bundle else { return Vec::new() };
    let mut earlier = Vec::new();
    for part in bundle.parts.iter().take_while(|part| part.component != manifest.component) {
        if statuses.get(&part.component).is_none() {
            continue;
        }
        let found = manifests_of(node, &part.component)
            .find(|other| other.order == part.order && other.bundle == manifest.bundle);
        if let Some(found) = found
            && found.select.covers(&manifest.select)
        {
            earlier.push(found);
        }
    }
    earlier
}

fn manifests_of<'a>(node: &'a Node, component: &'a ComponentName) -> impl Iterator<Item = &'a Manifest> {
    node.manifests_of(component).map(|(_, manifest)| manifest)
}

fn check_cycle(
    name: &ComponentName,
    needs: &[Need],
    needs_of_other: impl Fn(&ComponentName) -> Vec<Need>,
) -> Result<(), Unfit> {
    let cycle = find_cycle(
        name,
        |component| if component == name { needs.to_vec() } else { needs_of_other(component) },
    );
    cycle.map_or(Ok(()), |cycle| Err(Unfit::Cycle(cycle)))
}
