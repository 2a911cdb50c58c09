//! Verifies the past releases that an agent offers, and finds the one to go back to.

use std::sync::Arc;

use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_protocol::wire::codec;
use serde::{Deserialize, Serialize};

use super::installed;
use super::note::RollbackNote;
use super::reissue::{ReissueNote, audience_after};
use crate::audiences;
use crate::bundle::FleetBundle;
use crate::definition::differ_only_in_clients;
use crate::nearest::nearest;
use crate::problem::Problem;

/// The most versions or releases that an error lists.
const LISTED_MAX: usize = 12;
/// A shorter name is not taken for the start of a rollout's id.
const ID_DIGITS_MIN: usize = 8;

/// A release as an agent reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedRelease {
    /// The signed manifest in the codec's form.
    pub signed: Vec<u8>,
    pub completed: bool,
    /// The agent's machine has the tree.
    pub has_files: bool,
}

/// A release that has the signatures and approvals that its policy asked for.
#[derive(Clone, Debug)]
pub struct PastRelease {
    pub rollout: RolloutId,
    pub manifest: Arc<Manifest>,
    pub signed: SignedFact,
    /// Its keys were removed since, and no policy lists it as done. Whoever has those keys could have made it today.
    pub withdrawn: bool,
    /// Whether its rollout completed. Unless a policy lists its ending, this is only the agent's claim.
    pub completed: bool,
    /// Whether the agent claims to have the tree.
    pub has_files: bool,
}

impl PastRelease {
    pub(super) fn verify(archived: &ArchivedRelease, bundle: &FleetBundle) -> Option<Self> {
        Self::with_claims(codec::decode(&archived.signed).ok()?, archived, bundle)
    }

    /// Verifies a manifest that no agent says anything about.
    pub fn of(signed: SignedFact, bundle: &FleetBundle) -> Option<Self> {
        Self::with_claims(signed, &ArchivedRelease::default(), bundle)
    }

    /// Verifies the manifest's signatures, and takes from `archived` what no signature covers.
    fn with_claims(signed: SignedFact, archived: &ArchivedRelease, bundle: &FleetBundle) -> Option<Self> {
        let fact = Fact::read(bundle.fleet(), signed).ok()?;
        let Statement::Manifest(manifest) = &fact.statement else { return None };
        let policy = bundle.policy(manifest.policy)?;
        let newest = bundle.newest_policy();
        let is_approved = policy.approvals().iter().all(|approval| fact.role_signed(&approval.role()));
        let subject = Subject::release(manifest);
        let role = policy.role_for(RoleName::Release, subject);
        if !is_approved || !fact.role_signed(&role) {
            return None;
        }

        let ending =
            (policy.version..=newest.version).rev().find_map(|later| bundle.policy(later)?.ending(fact.id));
        let is_certified = ending.is_some_and(|ending| ending.done);
        let present = newest.role_for(RoleName::Release, subject);
        let mut remaining = role.into_owned();
        remaining.keys.retain(|key| present.keys.contains(key));
        Some(Self {
            rollout: RolloutId(fact.id),
            manifest: manifest.clone(),
            signed: fact.signed.clone(),
            withdrawn: !is_certified && !fact.role_signed(&remaining),
            completed: ending.map_or(archived.completed, |ending| ending.done),
            has_files: archived.has_files,
        })
    }

    /// Whether both put the same thing on their machines.
    pub fn is_same_as(&self, other: &Manifest) -> bool {
        let own = &self.manifest;
        let files = |manifest: &Manifest| -> Vec<_> {
            manifest.all_builds().into_iter().map(|build| (build.platform, build.tree)).collect()
        };
        (&own.component, &own.version, files(own)) == (&other.component, &other.version, files(other))
            && self.has_definition_of(other)
    }

    /// A rollback may admit fewer clients than the release that it repeats.
    fn has_definition_of(&self, other: &Manifest) -> bool {
        match (&self.manifest.definition, &other.definition) {
            (Some(own), Some(other)) => differ_only_in_clients(own, other),
            (own, other) => own == other,
        }
    }

    /// Whether `other` is the same thing again, for all of its machines or some of them.
    pub fn is_repeated_by(&self, other: &Manifest) -> bool {
        self.is_same_as(other) && self.manifest.select.covers(&other.select)
    }

