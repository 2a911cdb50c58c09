//! Keeps the newest secrets when settings go back, so that no rotated password returns to use.
//!
//! The rollback then has files of its own: the old ones, with the secrets of the present release as they were sealed.

use std::io::Write;
use std::path::{Path, PathBuf};

use groundswell_application::{SEALED_VALUES_MARK, VALUES_WITHOUT_DIGEST};
use groundswell_delta::Tree;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::Definition;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Audience, Envelope, Header};
use groundswell_release::encryption::release::{DATA_FILE, Decrypter, Encryption, KEYS_FILE, encrypt};
use groundswell_release::encryption::source::KeySource;
use groundswell_release::problem::Problem;
use groundswell_release::refill::refill_with_definition;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::check::check;
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets::{carry_over, have_same_values, hidden_names, replaced, unreadable};

use super::step::Step;
use super::{Rollback, UNSIGNED};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::released_files::{Holders, ReleasedFiles, digest_of, folder_of};
use crate::catalog::{definition_of, title_of};
use crate::context::Context;

const OTHERWISE: &str =
    "publish the old values with `swell config publish`, or add --old-secrets to roll back the secrets too";

/// Returns the release to sign. That is `plain`, which repeats the step's target as it was, unless secrets have changed
/// since. `scratch` is a private folder.
pub(super) fn keep_newest(
    plain: ReleaseDirectory,
    step: &Step<'_>,
    present: &Predecessors<'_>,
    scratch: &Path,
    warnings: &mut Vec<String>,
) -> Result<ReleaseDirectory, Problem> {
    let Step { request, fleet, .. } = *step;
    let target = &step.target;
    let manifest = plain.manifest();
    let Some(definition) = settings_of(target) else { return Ok(plain) };
    let Some(census) = fleet.bundle.census() else { return Ok(plain) };
    let newer = other_settings(present, manifest);
    if request.old_secrets {
        warn_of_old_secrets(step, &newer, warnings);
        return Ok(plain);
    }

    // Find the secrets that have changed since the target.
    let mut reader = Reader::new(step, present);
    let newer_folders = newer.iter().map(|release| reader.read(release)).collect::<Result<Vec<_>, _>>()?;
    let Some(newest) = newer.first() else { return Ok(plain) };
    if newer_folders.iter().all(|folder| hidden_names(folder).is_empty()) {
        return Ok(plain);
    }
    let mut folder = reader.read(target)?;
    warnings.extend(describe_returning(&folder, &newer_folders));
    let rotated =
        newer_folders.iter().map(|newer| replaced(&folder, newer)).find(|secrets| !secrets.is_empty());
    let Some(rotated) = rotated else { return Ok(plain) };

    // Put their newest values among the old files, and check the result.
    carry_over(&mut folder, &newer_folders[0]);
    let mut text = target.manifest.definition.clone();
    if text.as_ref().is_some_and(|text| text.starts_with(SEALED_VALUES_MARK)) {
        // The definition of Compose's values has their digest, by which the next deployment tells whether they have
        // changed. Old plain values with new secrets match neither release's.
        let is_newest = have_same_values(&folder, &newer_folders[0]);
        text = if is_newest {
            newest.manifest.definition.clone()
        } else {
            Some(VALUES_WITHOUT_DIGEST.to_owned())
        };
    }
    // Values that go back with their service are no reason to refuse that.
    let is_named = manifest.component == request.component;
    if is_named && folder == newer_folders[0] && text == newest.manifest.definition {
        refuse_unchanged(step, newest, &rotated)?;
    }
    check_fit(&folder, &definition, manifest, step)?;

    // Make a release of it, which is encrypted if any that was read is.
    let mut tree = write_settings(&folder, text.as_deref(), scratch)?;
    if let Some(source) = reader.source.as_deref() {
        tree = encrypt_tree(&tree, &plain, census, source, scratch)?;
        write_definition(&tree, text.as_deref())?;
    }
    warn_of_kept(&rotated, warnings);
    refill_with_definition(&plain, text, &tree, &scratch.join("release"))
}

pub(super) fn warn_of_old_secrets(step: &Step<'_>, newer: &[&PastRelease], warnings: &mut Vec<String>) {
    if !newer.is_empty() {
        warnings.push(format!("the secrets of {step} return to use, even those that were rotated since"));
    }
}

pub(super) fn warn_of_kept(rotated: &[String], warnings: &mut Vec<String>) {
    if !rotated.is_empty() {
        let names = rotated.join(", ");
        warnings
            .push(format!("secrets keep their newest values ({names}); --old-secrets rolls them back too"));
    }
}

/// Refuses a step that would leave all values as `newest` has them.
pub(super) fn refuse_unchanged(
    step: &Step<'_>,
    newest: &PastRelease,
    rotated: &[String],
) -> Result<(), Problem> {
    if step.request.force {
        return Ok(());
    }
    let title = title_of(&newest.manifest);
    if rotated.is_empty() {
        let why = format!("{step} has the same values as {title}");
        return Err(Problem::refused(UNSIGNED, why, "name an earlier version"));
    }
    let why = format!(
        "{step} differs from {title} only in the secrets {}, and a rollback keeps the newest",
        rotated.join(", ")
    );
    Err(Problem::refused(UNSIGNED, why, "add --old-secrets to put the earlier values back into use"))
}

/// Checks the files that are to take the place of those of `release`.
pub(super) fn check_fit(
    folder: &Folder,
    definition: &Definition,
    release: &Manifest,
    step: &Step<'_>,
) -> Result<(), Problem> {
    let Some(census) = step.fleet.bundle.census() else { return Ok(()) };
    let audience = (census.as_ref(), &release.select);
    let mut mistakes = check(folder, definition, Some(audience)).mistakes;
    mistakes.extend(unreadable(folder, audience));
    let Some(mistake) = mistakes.first() else { return Ok(()) };
    Err(Problem::refused(UNSIGNED, format!("the newest secrets do not fit {step}: {mistake}"), OTHERWISE))
}

