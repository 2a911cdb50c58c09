//! Writes releases into one file, for machines without a network.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use groundswell_api::calls::request;
use groundswell_api::command;
use groundswell_delta::Tree;
use groundswell_explain::outline::Outline;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::builds::Build;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::open_regular;
use groundswell_release::export::{EXTENSION, Head, Writer};
use groundswell_release::problem::Problem;
use groundswell_release::publish::BATCHED_BYTES_MAX;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::rollback::PastRelease;
use groundswell_release::signers::choose_signers_for;
use groundswell_release::{audiences, keys};

use super::fleet_documents;
use crate::catalog::released_files::{Blobs, Holders, chunks_of, digest_of};
use crate::catalog::{Agent, archive, title_of, tracked_rollout};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operation::{Operation, Plan};
use crate::replicas::homes::is_bound;
use crate::rollout::find::{RolloutMatch, RolloutSelector};

const BLOBS_AT_ONCE: usize = 256;

pub struct Export {
    /// Components, versions, rollout ids, or release directories.
    pub releases: Vec<String>,
    /// The file, or a directory for it.
    pub out: Option<PathBuf>,
    /// The file gets only the deltas.
    pub delta: bool,
    /// If this is empty, the builds for all platforms are meant.
    pub platforms: Vec<String>,
    /// An operator signs for the releases that the fleet has not finished.
    pub approve: bool,
}

pub struct ExportFacts {
    chosen: Vec<Chosen>,
    local: Vec<ReleaseDirectory>,
    connection: Option<(Daemon, Status)>,
    fleet: FleetBundle,
    path: PathBuf,
}

pub struct ExportPlan {
    pub path: PathBuf,
    pub releases: Vec<PlannedRelease>,
}

pub struct PlannedRelease {
    pub rollout: RolloutId,
    pub title: String,
    /// It stays with its data, so it only updates the machine that runs it.
    pub is_bound: bool,
    needs_approval: bool,
}

impl Plan for ExportPlan {
    fn outline(&self) -> Outline {
        let titles: Vec<&str> = self.releases.iter().map(|release| release.title.as_str()).collect();
        let approved = self.releases.iter().filter(|release| release.needs_approval);
        Outline {
            steps: vec![format!("{} is written with {}", self.path.display(), titles.join(", "))],
            signs: approved.map(|release| format!("that {} counts as completed", release.title)).collect(),
            ..Outline::default()
        }
    }
}

/// A release, and the facts that an agent needs for it.
struct Chosen {
    release: PastRelease,
    facts: Vec<SignedFact>,
    ending: Option<Ending>,
    /// The trees of the releases that were completed for all of its audience.
    former_trees: BTreeSet<Digest>,
}

/// The blobs that one release adds to the file, and where they come from.
struct Payload<'a> {
    release: &'a PastRelease,
    source: Blobs<'a>,
    /// Each digest comes with the blob's size.
    blobs: Vec<(Digest, u64)>,
}

impl Operation for Export {
    type Facts = ExportFacts;
    type Plan = ExportPlan;
    /// The size of the file.
    type Outcome = u64;

    fn gather(&self, context: &Context) -> Result<ExportFacts, Problem> {
        let mut local = Vec::new();
        let mut names = Vec::new();
        for text in &self.releases {
            match ReleaseSet::open(Path::new(text)) {
                Ok(set) => local.extend_from_slice(set.releases()),
                Err(problem) if text.contains('/') => return Err(problem),
                Err(_) => names.push(text.as_str()),
            }
        }

        let needs_agent = !names.is_empty() || !self.approve;
        let connection = if needs_agent { Some(connect(context)?) } else { connect(context).ok() };
        let agent = connection.as_ref().map(|(daemon, node)| Agent { daemon, node });
        let fleet = fleet_documents(&context.directory, agent.map(|agent| agent.daemon))?;
        let holders = Holders { local: &local, agent };

        let mut chosen = Vec::new();
        for rollout in self.rollouts(&names, holders)? {
            chosen.push(Chosen::read(rollout, holders, &fleet)?);
        }
        let path = self.path(&chosen);
        Ok(ExportFacts { chosen, local, connection, fleet, path })
    }

