//! An operator's own roots, in the fleet directory.
//!
//! | file | |
//! |---|---|
//! | `roots/SCOPE.crt` | what clients must trust; it may be committed |
//! | `keys/roots/secrets/SCOPE.secret` | that and its key, in a folder of settings, so that `swell secret rekey` applies |

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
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

/// The place of a name's root, which need not exist.
pub(crate) struct RootFiles {
    /// The root is for this name and those below it.
    pub(crate) scope: String,
    pub(crate) public: PathBuf,
    pub(crate) private: PathBuf,
}

impl RootFiles {
    pub(crate) fn of(name: &str, directory: &FleetDirectory) -> Self {
        let scope = scope_of(name);
        Self {
            scope: scope.to_owned(),
            public: directory.path().join(FOLDER).join(format!("{scope}.crt")),
            private: directory.keys_path().join(FOLDER).join(secrets::path_of(scope)),
        }
    }

    pub(crate) fn open(&self, key: &dyn KeySource) -> Result<Option<Certified>, Problem> {
        let Some(stored) = read_json::<Stored>(&self.private)? else { return Ok(None) };
        let pem = stored.value(&self.private.display().to_string(), key)?;
        Certified::parse(&pem).map(Some).map_err(|why| self.unusable(why))
    }

    /// Makes a root, and writes nothing.
    pub(crate) fn generate(&self) -> Result<Certified, Problem> {
        let pem =
            own_root::make(&self.scope, unix_seconds()).map_err(|error| self.unusable(error.to_string()))?;
        Certified::parse(pem.as_bytes()).map_err(|why| self.unusable(why))
    }

    /// Fails if another command has made a root meanwhile.
    pub(crate) fn write_private(&self, root: &Certified, key: &dyn KeySource) -> Result<(), Problem> {
        let pem = root.chain_pem() + &root.key_pem();
        let stored = Stored::new(pem.into_bytes(), about(None, false)?, key)?;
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
    pub(crate) fn issue(&self, root: &Certified, name: &str, now: u64) -> Result<String, Problem> {
        own_root::issue(root, &self.scope, name, now).map_err(|error| self.unusable(error.to_string()))
    }

    fn unusable(&self, why: String) -> Problem {
        let what = format!("cannot use the root {}", self.private.display());
        Problem::bad_input(what, why, "restore it from the copy of your keys")
    }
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
