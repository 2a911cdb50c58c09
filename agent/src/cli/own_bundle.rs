//! The operator's own fleet bundle: it decides what is believed of an agent before anything is signed.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{FleetId, RoleName};

use groundswell_release::bundle::Bundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;

const DEFAULT_DIRECTORY: &str = "fleet";

/// Whether and by which documents the agent's words are checked.
#[derive(Args, Clone, Debug)]
pub(super) struct OwnBundle {
    /// Your own fleet bundle: nothing is signed that it does not vouch for [default: the one of the directory where the key
    /// lies, else fleet/fleet.bundle]
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Take the agent's word for what is signed. Agents before 0.2.0 cannot show what people signed
    #[arg(long, conflicts_with = "bundle")]
    trust_agent: bool,
}

/// A bundle of the operator's.
pub(super) struct Own {
    pub(super) path: PathBuf,
    pub(super) bundle: Bundle,
}

impl Own {
    fn read(path: PathBuf) -> Result<Self, Problem> {
        Ok(Self { bundle: Bundle::read(&path)?, path })
    }
}

impl OwnBundle {
    /// The bundle that is named, or the one that belongs to the keys in the files `named`. None if there is none. `asked` is
    /// the agent's fleet.
    pub(super) fn read(
        &self,
        named: &[PathBuf],
        keys: &[PublicKey],
        asked: FleetId,
    ) -> Result<Option<Own>, Problem> {
        if self.trust_agent {
            return Ok(None);
        }
        if let Some(path) = &self.bundle {
            let path = if path.is_dir() { FleetDirectory::at(path).bundle_path() } else { path.clone() };
            return Own::read(path).map(Some);
        }
        if let Some(path) = named.iter().flat_map(|key| beside(key)).find(|path| path.exists()) {
            return Own::read(path).map(Some);
        }
        let path = FleetDirectory::at(Path::new(DEFAULT_DIRECTORY)).bundle_path();
        if !path.exists() {
            return Ok(None);
        }
        let own = Own::read(path)?;
        // A key from elsewhere may be of another fleet than the one that lies here.
        let operators = &own.bundle.newest_policy().role(RoleName::Operator).keys;
        let is_other = asked != own.bundle.fleet() && !keys.iter().any(|key| operators.contains(key));
        Ok((named.is_empty() || !is_other).then_some(own))
    }

    /// Says that nothing was checked, and how to change that; nothing to who asked for it.
    pub(super) fn tell_of_trust(&self, has_bundle: bool) {
        let why = match has_bundle {
            true => "since it is too old to show it: update it",
            false => "since no fleet bundle is here: name yours with --bundle FILE",
        };
        if !self.trust_agent {
            // What cannot be printed is lost.
            let _ = writeln!(io::stderr(), "note: the agent's word was taken for what was signed, {why}");
        }
    }
}

/// Where the bundle lies if the key is in a fleet directory: one up from `keys`, or beside the key.
fn beside(key: &Path) -> [PathBuf; 2] {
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
        let of = |key: &str| beside(Path::new(key)).map(|path| path.display().to_string());
        assert_eq!(of("fleet/keys/operator.key"), ["fleet/fleet.bundle", "fleet/keys/fleet.bundle"]);
        assert_eq!(of("keys/operator.key")[0], "fleet.bundle");
        assert_eq!(of("operator.key"), ["./../fleet.bundle", "./fleet.bundle"]);
    }
}
