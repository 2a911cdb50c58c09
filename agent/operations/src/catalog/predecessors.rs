//! Finds the releases that a new one replaces on the machines that it is for, and what it would take away from them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use groundswell_protocol::trust::census::{Census, Member};
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::{Need, read_text};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_release::losses::{self, Loss};
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_release::users::UnaskedChange;

use super::archive::{archived, signed_release};
use super::released_files::Holders;
use super::{Agent, is_under_way_or_done, rollouts_of, title_of, tracked_rollout};
use crate::risks::Risk;

/// How `swell release build` is told to end a service, as a refusal suggests it.
pub(crate) const END_SERVICE_OPTION: &str = "build with --end-service";

/// The releases that a new one replaces.
pub(crate) struct Predecessors<'a> {
    pub holders: Holders<'a>,
    /// Each kind of machine has here its last release that was not stopped. The newest comes first.
    pub in_force: Vec<PastRelease>,
    /// These were stopped after those, or left by a rollback. Whoever encrypted them still means to.
    abandoned: Vec<PastRelease>,
    /// If no release is known, the definitions in plain folders of earlier files stand in.
    folder_definitions: Vec<EarlierDefinition>,
}

#[derive(Clone)]
struct EarlierDefinition {
    /// This names the release or the folder that has it.
    origin: String,
    text: String,
}

struct Candidate {
    release: PastRelease,
    is_stopped: bool,
}

/// The new release, as far as it decides what machines lose.
pub(crate) struct Successor<'a> {
    pub definition: Option<&'a str>,
    pub is_encrypted: bool,
    pub audience: &'a Select,
    pub allowed_losses: &'a BTreeSet<Loss>,
    /// A refusal suggests this as the way to end a service on purpose.
    pub to_end_service: &'a str,
}

impl Successor<'_> {
    fn allows(&self, loss: Loss) -> bool {
        // Whoever asks for no definition asks for none of its service.
        let drops_definition = self.definition.is_none() && self.allowed_losses.contains(&Loss::Definition);
        self.allowed_losses.contains(&loss) || (drops_definition && loss == Loss::Service)
    }
}

