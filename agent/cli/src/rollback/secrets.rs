//! Keeps the newest secrets when settings go back, so that no rotated password returns to use.
//!
//! The rollback then has files of its own: the old ones, with the secrets of the present release as they were sealed.

use std::io::Write;
use std::path::Path;

use groundswell_delta::{ChunkRef, EntryKind, Tree};
use groundswell_protocol::trust::census::Census;
use groundswell_release::definition::Definition;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Audience, Envelope, Header};
use groundswell_release::encryption::release::{DATA_FILE, Decrypter, Encryption, KEYS_FILE, encrypt};
use groundswell_release::encryption::source::KeySource;
use groundswell_release::losses::Loss;
use groundswell_release::problem::Problem;
use groundswell_release::refill::refill;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::check::check;
use groundswell_settings::folder::{File, Folder};
use groundswell_settings::secrets::{carry_over, names, replaced, unreadable};

use super::{Fleet, RollbackArgs, UNSIGNED};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::release::predecessors::{Predecessors, name};
use crate::release::released_files::{Holders, ReleasedFiles, digest_of};

const OTHERWISE: &str = "publish the old values with `swell config publish`, or add --old-secrets to go back with the secrets of then";

/// A rollback as it will be signed, and what its signers must know.
pub(super) struct Draft {
    pub(super) release: ReleaseDirectory,
    pub(super) warnings: Vec<String>,
}

/// `plain` repeats `target` as it was. `scratch` is a private folder.
pub(super) fn keep_newest(
    plain: ReleaseDirectory,
    target: &PastRelease,
    (args, fleet, daemon): (&RollbackArgs, &Fleet, &Daemon),
    scratch: &Path,
) -> Result<Draft, Problem> {
    let manifest = plain.manifest().clone();
    let holders = Holders { local: &[], agent: Some((daemon, &fleet.status.node)) };
    let present =
        Predecessors::find((&manifest.component, &manifest.select), &fleet.bundle, holders, &[]).in_force;
    let lost = present
        .iter()
        .filter_map(|one| Loss::between(one.manifest.definition.as_deref(), manifest.definition.as_deref()));
    let mut draft = Draft {
        release: plain,
        warnings: lost.min().map(|loss| loss.effect().to_owned()).into_iter().collect(),
    };
    let present: Vec<_> = present
        .iter()
        .filter(|one| settings_of(one).is_some() && one.manifest.tree != manifest.tree)
        .collect();
    let (Some(definition), Some(census), false) =
        (settings_of(target), fleet.bundle.census(), present.is_empty())
    else {
        return Ok(draft);
    };
    if args.old_secrets {
        draft.warnings.push(format!(
            "the secrets of {} return to use, even those that were rotated since",
            name(target)
        ));
        return Ok(draft);
    }
    let mut reader = Reader { args, holders, context: &fleet.context, source: None };
    let newer = present.iter().map(|one| reader.read(one)).collect::<Result<Vec<_>, _>>()?;
    if newer.iter().all(|folder| names(folder).is_empty()) {
        return Ok(draft);
    }
    let mut folder = reader.read(target)?;
    let gone: Vec<String> =
        names(&folder).into_iter().filter(|one| newer.iter().all(|new| !names(new).contains(one))).collect();
    if !gone.is_empty() {
        draft
            .warnings
            .push(format!("secrets that were removed since return as they were: {}", gone.join(", ")));
    }
    let Some(kept) = newer.iter().map(|new| replaced(&folder, new)).find(|kept| !kept.is_empty()) else {
        return Ok(draft);
    };
    carry_over(&mut folder, &newer[0]);
    if !args.force && folder == newer[0] && manifest.definition == present[0].manifest.definition {
        let why = format!(
            "{} differs from {} only in the secrets {}, and a rollback keeps the newest",
            name(target),
            name(present[0]),
            kept.join(", ")
        );
        return Err(Problem::refused(
            UNSIGNED,
            why,
            "add --old-secrets to put the earlier values back into use",
        ));
    }
    let for_whom = (census.as_ref(), &manifest.select);
    let mut mistakes = check(&folder, &definition, Some(for_whom)).mistakes;
    mistakes.extend(unreadable(&folder, for_whom));
    if let Some(mistake) = mistakes.first() {
        let why = format!("the newest secrets do not fit {}: {mistake}", name(target));
        return Err(Problem::refused(UNSIGNED, why, OTHERWISE));
    }
    let tree = new_folder(scratch, "files")?;
    folder.write(&tree)?;
    write_definition(&tree, target)?;
    let tree = match reader.source.as_deref() {
        Some(source) => encrypted(&tree, &draft.release, (census, source), scratch)
            .and_then(|tree| write_definition(&tree, target).map(|()| tree))?,
        None => tree,
    };
    draft.release = refill(&draft.release, &tree, &scratch.join("release"))?;
    draft.warnings.push(format!(
        "secrets keep their newest values ({}); --old-secrets takes them back too",
        kept.join(", ")
    ));
    Ok(draft)
}