    fn plan(&self, facts: &ExportFacts) -> Result<ExportPlan, Problem> {
        let releases = facts.chosen.iter().map(|choice| self.plan_release(choice));
        Ok(ExportPlan { path: facts.path.clone(), releases: releases.collect::<Result<_, _>>()? })
    }

    fn apply(&self, plan: &ExportPlan, facts: &mut ExportFacts, context: &Context) -> Result<u64, Problem> {
        let ExportFacts { chosen, local, connection, fleet, path } = &*facts;
        let agent = connection.as_ref().map(|(daemon, node)| Agent { daemon, node });
        let payloads = self.payloads(chosen, Holders { local, agent })?;
        check_folder_exists(path)?;

        let mut signed = fleet.facts();
        signed.extend(fleet.inventory().map(|(_, inventory)| inventory.signed.clone()));
        for (choice, planned) in chosen.iter().zip(&plan.releases) {
            signed.extend_from_slice(&choice.facts);
            if planned.needs_approval {
                signed.push(approve(&choice.release, &choice.facts, fleet, context)?);
                if context.directory.bundle_path().exists() {
                    context.directory.record_exported(&choice.release.manifest)?;
                }
            }
        }

        let rollouts = plan.releases.iter().map(|release| release.rollout).collect();
        let blobs: Vec<_> = payloads.iter().flat_map(|payload| payload.blobs.iter().copied()).collect();
        let head = Head::new(fleet.fleet(), signed, rollouts, &blobs);
        write_file(Writer::begin(path, &head)?, &payloads, local, context)
    }
}

impl Chosen {
    fn read(rollout: RolloutId, holders: Holders<'_>, fleet: &FleetBundle) -> Result<Self, Problem> {
        let facts = facts_of(rollout, holders)?;
        let Some(release) = facts.iter().find_map(|fact| PastRelease::of(fact.clone(), fleet)) else {
            let what = format!("cannot export {}", rollout.0.short());
            let why = "this fleet's keys have not signed it";
            return Err(Problem::bad_input(what, why, "sign it with `swell release sign`"));
        };
        let tracked = holders.agent.and_then(|agent| tracked_rollout(agent.node, rollout));
        let mut former_trees = BTreeSet::new();
        if let Some(agent) = holders.agent {
            for past in archive::archived(&release.manifest.component, agent.daemon, fleet)?.releases {
                if past.completed && past.manifest.select.covers(&release.manifest.select) {
                    former_trees.extend(past.manifest.trees());
                }
            }
        }
        Ok(Self { release, facts, ending: tracked.and_then(|status| status.ending), former_trees })
    }
}

fn connect(context: &Context) -> Result<(Daemon, Status), Problem> {
    let daemon = context.daemon()?;
    let node = daemon.status()?.node;
    Ok((daemon, node))
}

fn check_folder_exists(file: &Path) -> Result<(), Problem> {
    let Some(folder) = file.parent() else { return Ok(()) };
    if folder.as_os_str().is_empty() || folder.is_dir() {
        return Ok(());
    }
    let what = format!("cannot write {}", file.display());
    let why = format!("there is no directory {}", folder.display());
    Err(Problem::bad_input(what, why, "make the directory, or mount the stick"))
}