/// Whether what a new release replaces is encrypted.
pub(crate) enum Encrypted<'a> {
    No,
    Yes(&'a PastRelease),
    /// No machine that answers has this one.
    Unknown(&'a PastRelease),
}

impl<'a> Predecessors<'a> {
    /// Finds them at the agent, which knows best. Without one, the signed releases among `holders` count. So do those of
    /// `from`, unless the agent knows them or later ones.
    pub(crate) fn find(
        component: &ComponentName,
        select: &Select,
        fleet: &FleetBundle,
        holders: Holders<'a>,
        from: &[PathBuf],
    ) -> Self {
        let mut candidates = match holders.agent {
            Some(agent) => candidates_at(agent, component, fleet),
            None => Vec::new(),
        };
        let highest = candidates.iter().map(|candidate| candidate.release.manifest.order).max();
        for release in local_releases(from, holders, fleet) {
            if release.manifest.component == *component && Some(release.manifest.order) > highest {
                candidates.push(Candidate { release, is_stopped: false });
            }
        }
        candidates.sort_by_key(|candidate| std::cmp::Reverse(candidate.release.manifest.order));

        let mut found =
            Self { holders, in_force: Vec::new(), abandoned: Vec::new(), folder_definitions: Vec::new() };
        if candidates.is_empty() {
            found.folder_definitions = from.iter().filter_map(|folder| definition_in(folder)).collect();
        } else if let Some(census) = fleet.census() {
            found.classify(&candidates, census, select);
        }
        found
    }

    /// Finds them at the agent alone.
    pub(crate) fn at(
        agent: Agent<'a>,
        component: &ComponentName,
        select: &Select,
        fleet: &FleetBundle,
    ) -> Self {
        Self::find(component, select, fleet, agent.holders(), &[])
    }

    /// Returns every release of a component that the agent knows, even from before a removal.
    pub(crate) fn all_known(
        agent: Agent<'a>,
        component: &ComponentName,
        fleet: &FleetBundle,
    ) -> Vec<PastRelease> {
        candidates_at(agent, component, fleet).into_iter().map(|candidate| candidate.release).collect()
    }

    /// Sorts `candidates`, which has the newest first, into those in force and those abandoned.
    fn classify(&mut self, candidates: &[Candidate], census: &Census, select: &Select) {
        let selected = census.members.iter().filter(|member| select.includes(census, member));
        let member_by_kind: BTreeMap<_, &Member> =
            selected.map(|member| ((member.zone, member.ring, member.class), member)).collect();

        let mut in_force = BTreeSet::new();
        let mut abandoned = BTreeSet::new();
        for member in member_by_kind.values() {
            let mut is_rolled_back = false;
            for (index, Candidate { release, is_stopped }) in candidates.iter().enumerate() {
                if !release.manifest.select.includes(census, member) {
                    continue;
                }
                if *is_stopped || is_rolled_back {
                    abandoned.insert(index);
                } else {
                    in_force.insert(index);
                }
                if *is_stopped {
                    continue;
                }
                if !release.is_rollback() {
                    break;
                }
                is_rolled_back = true;
            }
        }

        let release_at = |index: &usize| candidates[*index].release.clone();
        self.in_force = in_force.iter().map(release_at).collect();
        self.abandoned = abandoned.difference(&in_force).map(release_at).collect();
    }

    /// Warns if `version` replaces a higher one, as a job that was overtaken does. Only numbers with dots compare.
    pub(crate) fn higher_version(&self, version: &str) -> Option<String> {
        let is_numbered =
            |text: &str| text.contains('.') && text.split('.').all(|part| part.parse::<u64>().is_ok());
        let is_higher = |other: &Manifest| {
            is_numbered(version)
                && is_numbered(&other.version)
                && !Need::at_least(&other.component, &other.version).accepts(version)
        };
        let higher = self.in_force.iter().find(|release| is_higher(&release.manifest))?;
        Some(format!(
            "it replaces {}, although {version} is lower: the later build wins, whatever its version",
            title_of(&higher.manifest)
        ))
    }

    /// Finds out whether any of them is encrypted. Machines are asked only where `hint` does not know.
    pub(crate) fn encrypted(&self, hint: impl Fn(&PastRelease) -> Option<bool>) -> Encrypted<'_> {
        let mut answer = Encrypted::No;
        for (index, release) in self.in_force.iter().chain(&self.abandoned).enumerate() {
            match hint(release).or_else(|| self.holders.is_encrypted(release)) {
                Some(true) => return Encrypted::Yes(release),
                None if index < self.in_force.len() => answer = Encrypted::Unknown(release),
                _ => {}
            }
        }
        answer
    }

    /// Refuses a loss that is not allowed, and returns the others.
    pub(crate) fn check(&self, successor: &Successor<'_>, what: &str) -> Result<BTreeSet<Loss>, Problem> {
        let mut lost = Vec::new();
        for earlier in self.definitions() {
            if let Some(loss) = Loss::between(Some(&earlier.text), successor.definition) {
                lost.push((loss, earlier.origin));
            }
        }

        let earlier = Vec::from_iter(self.in_force.iter().map(|release| &release.manifest.select));
        if audiences::drops_limit(successor.audience, &earlier) {
            let newest = &self.in_force[0].manifest;
            let origin = format!("{} is for {}", newest.component, audiences::describe(&newest.select));
            lost.push((Loss::Confinement, origin));
        }

        if !successor.is_encrypted {
            match self.encrypted(|_| None) {
                Encrypted::No => {}
                Encrypted::Yes(before) => lost.push((Loss::Encryption, title_of(&before.manifest))),
                Encrypted::Unknown(_) if successor.allows(Loss::Encryption) => {}
                Encrypted::Unknown(before) => {
                    let title = title_of(&before.manifest);
                    let why = format!(
                        "it is not encrypted, and no machine that answers can tell whether {title} is"
                    );
                    let todo = format!(
                        "start a machine that has it; if it was not encrypted, build this one with {}",
                        Risk::Unencrypted
                    );
                    return Err(Problem::refused(what, why, todo));
                }
            }
        }

        if let Some((loss, origin)) = lost.iter().find(|(loss, _)| !successor.allows(*loss)) {
            return Err(loss.refusal(what, origin, successor.definition.is_some(), successor.to_end_service));
        }
        Ok(lost.into_iter().map(|(loss, _)| loss).collect())
    }

    /// Refuses a manifest's `definition` whose default user would take data or a port from what runs.
    pub(crate) fn check_user(&self, definition: &str, what: &str) -> Result<(), Problem> {
        for PastRelease { manifest, .. } in &self.in_force {
            if let Some(change) = UnaskedChange::between(manifest.definition.as_deref(), definition) {
                return Err(change.refusal(what, &title_of(manifest)).in_definition());
            }
        }
        Ok(())
    }

    fn definitions(&self) -> impl Iterator<Item = EarlierDefinition> {
        let released = self.in_force.iter().filter_map(|release| {
            let text = release.manifest.definition.clone()?;
            Some(EarlierDefinition { origin: title_of(&release.manifest), text })
        });
        released.chain(self.folder_definitions.iter().cloned())
    }
}

