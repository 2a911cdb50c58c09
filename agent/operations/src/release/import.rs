//! Hands an exported file to this machine's agent.

use std::collections::BTreeSet;
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_api::calls::request;
use groundswell_api::client::ClientErrorKind;
use groundswell_explain::health::member;
use groundswell_explain::outline::Outline;
use groundswell_protocol::committee::{Committee, majority};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{BadFact, Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::SlotRecord;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::earlier_deltas::Chains;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::export::{Exported, damaged};
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_release::publish::BATCHED_BYTES_MAX;
use groundswell_units::formatting::literal;
use serde::Serialize;
use tokio::io::AsyncReadExt as _;

use crate::catalog::{title_of, tracked_rollout};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::may_answer;
use crate::operation::{Operation, Plan};

const BATCH_BYTES: u64 = 8 << 20;
const BATCH_BLOBS: usize = 4_096;

pub struct Import {
    pub file: PathBuf,
}

pub struct ImportFacts {
    exported: Exported,
    daemon: Daemon,
    status: Status,
    platform: String,
}

/// What becomes of each release in a file, and the facts that the agent gets.
pub struct ImportPlan {
    entries: Vec<Entry>,
    facts: Vec<SignedFact>,
}

impl Plan for ImportPlan {
    fn outline(&self) -> Outline {
        Outline { steps: self.entries.iter().map(Entry::describe).collect(), ..Outline::default() }
    }
}

#[derive(Serialize)]
pub struct Imported {
    pub releases: Vec<Entry>,
    pub read_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Imported,
    RunsAlready,
    Refused(String),
}

#[derive(Clone, Serialize)]
pub struct Entry {
    rollout: RolloutId,
    name: String,
    outcome: Outcome,
}

impl Entry {
    pub fn describe(&self) -> String {
        match &self.outcome {
            Outcome::Imported => format!("{} is imported, and goes on trial", literal(&self.name)),
            Outcome::RunsAlready => format!("{} runs here already", literal(&self.name)),
            Outcome::Refused(why) => literal(&format!("{} is left out: it {why}", self.name)),
        }
    }
}

impl Operation for Import {
    type Facts = ImportFacts;
    type Plan = ImportPlan;
    type Outcome = Imported;

    fn gather(&self, context: &Context) -> Result<ImportFacts, Problem> {
        let daemon = context.machine_daemon()?;
        let exported = Exported::open(&self.file)?;
        let status = daemon.status()?.node;
        let platform = platform_of(&daemon, &status);
        Ok(ImportFacts { exported, daemon, status, platform })
    }

    fn plan(&self, facts: &ImportFacts) -> Result<ImportPlan, Problem> {
        let ImportFacts { exported, status, platform, .. } = facts;
        if exported.head.fleet != status.fleet {
            let why = format!(
                "it is for fleet {}, and this machine belongs to {}",
                exported.head.fleet.0.short(),
                status.fleet.0.short()
            );
            return Err(refused(&self.file, why, "export the release from this machine's fleet"));
        }
        let plan = select_releases(exported, &self.file, status, platform)?;
        fail_if_all_refused(&plan.entries, &self.file)?;
        Ok(plan)
    }

    fn apply(
        &self,
        plan: &ImportPlan,
        facts: &mut ImportFacts,
        context: &Context,
    ) -> Result<Imported, Problem> {
        let ImportFacts { exported, daemon, .. } = &*facts;
        let imported = plan.entries.iter().filter(|entry| entry.outcome == Outcome::Imported);
        let wanted: Vec<RolloutId> = imported.map(|entry| entry.rollout).collect();
        let mut read_bytes = 0;
        if !wanted.is_empty() {
            read_bytes = upload(exported, &self.file, daemon, context)?;
            daemon.request(async |client| client.import(plan.facts.clone(), wanted).await)?;
        }

        let mut releases = plan.entries.clone();
        note_agent_refusals(&mut releases, &daemon.status()?.node, &self.file)?;
        fail_if_all_refused(&releases, &self.file)?;
        Ok(Imported { releases, read_bytes })
    }
}

fn refused(path: &Path, why: impl std::fmt::Display, todo: &str) -> Problem {
    Problem::refused(format!("cannot import {}", path.display()), why, todo)
}

/// Returns the agent's platform, or this program's if the agent does not say it.
fn platform_of(daemon: &Daemon, status: &Status) -> String {
    let answer = daemon.ask(status.node, &request::Platform).ok();
    answer.and_then(|platform| platform.name).unwrap_or_else(platforms::own)
}

fn select_releases(
    exported: &Exported,
    path: &Path,
    status: &Status,
    platform: &str,
) -> Result<ImportPlan, Problem> {
    let in_file = exported.head.blobs().map(|(digest, _)| digest).collect();
    let mut entries = Vec::new();
    let mut facts = exported.head.facts.clone();
    for &rollout in &exported.head.rollouts {
        let manifest = manifest_of(rollout, exported, path)?;
        let outcome = if is_for_others(&manifest, exported, status) {
            Outcome::Refused("is for other labels".to_owned())
        } else if let Err(why) = check_home(&manifest, exported, status) {
            Outcome::Refused(why.to_owned())
        } else {
            judge(rollout, &manifest, status, platform, &in_file)
        };
        // An always-on member would pass it on to the fleet. The parts of a bundle need each other's manifests.
        if matches!(outcome, Outcome::Refused(_)) && manifest.bundle.is_none() {
            facts.retain(|fact| body_id(&fact.body) != rollout.0);
        }
        entries.push(Entry { rollout, name: title_of(&manifest), outcome });
    }
    Ok(ImportPlan { entries, facts })
}

fn fail_if_all_refused(entries: &[Entry], path: &Path) -> Result<(), Problem> {
    let mut reasons = Vec::new();
    for entry in entries {
        let Outcome::Refused(why) = &entry.outcome else { return Ok(()) };
        reasons.push(literal(&format!("{} {why}", entry.name)));
    }
    Err(refused(path, reasons.join("; "), "export the newest release for this machine, without --delta"))
}

/// Corrects the entries by what the agent has made of the import.
fn note_agent_refusals(entries: &mut [Entry], status: &Status, path: &Path) -> Result<(), Problem> {
    let is_member = status.members.iter().any(|member| member.enrolment.node == status.node);
    for entry in entries.iter_mut().filter(|entry| entry.outcome == Outcome::Imported) {
        if !is_member {
            let todo = format!("run `swell fleet enrol {} --device`, and export again", status.node);
            return Err(refused(path, "this machine is not in the member list that it holds", &todo));
        }
        if tracked_rollout(status, entry.rollout).is_some_and(|rollout| rollout.my_stage == Stage::NotMine) {
            let why = "is for other labels, or this machine does not take that component";
            entry.outcome = Outcome::Refused(why.to_owned());
        }
    }
    Ok(())
}

/// Reads a manifest from the file without verifying it. The agent does that.
fn manifest_of(rollout: RolloutId, exported: &Exported, path: &Path) -> Result<Arc<Manifest>, Problem> {
    let todo = "update this agent first, or export it again";
    let signed = exported.head.facts.iter().find(|fact| body_id(&fact.body) == rollout.0);
    match signed.map(|fact| Fact::read_body(&fact.body, None)) {
        Some(Ok((_, Statement::Manifest(manifest)))) => Ok(manifest),
        Some(Err(BadFact::NeedsAgent(needs))) => Err(refused(path, format!("it needs agent {needs}"), todo)),
        _ => Err(refused(path, "a manifest in it cannot be read", todo)),
    }
}

/// Whether the release leaves this machine out, both by the labels that it knows and by those that the file may bring.
fn is_for_others(manifest: &Manifest, exported: &Exported, status: &Status) -> bool {
    let Some(machine) = status.members.iter().find(|member| member.enrolment.node == status.node) else {
        return false;
    };
    if manifest.select.selects(&machine.enrolment) {
        return false;
    }
    let selects_machine = |fact: &SignedFact| match Fact::read_body(&fact.body, None) {
        Ok((_, Statement::Census(census))) => {
            census.member(&status.node).is_some_and(|member| manifest.select.includes(&census, member))
        }
        Ok((_, Statement::Inventory(inventory))) => {
            let mut relabelled = machine.enrolment.clone();
            relabelled.description.labels = inventory.labels(&status.node).iter().cloned().collect();
            manifest.select.selects(&relabelled)
        }
        _ => false,
    };
    !exported.head.facts.iter().any(selects_machine)
}

/// Fails if the release is bound to a machine, and would not start on this one.
fn check_home(manifest: &Manifest, exported: &Exported, status: &Status) -> Result<(), &'static str> {
    if manifest.placement.is_none() {
        return Ok(());
    }
    let census = pinned_census(manifest, exported).ok_or("comes without its member list")?;
    if !is_home(manifest, &census, status) {
        return Err(
            "stays with its data on another machine (for data on each, deploy it with replicas = \"all\", \
                    or in Compose with `mode: global`)",
        );
    }

    let local = status.components.iter().find(|local| local.component == manifest.component);
    let is_installed =
        local.is_some_and(|local| local.installed.active.is_some() || local.installed.trial.is_some());
    // Once a release is done, only the grantors can give a machine its first replica.
    if !is_installed && !hears_grantors(manifest, &census, status) {
        return Err("needs the fleet for its first start (connect this machine, or deploy it with \
                    replicas = \"all\", or in Compose with `mode: global`)");
    }
    Ok(())
}