/// Writes all blobs, and returns the size of the file.
fn write_file(
    mut writer: Writer,
    payloads: &[Payload<'_>],
    local: &[ReleaseDirectory],
    context: &Context,
) -> Result<u64, Problem> {
    let progress = context.observer.meter();
    let total = payloads.iter().flat_map(|payload| &payload.blobs).map(|(_, size)| size).sum();
    let mut done = 0;
    for payload in payloads {
        // Small blobs are fetched together. A large one is a batch of its own.
        let runs = payload.blobs.chunk_by(|(_, size), (_, next)| is_small(*size) && is_small(*next));
        for batch in runs.flat_map(|run| run.chunks(BLOBS_AT_ONCE)) {
            let (first, size) = batch[0];
            if !is_small(size)
                && let Some(path) = local_blob(local, &first)
            {
                copy_verified(&path, first, &mut writer)?;
            } else {
                let digests: Vec<_> = batch.iter().map(|(digest, _)| *digest).collect();
                let content = payload.source.join(&digests).ok_or_else(|| lacks_files(payload.release))?;
                writer.add(&content)?;
            }
            done += batch.iter().map(|(_, size)| size).sum::<u64>();
            progress.set_bytes("writing", done, Some(total));
        }
    }
    writer.finish()
}

fn is_small(size: u64) -> bool {
    size <= BATCHED_BYTES_MAX as u64
}

fn local_blob(local: &[ReleaseDirectory], digest: &Digest) -> Option<PathBuf> {
    local.iter().map(|release| release.blob_path(digest)).find(|path| path.exists())
}

fn refused(release: &PastRelease, why: impl std::fmt::Display, todo: &str) -> Problem {
    Problem::refused(format!("cannot export {}", title_of(&release.manifest)), why, todo)
}

fn lacks_files(release: &PastRelease) -> Problem {
    refused(
        release,
        "no machine that answers has all its files, or a delta is above 64 MiB",
        "name its release directory",
    )
}

/// Streams a large blob into the file, and checks its digest on the way.
fn copy_verified(path: &Path, digest: Digest, writer: &mut Writer) -> Result<(), Problem> {
    let mut file = open_regular(path)?;
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; 1 << 20];
    loop {
        let read = file.read(&mut buffer).map_err(|error| Problem::reading(path, &error))?;
        if read == 0 {
            break;
        }
        hasher.update(&buffer[..read]);
        writer.add(&buffer[..read])?;
    }
    if Digest(*hasher.finalize().as_bytes()) != digest {
        let what = format!("cannot export {}", path.display());
        return Err(Problem::bad_input(what, "it is damaged", "build the release again"));
    }
    Ok(())
}

impl Export {
    /// Returns the rollouts of the release directories and of `names`, each once. A part stands for its whole bundle.
    fn rollouts(&self, names: &[&str], holders: Holders<'_>) -> Result<Vec<RolloutId>, Problem> {
        let mut rollouts: Vec<RolloutId> = holders.local.iter().map(ReleaseDirectory::rollout).collect();
        if let Some(agent) = holders.agent {
            for name in names {
                for found in self.find(name, agent.node)? {
                    rollouts.extend(found.gates.bundle.iter().filter_map(|part| part.rollout));
                    rollouts.push(found.rollout);
                }
            }
        }
        let mut seen = BTreeSet::new();
        rollouts.retain(|rollout| seen.insert(*rollout));
        Ok(rollouts)
    }

