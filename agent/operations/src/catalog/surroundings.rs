//! Gathers the other releases that matter to one: those that an agent knows, and the directories beside it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{RolloutId, Statement};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Definition, Need};
use groundswell_release::dependencies::{self, Finding, KnownRelease, Standing};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::parent;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::rollback::PastRelease;
use groundswell_settings::variables::read_by;

use super::audience::{describe_missing_delta, is_overtaken};
use super::released_files::Holders;
use super::{Agent, archive, definition_of, rollouts_of};

/// How many entries of a folder are looked at.
const ENTRIES_MAX: usize = 4_096;

pub(crate) struct Surroundings<'a> {
    fleet: &'a FleetBundle,
    agent: Option<Agent<'a>>,
    local: Vec<ReleaseDirectory>,
}

impl<'a> Surroundings<'a> {
    pub(crate) fn new(fleet: &'a FleetBundle, agent: Option<Agent<'a>>) -> Self {
        Self { fleet, agent, local: Vec::new() }
    }

    /// Adds the fleet's releases in the folder that holds `path`.
    pub(crate) fn beside(mut self, path: &Path) -> Self {
        let Ok(entries) = std::fs::read_dir(parent(path)) else { return self };
        let readable = entries.take(ENTRIES_MAX).filter_map(Result::ok);
        let mut neighbours: Vec<_> = readable.map(|entry| path.with_file_name(entry.file_name())).collect();
        neighbours.sort();
        for neighbour in &neighbours {
            self.add(neighbour);
        }
        self
    }

    /// Adds the release or bundle at `path`. Ignores what is no release of the fleet.
    pub(crate) fn add(&mut self, path: &Path) {
        let releases = ReleaseSet::open(path).map(|set| set.releases().to_vec()).unwrap_or_default();
        self.local.extend(releases.into_iter().filter(|release| release.fleet() == self.fleet.fleet()));
    }

