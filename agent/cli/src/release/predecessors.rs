//! Finds the releases that a new one replaces on the machines that it is for, and what it would take away from them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::census::{Census, Member};
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Need, read_text};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_release::losses::{self, Loss};
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::rollback::{Past, PastRelease};
use groundswell_release::tree_files::DEFINITION_FILE;

use super::released_files::Holders;

pub(crate) struct Predecessors<'a> {
    pub(crate) holders: Holders<'a>,
    /// For each kind of machine the last release for it that was not stopped. The newest first.
    pub(crate) in_force: Vec<PastRelease>,
    /// Stopped ones after those, and what rollbacks have left: whoever encrypted these still means to.
    lately: Vec<PastRelease>,
    /// The definitions in plain folders of earlier files, by their paths, if no release is known.
    of_folders: Vec<(String, String)>,
}

/// A release, and whether it was stopped.
type Known = (PastRelease, bool);

/// Whether what a new release replaces is encrypted.
pub(crate) enum Encrypted<'a> {
    No,
    Yes(&'a PastRelease),
    /// No machine that answers has this one.
    Unknown(&'a PastRelease),
}

pub(crate) fn name(release: &PastRelease) -> String {
    format!("{} {}", release.manifest.component, release.manifest.version)
}

impl<'a> Predecessors<'a> {
    /// An agent knows best. Without one, the signed releases among `holders` count. So do those of `from`, unless the
    /// agent knows them or later ones.
    pub(crate) fn find(
        (component, select): (&ComponentName, &Select),
        fleet: &FleetBundle,
        holders: Holders<'a>,
        from: &[PathBuf],
    ) -> Self {
        let mut known = of_agent(component, fleet, holders);
        let highest = known.iter().map(|(one, _)| one.manifest.order).max();
        let named = from.iter().filter_map(|path| ReleaseSet::open(path).ok());
        let named = named.flat_map(|set| set.releases().iter().map(as_past).collect::<Vec<_>>());
        let beside = holders.local.iter().filter(|_| holders.agent.is_none());
        let beside = beside.filter_map(|one| PastRelease::of(one.signed().clone(), fleet));
        let is_news =
            |one: &PastRelease| one.manifest.component == *component && Some(one.manifest.order) > highest;
        known.extend(named.chain(beside).filter(is_news).map(|one| (one, false)));
        known.sort_by_key(|(one, _)| std::cmp::Reverse(one.manifest.order));
        let (in_force, lately) =
            fleet.census().map(|census| choose(&known, census, select)).unwrap_or_default();
        let of_folder =
            |path: &PathBuf| Some((path.display().to_string(), read_text(&path.join(DEFINITION_FILE)).ok()?));
        let of_folders = from.iter().filter(|_| known.is_empty()).filter_map(of_folder).collect();
        Self { holders, in_force, lately, of_folders }
    }

    /// A warning, if it replaces a higher version, as a job that was overtaken does. Only numbers with dots compare.
    pub(super) fn higher_version(&self, version: &str) -> Option<String> {
        let is_numbered =
            |text: &str| text.contains('.') && text.split('.').all(|part| part.parse::<u64>().is_ok());
        let is_higher = |other: &Manifest| {
            is_numbered(version)
                && is_numbered(&other.version)
                && !Need::at_least(&other.component, &other.version).accepts(version)
        };
        let higher = self.in_force.iter().find(|one| is_higher(&one.manifest))?;
        Some(format!(
            "it replaces {}, although {version} is lower: the later build wins, whatever its version",
            name(higher)
        ))
    }

    /// `hint` says what is known otherwise.
    pub(crate) fn encrypted(&self, hint: impl Fn(&PastRelease) -> Option<bool>) -> Encrypted<'_> {
        let mut answer = Encrypted::No;
        for (index, release) in self.in_force.iter().chain(&self.lately).enumerate() {
            match hint(release).or_else(|| self.holders.is_encrypted(release)) {
                Some(true) => return Encrypted::Yes(release),
                None if index < self.in_force.len() => answer = Encrypted::Unknown(release),
                _ => {}
            }
        }
        answer
    }

    /// Refuses a loss that is not `allowed`. Returns the others, and a warning if one could not be ruled out.
    pub(crate) fn check(
        &self,
        (definition, is_encrypted): (Option<&str>, bool),
        allowed: &BTreeSet<Loss>,
        what: &str,
    ) -> Result<(BTreeSet<Loss>, Option<String>), Problem> {
        let of_releases =
            self.in_force.iter().filter_map(|one| Some((name(one), one.manifest.definition.clone()?)));
        let mut lost: Vec<(Loss, String)> = (of_releases.chain(self.of_folders.iter().cloned()))
            .filter_map(|(name, before)| Some((Loss::between(Some(&before), definition)?, name)))
            .collect();
        let mut warning = None;
        match if is_encrypted { Encrypted::No } else { self.encrypted(|_| None) } {
            Encrypted::No => {}
            Encrypted::Yes(before) => lost.push((Loss::Encryption, name(before))),
            Encrypted::Unknown(before) => {
                warning = Some(format!(
                    "it is not encrypted, and no machine that answers can tell whether {} is",
                    name(before)
                ));
            }
        }
        // Whoever asks for no definition asks for none of its service.
        let drops_all = definition.is_none() && allowed.contains(&Loss::Definition);
        let is_allowed = |loss: &Loss| allowed.contains(loss) || drops_all && *loss == Loss::Service;
        match lost.iter().find(|(loss, _)| !is_allowed(loss)) {
            Some((loss, before)) => Err(loss.refusal(what, before, definition.is_some())),
            None => Ok((lost.into_iter().map(|(loss, _)| loss).collect(), warning)),
        }
    }
}

