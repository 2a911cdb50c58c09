//! Finds the operator's own fleet bundle, against which an agent's claims are verified before signing.

use crate::context::Context;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{FleetId, RoleName};

use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;

/// Selects how the agent's claims are verified.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct LocalBundleArgs {
    /// An older way to say what --dir does.
    #[arg(long, value_name = "FILE", hide = true)]
    bundle: Option<PathBuf>,
    /// Take the agent's word instead of verifying it against your fleet bundle
    #[arg(long, conflicts_with = "bundle")]
    trust_agent: bool,
}

pub(crate) struct LocalBundle {
    pub(crate) path: PathBuf,
    pub(crate) bundle: FleetBundle,
}

impl LocalBundle {
    fn read(path: PathBuf) -> Result<Self, Problem> {
        Ok(Self { bundle: FleetBundle::read(&path)?, path })
    }
}

impl LocalBundleArgs {
    /// Reads the one in `--dir`, else the one next to `--key`, else the usual one. `None` if there is none, or with
    /// `--trust-agent`.
    pub(crate) fn read(
        &self,
        keys: &[PublicKey],
        agent_fleet: FleetId,
        context: &Context,
    ) -> Result<Option<LocalBundle>, Problem> {
        if self.trust_agent {
            return Ok(None);
        }
        if let Some(path) = &self.bundle {
            let path = if path.is_dir() { FleetDirectory::at(path).bundle_path() } else { path.clone() };
            return LocalBundle::read(path).map(Some);
        }
        let key_files = context.named_key_files();
        let path = context.directory.bundle_path();
        let named = context.is_directory_named().then(|| path.clone());
        let mut candidates = named.into_iter().chain(key_files.iter().flat_map(|key| bundle_paths_near(key)));
        if let Some(path) = candidates.find(|path| path.exists()) {
            return LocalBundle::read(path).map(Some);
        }
        if !path.exists() {
            return Ok(None);
        }
        let own = LocalBundle::read(path)?;
        // A key given by path may belong to a different fleet than the default bundle.
        let operators = &own.bundle.newest_policy().role(RoleName::Operator).keys;
        let is_other = agent_fleet != own.bundle.fleet() && !keys.iter().any(|key| operators.contains(key));
        Ok((key_files.is_empty() || !is_other).then_some(own))
    }

    /// For another command of this program.
    pub(crate) fn options(&self) -> Vec<String> {
        let bundle = self.bundle.iter().map(|path| format!("--bundle={}", path.display()));
        bundle.chain(self.trust_agent.then(|| "--trust-agent".to_owned())).collect()
    }

    /// Warns that nothing was verified, unless `--trust-agent` was given.
    pub(crate) fn warn_unverified(&self, has_bundle: bool) {
        let why = match has_bundle {
            true => "since it is too old to show it: update it",
            false => "since no fleet bundle is here: name your fleet directory with --dir",
        };
        if !self.trust_agent {
            let _ = writeln!(io::stderr(), "note: the agent's word was taken for what was signed, {why}");
        }
    }
}

/// Possible bundle paths for a key: one folder up, or the same folder.
fn bundle_paths_near(key: &Path) -> [PathBuf; 2] {
    let folder = match key.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    let above = match folder.file_name() {
        Some(_) => folder.parent().unwrap_or(folder).to_owned(),
        None => folder.join(".."),
    };
    [above, folder.to_owned()].map(|folder| FleetDirectory::at(&folder).bundle_path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bundle_of_a_fleet_directory_is_found_from_its_keys() {
        let of = |key: &str| bundle_paths_near(Path::new(key)).map(|path| path.display().to_string());
        assert_eq!(of("fleet/keys/operator.key"), ["fleet/fleet.bundle", "fleet/keys/fleet.bundle"]);
        assert_eq!(of("keys/operator.key")[0], "fleet.bundle");
        assert_eq!(of("operator.key"), ["./../fleet.bundle", "./fleet.bundle"]);
    }
}
