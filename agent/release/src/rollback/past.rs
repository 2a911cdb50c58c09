//! Verifies the past releases that an agent offers, and finds the one to go back to.

use std::sync::Arc;

use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::wire::codec;
use serde::{Deserialize, Serialize};

use super::NOTE;
use crate::audiences::describe;
use crate::bundle::FleetBundle;
use crate::nearest::nearest;
use crate::problem::Problem;

const LISTED_MAX: usize = 12;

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
    /// The agent's word.
    pub completed: bool,
    /// The agent's word.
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

    fn with_claims(signed: SignedFact, archived: &ArchivedRelease, bundle: &FleetBundle) -> Option<Self> {
        let fact = Fact::read(bundle.fleet(), signed).ok()?;
        let Statement::Manifest(manifest) = &fact.statement else { return None };
        let policy = bundle.policy(manifest.policy)?;
        let newest = bundle.newest_policy();
        let is_approved = policy.approvals().iter().all(|approval| fact.role_signed(&approval.role()));
        let ending =
            (policy.version..=newest.version).rev().find_map(|later| bundle.policy(later)?.ending(fact.id));
        let is_certified = ending.is_some_and(|ending| ending.done);
        let mut remaining = policy.role(RoleName::Release).clone();
        remaining.keys.retain(|key| newest.role(RoleName::Release).keys.contains(key));
        (is_approved && fact.role_signed(policy.role(RoleName::Release))).then(|| Self {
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
        let files = |one: &Manifest| -> Vec<_> {
            one.all_builds().into_iter().map(|build| (build.platform, build.tree)).collect()
        };
        (&own.component, &own.version, files(own), &own.definition)
            == (&other.component, &other.version, files(other), &other.definition)
    }

    /// Whether `other` is the same thing again, for all of its machines or some of them.
    pub fn is_repeated_by(&self, other: &Manifest) -> bool {
        self.is_same_as(other) && self.manifest.select.covers(&other.select)
    }

    /// Like [`Self::is_same_as`], or it is the rollback to `other` with newer secrets.
    pub fn stands_for(&self, other: &Manifest) -> bool {
        let own = &self.manifest;
        let goes_back =
            own.rolls_back && own.note.split(':').next() == Some(&format!("{NOTE}{}", other.order.sequence));
        self.is_same_as(other)
            || goes_back && (&own.version, &own.definition) == (&other.version, &other.definition)
    }

    /// Whether leaving it brings back earlier state. Reads only that field, as others may be newer than this program.
    pub fn restores_state(&self) -> bool {
        let read = |text: &str| {
            text.parse::<toml::Table>().ok()?.get("state")?.get("restore_on_rollback")?.as_bool()
        };
        self.manifest.definition.as_deref().and_then(read).unwrap_or(false)
    }

    pub fn is_rollback(&self) -> bool {
        self.manifest.rolls_back || self.manifest.note.starts_with(NOTE)
    }
}

/// The verified releases of one component.
#[derive(Clone, Debug)]
pub struct Past {
    component: ComponentName,
    /// The newest first.
    pub releases: Vec<PastRelease>,
    /// How many of the agent's did not verify.
    pub rejected: usize,
}

impl Past {
    pub fn verify(component: &ComponentName, archived: &[ArchivedRelease], bundle: &FleetBundle) -> Self {
        let verified = archived.iter().filter_map(|one| PastRelease::verify(one, bundle));
        let mut releases: Vec<_> = verified.filter(|one| one.manifest.component == *component).collect();
        releases.sort_by_key(|one| std::cmp::Reverse(one.manifest.order));
        Self { component: component.clone(), rejected: archived.len() - releases.len(), releases }
    }

    /// The release for machines of `scope` that has this version, or else whose rollout's id begins so.
    pub fn named(&self, name: &str, scope: &Select) -> Result<PastRelease, Problem> {
        let mut found: Vec<_> = self.releases.iter().filter(|one| one.manifest.version == name).collect();
        if found.is_empty() && name.len() >= 8 {
            found.extend(self.releases.iter().filter(|one| one.rollout.to_string().starts_with(name)));
        }
        let what = format!("cannot go back to {} {name}", self.component);
        if let Some(other) =
            found.first().filter(|_| found.iter().all(|one| !one.manifest.select.overlaps(scope)))
        {
            let why = format!(
                "it was released for {}, not for {}",
                describe(&other.manifest.select),
                describe(scope)
            );
            return Err(Problem::refused(what, why, "build and publish it for those machines"));
        }
        found.retain(|one| one.manifest.select.overlaps(scope));
        if found.is_empty() {
            let todo = nearest(name, &self.versions()).map_or_else(
                || {
                    "name one of those, or ask an agent that has been in the fleet longer, with --agent"
                        .to_owned()
                },
                |near| format!("did you mean `{near}`?"),
            );
            return Err(Problem::not_found(what, self.describe(), todo));
        }
        let repeats = |one: &PastRelease, other: &PastRelease| {
            self.original(one).is_same_as(&self.original(other).manifest)
                && other
                    .manifest
                    .select
                    .intersection(scope)
                    .is_some_and(|part| one.manifest.select.covers(&part))
        };
        if let Some(widest) = found.iter().find(|one| found.iter().all(|other| repeats(one, other))) {
            return Ok(self.target(widest));
        }
        let describe = |one: &&PastRelease| {
            let ending = if one.completed { "completed" } else { "not completed" };
            let Manifest { order, select, .. } = one.manifest.as_ref();
            let audience =
                if select.is_everybody() { String::new() } else { format!(", for {}", describe(select)) };
            format!("{} (sequence {}, {ending}{audience})", one.rollout.0.short(), order.sequence)
        };
        let all: Vec<String> = found.iter().take(LISTED_MAX).map(describe).collect();
        let why = format!("different releases have that version: {}", all.join(", "));
        Err(Problem::usage(what, why, "name one by its id instead of the version"))
    }

    /// The last other release for machines of `audience` that completed before `current`. From a rollback, it goes
    /// further back.
    pub fn before(&self, current: &PastRelease, audience: &Select) -> Result<PastRelease, Problem> {
        let current = &self.original(current).manifest;
        let mut earlier =
            self.releases.iter().filter(|one| one.completed && one.manifest.order < current.order);
        earlier
            .find(|one| !one.stands_for(current) && one.manifest.select.overlaps(audience))
            .map(|one| self.target(one))
            .ok_or_else(|| {
                let what = format!(
                    "no release of {}{} is known to have completed before {}",
                    self.component,
                    crate::audiences::suffix(audience),
                    current.version
                );
                Problem::not_found(what, self.describe(), "name a version, or ask another agent with --agent")
            })
    }

    /// The release that a rollback repeated. Its plan is the one that people wrote.
    fn original<'a>(&'a self, release: &'a PastRelease) -> &'a PastRelease {
        let mut earlier = self.releases.iter().filter(|one| one.manifest.order <= release.manifest.order);
        earlier
            .find(|one| {
                !one.is_rollback()
                    && release.stands_for(&one.manifest)
                    && one.manifest.select.covers(&release.manifest.select)
            })
            .unwrap_or(release)
    }

    fn target(&self, release: &PastRelease) -> PastRelease {
        let original = self.original(release);
        let completed =
            self.releases.iter().any(|one| one.completed && one.is_repeated_by(&original.manifest));
        PastRelease { completed: completed || release.completed, ..original.clone() }
    }

    fn versions(&self) -> Vec<&str> {
        let mut seen = std::collections::BTreeSet::new();
        self.releases
            .iter()
            .map(|one| one.manifest.version.as_str())
            .filter(|name| seen.insert(*name))
            .collect()
    }

    fn describe(&self) -> String {
        let versions = self.versions();
        let more = if versions.len() > LISTED_MAX { " and older ones" } else { "" };
        format!("the agent knows {}{more}", versions[..versions.len().min(LISTED_MAX)].join(", "))
    }
}
