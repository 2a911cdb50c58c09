//! Tells whether state folders are still as a snapshot found them, without reading their files.
//!
//! An entry that was added, removed or renamed shows in the modification time of its folder.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::Snapshots;
use super::attributes::Attributes;
use super::error::{At, SnapshotError};
use super::index::{self, Kind, Record, Stamp};
use groundswell_storage::beneath::Handle;
use groundswell_storage::failures::optional;

/// Compares each entry of a snapshot with the disk. Returns false at the first difference, or at the `deadline`.
pub(super) fn is_unchanged(snapshots: &Snapshots, id: u64, deadline: Instant) -> Result<bool, SnapshotError> {
    let mut root = PathBuf::new();
    let mut folder: Option<Handle> = None;
    for record in index::read(snapshots, id)? {
        let is_same = match record? {
            Record::Root { path, attributes } => {
                root = snapshots.data.join(index::to_path(&path));
                folder = match snapshots.bounds.folder(&root) {
                    Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(false),
                    folder => folder.at(&root)?,
                };
                is_root_as_recorded(folder.as_ref(), attributes.as_ref()).at(&root)?
            }
            Record::Entry { path, attributes, kind } => {
                let path = index::to_path(&path);
                match folder.as_ref().map(|folder| folder.locate(path)) {
                    Some(Ok((_above, entry))) => {
                        is_as_recorded(&entry, &attributes, &kind).at(&root.join(path))?
                    }
                    _ => false,
                }
            }
            Record::Part(_) | Record::Segment(_) => true,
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

/// Compares a state directory itself. Without `attributes` it was missing, which is the same as empty.
fn is_root_as_recorded(folder: Option<&Handle>, attributes: Option<&Attributes>) -> io::Result<bool> {
    match (folder, attributes) {
        (Some(folder), Some(attributes)) => is_as_recorded(&folder.at("."), attributes, &Kind::Folder),
        (Some(folder), None) => Ok(folder.names()?.is_empty()),
        (None, attributes) => Ok(attributes.is_none()),
    }
}
