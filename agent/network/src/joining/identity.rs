//! Gives a clone of a joined machine a key of its own.
//!
//! A copied disk brings the original's key along. So the machine's ids are stored beside the key, and if they have
//! changed the key is renamed, which makes the agent generate a new one.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_release::disk::{read_json, write_json};
use groundswell_release::keys;
use groundswell_release::problem::Problem;

const FILE: &str = "machine.json";
const MACHINE_ID: &str = "/etc/machine-id";
const PRODUCT_ID: &str = "/sys/class/dmi/id/product_uuid";

/// Both ids have 32 hexadecimal digits.
const ID_LENGTH_MIN: usize = 32;

/// Digests of the files that tell machines apart, by path.
type Ids = BTreeMap<String, Digest>;

/// Sets the key aside if it was last used on another machine, and returns where it is now.
pub fn set_aside_if_cloned(data: &Path) -> Result<Option<PathBuf>, Problem> {
    compare(data, &own_ids())
}

/// Renames the key file, if there is one, and returns its new path. The next start makes a new key.
pub fn set_key_aside(data: &Path) -> Result<Option<PathBuf>, Problem> {
    let path = data.join("identity.key");
    if !path.exists() {
        return Ok(None);
    }
    let aside = data.join(format!("identity-{}.old", keys::read(&path)?.public().short()));
    fs::rename(&path, &aside).map_err(|error| Problem::writing(&aside, &error))?;
    Ok(Some(aside))
}

/// Sets the key aside if one of the `own` ids differs from the stored one, and then stores them.
fn compare(data: &Path, own: &Ids) -> Result<Option<PathBuf>, Problem> {
    let stored: Ids = read_json(&data.join(FILE))?.unwrap_or_default();
    let is_clone = own.iter().any(|(path, id)| stored.get(path).is_some_and(|before| before != id));
    let aside = if is_clone { set_key_aside(data)? } else { None };
    if stored != *own {
        write_json(&data.join(FILE), own, 0o600)?;
    }
    Ok(aside)
}

/// Reads those of this machine's ids that outlast a reboot.
fn own_ids() -> Ids {
    let paths: &[&str] = if is_machine_id_transient() { &[PRODUCT_ID] } else { &[MACHINE_ID, PRODUCT_ID] };
    paths.iter().filter_map(|&path| Some((path.to_owned(), read_id(path)?))).collect()
}

/// Returns whether the machine id comes from `/run`. On a read-only root, systemd mounts a new one at every boot.
fn is_machine_id_transient() -> bool {
    let device = |path| fs::metadata(path).map(|found| found.dev()).ok();
    device(MACHINE_ID) == device("/run") && device("/run") != device("/etc")
}

fn read_id(path: &str) -> Option<Digest> {
    let text = fs::read_to_string(path).ok()?;
    let id = text.trim();
    if id.len() < ID_LENGTH_MIN {
        return None;
    }
    // Kernels differ in the letter case of the product id.
    Some(Digest::of(id.to_lowercase().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_id_costs_the_key() {
        let data = tempfile::tempdir().unwrap();
        let start = |ids: &[(&str, u8)]| {
            compare(
                data.path(),
                &ids.iter().map(|(path, id)| ((*path).to_owned(), Digest([*id; 32]))).collect(),
            )
            .unwrap();
            keys::read_or_make(&data.path().join("identity.key")).unwrap().0.public()
        };
        let first = start(&[("a", 1)]);
        assert_eq!(start(&[("a", 1), ("b", 1)]), first);
        assert_eq!(start(&[("b", 1)]), first);
        let second = start(&[("b", 2)]);
        assert_ne!(second, first);
        assert_eq!(start(&[("b", 2)]), second);
    }
}
