//! The sealed values of a Compose service, as settings that exist only while they are deployed.
//!
//! Their definition holds their digest, so that any checkout can tell whether they have changed. It is encrypted for the
//! operators' key, since a plain one would let every member try passwords.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use groundswell_application::SEALED_VALUES_MARK;
use groundswell_project::compose::Sealed;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::parent;
use groundswell_release::encryption::source::KeySource;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::secrets::{self, About, Stored};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_seconds;

use super::UNDEPLOYED;
use super::parts::Parts;
use crate::settings::folder::FolderArgs;

impl Parts<'_> {
    /// Adds a service's sealed values as the settings `component`, if they have changed.
    pub(super) fn add_values(
        &mut self,
        component: &ComponentName,
        values: &BTreeMap<String, Sealed>,
    ) -> Result<(), CliError> {
        let session = self.session;
        // A new key would be lost with the scratch folder.
        if session.has_no_directory() && self.secrets_key.existing(&session.context)?.is_none() {
            let why = "values of the Compose project are sealed, and there is no key for secrets here";
            let todo = "name secrets.key of the fleet directory with --secrets-key";
            return Err(CliError::new(Code::NotFound, UNDEPLOYED, why, todo));
        }
        let key = self.secrets_key.existing_or_new(&session.context)?;

        let digest = digest_of_values(values);
        let before = session.predecessors(component, &self.audience);
        let is_same =
            |manifest: &Manifest| digest_in(manifest, key.as_ref()).is_some_and(|other| other == digest.0);
        if !self.args.force && self.fleet_already_has(component, &before, is_same) {
            self.note_running_rollouts(component);
            return Ok(());
        }

        let folder = session.path(&format!("{component}.values"));
        write_settings(&folder, values, digest, key.as_ref())?;
        let settings = FolderArgs::at(&folder, Some(component.clone())).open(&session.context)?;
        self.add_settings(&settings)
    }
}

fn digest_of_values(values: &BTreeMap<String, Sealed>) -> Digest {
    let mut digests = Vec::new();
    for (name, sealed) in values {
        digests.extend(Digest::of_parts("value", &[name.as_bytes(), &[0], &sealed.value]).0);
    }
    Digest::of_parts("groundswell values", &[&digests])
}

/// Decrypts the digest in the definition of released values.
fn digest_in(manifest: &Manifest, key: &dyn KeySource) -> Option<Vec<u8>> {
    let line =
        manifest.definition.as_deref()?.lines().find_map(|line| line.strip_prefix(SEALED_VALUES_MARK))?;
    let stored: Stored = serde_json::from_str(line).ok()?;
    stored.value("", key).ok()
}

/// Writes a folder of settings with one secret for each value.
fn write_settings(
    folder: &Path,
    values: &BTreeMap<String, Sealed>,
    digest: Digest,
    key: &dyn KeySource,
) -> Result<(), Problem> {
    let stored_digest = Stored::new(digest.0.to_vec(), new_metadata()?, key)?;
    let line = serde_json::to_string(&stored_digest).expect("BUG: a secret is plain data");
    let definition = format!("{SEALED_VALUES_MARK}{line}\nkind = \"config\"\n");
    write_file(&folder.join(DEFINITION_FILE), definition.as_bytes())?;

    for (name, sealed) in values {
        let about = About { is_unmasked: sealed.is_unmasked, ..new_metadata()? };
        let stored = Stored::new(sealed.value.clone(), about, key)?;
        write_file(&folder.join(secrets::path_of(name)), &stored.to_bytes())?;
    }
    Ok(())
}

fn new_metadata() -> Result<About, Problem> {
    Ok(About {
        id: secrets::generate()?,
        set_unix_s: unix_seconds(),
        rotate_every_s: None,
        is_generated: false,
        is_unmasked: false,
    })
}

pub(super) fn write_file(path: &Path, content: &[u8]) -> Result<(), Problem> {
    fs::create_dir_all(parent(path)).map_err(|error| Problem::writing(path, &error))?;
    fs::write(path, content).map_err(|error| Problem::writing(path, &error))
}