    /// The same as [`Self::is_repeated_by`], but its environment may have got another name since.
    pub(super) fn is_repeated_in_any_ring_by(&self, other: &Manifest) -> bool {
        let anywhere = Select { rings: Vec::new(), ..self.manifest.select.clone() };
        self.is_same_as(other) && anywhere.covers(&other.select)
    }

    /// Whether it is the same as `other`, or repeats `other` with secrets that are newer or sealed anew.
    pub fn stands_for(&self, other: &Manifest) -> bool {
        if self.is_same_as(other) {
            return true;
        }
        let own = &self.manifest;
        if own.version != other.version || !self.has_definition_of(other) {
            return false;
        }
        if let Some(note) = ReissueNote::of(own) {
            return note.sequence == other.order.sequence;
        }
        own.rolls_back
            && RollbackNote::decode(&own.note).is_some_and(|note| note.goes_back_to(other.order.sequence))
    }

    /// Whether leaving it brings back earlier state. Reads only that field, as others may be newer than this program.
    pub fn restores_state(&self) -> bool {
        let read = |text: &str| {
            text.parse::<toml::Table>().ok()?.get("state")?.get("restore_on_rollback")?.as_bool()
        };
        self.manifest.definition.as_deref().and_then(read).unwrap_or(false)
    }

    /// Whether it has machines run their installed program, in place of a released agent.
    pub fn is_installed_agent(&self) -> bool {
        self.manifest.tree == installed::tree()
    }

    pub fn is_rollback(&self) -> bool {
        self.manifest.rolls_back || RollbackNote::decode(&self.manifest.note).is_some()
    }

    /// Describes it so that people can tell it from other releases of the same version.
    fn describe(&self) -> String {
        let ending = if self.completed { "completed" } else { "not completed" };
        let Manifest { order, select, .. } = self.manifest.as_ref();
        let audience = audiences::distinction(select).map(|text| format!(", for {text}")).unwrap_or_default();
        format!("{} (sequence {}, {ending}{audience})", self.rollout.0.short(), order.sequence)
    }
}

/// The verified releases of one component.
#[derive(Clone, Debug)]
pub struct Past {
    component: ComponentName,
    /// The releases, the newest first. Each `manifest` has the audience that it stands for today, which differs from the
    /// signed one if an environment was renamed or the component confined since.
    pub releases: Vec<PastRelease>,
    /// How many of the agent's releases did not verify.
    pub rejected: usize,
}

/// Applies each completed renaming and confinement to the releases before it. `releases` has the newest first.
fn update_audiences(releases: &mut [PastRelease]) {
    for index in (0..releases.len()).rev() {
        let (newer, earlier) = releases.split_at_mut(index + 1);
        let later = &newer[index];
        if !later.completed || later.withdrawn {
            continue;
        }
        for release in earlier {
            if let Some(audience) = audience_after(&release.manifest.select, &later.manifest) {
                Arc::make_mut(&mut release.manifest).select = audience;
            }
        }
    }
}

impl Past {
    /// Keeps those of an agent's releases that are properly signed and of this component.
    pub fn verify(component: &ComponentName, archived: &[ArchivedRelease], bundle: &FleetBundle) -> Self {
        let verified = archived.iter().filter_map(|release| PastRelease::verify(release, bundle));
        let mut releases: Vec<_> =
            verified.filter(|release| release.manifest.component == *component).collect();
        releases.sort_by_key(|release| std::cmp::Reverse(release.manifest.order));
        update_audiences(&mut releases);
        Self { component: component.clone(), rejected: archived.len() - releases.len(), releases }
    }

    /// For the agent's own component, adds the installed program as the oldest release, so that it can be gone back to.
    pub fn add_installed_agent(&mut self) {
        if self.component.as_str() != installed::COMPONENT {
            return;
        }
        let model = self.releases.iter().min_by_key(|release| (release.withdrawn, release.is_rollback()));
        self.releases.extend(model.map(installed::as_release));
    }