    /// Returns where the files of other releases may be.
    pub(crate) fn holders(&self) -> Holders<'_> {
        Holders { local: &self.local, agent: self.agent }
    }

    fn knows_fleet(&self) -> bool {
        self.agent.is_some()
    }

    /// Returns the releases in the agent's archive.
    fn archived(&self, component: &ComponentName) -> Vec<PastRelease> {
        let Some(agent) = self.agent else { return Vec::new() };
        archive::archived(component, agent.daemon, self.fleet).map(|past| past.releases).unwrap_or_default()
    }

    /// Returns the manifests of the component's rollouts that the agent tracks, unless they were stopped.
    pub(crate) fn tracked_manifests(&self, component: &ComponentName) -> Result<Vec<Arc<Manifest>>, Problem> {
        let Some(Agent { daemon, node }) = self.agent else { return Ok(Vec::new()) };
        let live = rollouts_of(node, component).filter(|rollout| rollout.ending != Some(Ending::Stopped));
        let mut manifests = Vec::new();
        for rollout in live {
            match archive::signed_release(rollout.rollout, daemon, self.fleet) {
                // One that has been retired meanwhile is no loss, since its successor lists its deltas.
                Err(problem) if problem.kind == ProblemKind::NotFound => {}
                release => manifests.extend(release?.map(|release| release.manifest)),
            }
        }
        Ok(manifests)
    }

    fn rollouts(&self) -> impl Iterator<Item = &RolloutStatus> {
        self.agent.into_iter().flat_map(|agent| &agent.node.rollouts)
    }

    fn is_overtaken(&self, id: RolloutId, manifest: &Manifest) -> bool {
        self.agent.is_some_and(|agent| is_overtaken(agent.node, id, manifest))
    }

    /// Returns what is done for these machines, what is under way, and later releases that are not published.
    fn releases_of(&self, component: &ComponentName, audience: &Select) -> Vec<KnownRelease> {
        let mut releases = self.published_releases(component, audience);
        let rings = whole_rings(audience);
        for local in &self.local {
            let manifest = local.manifest();
            let is_relevant = manifest.component == *component && manifest.select.overlaps(&rings);
            if is_relevant && !self.is_overtaken(local.rollout(), manifest) {
                releases.push(KnownRelease::of(manifest, Standing::Local(local.path().to_owned())));
            }
        }
        releases
    }

    fn published_releases(&self, component: &ComponentName, audience: &Select) -> Vec<KnownRelease> {
        let Some(Agent { node, .. }) = self.agent else { return Vec::new() };
        // A requirement may be about a component that runs on other classes or in other zones.
        let has_release =
            |scope: &Select| rollouts_of(node, component).any(|rollout| rollout.select.overlaps(scope));
        let scope =
            [audience.clone(), whole_rings(audience)].into_iter().find(has_release).unwrap_or_default();

        let mut published = audiences::done(node, component, &scope);
        let under_way = rollouts_of(node, component).filter(|rollout| rollout.ending.is_none());
        published.extend(under_way.filter(|rollout| rollout.select.overlaps(&scope)));

        let archived = if published.is_empty() { Vec::new() } else { self.archived(component) };
        let mut releases = Vec::new();
        for rollout in published {
            let standing = if rollout.ending.is_some() { Standing::Done } else { Standing::UnderWay };
            releases.push(match archived.iter().find(|release| release.rollout == rollout.rollout) {
                Some(release) => KnownRelease::of(&release.manifest, standing),
                None => without_manifest(rollout, standing),
            });
        }
        releases
    }

    /// Checks the needs and requirements of a release, or of a bundle's parts in their order.
    pub(crate) fn check<'m>(&self, manifests: impl Iterator<Item = &'m Manifest>) -> Vec<Finding> {
        let manifests: Vec<&Manifest> = manifests.collect();
        if manifests.iter().all(|manifest| self.is_overtaken(self.rollout_id(manifest), manifest)) {
            return Vec::new();
        }

        let covers_all = |select: &&Select| manifests.iter().all(|other| select.covers(&other.select));
        let widest = manifests.iter().map(|manifest| &manifest.select).find(covers_all);
        let audience = widest.cloned().unwrap_or_default();

        let checked: Vec<_> =
            manifests.iter().map(|manifest| KnownRelease::of(manifest, Standing::Checked)).collect();
        dependencies::check(&self.with_related(&checked, &audience), self.knows_fleet())
    }

    fn rollout_id(&self, manifest: &Manifest) -> RolloutId {
        let body = Statement::Manifest(manifest.clone().into()).body(self.fleet.fleet());
        RolloutId(body_id(&body))
    }

    /// Returns `checked`, and all releases that it reaches through dependencies and bundles.
    fn with_related(&self, checked: &[KnownRelease], audience: &Select) -> Vec<KnownRelease> {
        let mut pending: Vec<ComponentName> = checked.iter().flat_map(needed_components).collect();
        // Only a lower version can break a need, so the others are rarely worth asking for.
        if checked.iter().any(|release| self.lowers_version(release)) {
            pending.extend(self.rollouts().map(|rollout| rollout.component.clone()));
        }

        let mut known = checked.to_vec();
        let mut seen = BTreeSet::new();
        while let Some(component) = pending.pop() {
            if !seen.insert(component.clone()) {
                continue;
            }
            let mut releases = self.releases_of(&component, audience);
            for new in checked.iter().filter(|new| new.component == component) {
                releases.retain(|release| release.order < new.order);
            }
            pending.extend(releases.iter().flat_map(needed_components));
            pending.extend(releases.iter().flat_map(|release| self.bundled_with(release)));
            known.extend(releases);
        }
        known
    }

    /// Returns the components of the bundle that a release is a part of.
    fn bundled_with(&self, release: &KnownRelease) -> Vec<ComponentName> {
        let Some(id) = release.bundle else { return Vec::new() };
        let mut local_bundles = self.local.iter().filter_map(|local| local.manifest().bundle.as_ref());
        if let Some(bundle) = local_bundles.find(|bundle| bundle.id == id) {
            return bundle.parts.iter().map(|part| part.component.clone()).collect();
        }
        let tracked = self
            .rollouts()
            .find(|rollout| rollout.component == release.component && rollout.order == release.order);
        let Some(rollout) = tracked else { return Vec::new() };
        rollout.gates.bundle.iter().map(|part| part.component.clone()).collect()
    }

    fn lowers_version(&self, release: &KnownRelease) -> bool {
        let is_above = |rollout: &RolloutStatus| {
            !Need::at_least(&rollout.component, &rollout.version).accepts(&release.version)
        };
        self.rollouts().any(|rollout| rollout.component == release.component && is_above(rollout))
    }

    /// Returns the requirement that stands for this version or a later one.
    pub(crate) fn requirement_for(&self, need: &Need, audience: &Select) -> Result<Requirement, Problem> {
        let component = need.component.clone();
        let mut releases = self.releases_of(&component, audience);
        releases.sort_by_key(|release| std::cmp::Reverse(release.order));
        if let Some(first) = releases.iter().take_while(|release| need.accepts(&release.version)).last() {
            return Ok(Requirement { component, min_sequence: first.order.sequence });
        }
        let why = match releases.first() {
            Some(newest) => {
                format!("the newest known release is {newest}, with sequence {}", newest.order.sequence)
            }
            None => "no release of it is known".to_owned(),
        };
        let ask = if self.knows_fleet() { "" } else { ", name an agent with --agent" };
        Err(Problem::not_found(
            format!(
                "cannot require {component} {} or later",
                need.min_version.as_deref().unwrap_or_default()
            ),
            why,
            format!(
                "build that version first{ask}, or give its sequence with --requires {component}=SEQUENCE"
            ),
        ))
    }

    /// Returns the definitions that machines of the audience run, or are on their way to.
    fn running_definitions(
        &self,
        component: &ComponentName,
        audience: &Select,
    ) -> Vec<(PastRelease, Definition)> {
        let Some(Agent { node, .. }) = self.agent else { return Vec::new() };
        let mut running = audiences::present(node, component, audience);
        running.extend(audiences::done(node, component, audience));

        let mut found = Vec::new();
        for release in self.archived(component) {
            if running.iter().any(|rollout| rollout.rollout == release.rollout)
                && let Some(definition) = definition_of(&release.manifest)
            {
                found.push((release, definition));
            }
        }
        found
    }

    /// Returns the definitions that a new release replaces. Without an agent, that is the newest one at hand.
    pub(crate) fn definitions_before(&self, component: &ComponentName, audience: &Select) -> Vec<Definition> {
        if self.knows_fleet() {
            let running = self.running_definitions(component, audience);
            return running.into_iter().map(|(_, definition)| definition).collect();
        }
        let manifests = self.local.iter().map(ReleaseDirectory::manifest);
        let own = manifests.filter(|one| one.component == *component && one.select.overlaps(audience));
        own.max_by_key(|one| one.order).and_then(|newest| definition_of(newest)).into_iter().collect()
    }

    /// Returns the definitions of the services that read these settings, or use this component, on some machine of the
    /// audience.
    pub(crate) fn readers_of(
        &self,
        settings: &ComponentName,
        audience: &Select,
    ) -> Vec<(ComponentName, Definition)> {
        let services: BTreeSet<_> = self
            .rollouts()
            .filter(|rollout| rollout.kind != ComponentKind::Config)
            .map(|rollout| &rollout.component)
            .collect();

        let mut readers = Vec::new();
        for service in services {
            for (release, definition) in self.running_definitions(service, audience) {
                let are_its_variables = read_by(service, &definition).as_ref() == Some(settings);
                if are_its_variables || release.manifest.uses.contains(settings) {
                    readers.push((service.clone(), definition));
                }
            }
        }
        readers
    }

    /// Warns if the release's deltas start from releases of other audiences.
    pub(crate) fn missing_delta(&self, manifest: &Manifest) -> Option<String> {
        let archived = std::cell::LazyCell::new(|| self.archived(&manifest.component));
        describe_missing_delta(self.agent?.node, manifest, |id| {
            let release = archived.iter().find(|release| release.rollout == id)?;
            Some(Manifest::clone(&release.manifest))
        })
    }

    /// Returns the last earlier release for some of its machines that completed, or else that was signed.
    pub(crate) fn release_before(&self, manifest: &Manifest) -> Option<PastRelease> {
        let is_earlier = |other: &Manifest| {
            other.component == manifest.component
                && other.order < manifest.order
                && other.select.overlaps(&manifest.select)
        };
        for release in self.archived(&manifest.component) {
            if release.completed && is_earlier(&release.manifest) {
                return Some(release);
            }
        }
        self.local
            .iter()
            .filter(|local| is_earlier(local.manifest()))
            .filter_map(|local| PastRelease::of(local.signed().clone(), self.fleet))
            .max_by_key(|release| release.manifest.order)
    }
}