/// Returns the target's secrets that no newer release has.
pub(super) fn removed_since(target: &Folder, newer: &[Folder]) -> Vec<String> {
    let was_removed = |secret: &String| newer.iter().all(|folder| !hidden_names(folder).contains(secret));
    hidden_names(target).into_iter().filter(was_removed).collect()
}

fn describe_returning(target: &Folder, newer: &[Folder]) -> Option<String> {
    let removed = removed_since(target, newer);
    if removed.is_empty() {
        return None;
    }
    Some(format!("secrets that were removed since return as they were: {}", removed.join(", ")))
}

pub(super) fn settings_of(release: &PastRelease) -> Option<Definition> {
    definition_of(&release.manifest).filter(Definition::is_settings)
}

/// Returns the settings in force that have other files than `manifest`, the newest first.
pub(super) fn other_settings<'a>(present: &'a Predecessors<'_>, manifest: &Manifest) -> Vec<&'a PastRelease> {
    let settings = present.in_force.iter().filter(|release| settings_of(release).is_some());
    settings.filter(|release| release.manifest.tree != manifest.tree).collect()
}

fn new_folder(scratch: &Path, name: &str) -> Result<PathBuf, Problem> {
    let path = scratch.join(name);
    std::fs::create_dir(&path).map_err(|error| Problem::writing(&path, &error))?;
    Ok(path)
}

/// Writes settings with their definition into a new folder inside `scratch`, and returns that.
pub(crate) fn write_settings(
    folder: &Folder,
    definition: Option<&str>,
    scratch: &Path,
) -> Result<PathBuf, Problem> {
    let tree = new_folder(scratch, "files")?;
    folder.write(&tree)?;
    write_definition(&tree, definition)?;
    Ok(tree)
}

fn write_definition(tree: &Path, text: Option<&str>) -> Result<(), Problem> {
    let path = tree.join(DEFINITION_FILE);
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o644);
    std::fs::write(&path, text.unwrap_or_default()).map_err(|error| Problem::writing(&path, &error))?;
    std::fs::set_permissions(&path, readable).map_err(|error| Problem::writing(&path, &error))
}

/// Encrypts `tree` with a new key for the audience of `release`, and returns the new folder.
fn encrypt_tree(
    tree: &Path,
    release: &ReleaseDirectory,
    census: &Census,
    source: &dyn KeySource,
    scratch: &Path,
) -> Result<PathBuf, Problem> {
    let key = DataKey::generate()?;
    let out = new_folder(scratch, "encrypted")?;
    let header = Header {
        fleet: release.fleet(),
        census: census.version,
        audience: Audience { selects: vec![release.manifest().select.clone()], only: None },
        key_id: key.id(),
        kept: Some(source.wrap(&key)?),
        about: serde_json::Value::Null,
    };
    let header = header.bound_to(&release.manifest().component, &key);
    encrypt(tree, Encryption { key: &key, header, census, definition: None, withheld: &[] }, &out, &|_| {})?;
    Ok(out)
}

/// Reads released settings from the machines.
pub(super) struct Reader<'a> {
    request: &'a Rollback,
    holders: Holders<'a>,
    context: &'a Context,
    /// The operators' key, once an encrypted release has needed it.
    source: Option<Box<dyn KeySource>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(step: &'a Step<'_>, present: &Predecessors<'a>) -> Self {
        let Step { request, fleet, .. } = *step;
        Self { request, holders: present.holders, context: &fleet.context, source: None }
    }

    pub(super) fn read(&mut self, release: &PastRelease) -> Result<Folder, Problem> {
        let title = title_of(&release.manifest);
        let missing = || {
            if self.request.old_secrets {
                let why = format!("no machine that answers has the files of {title}");
                return Problem::not_found(UNSIGNED, why, "start one that has them");
            }
            let why = format!(
                "the newest secrets cannot be kept, since no machine that answers has the files of {title}"
            );
            Problem::not_found(UNSIGNED, why, OTHERWISE)
        };
        let files = self.holders.open(release).ok_or_else(missing)?;
        if !files.is_encrypted() {
            return files.folder().ok_or_else(missing);
        }

        let keys = files.read(KEYS_FILE).ok_or_else(missing)?;
        let envelope = Envelope::parse(&keys).ok_or_else(missing)?;
        if self.source.is_none() {
            self.source = self.request.secrets_key.existing(self.context)?;
        }
        let Some(source) = &self.source else {
            let why = format!("{title} is encrypted, and keeping the newest secrets needs its key");
            let todo = format!("name that with --secrets-key; or {OTHERWISE}");
            return Err(Problem::not_found(UNSIGNED, why, todo));
        };
        let wrapped_key = envelope.binding.header.kept.as_ref().ok_or_else(missing)?;
        decrypt_folder(&files, &envelope, source.unwrap(wrapped_key)?).ok_or_else(missing)
    }
}

fn decrypt_folder(files: &ReleasedFiles<'_>, envelope: &Envelope<'_>, key: DataKey) -> Option<Folder> {
    let mut data = tempfile::tempfile().ok()?;
    data.write_all(&files.read(DATA_FILE)?).ok()?;
    let decrypter = Decrypter::open(envelope, key, data).ok()?;
    let tree = Tree::decode(&decrypter.index).ok()?;
    folder_of(&tree, |chunks| {
        let mut content = Vec::new();
        for chunk in chunks {
            let Ok(Some(plain)) = decrypter.chunk(&digest_of(chunk)) else { return None };
            content.extend(plain);
        }
        Some(content)
    })
}
