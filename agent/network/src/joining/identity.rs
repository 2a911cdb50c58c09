//! Gives a clone of a joined machine a key of its own.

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

/// Digests of the files that tell machines apart, by path.
type Ids = BTreeMap<String, Digest>;

/// Sets the key aside if it was last used on another machine, and returns where it is now.
pub fn set_aside_if_cloned(data: &Path) -> Result<Option<PathBuf>, Problem> {
    compare(data, &own_ids())
}

/// The next start makes a new key.
pub fn set_key_aside(data: &Path) -> Result<Option<PathBuf>, Problem> {
    let path = data.join("identity.key");
    if !path.exists() {
        return Ok(None);
    }
    let aside = data.join(format!("identity-{}.old", keys::read(&path)?.public().short()));
    fs::rename(&path, &aside).map_err(|error| Problem::writing(&aside, &error))?;
    Ok(Some(aside))
}

fn compare(data: &Path, own: &Ids) -> Result<Option<PathBuf>, Problem> {
    let stored: Ids = read_json(&data.join(FILE))?.unwrap_or_default();
    let is_clone = own.iter().any(|(path, id)| stored.get(path).is_some_and(|before| before != id));
    let aside = if is_clone { set_key_aside(data)? } else { None };
    if stored != *own {
        write_json(&data.join(FILE), own, 0o600)?;
    }
    Ok(aside)
}

fn own_ids() -> Ids {
    // On a read-only root, systemd mounts a new machine id at every boot.
    let device = |path| fs::metadata(path).map(|found| found.dev()).ok();
    let lasts = |path: &&str| {
        *path != MACHINE_ID || device(MACHINE_ID) != device("/run") || device("/run") == device("/etc")
    };
    let read = |path: &str| {
        let text = fs::read_to_string(path).ok().filter(|text| text.trim().len() >= 32)?;
        // Kernels differ in the letter case of the product id.
        Some((path.to_owned(), Digest::of(text.trim().to_lowercase().as_bytes())))
    };
    [MACHINE_ID, PRODUCT_ID].into_iter().filter(lasts).filter_map(read).collect()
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
