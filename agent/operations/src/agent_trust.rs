//! Finds the operator's own fleet bundle, against which an agent's claims are verified before signing.

use std::path::{Path, PathBuf};

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::keys::{AnySigner, Signer};
use groundswell_release::problem::Problem;

use crate::context::Context;

/// Selects how the agent's claims are verified.
#[derive(Clone, Debug, Default)]
pub struct AgentTrust {
    /// Whether to trust the agent, instead of verifying its answers against the operator's bundle.
    trust_agent: bool,
}

/// A fleet bundle on the operator's machine.
pub struct LocalBundle {
    pub path: PathBuf,
    pub bundle: FleetBundle,
}

impl LocalBundle {
    fn read(path: PathBuf) -> Result<Self, Problem> {
        Ok(Self { bundle: FleetBundle::read(&path)?, path })
    }
}

impl AgentTrust {
    pub fn new(trust_agent: bool) -> Self {
        Self { trust_agent }
    }

    pub(crate) fn trusts_agent(&self) -> bool {
        self.trust_agent
    }

    /// Returns the newest documents that follow from the operator's own. An agent could make up a whole fleet.
    pub fn verify(
        &self,
        of_agent: FleetBundle,
        keys: &[AnySigner],
        context: &Context,
    ) -> Result<FleetBundle, Problem> {
        if self.trusts_agent() {
            return Ok(of_agent);
        }
        let what = "cannot verify the machine's key";
        let keys: Vec<PublicKey> = keys.iter().map(Signer::public).collect();
        let Some(local) = self.read(&keys, of_agent.fleet(), context)? else {
            let todo =
                "name your fleet directory with --dir, or put a copy of its fleet.bundle beside your key";
            return Err(Problem::not_found(what, "no fleet bundle is here", todo));
        };
        local.bundle.newer_of(&of_agent).map_err(|why| {
            let why = format!("your fleet bundle and the agent's differ: {why}");
            Problem::refused(what, why, "name another --agent or --dir")
        })
    }

    /// Reads the bundle in `--dir`, else the one next to `--key`, else the usual one. Returns `None` if there is none,
    /// or with `--trust-agent`.
    pub fn read(
        &self,
        keys: &[PublicKey],
        agent_fleet: FleetId,
        context: &Context,
    ) -> Result<Option<LocalBundle>, Problem> {
        if self.trust_agent {
            return Ok(None);
        }
        if let Some(path) = Self::path_from_options(context) {
            return Ok(Some(LocalBundle::read(path)?));
        }

        let default_path = context.directory.bundle_path();
        if !default_path.exists() {
            return Ok(None);
        }
        let local = LocalBundle::read(default_path)?;

        // A key given by path may belong to a different fleet than the default bundle.
        let policy = local.bundle.newest_policy();
        let is_other_fleet = agent_fleet != local.bundle.fleet()
            && !keys.iter().any(|key| policy.lists(RoleName::Operator, key));
        if is_other_fleet && !context.named_key_files().is_empty() {
            return Ok(None);
        }
        Ok(Some(local))
    }

    /// Returns the bundle that `--dir` or `--key` leads to.
    fn path_from_options(context: &Context) -> Option<PathBuf> {
        let mut candidates = Vec::new();
        if context.is_directory_named() {
            candidates.push(context.directory.bundle_path());
        }
        candidates.extend(context.named_key_files().iter().flat_map(|key| bundle_paths_near(key)));
        candidates.into_iter().find(|path| path.exists())
    }

    /// Warns that nothing was verified, unless `--trust-agent` was given.
    pub fn warn_unverified(&self, context: &Context) {
        if self.trust_agent {
            return;
        }
        context.observer.alert(
            "note: the agent was trusted about what was signed, since no fleet bundle is here: name your fleet \
             directory with --dir",
        );
    }
}

/// Returns where a key's bundle may be: one folder up, or in the same folder.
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