fn settings_of(release: &PastRelease) -> Option<Definition> {
    Definition::parse(release.manifest.definition.as_deref()?).ok().filter(Definition::is_settings)
}

fn new_folder(scratch: &Path, name: &str) -> Result<std::path::PathBuf, Problem> {
    let path = scratch.join(name);
    std::fs::create_dir(&path).map_err(|error| Problem::writing(&path, &error))?;
    Ok(path)
}

fn write_definition(tree: &Path, release: &PastRelease) -> Result<(), Problem> {
    let path = tree.join(DEFINITION_FILE);
    let text = release.manifest.definition.as_deref().unwrap_or_default();
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o644);
    (std::fs::write(&path, text).and_then(|()| std::fs::set_permissions(&path, readable)))
        .map_err(|error| Problem::writing(&path, &error))
}

fn encrypted(
    tree: &Path,
    terms: &ReleaseDirectory,
    (census, source): (&Census, &dyn KeySource),
    scratch: &Path,
) -> Result<std::path::PathBuf, Problem> {
    let key = DataKey::generate()?;
    let out = new_folder(scratch, "encrypted")?;
    let header = Header {
        fleet: terms.fleet(),
        census: census.version,
        audience: Audience { selects: vec![terms.manifest().select.clone()], only: None },
        key_id: key.id(),
        kept: Some(source.wrap(&key)?),
        about: serde_json::Value::Null,
    };
    encrypt(tree, Encryption { key: &key, header, census, definition: None }, &out, &|_| {})?;
    Ok(out)
}

/// Reads released settings from the machines.
struct Reader<'a> {
    args: &'a RollbackArgs,
    holders: Holders<'a>,
    context: &'a Context,
    /// The operators' key, once an encrypted release has needed it.
    source: Option<Box<dyn KeySource>>,
}

impl Reader<'_> {
    fn read(&mut self, release: &PastRelease) -> Result<Folder, Problem> {
        let missing = || {
            let why = format!(
                "the newest secrets cannot be kept, since no machine that answers has the files of {}",
                name(release)
            );
            Problem::not_found(UNSIGNED, why, OTHERWISE)
        };
        let files = self.holders.open(release).ok_or_else(missing)?;
        if !files.is_encrypted() {
            return folder_of(&files.tree, |chunks| files.read_chunks(chunks)).ok_or_else(missing);
        }
        let keys = files.read(KEYS_FILE).ok_or_else(missing)?;
        let envelope = Envelope::parse(&keys).ok_or_else(missing)?;
        let source = match self.source.take() {
            Some(source) => Ok(source),
            None => self.args.secrets_key.existing(self.context)?.ok_or_else(|| {
                let why =
                    format!("{} is encrypted, and keeping the newest secrets needs its key", name(release));
                Problem::not_found(UNSIGNED, why, format!("name that with --secrets-key; or {OTHERWISE}"))
            }),
        };
        let key =
            self.source.insert(source?).unwrap(envelope.binding.header.kept.as_ref().ok_or_else(missing)?)?;
        decrypted(&files, &envelope, key).ok_or_else(missing)
    }
}

fn decrypted(files: &ReleasedFiles<'_>, envelope: &Envelope<'_>, key: DataKey) -> Option<Folder> {
    let mut data = tempfile::tempfile().ok()?;
    data.write_all(&files.read(DATA_FILE)?).ok()?;
    let hidden = Decrypter::open(envelope, key, data).ok()?;
    let chunk = |chunk: &ChunkRef| hidden.chunk(&digest_of(chunk)).ok()?;
    folder_of(&Tree::decode(&hidden.index).ok()?, |chunks| {
        Some(chunks.iter().map(chunk).collect::<Option<Vec<_>>>()?.concat())
    })
}

fn folder_of(tree: &Tree, read: impl Fn(&[ChunkRef]) -> Option<Vec<u8>>) -> Option<Folder> {
    let mut folder = Folder::default();
    for entry in tree.entries().iter().filter(|entry| entry.path.as_str() != DEFINITION_FILE) {
        if let EntryKind::File { executable, chunks, .. } = &entry.kind {
            let origin = entry.path.as_str().to_owned();
            folder.insert(File { origin, bytes: read(chunks)?, is_executable: *executable }).ok()?;
        }
    }
    Some(folder)
}
