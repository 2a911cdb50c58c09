//! Gathers the other releases that matter to one: those that an agent knows, and the directories beside it.

use std::collections::BTreeSet;
use std::path::Path;

use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{RolloutId, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Definition, Need};
use groundswell_release::dependencies::{self, Finding, KnownRelease, Standing};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::parent;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::rollback::{Past, PastRelease};
use groundswell_terminal::failure::{CliError, Code};

use super::audience::{describe_missing_delta, is_overtaken};
use super::released_files::Holders;
use crate::daemon::Daemon;

/// Entries of a folder that are looked at.
const ENTRIES_MAX: usize = 4_096;

pub(crate) struct Surroundings<'a> {
    fleet: &'a FleetBundle,
    agent: Option<(&'a Daemon, &'a Status)>,
    local: Vec<ReleaseDirectory>,
}

impl<'a> Surroundings<'a> {
    pub(crate) fn new(fleet: &'a FleetBundle, agent: Option<(&'a Daemon, &'a Status)>) -> Self {
        Self { fleet, agent, local: Vec::new() }
    }

    /// Adds the fleet's releases in the folder that holds `path`.
    pub(super) fn beside(mut self, path: &Path) -> Self {
        let entries = std::fs::read_dir(parent(path)).into_iter().flatten().take(ENTRIES_MAX).flatten();
        let mut paths: Vec<_> = entries.map(|entry| path.with_file_name(entry.file_name())).collect();
        paths.sort();
        paths.iter().for_each(|path| self.add(path));
        self
    }

    /// Ignores what is no release of the fleet.
    pub(crate) fn add(&mut self, path: &Path) {
        let releases = ReleaseSet::open(path).map(|set| set.releases().to_vec()).unwrap_or_default();
        self.local.extend(releases.into_iter().filter(|release| release.fleet() == self.fleet.fleet()));
    }