/// Describes a release by its status alone, which does not list its needs.
fn without_manifest(rollout: &RolloutStatus, standing: Standing) -> KnownRelease {
    let requires = rollout.requires.iter();
    KnownRelease {
        component: rollout.component.clone(),
        kind: rollout.kind,
        version: rollout.version.clone(),
        order: rollout.order,
        select: rollout.select.clone(),
        requires: requires
            .map(|required| Requirement {
                component: required.component.clone(),
                min_sequence: required.min_sequence,
            })
            .collect(),
        needs: Vec::new(),
        bundle: None,
        standing,
    }
}

/// Widens an audience to all machines of its rings.
fn whole_rings(audience: &Select) -> Select {
    Select { rings: audience.rings.clone(), ..Select::default() }
}

fn needed_components(release: &KnownRelease) -> Vec<ComponentName> {
    release.dependencies().map(|dependency| dependency.component().clone()).collect()
}

/// Refuses a release that cannot complete, unless `force` is set.
pub(crate) fn refuse_fatal(findings: &[Finding], what: &str, force: bool) -> Result<(), Problem> {
    if force {
        return Ok(());
    }
    let Some(fatal) = findings.iter().find(|finding| finding.is_fatal) else { return Ok(()) };
    let todo = format!("{}, or use --force if one of them will not be published as it is", fatal.todo);
    Err(Problem::refused(what, &fatal.why, todo))
}
