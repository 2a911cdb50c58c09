//! Hands the releases and the history of a backup to an agent, for `swell fleet restore`, `replace` and `drill`.

use std::collections::BTreeSet;

use groundswell_api::calls::{BATCH_BYTES, BATCH_ITEMS, request};
use groundswell_application::{Release, Stage};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::observer::Observer;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::publish::BATCHED_BYTES_MAX;
use groundswell_release::rollback::PastRelease;
use groundswell_settings::variables::{application_of, read_by};
use groundswell_state::backup::{BackupFolder, Contents, SavedRelease};

use crate::backups::backup_error;
use crate::daemon::Daemon;
use crate::fleet::editor::Editor;

/// The position of the manifest among a saved release's facts. The census comes before it.
const MANIFEST_INDEX: usize = 1;

/// Uploads everything. Returns what the fleet did not take, and what the backup lacks.
pub(super) fn upload_releases(
    editor: &Editor,
    folder: &BackupFolder,
    contents: &Contents,
    observer: &dyn Observer,
) -> Result<Vec<String>, Problem> {
    let daemon = &editor.daemon;
    daemon
        .ask(editor.agent(), &request::AddHistory { records: contents.history.clone() })
        .map_err(|error| error.to_problem("cannot restore the history"))?;

    let mut releases: Vec<&SavedRelease> = contents.releases.iter().collect();
    // An agent keeps only its newest censuses until a manifest pins them.
    releases.sort_by_key(|release| (release.census, application_of(&release.component).is_none()));

    let mut notes: Vec<String> = contents.gaps.iter().map(|gap| format!("the backup lacks {gap}")).collect();
    let mut held_back = Vec::new();
    for (position, release) in releases.iter().enumerate() {
        let name = release.name();
        let mut facts = folder.facts(release).map_err(backup_error)?;
        // Its end is held back, since a machine would start the program without settings that it has yet to hear of.
        let signed = facts.get(MANIFEST_INDEX).and_then(|fact| PastRelease::of(fact.clone(), &editor.bundle));
        let uses = signed.map(components_used_by).unwrap_or_default();
        if releases[position + 1..].iter().any(|later| uses.contains(&later.component)) {
            held_back.extend(facts.split_off(MANIFEST_INDEX + 1));
        }
        upload_files(daemon, folder, &folder.files_of(release).map_err(backup_error)?, &name, observer)?;
        for (index, fact) in facts.iter().enumerate() {
            let Err(error) = daemon.submit_fact(fact) else { continue };
            if error.kind != ProblemKind::Refused {
                return Err(error);
            }
            // A later policy may have voided the manifest, or a command after it.
            if index == MANIFEST_INDEX && release.is_completed() {
                notes.push(format!(
                    "the fleet did not take {name}: {}; run `swell deploy --force`",
                    error.why
                ));
            }
        }
    }
    for fact in &held_back {
        if let Err(error) = daemon.submit_fact(fact)
            && error.kind != ProblemKind::Refused
        {
            return Err(error);
        }
    }
    Ok(notes)
}

/// Returns what a release needs, and its variables, which its manifest does not name if they were set after it.
fn components_used_by(signed: PastRelease) -> Vec<ComponentName> {
    let release = Release::new(signed.rollout, signed.manifest, Stage::Done);
    let mut used = release.manifest.uses.clone();
    used.extend(read_by(release.component(), &release.definition));
    used
}

/// Uploads the files of those completed releases of a backup that are `wanted`. The fleet has their manifests.
pub(super) fn upload_files_of(
    wanted: &BTreeSet<RolloutId>,
    daemon: &Daemon,
    folder: &BackupFolder,
    observer: &dyn Observer,
) -> Result<(), Problem> {
    let contents = folder.contents().map_err(backup_error)?;
    for release in contents.iter().flat_map(|contents| &contents.releases) {
        if wanted.contains(&release.rollout) {
            let digests = folder.files_of(release).map_err(backup_error)?;
            upload_files(daemon, folder, &digests, &release.name(), observer)?;
        }
    }
    Ok(())
}

/// Uploads the blobs that the agent lacks: large ones singly, and small ones in batches.
fn upload_files(
    daemon: &Daemon,
    folder: &BackupFolder,
    digests: &[Digest],
    label: &str,
    observer: &dyn Observer,
) -> Result<(), Problem> {
    let missing = daemon.request(async |client| client.missing(digests).await)?;
    let progress = observer.meter();
    let total = missing.iter().filter_map(|digest| folder.size(digest)).sum();

    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    let mut sent = 0;
    for digest in missing {
        let bytes = folder.read(&digest).map_err(backup_error)?;
        sent += bytes.len() as u64;
        if bytes.len() > BATCHED_BYTES_MAX {
            daemon.request(async |client| {
                client.put_blob(digest, bytes.len() as u64, std::io::Cursor::new(bytes)).await
            })?;
        } else {
            batch_bytes += bytes.len();
            batch.push((digest, bytes));
        }
        if batch_bytes >= BATCH_BYTES || batch.len() >= BATCH_ITEMS {
            daemon.request(async |client| client.put_blobs(std::mem::take(&mut batch)).await)?;
            batch_bytes = 0;
        }
        progress.set_bytes(label, sent, Some(total));
    }
    daemon.request(async |client| client.put_blobs(batch).await)
}
