//! Tells whether state folders are still as a snapshot found them, without reading their files.
//!
//! An entry that was added, removed or renamed shows in the modification time of its folder.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::Snapshots;
use super::attributes::Attributes;
use super::error::{At, SnapshotError, optional};
use super::index::{self, Kind, Record, Stamp};

/// Compares each entry of a snapshot with the disk. Returns false at the first difference, or at the `deadline`.
pub(super) fn is_unchanged(snapshots: &Snapshots, id: u64, deadline: Instant) -> Result<bool, SnapshotError> {
    let mut root = PathBuf::new();
    for record in index::read(snapshots, id)? {
        let is_same = match record? {
            Record::Root { path, attributes } => {
                // The dot leads through an administrator's link to another disk.
                root = snapshots.data.join(index::to_path(&path)).join(".");
                match attributes {
                    Some(attributes) => is_as_recorded(&root, &attributes, &Kind::Folder).at(&root)?,
                    None => is_missing_or_empty(&root).at(&root)?,
                }
            }
            Record::Entry { path, attributes, kind } => {
                let path = root.join(index::to_path(&path));
                is_as_recorded(&path, &attributes, &kind).at(&path)?
            }
            Record::Part(_) => true,
            // Nothing tells what was written there.
            Record::Excluded { .. } => false,
        };
        if !is_same || Instant::now() >= deadline {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_as_recorded(path: &Path, attributes: &Attributes, kind: &Kind) -> io::Result<bool> {
    let Some(found) = optional(path.symlink_metadata())? else { return Ok(false) };
    if Attributes::read(path, &found)? != *attributes {
        return Ok(false);
    }
    Ok(match kind {
        Kind::File { stamp: Some(stamp), .. } => *stamp == Stamp::of(&found),
        Kind::File { length, .. } => *length == found.len(),
        _ => true,
    })
}

fn is_missing_or_empty(folder: &Path) -> io::Result<bool> {
    let entries = optional(folder.read_dir())?;
    Ok(entries.is_none_or(|mut entries| entries.next().is_none()))
}