    /// Finds what a name means. A component stands for its newest release of each audience.
    fn find<'a>(&self, name: &str, status: &'a Status) -> Result<Vec<&'a RolloutStatus>, Problem> {
        let exportable: Vec<_> = status
            .rollouts
            .iter()
            .filter(|rollout| rollout.component.as_str() == name.trim())
            .filter(|rollout| {
                rollout.ending == Some(Ending::Done) || (self.approve && rollout.ending.is_none())
            })
            .collect();
        if !exportable.is_empty() {
            return Ok(audiences::meant_by_component(&exportable));
        }
        match RolloutSelector::named(name).find(status, || Ok(Vec::new()))? {
            RolloutMatch::Tracked(rollout) => Ok(vec![rollout]),
            RolloutMatch::Past(_) => Ok(Vec::new()),
        }
    }

    fn plan_release(&self, choice: &Chosen) -> Result<PlannedRelease, Problem> {
        let release = &choice.release;
        let is_bound = is_bound(&release.manifest);
        if release.manifest.placement.is_some() && !is_bound {
            let todo = "release it without replicas; if it has state, with replicas = \"all\"";
            return Err(refused(release, "the fleet places its replicas", todo));
        }

        let needs_approval = match choice.ending {
            Some(Ending::Done) => false,
            Some(Ending::Stopped | Ending::Superseded) => {
                return Err(refused(release, "it was stopped or superseded", "export a later release"));
            }
            None if self.approve => true,
            None => {
                let todo = "wait for that, or sign for it as an operator with --approve";
                return Err(refused(release, "the fleet has not finished it", todo));
            }
        };
        Ok(PlannedRelease {
            rollout: release.rollout,
            title: title_of(&release.manifest),
            is_bound,
            needs_approval,
        })
    }

    /// Lists the blobs of each release. One that several share goes with the first.
    fn payloads<'a>(&self, chosen: &'a [Chosen], holders: Holders<'a>) -> Result<Vec<Payload<'a>>, Problem> {
        let mut listed = BTreeSet::new();
        let mut payloads = Vec::new();
        for choice in chosen {
            let release = &choice.release;
            let source = holders.blobs(release, release.manifest.tree);
            let mut blobs = self.blobs_of(choice, &source)?;
            blobs.retain(|(digest, _)| listed.insert(*digest));
            payloads.push(Payload { release, source, blobs });
        }
        Ok(payloads)
    }

    fn blobs_of(&self, choice: &Chosen, source: &Blobs<'_>) -> Result<Vec<(Digest, u64)>, Problem> {
        let release = &choice.release;
        let mut builds = release.manifest.all_builds();
        if !self.platforms.is_empty() {
            builds.retain(|build| build.platform.is_empty() || self.platforms.contains(&build.platform));
        }
        if builds.is_empty() {
            let why = format!("it has no build for {}", self.platforms.join(" or "));
            return Err(refused(release, why, "leave --platform out"));
        }

        // A machine uses a delta if it can, so a whole file has those too.
        let mut blobs: Vec<_> =
            builds.iter().flat_map(|build| &build.deltas).map(|delta| (delta.blob, delta.bytes)).collect();
        if self.delta {
            blobs.extend(earlier_deltas(choice, &builds, source));
            if blobs.is_empty() {
                return Err(refused(release, "it has no delta", "leave --delta out"));
            }
            return Ok(blobs);
        }

        for build in &builds {
            let index = source.join(&[build.tree]).ok_or_else(|| lacks_files(release))?;
            let tree = Tree::decode(&index).map_err(|_| lacks_files(release))?;
            blobs.push((build.tree, build.index_bytes));
            blobs.extend(chunks_of(&tree).map(|chunk| (digest_of(chunk), u64::from(chunk.bytes))));
        }
        Ok(blobs)
    }

    /// Returns the file to write. By default it is named after the newest release of the first component.
    fn path(&self, chosen: &[Chosen]) -> PathBuf {
        let first = &chosen[0].release.manifest;
        let newest = chosen
            .iter()
            .map(|choice| &choice.release.manifest)
            .filter(|manifest| manifest.component == first.component)
            .max_by_key(|manifest| manifest.order)
            .unwrap_or(first);
        let is_unsafe = |letter: char| !letter.is_ascii_alphanumeric() && !".-_".contains(letter);
        let version = newest.version.replace(is_unsafe, "_");
        let suffix = if self.delta { "-delta" } else { "" };
        let name = format!("{}-{version}{suffix}.{EXTENSION}", newest.component);

        let Some(out) = &self.out else { return name.into() };
        let is_folder = out.is_dir() || out.as_os_str().as_encoded_bytes().ends_with(b"/");
        if is_folder { out.join(name) } else { out.clone() }
    }
}

