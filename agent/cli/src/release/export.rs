//! `swell release export`: writes releases into one file, for machines without a network.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::calls::{Call, Caller};
use groundswell_api::command;
use groundswell_delta::Tree;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::open_regular;
use groundswell_release::export::{EXTENSION, Head, Writer};
use groundswell_release::problem::Problem;
use groundswell_release::publish::BATCHED_BYTES_MAX;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::rollback::PastRelease;
use groundswell_release::signers::choose_signers;
use groundswell_release::{audiences, keys, platforms};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::bytes;
use serde_json::json;

use super::released_files::{Blobs, Holders, chunks_of, digest_of};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::rollout::find::{RolloutMatch, RolloutSelector};

const BLOBS_AT_ONCE: usize = 256;

/// Writes releases into one file, for machines without a network
#[derive(Args, Debug)]
#[command(
    after_help = "The file holds the proof that the fleet has finished each release, or with --approve an operator's \
signature in its place.

EXAMPLES:
  swell release export web --out /media/stick
  swell release export web web-config --delta --out update.swell
  swell release export web-1.2.0.release --approve   # needs no agent"
)]
pub struct ExportArgs {
    /// Components (their newest done releases), versions, rollout ids, or release directories
    #[arg(required = true, value_name = "RELEASE")]
    releases: Vec<String>,
    /// The file, or a folder for it [default: COMPONENT-VERSION.swell]
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,
    /// Only the deltas: small, but only for machines that run a version which the release has a delta from
    #[arg(long)]
    delta: bool,
    /// Only the builds for these platforms [default: all]
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',', value_parser = platforms::parse)]
    platform: Vec<String>,
    /// Sign as an operator that it is done. If this reaches the fleet, all its machines take it without waves
    #[arg(long)]
    approve: bool,
}

/// A release, and the facts that an agent needs for it.
struct Chosen {
    release: PastRelease,
    facts: Vec<SignedFact>,
}

type Agent<'a> = Option<(&'a Daemon, &'a Status)>;

fn refused(release: &PastRelease, why: impl Into<String>, todo: &str) -> CliError {
    CliError::new(
        Code::Refused,
        format!("cannot export {} {}", release.manifest.component, release.manifest.version),
        why,
        todo,
    )
}