    /// Finds the release for machines of `scope` whose version is `name`, or else whose rollout's id begins so.
    pub fn named(&self, name: &str, scope: &Select) -> Result<PastRelease, Problem> {
        let what = format!("cannot roll back to {} {name}", self.component);
        let mut found = self.with_version_or_id(name);
        let Some(newest) = found.first().copied() else {
            let todo = match nearest(name, &self.versions()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => "name one of those, or ask an agent that has been in the fleet longer, with --agent"
                    .to_owned(),
            };
            return Err(Problem::not_found(what, self.describe_versions(), todo));
        };

        found.retain(|release| release.manifest.select.overlaps(scope));
        if found.is_empty() {
            let why = format!(
                "it was released for {}, not for {}",
                audiences::describe(&newest.manifest.select),
                audiences::describe(scope)
            );
            return Err(Problem::refused(what, why, "build and publish it for those machines"));
        }

        // Several matches are no ambiguity if one of them covers all the others.
        for release in &found {
            if found.iter().all(|other| self.covers_within(release, other, scope)) {
                return Ok(self.target(release));
            }
        }

        let choices: Vec<String> = found.into_iter().take(LISTED_MAX).map(PastRelease::describe).collect();
        let why = format!("different releases have that version: {}", choices.join(", "));
        Err(Problem::usage(what, why, "name one by its id instead of the version"))
    }

    fn with_version_or_id(&self, name: &str) -> Vec<&PastRelease> {
        let by_version: Vec<_> =
            self.releases.iter().filter(|release| release.manifest.version == name).collect();
        if !by_version.is_empty() || name.len() < ID_DIGITS_MIN {
            return by_version;
        }
        self.releases.iter().filter(|release| release.rollout.to_string().starts_with(name)).collect()
    }

    /// Whether `release` brings the same as `other` to all machines that `other` has in `scope`.
    fn covers_within(&self, release: &PastRelease, other: &PastRelease, scope: &Select) -> bool {
        let Some(machines) = other.manifest.select.intersection(scope) else { return false };
        let is_same = self.original(release).is_same_as(&self.original(other).manifest);
        is_same && release.manifest.select.covers(&machines)
    }

    /// The last other release for machines of `audience` that completed before `current`. From a rollback, it goes
    /// further back.
    pub fn before(&self, current: &PastRelease, audience: &Select) -> Result<PastRelease, Problem> {
        let current = &self.original(current).manifest;
        // An agent that has joined late may not know what came between the installed program and its oldest release.
        let knows_first = self.releases.iter().any(|release| release.manifest.order.sequence == 1);
        for release in &self.releases {
            if release.is_installed_agent() && !release.is_rollback() && !knows_first {
                continue;
            }
            let completed_before = release.completed && release.manifest.order < current.order;
            if completed_before && !release.stands_for(current) && release.manifest.select.overlaps(audience)
            {
                return Ok(self.target(release));
            }
        }

        let what = format!(
            "no release of {}{} is known to have completed before {}",
            self.component,
            audiences::suffix(audience),
            current.version
        );
        Err(Problem::not_found(
            what,
            self.describe_versions(),
            "name a version, or ask another agent with --agent",
        ))
    }

    /// The release that a rollback repeated. Its plan is the one that people wrote.
    fn original<'a>(&'a self, release: &'a PastRelease) -> &'a PastRelease {
        let mut earlier =
            self.releases.iter().filter(|candidate| candidate.manifest.order <= release.manifest.order);
        earlier
            .find(|candidate| {
                !candidate.is_rollback()
                    && ReissueNote::of(&candidate.manifest).is_none()
                    && release.stands_for(&candidate.manifest)
                    && candidate.manifest.select.covers(&release.manifest.select)
            })
            .unwrap_or(release)
    }

    /// Returns the original of `release`. It counts as completed if the same release ever completed on its machines.
    fn target(&self, release: &PastRelease) -> PastRelease {
        let original = self.original(release);
        // The original's secrets are sealed for the environment's former name.
        if ReissueNote::of(&release.manifest).is_some() && !release.is_same_as(&original.manifest) {
            return release.clone();
        }
        let completed =
            self.releases.iter().any(|other| other.completed && other.is_repeated_by(&original.manifest));
        PastRelease { completed: completed || release.completed, ..original.clone() }
    }

    /// Lists each version once, the newest first.
    fn versions(&self) -> Vec<&str> {
        let mut seen = std::collections::BTreeSet::new();
        self.releases
            .iter()
            .map(|release| release.manifest.version.as_str())
            .filter(|name| seen.insert(*name))
            .collect()
    }

    fn describe_versions(&self) -> String {
        let versions = self.versions();
        let more = if versions.len() > LISTED_MAX { " and older ones" } else { "" };
        format!("the agent knows {}{more}", versions[..versions.len().min(LISTED_MAX)].join(", "))
    }
}