/// Returns the earlier deltas that lead to `builds`, as far as somebody still has them.
///
/// A delta shows what its release added, and the file leaves the fleet. So it gets none that leads to a version which its
/// audience was never meant to run: that of another environment, or one that was not completed.
fn earlier_deltas(choice: &Chosen, builds: &[Build], source: &Blobs<'_>) -> Vec<(Digest, u64)> {
    let mut ends: BTreeSet<Digest> = builds.iter().map(|build| build.tree).collect();
    ends.extend(builds.iter().flat_map(|build| &build.deltas).map(|delta| delta.from));
    let mut found = Vec::new();
    // Each is listed after the rest of its chain.
    for delta in &choice.release.manifest.earlier_deltas {
        let is_meant = choice.former_trees.contains(&delta.to);
        if is_meant && ends.contains(&delta.to) && source.join(&[delta.blob]).is_some() {
            ends.insert(delta.from);
            found.push((delta.blob, delta.bytes));
        }
    }
    found
}

/// Returns the facts of a rollout from the agent, if that tracks it, or else from its release directory.
fn facts_of(rollout: RolloutId, holders: Holders<'_>) -> Result<Vec<SignedFact>, Problem> {
    if let Some(Agent { daemon, node }) = holders.agent
        && tracked_rollout(node, rollout).is_some()
    {
        let answer = daemon.ask_for_bytes(node.node, &request::Outcome { rollout });
        let encoded = answer.map_err(|error| error.to_problem("cannot export the release"))?;
        return Ok(codec::decode(&encoded).unwrap_or_default());
    }
    match holders.local.iter().find(|release| release.rollout() == rollout) {
        Some(release) => Ok(vec![release.pinned_census()?.signed, release.signed().clone()]),
        None => Ok(Vec::new()),
    }
}

/// Signs an operator's promotion past the last member, which makes the release done.
fn approve(
    release: &PastRelease,
    facts: &[SignedFact],
    fleet: &FleetBundle,
    context: &Context,
) -> Result<SignedFact, Problem> {
    let pinned = facts.iter().find_map(|fact| match Fact::read_body(&fact.body, None) {
        Ok((_, Statement::Census(census))) => Some(census),
        _ => None,
    });
    let members = pinned.map_or(0, |census| release.manifest.members(&census).count());
    let done = Instruction::Promote(u32::try_from(members + 1).unwrap_or(u32::MAX));
    let policy = fleet.newest_policy();
    let keys = context.keys(RoleName::Operator)?;
    let signers = choose_signers_for(
        policy,
        RoleName::Operator,
        Subject::release(&release.manifest),
        &keys,
        "cannot approve the release",
    )?;
    let statement = command::statement(release.rollout, done, "approved for an export", policy.version);
    Ok(keys::sign_statement(fleet.fleet(), statement, &signers)?.signed)
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn only_what_is_done_or_approved_is_exported(
            endings in prop::collection::vec(
                prop::sample::select(vec![None, Some(Ending::Done), Some(Ending::Stopped), Some(Ending::Superseded)]),
                1..4,
            ),
            approve: bool,
        ) {
            let (keys, fleet) = testing::small_fleet();
            let release = PastRelease::of(testing::released(&fleet, "web", &keys.release).1, &fleet).unwrap();
            let chosen = endings.iter().map(|&ending| Chosen { release: release.clone(), facts: Vec::new(), ending, former_trees: BTreeSet::new() });
            let facts =
                ExportFacts { chosen: chosen.collect(), local: Vec::new(), connection: None, fleet, path: PathBuf::new() };
            let export = Export { releases: Vec::new(), out: None, delta: false, platforms: Vec::new(), approve };

            let done = endings.iter().filter(|ending| **ending == Some(Ending::Done)).count();
            let approved = endings.iter().filter(|ending| approve && ending.is_none()).count();
            let signs = export.plan(&facts).ok().map(|plan| plan.outline().signs.len());
            prop_assert_eq!(signs, (done + approved == endings.len()).then_some(approved));
        }
    }
}