fn pinned_census(manifest: &Manifest, exported: &Exported) -> Option<Arc<Census>> {
    let signed = exported.head.facts.iter().find(|fact| body_id(&fact.body) == manifest.census)?;
    match Fact::read_body(&signed.body, None) {
        Ok((_, Statement::Census(census))) => Some(census),
        _ => None,
    }
}

fn is_home(manifest: &Manifest, census: &Census, status: &Status) -> bool {
    let id = GroupId::of(&manifest.component, &manifest.select);
    // The agent may know of a move since the release was signed.
    let known = status.placement.groups.iter().find(|group| group.id == id && group.order >= manifest.order);
    match known.and_then(|group| group.fixed.as_ref()) {
        Some(machines) => machines.contains(&status.node),
        None => manifest.members(census).any(|machine| machine.node == status.node),
    }
}

fn hears_grantors(manifest: &Manifest, census: &Census, status: &Status) -> bool {
    let grantors = Committee::SeatGrantors.members_for(census, &manifest.select.rings);
    let known = grantors.iter().filter_map(|node| member(status, node));
    known.filter(|grantor| may_answer(grantor, status)).count() >= majority(grantors.len())
}

/// Decides whether the release is new to this machine, and can be built from the blobs in the file.
fn judge(
    rollout: RolloutId,
    manifest: &Manifest,
    status: &Status,
    platform: &str,
    in_file: &BTreeSet<Digest>,
) -> Outcome {
    let installed = status
        .components
        .iter()
        .find(|local| local.component == manifest.component)
        .map(|local| &local.installed);
    let slots: Vec<&SlotRecord> = installed
        .iter()
        .flat_map(|slots| [&slots.active, &slots.previous, &slots.anchor])
        .flatten()
        .collect();
    let active = installed.and_then(|slots| slots.active.as_ref());
    let Some(build) = manifest.for_platform(platform) else {
        return Outcome::Refused(format!("has no build for {platform}"));
    };
    let mut deltas = manifest.all_deltas();
    deltas.retain(|delta| in_file.contains(&delta.blob));
    let bases: Vec<Digest> = slots.iter().map(|slot| slot.tree).collect();
    let has_base = !Chains::to(build.tree, &deltas).cheapest_from(&bases).is_empty();
    match active {
        Some(active) if active.rollout == rollout => Outcome::RunsAlready,
        Some(active) if active.order >= manifest.order => {
            Outcome::Refused(format!("is older than {}, which runs here", active.version))
        }
        _ if has_base || in_file.contains(&build.tree) => Outcome::Imported,
        _ => Outcome::Refused(format!(
            "is in the file neither in full for {platform}, nor as a delta from {}",
            active.map_or("nothing", |active| &active.version)
        )),
    }
}

