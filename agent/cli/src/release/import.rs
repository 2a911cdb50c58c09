//! `swell release import`: hands an exported file to this machine's agent.

use std::collections::BTreeSet;
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use groundswell_api::client::ClientErrorKind;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{BadFact, Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::SlotRecord;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::export::{Exported, damaged};
use groundswell_release::platforms;
use groundswell_release::publish::BATCHED_BYTES_MAX;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, literal};
use groundswell_units::formatting::bytes;
use serde::Serialize;
use tokio::io::AsyncReadExt as _;

use crate::context::Context;
use crate::daemon::Daemon;

const BATCH_BYTES: u64 = 8 << 20;
const BATCH_BLOBS: usize = 4_096;

/// Installs an exported file on this machine, with the usual trial and way back
#[derive(Args, Debug)]
#[command(
    after_help = "The file can be removed once this has ended. The site's other machines that are cut off then take \
the release from this one. With `import_from` in agent.toml, the agent does this by itself.

EXAMPLES:
  swell release import /media/stick/web-1.2.0.swell"
)]
pub struct ImportArgs {
    /// A file that `swell release export` wrote
    file: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Imported,
    RunsAlready,
    Refused(String),
}

#[derive(Serialize)]
struct Entry {
    rollout: RolloutId,
    name: String,
    outcome: Outcome,
}

pub(super) fn run(args: &ImportArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let path = &args.file;
    let daemon = context.machine_daemon()?;
    let exported = Exported::open(path)?;
    let status = daemon.status()?.node;
    let refuse = |why: String, todo: &str| {
        CliError::new(Code::Refused, format!("cannot import {}", path.display()), why, todo)
    };
    if exported.head.fleet != status.fleet {
        let why = format!(
            "it is for fleet {}, and this machine belongs to {}",
            exported.head.fleet.0.short(),
            status.fleet.0.short()
        );
        return Err(refuse(why, "export the release from this machine's fleet"));
    }
    let platform = daemon
        .call::<groundswell_api::calls::Platform>(status.node, groundswell_api::calls::Call::Platform)
        .ok()
        .and_then(|own| own.name);
    let in_file = exported.head.blobs().map(|(digest, _)| digest).collect();
    let platform = platform.unwrap_or_else(platforms::own);
    let mut entries = Vec::new();
    let mut facts = exported.head.facts.clone();
    for rollout in &exported.head.rollouts {
        let manifest = manifest_of(*rollout, &exported)
            .map_err(|why| refuse(why, "update this agent first, or export it again"))?;
        let name = format!("{} {}", manifest.component, manifest.version);
        let outcome = match is_for_others(&manifest, &exported, &status) {
            true => Outcome::Refused("is for other labels".to_owned()),
            false => judge(*rollout, &manifest, &status, &platform, &in_file),
        };
        // An always-on member would pass it on to the fleet. The parts of a bundle need each other's manifests.
        if matches!(outcome, Outcome::Refused(_)) && manifest.bundle.is_none() {
            facts.retain(|fact| body_id(&fact.body) != rollout.0);
        }
        entries.push(Entry { rollout: *rollout, name, outcome });
    }
    let check = |entries: &[Entry]| {
        let why = |one: &Entry| {
            if let Outcome::Refused(why) = &one.outcome {
                Some(literal(&format!("{} {why}", one.name)))
            } else {
                None
            }
        };
        let all = entries.iter().map(why).collect::<Option<Vec<_>>>();
        all.map_or(Ok(()), |all| {
            Err(refuse(all.join("; "), "export the newest release for this machine, whole"))
        })
    };
    check(&entries)?;
    let wanted: Vec<RolloutId> =
        entries.iter().filter(|one| one.outcome == Outcome::Imported).map(|one| one.rollout).collect();
    let mut read = 0;
    if !wanted.is_empty() {
        read = upload(&exported, path, &daemon, context.screen)?;
        daemon.request(async |client| client.import(facts, wanted).await)?;
    }
    let status = daemon.status()?.node;
    for entry in entries.iter_mut().filter(|one| one.outcome == Outcome::Imported) {
        if status.members.iter().all(|member| member.enrolment.node != status.node) {
            return Err(refuse(
                "this machine is not in the census that it holds".to_owned(),
                &format!("run `swell fleet enrol {} --device`, and export again", status.node),
            ));
        }
        if status.rollouts.iter().any(|one| one.rollout == entry.rollout && one.my_stage == Stage::NotMine) {
            entry.outcome = Outcome::Refused(
                "is for other labels, or this machine does not take that component".to_owned(),
            );
        }
    }
    check(&entries)?;
    let line = |one: &Entry| match &one.outcome {
        Outcome::Imported => format!("{} is imported, and goes on trial\n", literal(&one.name)),
        Outcome::RunsAlready => format!("{} runs here already\n", literal(&one.name)),
        Outcome::Refused(why) => literal(&format!("{} is left out: it {why}", one.name)) + "\n",
    };
    let text = entries.iter().map(line).collect::<String>()
        + &format!("read {}; the file can be removed\n", bytes(read))
        + &context.next("status");
    Ok(CommandOutput::new(text, &serde_json::json!({ "releases": entries, "read_bytes": read })))
}

