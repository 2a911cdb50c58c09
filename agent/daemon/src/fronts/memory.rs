//! The front's table, and what the next agent needs to make the same one. Both have keys, so they lie only in memory.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use groundswell_proxy::front::table::Table;
use groundswell_secrets::memory;
use serde::{Deserialize, Serialize};

use super::exchange::Heard;
use super::locals::Locals;

/// No component can have this name.
const FOLDER: &str = "_front";
const TABLE: &str = "table.json";
const HANDOVER: &str = "handover.json";

/// Without this, a new agent would take all routes from a running front until it has learnt them again. The table
/// itself is no source for that, since the front could have changed it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Handover {
    pub(super) seed: Option<[u8; 32]>,
    pub(super) locals: Locals,
    pub(super) heard: Heard,
}

impl Handover {
    pub(super) fn read(data: &Path) -> Option<Self> {
        let path = memory::existing(data)?.join(FOLDER).join(HANDOVER);
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    pub(super) fn write(&self, data: &Path) -> io::Result<()> {
        write(data, HANDOVER, &serde_json::to_vec(self)?, None).map(drop)
    }
}

/// Writes the table for the user `owner` alone, and returns its path.
pub(super) fn write_table(data: &Path, table: &Table, owner: Option<u32>) -> io::Result<PathBuf> {
    write(data, TABLE, &serde_json::to_vec(table)?, owner)
}

pub(super) fn remove(data: &Path) {
    if let Some(folder) = memory::existing(data) {
        // It is missing if no front has run since the boot.
        let _ = fs::remove_dir_all(folder.join(FOLDER));
    }
}

fn write(data: &Path, name: &str, bytes: &[u8], owner: Option<u32>) -> io::Result<PathBuf> {
    let folder = memory::folder(data)?.join(FOLDER);
    fs::create_dir_all(&folder)?;
    fs::set_permissions(&folder, Permissions::from_mode(0o711))?;

    let mut file = tempfile::NamedTempFile::new_in(&folder)?;
    file.write_all(bytes)?;
    fchown(file.as_file(), owner, None)?;
    let path = folder.join(name);
    file.persist(&path)?;
    Ok(path)
}