/// Where a blob lies in the exported file.
struct Extent {
    digest: Digest,
    offset: u64,
    bytes: u64,
}

/// Sends the blobs that the agent lacks, and returns their size.
fn upload(exported: &Exported, path: &Path, daemon: &Daemon, context: &Context) -> Result<u64, Problem> {
    let missing = missing_blobs(exported, daemon)?;
    let total = missing.iter().map(|blob| blob.bytes).sum();
    let progress = context.observer.meter();

    let mut batch = Vec::new();
    let mut sent = 0;
    let mut done = 0;
    for (index, blob) in missing.iter().enumerate() {
        match usize::try_from(blob.bytes) {
            Ok(size) if size <= BATCHED_BYTES_MAX => {
                batch.push((blob.digest, blob.read(size, exported, path)?));
            }
            _ => blob.stream(exported, path, daemon)?,
        }
        done += blob.bytes;

        let is_full = done - sent >= BATCH_BYTES || batch.len() == BATCH_BLOBS;
        let is_last = index + 1 == missing.len();
        if !batch.is_empty() && (is_full || is_last) {
            let blobs = std::mem::take(&mut batch);
            daemon.request(async |client| client.put_blobs(blobs).await)?;
            sent = done;
        }
        progress.set_bytes("reading", done, Some(total));
    }
    Ok(total)
}