/// Not verified: the agent does that.
fn manifest_of(rollout: RolloutId, exported: &Exported) -> Result<Arc<Manifest>, String> {
    let signed = exported.head.facts.iter().find(|fact| body_id(&fact.body) == rollout.0);
    match signed.map(|fact| Fact::read_body(&fact.body, None)) {
        Some(Ok((_, Statement::Manifest(manifest)))) => Ok(manifest),
        Some(Err(BadFact::NeedsAgent(needs))) => Err(format!("it needs agent {needs}")),
        _ => Err("a manifest in it cannot be read".to_owned()),
    }
}

/// By the labels that the machine knows of, and those that the file may bring.
fn is_for_others(manifest: &Manifest, exported: &Exported, status: &Status) -> bool {
    let known = status.members.iter().map(|member| &member.enrolment).find(|one| one.node == status.node);
    let may_change_that = |fact: &SignedFact| match Fact::read_body(&fact.body, None) {
        Ok((_, Statement::Census(census))) => {
            census.member(&status.node).is_some_and(|member| manifest.select.includes(&census, member))
        }
        Ok((_, Statement::Inventory(inventory))) => known.is_some_and(|one| {
            let mut relabelled = one.clone();
            relabelled.description.labels = inventory.labels(&status.node).iter().cloned().collect();
            manifest.select.selects(&relabelled)
        }),
        _ => false,
    };
    known.is_some_and(|one| !manifest.select.selects(one)) && !exported.head.facts.iter().any(may_change_that)
}

fn judge(
    rollout: RolloutId,
    manifest: &Manifest,
    status: &Status,
    platform: &str,
    in_file: &BTreeSet<Digest>,
) -> Outcome {
    let installed =
        status.components.iter().find(|one| one.component == manifest.component).map(|one| &one.installed);
    let slots: Vec<&SlotRecord> =
        installed.iter().flat_map(|all| [&all.active, &all.previous, &all.anchor]).flatten().collect();
    let active = installed.and_then(|all| all.active.as_ref());
    let Some(build) = manifest.for_platform(platform) else {
        return Outcome::Refused(format!("has no build for {platform}"));
    };
    let has_base = build
        .deltas
        .iter()
        .any(|delta| in_file.contains(&delta.blob) && slots.iter().any(|slot| slot.tree == delta.from));
    match active {
        Some(active) if active.rollout == rollout => Outcome::RunsAlready,
        Some(active) if active.order >= manifest.order => {
            Outcome::Refused(format!("is older than {}, which runs here", active.version))
        }
        _ if has_base || in_file.contains(&build.tree) => Outcome::Imported,
        _ => Outcome::Refused(format!(
            "is in the file neither whole for {platform}, nor as a delta from {}",
            active.map_or("nothing", |active| &active.version)
        )),
    }
}

/// Sends the blobs that the agent lacks, and returns their size.
fn upload(exported: &Exported, path: &Path, daemon: &Daemon, screen: Screen) -> Result<u64, CliError> {
    let digests: Vec<Digest> = exported.head.blobs().map(|(digest, _)| digest).collect();
    let missing = BTreeSet::from_iter(daemon.request(async |client| client.missing(&digests).await)?);
    let placed = exported.head.blobs().scan(exported.start, |end, (digest, bytes)| {
        Some((digest, std::mem::replace(end, *end + bytes), bytes))
    });
    let wanted: Vec<(Digest, u64, u64)> = placed.filter(|(digest, ..)| missing.contains(digest)).collect();
    let total = wanted.iter().map(|(.., bytes)| bytes).sum();
    let progress = ProgressDisplay::new(screen);
    let unreadable = |error: std::io::Error| {
        damaged(
            path,
            format!("it cannot be read to its end ({error}); what has arrived is kept for the next try"),
        )
    };
    let mut batch = Vec::new();
    let mut sent = 0;
    let mut done = 0;
    for (number, (digest, offset, bytes)) in (1..).zip(wanted.iter().copied()) {
        let is_damaged = || damaged(path, format!("it is damaged after byte {offset}"));
        if let Some(size) = usize::try_from(bytes).ok().filter(|size| *size <= BATCHED_BYTES_MAX) {
            let mut content = vec![0; size];
            exported.file.read_exact_at(&mut content, offset).map_err(unreadable)?;
            batch.push((
                digest,
                Some(content).filter(|content| Digest::of(content) == digest).ok_or_else(is_damaged)?,
            ));
        } else {
            let mut file = exported.file.try_clone().map_err(unreadable)?;
            file.seek(SeekFrom::Start(offset)).map_err(unreadable)?;
            match daemon.run(async |client| {
                client.put_blob(digest, bytes, tokio::fs::File::from_std(file).take(bytes)).await
            }) {
                Err(error) if error.kind == ClientErrorKind::BadInput => return Err(is_damaged().into()),
                other => other?,
            }
        }
        done += bytes;
        if !batch.is_empty()
            && (done - sent >= BATCH_BYTES || batch.len() == BATCH_BLOBS || number == wanted.len())
        {
            let blobs = std::mem::take(&mut batch);
            daemon.request(async |client| client.put_blobs(blobs).await)?;
            sent = done;
        }
        progress.set_bytes("reading", done, Some(total));
    }
    Ok(total)
}
