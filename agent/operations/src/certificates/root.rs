//! An operator's own roots, in the fleet directory.
//!
//! | file | |
//! |---|---|
//! | `roots/SCOPE.crt` | what clients must trust; it may be committed |
//! | `keys/roots/secrets/SCOPE.secret` | that and its key, in a folder of settings, so that `swell secret rekey` applies |
//!
//! A root is made after the keys were backed up. So the release of each certificate carries that secret too, as a comment
//! in its definition, and `secrets.key` gets it back from any backup of the fleet.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use groundswell_application::Fleet;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_release::definition::is_private_name;
use groundswell_release::disk::{parent, read_json, write_atomic, write_new};
use groundswell_release::encryption::source::KeySource;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::certificates::Certified;
use groundswell_settings::own_root;
use groundswell_settings::secrets::{self, Stored};
use groundswell_units::clock::unix_seconds;

use crate::settings::secret::about;

const FOLDER: &str = "roots";
/// Begins the line of a definition that carries a root. Its scope and its secret follow.
const CARRIED_MARK: &str = "# root: ";

/// The place of a name's root, which need not exist.
pub struct RootFiles {
    /// The root is for this name and those below it.
    pub scope: String,
    pub public: PathBuf,
    pub private: PathBuf,
}

impl RootFiles {
    pub fn of(name: &str, directory: &FleetDirectory) -> Self {
        let scope = scope_of(name);
        Self {
            scope: scope.to_owned(),
            public: directory.path().join(FOLDER).join(format!("{scope}.crt")),
            private: directory.keys_path().join(FOLDER).join(secrets::path_of(scope)),
        }
    }

    pub fn read(&self) -> Result<Option<Stored>, Problem> {
        read_json(&self.private)
    }

    /// Returns the line with which a definition carries this root.
    pub(crate) fn carrying(&self, stored: &Stored) -> String {
        let secret = serde_json::to_string(stored).expect("BUG: a secret is plain data");
        format!("{CARRIED_MARK}{} {secret}\n", self.scope)
    }

    /// Returns this root, if the release carries it.
    pub(crate) fn carried_by(&self, manifest: &Manifest) -> Option<Stored> {
        let (scope, stored) = carried(manifest)?;
        (scope == self.scope).then_some(stored)
    }

    pub fn open(&self, stored: &Stored, key: &dyn KeySource) -> Result<Certified, Problem> {
        let pem = stored.value(&self.private.display().to_string(), key)?;
        Certified::parse(&pem).map_err(|why| self.unusable(why))
    }

    /// Makes a root, and writes nothing.
    pub fn generate(&self, key: &dyn KeySource) -> Result<Stored, Problem> {
        let pem = own_root::make(&self.scope, unix_seconds()).map_err(|error| self.unusable(error))?;
        Stored::new(pem.into_bytes(), about(None, false)?, key)
    }

    /// Fails if another command has made a root meanwhile.
    pub(crate) fn write_private(&self, stored: &Stored) -> Result<(), Problem> {
        let secrets = parent(&self.private);
        make_folder(secrets, 0o700)?;
        write_atomic(&parent(secrets).join(DEFINITION_FILE), b"kind = \"config\"\n", 0o600)?;
        write_new(&self.private, &stored.to_bytes(), 0o600)
    }

    pub(crate) fn write_public(&self, root: &Certified) -> Result<(), Problem> {
        make_folder(parent(&self.public), 0o755)?;
        write_atomic(&self.public, root.chain_pem().as_bytes(), 0o644)
    }

    /// Returns a new certificate for `name` with its key, in PEM.
    pub fn issue(&self, root: &Certified, name: &str, now: u64) -> Result<String, Problem> {
        own_root::issue(root, &self.scope, name, now).map_err(|error| self.unusable(error))
    }

    fn unusable(&self, why: impl std::fmt::Display) -> Problem {
        let what = format!("cannot use the root {}", self.private.display());
        Problem::bad_input(what, why, "restore it from the copy of your keys")
    }
}

fn carried(manifest: &Manifest) -> Option<(&str, Stored)> {
    let line = manifest.definition.as_deref()?.lines().find_map(|line| line.strip_prefix(CARRIED_MARK))?;
    let (scope, secret) = line.split_once(' ')?;
    Some((scope, serde_json::from_str(secret).ok()?))
}

/// Whether a release that the fleet has installed carries this root.
pub(crate) fn is_released(root: &Stored, fleet: &Fleet) -> bool {
    let all = Select::default();
    let mut releases = fleet.components().flat_map(|component| fleet.installed(component, &all));
    releases.any(|release| carried(&release.manifest).is_some_and(|(_, stored)| stored == *root))
}

/// Returns the roots in a folder of keys, with their files.
pub(crate) fn all_in(keys: &Path) -> Vec<(PathBuf, Stored)> {
    let any = keys.join(FOLDER).join(secrets::path_of("any"));
    let Ok(entries) = std::fs::read_dir(parent(&any)) else { return Vec::new() };
    let read = |path: PathBuf| read_json(&path).ok()?.map(|stored| (path, stored));
    entries.flatten().filter_map(|entry| read(entry.path())).collect()
}

/// Tells roots apart.
pub(crate) fn id_of(root: &Certified) -> String {
    format!("{:.8}", Digest::of(root.chain_pem().as_bytes()).to_string())
}

/// Private names share the root of their last two labels. What is above a public name may be somebody else's.
fn scope_of(name: &str) -> &str {
    let Some((dot, _)) = name.rmatch_indices('.').nth(1) else { return name };
    let domain = &name[dot + 1..];
    if is_private_name(domain) { domain } else { name }
}

fn make_folder(path: &Path, mode: u32) -> Result<(), Problem> {
    DirBuilder::new().recursive(true).mode(mode).create(path).map_err(|error| Problem::writing(path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_names_share_a_root() {
        assert_eq!(scope_of("shop.test"), "shop.test");
        assert_eq!(scope_of("api.shop.corp.internal"), "corp.internal");
        assert_eq!(scope_of("shop.co.uk"), "shop.co.uk");
    }
}