/// Checks a built release for losses again, since its builder may have known nothing of the fleet. Returns those that
/// the builder has asked for.
pub(crate) fn check_losses(
    release: &ReleaseDirectory,
    fleet: &FleetBundle,
    holders: Holders<'_>,
    what: &str,
) -> Result<BTreeSet<Loss>, Problem> {
    let manifest = release.manifest();
    if manifest.rolls_back || release.is_rollback() {
        return Ok(BTreeSet::new());
    }
    let mut before = Predecessors::find(&manifest.component, &manifest.select, fleet, holders, &[]);
    before.in_force.retain(|other| other.manifest.order < manifest.order);
    before.abandoned.retain(|other| other.manifest.order < manifest.order);

    let successor = Successor {
        definition: manifest.definition.as_deref(),
        is_encrypted: release.read_tree()?.entries().iter().any(|entry| entry.path.as_str() == KEYS_FILE),
        audience: &manifest.select,
        allowed_losses: &losses::asked_for(release),
        to_end_service: END_SERVICE_OPTION,
    };
    let lost = before.check(&successor, what)?;
    if let Some(definition) = &manifest.definition {
        before.check_user(definition, what)?;
    }
    Ok(lost)
}

/// Treats a release directory as a past release, whatever its signatures.
fn as_past(release: &ReleaseDirectory) -> PastRelease {
    let rollout = release.rollout();
    let manifest = release.manifest().clone();
    let signed = release.signed().clone();
    PastRelease { rollout, manifest, signed, withdrawn: false, completed: false, has_files: true }
}

fn local_releases(from: &[PathBuf], holders: Holders<'_>, fleet: &FleetBundle) -> Vec<PastRelease> {
    let mut releases = Vec::new();
    for set in from.iter().filter_map(|path| ReleaseSet::open(path).ok()) {
        // The build refuses one of another fleet.
        releases
            .extend(set.releases().iter().filter(|release| release.fleet() == fleet.fleet()).map(as_past));
    }
    if holders.agent.is_none() {
        let signed = holders.local.iter().filter_map(|local| PastRelease::of(local.signed().clone(), fleet));
        releases.extend(signed);
    }
    releases
}

fn definition_in(folder: &Path) -> Option<EarlierDefinition> {
    let text = read_text(&folder.join(DEFINITION_FILE)).ok()?;
    Some(EarlierDefinition { origin: folder.display().to_string(), text })
}

fn candidates_at(agent: Agent<'_>, component: &ComponentName, fleet: &FleetBundle) -> Vec<Candidate> {
    let Agent { daemon, node } = agent;
    let mut releases = archived(component, daemon, fleet).map(|past| past.releases).unwrap_or_default();
    for rollout in rollouts_of(node, component) {
        if releases.iter().all(|release| release.rollout != rollout.rollout) {
            releases.extend(signed_release(rollout.rollout, daemon, fleet).unwrap_or_default());
        }
    }

    let mut candidates = Vec::new();
    for release in releases {
        let is_live = tracked_rollout(node, release.rollout)
            .is_some_and(|rollout| rollout.stopped_why.is_none() && is_under_way_or_done(rollout));
        candidates.push(Candidate { is_stopped: !release.completed && !is_live, release });
    }
    candidates
}