/// For publishing, since its builder may have known nothing of the fleet.
pub(super) fn check_losses(
    release: &ReleaseDirectory,
    fleet: &FleetBundle,
    holders: Holders<'_>,
    what: &str,
) -> Result<(), Problem> {
    let manifest = release.manifest();
    let mut before = Predecessors::find((&manifest.component, &manifest.select), fleet, holders, &[]);
    if manifest.rolls_back || release.is_rollback() {
        return Ok(());
    }
    before.in_force.retain(|one| one.manifest.order < manifest.order);
    before.lately.retain(|one| one.manifest.order < manifest.order);
    let is_encrypted = release.read_tree()?.entries().iter().any(|entry| entry.path.as_str() == KEYS_FILE);
    before.check((manifest.definition.as_deref(), is_encrypted), &losses::asked_for(release), what).map(drop)
}

/// Its signatures do not matter here.
fn as_past(release: &ReleaseDirectory) -> PastRelease {
    let rollout = release.rollout();
    let manifest = release.manifest().clone();
    let signed = release.signed().clone();
    PastRelease { rollout, manifest, signed, withdrawn: false, completed: false, has_files: true }
}

fn of_agent(component: &ComponentName, fleet: &FleetBundle, holders: Holders<'_>) -> Vec<Known> {
    let Some((daemon, node)) = holders.agent else { return Vec::new() };
    // Old agents keep none.
    let archived = daemon.run(async |client| client.releases(component).await).unwrap_or_default();
    let mut releases = Past::verify(component, &archived, fleet).releases;
    let rollouts = || node.rollouts.iter().filter(|one| one.component == *component);
    // The archive is written in the background.
    for rollout in rollouts() {
        if releases.iter().all(|one| one.rollout != rollout.rollout) {
            let facts = daemon.run(async |client| client.release(rollout.rollout).await).unwrap_or_default();
            releases.extend(facts.into_iter().find_map(|fact| PastRelease::of(fact, fleet)));
        }
    }
    let is_live =
        |one: &RolloutStatus| one.stopped_why.is_none() && one.ending.is_none_or(|end| end == Ending::Done);
    let with_fate = |release: PastRelease| {
        let stands =
            release.completed || rollouts().any(|one| one.rollout == release.rollout && is_live(one));
        (release, !stands)
    };
    releases.into_iter().map(with_fate).collect()
}

/// Returns those in force, and those of late. `known` has the newest first.
fn choose(known: &[Known], census: &Census, select: &Select) -> (Vec<PastRelease>, Vec<PastRelease>) {
    let chosen = census.members.iter().filter(|member| select.includes(census, member));
    let kinds: BTreeMap<_, &Member> = chosen.map(|one| ((one.zone, one.ring, one.class), one)).collect();
    let mut in_force = BTreeSet::new();
    let mut lately = BTreeSet::new();
    for member in kinds.values() {
        let mut has_one = false;
        let for_it =
            known.iter().enumerate().filter(|(_, (one, _))| one.manifest.select.includes(census, member));
        for (index, (release, is_stopped)) in for_it {
            if *is_stopped || std::mem::replace(&mut has_one, true) {
                lately.insert(index);
            } else {
                in_force.insert(index);
            }
            if !is_stopped && !release.is_rollback() {
                break;
            }
        }
    }
    let releases = |indexes: &BTreeSet<usize>| indexes.iter().map(|index| known[*index].0.clone()).collect();
    (releases(&in_force), releases(&(&lately - &in_force)))
}