fn missing_blobs(exported: &Exported, daemon: &Daemon) -> Result<Vec<Extent>, Problem> {
    let digests: Vec<Digest> = exported.head.blobs().map(|(digest, _)| digest).collect();
    let missing = BTreeSet::from_iter(daemon.request(async |client| client.missing(&digests).await)?);
    let mut extents = Vec::new();
    let mut offset = exported.start;
    for (digest, bytes) in exported.head.blobs() {
        if missing.contains(&digest) {
            extents.push(Extent { digest, offset, bytes });
        }
        offset += bytes;
    }
    Ok(extents)
}

impl Extent {
    /// Reads a small blob, and verifies it.
    fn read(&self, size: usize, exported: &Exported, path: &Path) -> Result<Vec<u8>, Problem> {
        let mut content = vec![0; size];
        exported.file.read_exact_at(&mut content, self.offset).map_err(|error| unreadable(path, &error))?;
        if Digest::of(&content) != self.digest {
            return Err(self.damage(path));
        }
        Ok(content)
    }

    /// Streams a large blob to the agent, which verifies it.
    fn stream(&self, exported: &Exported, path: &Path, daemon: &Daemon) -> Result<(), Problem> {
        let mut file = exported.file.try_clone().map_err(|error| unreadable(path, &error))?;
        file.seek(SeekFrom::Start(self.offset)).map_err(|error| unreadable(path, &error))?;
        let answer = daemon.run(async |client| {
            let content = tokio::fs::File::from_std(file).take(self.bytes);
            client.put_blob(self.digest, self.bytes, content).await
        });
        match answer {
            Ok(()) => Ok(()),
            Err(error) if error.kind == ClientErrorKind::BadInput => Err(self.damage(path)),
            Err(error) => Err(error.into()),
        }
    }

    fn damage(&self, path: &Path) -> Problem {
        damaged(path, format!("it is damaged after byte {}", self.offset))
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> Problem {
    let why = format!("it cannot be read to its end ({error}); what has arrived is kept for the next try");
    damaged(path, why)
}

#[cfg(test)]
mod tests {
    use groundswell_release::rollback::PastRelease;
    use groundswell_release::{sample, testing};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn only_a_later_release_with_its_files_is_imported(running in 1..4u64, offered in 1..4u64, has_files: bool) {
            let (keys, fleet) = testing::small_fleet();
            let release = PastRelease::of(testing::released(&fleet, "web", &keys.release).1, &fleet).unwrap();
            let mut manifest = Manifest::clone(&release.manifest);
            manifest.order.sequence = offered;
            let mut status = sample::status(Vec::new());
            status.components = vec![sample::component("web", "1.0")];
            status.components[0].installed.active.as_mut().unwrap().order.sequence = running;
            let in_file = BTreeSet::from_iter(has_files.then_some(manifest.tree));

            let outcome = judge(release.rollout, &manifest, &status, "amd64", &in_file);
            prop_assert_eq!(outcome == Outcome::Imported, offered > running && has_files);
        }
    }
}