pub(super) fn run(args: &ExportArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let (folders, names): (Vec<&String>, Vec<&String>) = args
        .releases
        .iter()
        .partition(|text| ReleaseSet::open(Path::new(text)).is_ok() || text.contains('/'));
    let sets = folders.iter().map(|path| ReleaseSet::open(Path::new(path))).collect::<Result<Vec<_>, _>>()?;
    let local: Vec<ReleaseDirectory> = sets.iter().flat_map(ReleaseSet::releases).cloned().collect();
    let connected = context.daemon().and_then(|daemon| Ok((daemon.status()?.node, daemon)));
    let connected = if names.is_empty() && args.approve { connected.ok() } else { Some(connected?) };
    let agent = connected.as_ref().map(|(status, daemon)| (daemon, status));
    let fleet = super::documents(&context.directory, agent.map(|(daemon, _)| daemon))?;
    let mut rollouts: Vec<RolloutId> = local.iter().map(ReleaseDirectory::rollout).collect();
    for (name, (_, status)) in names.iter().flat_map(|name| Some(name).zip(agent)) {
        rollouts.extend(find(name, status, args.approve)?);
    }
    let mut seen = BTreeSet::new();
    rollouts.retain(|rollout| seen.insert(*rollout));
    let chosen = rollouts
        .iter()
        .map(|rollout| args.choose(*rollout, &local, agent, &fleet, context))
        .collect::<Result<Vec<_>, _>>()?;
    let holders = Holders { local: &local, agent };
    let mut listed = BTreeSet::new();
    let mut parts = Vec::new();
    for Chosen { release, .. } in &chosen {
        let source = holders.blobs(release, release.manifest.tree);
        let mut blobs = args.blobs_of(release, &source)?;
        blobs.retain(|(digest, _)| listed.insert(*digest));
        parts.push((release, source, blobs));
    }
    let documents = fleet.facts().into_iter().chain(fleet.inventory().map(|(_, fact)| fact.signed.clone()));
    let facts = documents.chain(chosen.iter().flat_map(|one| one.facts.clone())).collect();
    let blobs: Vec<_> = parts.iter().flat_map(|(.., blobs)| blobs.iter().copied()).collect();
    let of_first =
        chosen.iter().filter(|one| one.release.manifest.component == chosen[0].release.manifest.component);
    let path =
        args.path(&of_first.max_by_key(|one| one.release.manifest.order).unwrap_or(&chosen[0]).release);
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty() && !folder.is_dir()) {
        let what = format!("cannot write {}", path.display());
        let why = format!("there is no folder {}", folder.display());
        return Err(CliError::new(Code::BadInput, what, why, "make the folder, or mount the stick"));
    }
    let mut writer = Writer::begin(&path, &Head::new(fleet.fleet(), facts, rollouts.clone(), &blobs))?;
    let progress = ProgressDisplay::new(context.screen);
    let total = blobs.iter().map(|(_, bytes)| bytes).sum();
    let mut done = 0;
    for (release, source, blobs) in &parts {
        let is_small = |(_, bytes): &(Digest, u64)| *bytes <= BATCHED_BYTES_MAX as u64;
        for batch in blobs
            .chunk_by(|one, next| is_small(one) && is_small(next))
            .flat_map(|run| run.chunks(BLOBS_AT_ONCE))
        {
            match local
                .iter()
                .map(|one| one.blob_path(&batch[0].0))
                .find(|path| !is_small(&batch[0]) && path.exists())
            {
                Some(path) => copy(&path, batch[0].0, &mut writer)?,
                None => writer.add(
                    &source
                        .join(&batch.iter().map(|(digest, _)| *digest).collect::<Vec<_>>())
                        .ok_or_else(|| lacks_files(release))?,
                )?,
            }
            done += batch.iter().map(|(_, bytes)| bytes).sum::<u64>();
            progress.set_bytes("writing", done, Some(total));
        }
    }
    let size = writer.finish()?;
    drop(progress);
    let titles: Vec<String> = chosen
        .iter()
        .map(|one| format!("{} {}", one.release.manifest.component, one.release.manifest.version))
        .collect();
    let mut text = format!(
        "wrote {} with {}: {}{}\n",
        path.display(),
        titles.join(", "),
        bytes(size),
        if args.delta { ", deltas only" } else { "" }
    );
    if path.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case(EXTENSION)) {
        text += &format!("note: a watched folder finds only names that end in .{EXTENSION}\n");
    }
    text += &context.screen.faint("next, on the machine: swell release import FILE\n");
    Ok(CommandOutput::new(
        text,
        &json!({ "file": path, "bytes": size, "rollouts": rollouts, "delta": args.delta }),
    ))
}

fn lacks_files(release: &PastRelease) -> CliError {
    refused(
        release,
        "no machine that answers has all its files, or a delta is above 64 MiB",
        "name its release directory",
    )
}

/// A component stands for its newest release of each audience, and a part for its whole bundle.
fn find(name: &str, status: &Status, may_be_unfinished: bool) -> Result<Vec<RolloutId>, CliError> {
    let all = status.rollouts.iter().filter(|one| one.component.as_str() == name.trim());
    let all: Vec<_> = all
        .filter(|one| one.ending == Some(Ending::Done) || may_be_unfinished && one.ending.is_none())
        .collect();
    let found = match all.is_empty() {
        false => audiences::meant_by_component(&all),
        true => match RolloutSelector::named(name).find(status, || Ok(Vec::new()))? {
            RolloutMatch::Tracked(one) => vec![one],
            RolloutMatch::Past(_) => Vec::new(),
        },
    };
    Ok(found
        .iter()
        .flat_map(|one| one.gates.bundle.iter().filter_map(|part| part.rollout).chain([one.rollout]))
        .collect())
}

fn copy(path: &Path, digest: Digest, writer: &mut Writer) -> Result<(), Problem> {
    let mut file = open_regular(path)?;
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; 1 << 20];
    while let read @ 1.. = file.read(&mut buffer).map_err(|error| Problem::reading(path, &error))? {
        hasher.update(&buffer[..read]);
        writer.add(&buffer[..read])?;
    }
    match Digest(*hasher.finalize().as_bytes()) == digest {
        true => Ok(()),
        false => Err(Problem::bad_input(
            format!("cannot export {}", path.display()),
            "it is damaged",
            "build the release again",
        )),
    }
}

impl ExportArgs {
    fn path(&self, first: &PastRelease) -> PathBuf {
        let version = first
            .manifest
            .version
            .replace(|letter: char| !letter.is_ascii_alphanumeric() && !".-_".contains(letter), "_");
        let name = format!(
            "{}-{version}{}.{EXTENSION}",
            first.manifest.component,
            if self.delta { "-delta" } else { "" }
        );
        match &self.out {
            Some(out) if !out.is_dir() && !out.as_os_str().as_encoded_bytes().ends_with(b"/") => out.clone(),
            folder => folder.clone().unwrap_or_default().join(name),
        }
    }