    /// Where the files of other releases may be.
    pub(super) fn holders(&self) -> Holders<'_> {
        Holders { local: &self.local, agent: self.agent }
    }

    pub(super) fn knows_fleet(&self) -> bool {
        self.agent.is_some()
    }

    /// Old agents keep none.
    fn archived(&self, component: &ComponentName) -> Vec<PastRelease> {
        let archived = self
            .agent
            .and_then(|(daemon, _)| daemon.run(async |client| client.releases(component).await).ok());
        Past::verify(component, &archived.unwrap_or_default(), self.fleet).releases
    }

    fn rollouts(&self) -> impl DoubleEndedIterator<Item = &RolloutStatus> {
        self.agent.into_iter().flat_map(|(_, node)| &node.rollouts)
    }

    /// What is done for these machines, what is under way, and later releases that are not published.
    fn releases_of(&self, component: &ComponentName, audience: &Select) -> Vec<KnownRelease> {
        let all = || self.rollouts().filter(|one| one.component == *component);
        // A requirement may be about a component that runs on other classes or in other zones.
        let rings = Select { rings: audience.rings.clone(), ..Select::default() };
        let scope = [audience, &rings].into_iter().find(|scope| all().any(|one| one.select.overlaps(scope)));
        let scope = &scope.cloned().unwrap_or_default();
        let kept = || all().filter(|one| one.select.overlaps(scope));
        let done = self.agent.map(|(_, node)| audiences::done(node, component, scope)).unwrap_or_default();
        let published: Vec<_> = done.into_iter().chain(kept().filter(|one| one.ending.is_none())).collect();
        let may_have_needs = published.iter().any(|one| !one.needs_agent.is_first());
        let archived = if may_have_needs { self.archived(component) } else { Vec::new() };
        let of_agent = |rollout: &RolloutStatus| {
            let standing = if rollout.ending.is_some() { Standing::Done } else { Standing::UnderWay };
            match archived.iter().find(|one| one.rollout == rollout.rollout) {
                Some(signed) => KnownRelease::of(&signed.manifest, standing),
                None => without_manifest(rollout, standing),
            }
        };
        let is_new = |one: &&ReleaseDirectory| {
            let manifest = one.manifest();
            manifest.component == *component
                && manifest.select.overlaps(&rings)
                && self.agent.is_none_or(|(_, node)| !is_overtaken(node, one.rollout(), manifest))
        };
        let local =
            |one: &ReleaseDirectory| KnownRelease::of(one.manifest(), Standing::Local(one.path().to_owned()));
        published.into_iter().map(of_agent).chain(self.local.iter().filter(is_new).map(local)).collect()
    }

    /// Checks a release, or a bundle's parts in their order.
    pub(crate) fn check<'m>(&self, manifests: impl Iterator<Item = &'m Manifest>) -> Vec<Finding> {
        let manifests: Vec<&Manifest> = manifests.collect();
        let is_published = |manifest: &&Manifest| {
            let body = Statement::Manifest(Manifest::clone(manifest).into()).body(self.fleet.fleet());
            self.agent.is_some_and(|(_, node)| is_overtaken(node, RolloutId(body_id(&body)), manifest))
        };
        if manifests.iter().all(is_published) {
            return Vec::new();
        }
        let checked: Vec<_> = manifests.iter().map(|one| KnownRelease::of(one, Standing::Checked)).collect();
        let widest =
            manifests.iter().find(|one| manifests.iter().all(|other| one.select.covers(&other.select)));
        let audience = &widest.map(|one| one.select.clone()).unwrap_or_default();
        let depended_on =
            |one: &KnownRelease| one.dependencies().map(|on| on.component().clone()).collect::<Vec<_>>();
        let mut left: Vec<ComponentName> = checked.iter().flat_map(depended_on).collect();
        // Only a lower version can break a need, so the others are rarely worth asking for.
        if checked.iter().any(|one| self.lowers_version(one)) {
            left.extend(self.rollouts().map(|rollout| rollout.component.clone()));
        }
        let mut known = checked.clone();
        let mut seen = BTreeSet::new();
        while let Some(component) = left.pop() {
            if seen.insert(component.clone()) {
                let mut releases = self.releases_of(&component, audience);
                releases.retain(|one| {
                    checked.iter().all(|own| own.component != component || own.order > one.order)
                });
                left.extend(releases.iter().flat_map(depended_on));
                let bundles = releases.iter().filter_map(|one| self.parts_with(one));
                left.extend(bundles.flatten());
                known.extend(releases);
            }
        }
        dependencies::check(&known, self.knows_fleet())
    }

    fn parts_with(&self, release: &KnownRelease) -> Option<Vec<ComponentName>> {
        let id = release.bundle?;
        let mut local = self.local.iter().filter_map(|one| one.manifest().bundle.as_ref());
        if let Some(bundle) = local.find(|bundle| bundle.id == id) {
            return Some(bundle.parts.iter().map(|part| part.component.clone()).collect());
        }
        let rollout =
            self.rollouts().find(|one| one.component == release.component && one.order == release.order)?;
        Some(rollout.gates.bundle.iter().map(|part| part.component.clone()).collect())
    }

    fn lowers_version(&self, release: &KnownRelease) -> bool {
        let is_above =
            |one: &RolloutStatus| !Need::at_least(&one.component, &one.version).accepts(&release.version);
        self.rollouts().any(|one| one.component == release.component && is_above(one))
    }

    /// The requirement that stands for this version or a later one.
    pub(super) fn requirement_for(&self, need: &Need, audience: &Select) -> Result<Requirement, CliError> {
        let component = need.component.clone();
        let mut releases = self.releases_of(&component, audience);
        releases.sort_by_key(|one| std::cmp::Reverse(one.order));
        if let Some(first) = releases.iter().take_while(|one| need.accepts(&one.version)).last() {
            return Ok(Requirement { component, min_sequence: first.order.sequence });
        }
        let why = match releases.first() {
            Some(newest) => {
                format!("the newest known release is {newest}, with sequence {}", newest.order.sequence)
            }
            None => "no release of it is known".to_owned(),
        };
        let ask = if self.knows_fleet() { "" } else { ", name an agent with --agent" };
        Err(CliError::new(
            Code::NotFound,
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

    /// Of the services that read these settings on some machine of the audience.
    pub(super) fn live_probes_of_readers(
        &self,
        settings: &ComponentName,
        audience: &Select,
    ) -> Vec<(ComponentName, Probe)> {
        let Some((_, node)) = self.agent else { return Vec::new() };
        let services = node.rollouts.iter().filter(|one| one.kind != ComponentKind::Config);
        let mut probes = Vec::new();
        for service in services.map(|one| &one.component).collect::<BTreeSet<_>>() {
            let present =
                [audiences::present, audiences::done].map(|find| find(node, service, audience)).concat();
            let mut releases = self.archived(service);
            releases.retain(|one| {
                one.manifest.uses.contains(settings) && present.iter().any(|it| it.rollout == one.rollout)
            });
            let live = |one: &PastRelease| Definition::parse(one.manifest.definition.as_deref()?).ok()?.live;
            probes.extend(releases.iter().filter_map(live).map(|live| (service.clone(), live)));
        }
        probes
    }

    /// A warning, if its deltas start from releases of other audiences.
    pub(super) fn missing_delta(&self, manifest: &Manifest) -> Option<String> {
        let archived = std::cell::LazyCell::new(|| self.archived(&manifest.component));
        let manifest_of =
            |id| archived.iter().find(|one| one.rollout == id).map(|one| Manifest::clone(&one.manifest));
        describe_missing_delta(self.agent?.1, manifest, manifest_of)
    }

    /// The last earlier release for some of its machines that completed, or else that was signed.
    pub(super) fn release_before(&self, manifest: &Manifest) -> Option<PastRelease> {
        let is_earlier = |other: &Manifest| {
            other.component == manifest.component
                && other.order < manifest.order
                && other.select.overlaps(&manifest.select)
        };
        let completed = self
            .archived(&manifest.component)
            .into_iter()
            .find(|one| one.completed && is_earlier(&one.manifest));
        completed.or_else(|| {
            let earlier = self.local.iter().filter(|one| is_earlier(one.manifest()));
            earlier
                .filter_map(|one| PastRelease::of(one.signed().clone(), self.fleet))
                .max_by_key(|one| one.manifest.order)
        })
    }
}

fn without_manifest(rollout: &RolloutStatus, standing: Standing) -> KnownRelease {
    let requires = rollout.requires.iter();
    KnownRelease {
        component: rollout.component.clone(),
        kind: rollout.kind,
        version: rollout.version.clone(),
        order: rollout.order,
        select: rollout.select.clone(),
        requires: requires
            .map(|one| Requirement { component: one.component.clone(), min_sequence: one.min_sequence })
            .collect(),
        needs: Vec::new(),
        bundle: None,
        standing,
    }
}

/// Refuses a release that cannot complete, unless `force` is set. Returns the other findings as warnings.
pub(super) fn refuse_fatal(findings: &[Finding], what: &str, force: bool) -> Result<Vec<String>, CliError> {
    match findings.iter().find(|finding| finding.is_fatal && !force) {
        Some(fatal) => {
            let todo =
                format!("{}, or use --force if one of them will not be published as it is", fatal.todo);
            Err(CliError::new(Code::Refused, what, &fatal.why, todo))
        }
        None => Ok(findings.iter().map(Finding::to_string).collect()),
    }
}