    fn choose(
        &self,
        rollout: RolloutId,
        local: &[ReleaseDirectory],
        agent: Agent<'_>,
        fleet: &FleetBundle,
        context: &Context,
    ) -> Result<Chosen, CliError> {
        let tracked = agent.and_then(|(daemon, status)| {
            Some((daemon, status.node, status.rollouts.iter().find(|one| one.rollout == rollout)?))
        });
        let mut facts = match (tracked, local.iter().find(|one| one.rollout() == rollout)) {
            (Some((daemon, node, _)), _) => {
                let answer = daemon
                    .run(async |client| client.call_with::<()>(node, Call::Outcome { rollout }, &[]).await);
                codec::decode(
                    &answer.map_err(|error| CliError::of_call("cannot export the release", &error))?.1,
                )
                .unwrap_or_default()
            }
            (None, Some(folder)) => vec![folder.pinned_census()?.signed, folder.signed().clone()],
            (None, None) => Vec::new(),
        };
        let release =
            facts.iter().find_map(|fact| PastRelease::of(fact.clone(), fleet)).ok_or_else(|| {
                CliError::new(
                    Code::BadInput,
                    format!("cannot export {}", rollout.0.short()),
                    "this fleet's keys have not signed it",
                    "sign it with `swell release sign`",
                )
            })?;
        match tracked.and_then(|(.., one)| one.ending) {
            _ if release.manifest.placement.is_some() => {
                return Err(refused(
                    &release,
                    "the fleet places its replicas",
                    "release it without replicas",
                ));
            }
            Some(Ending::Done) => {}
            Some(Ending::Stopped | Ending::Superseded) => {
                return Err(refused(&release, "it was stopped or superseded", "export a later release"));
            }
            None if !self.approve => {
                return Err(refused(
                    &release,
                    "the fleet has not finished it",
                    "wait for that, or sign for it as an operator with --approve",
                ));
            }
            None => {
                facts.push(approve(&release, &facts, fleet, context)?);
                if context.directory.bundle_path().exists() {
                    context.directory.record_exported(&release.manifest)?;
                }
            }
        }
        Ok(Chosen { release, facts })
    }

    /// A machine uses a delta if it can, so a whole file has those too.
    fn blobs_of(&self, release: &PastRelease, source: &Blobs<'_>) -> Result<Vec<(Digest, u64)>, CliError> {
        let mut builds = release.manifest.all_builds();
        builds.retain(|one| {
            self.platform.is_empty() || one.platform.is_empty() || self.platform.contains(&one.platform)
        });
        if builds.is_empty() {
            return Err(refused(
                release,
                format!("it has no build for {}", self.platform.join(" or ")),
                "leave --platform out",
            ));
        }
        let mut blobs: Vec<_> =
            builds.iter().flat_map(|one| &one.deltas).map(|delta| (delta.blob, delta.bytes)).collect();
        if self.delta && blobs.is_empty() {
            return Err(refused(release, "it has no delta", "leave --delta out"));
        }
        for build in builds.iter().filter(|_| !self.delta) {
            let tree = source
                .join(&[build.tree])
                .and_then(|index| Tree::decode(&index).ok())
                .ok_or_else(|| lacks_files(release))?;
            blobs.push((build.tree, build.index_bytes));
            blobs.extend(chunks_of(&tree).map(|chunk| (digest_of(chunk), u64::from(chunk.bytes))));
        }
        Ok(blobs)
    }
}

/// A promotion to done.
fn approve(
    release: &PastRelease,
    facts: &[SignedFact],
    fleet: &FleetBundle,
    context: &Context,
) -> Result<SignedFact, CliError> {
    let pinned =
        facts.iter().find_map(|fact| match groundswell_protocol::facts::Fact::read_body(&fact.body, None) {
            Ok((_, Statement::Census(census))) => Some(census),
            _ => None,
        });
    let members = pinned.map_or(0, |census| release.manifest.members(&census).count());
    let done = Instruction::Promote(u32::try_from(members + 1).unwrap_or(u32::MAX));
    let policy = fleet.newest_policy();
    let keys = context.keys(RoleName::Operator)?;
    let signers = choose_signers(policy, RoleName::Operator, &keys, "cannot approve the release")?;
    let statement = command::statement(release.rollout, done, "approved for an export", policy.version);
    Ok(keys::sign_statement(fleet.fleet(), statement, &signers)?.signed)
}
