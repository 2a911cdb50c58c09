//! The entries of a state folder as a walk has found them, and their way into the index.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use super::attributes::Attributes;
use super::error::SnapshotError;
use super::files::{Files, Stored};
use super::index::{Kind, Record, Stamp, to_bytes, to_path};
use super::{Snapshot, Snapshots};

/// How many characters of a path a message shows.
const SHOWN_MAX: usize = 120;
/// A link into these leads to a part of the machine, and not to a service's data.
const OF_THE_SYSTEM: [&str; 10] =
    ["/bin", "/dev", "/etc", "/lib", "/proc", "/run", "/sbin", "/sys", "/usr", "/var/log"];

/// A state folder.
pub(super) struct Tree {
    /// The path under which it is recorded.
    pub(super) named: PathBuf,
    /// Its path with links resolved.
    pub(super) real: PathBuf,
    /// It has none if it is missing.
    pub(super) attributes: Option<Attributes>,
    /// The paths from here that are left out.
    pub(super) excluded: Vec<PathBuf>,
    pub(super) listing: Listing,
}

/// The entries of a folder, sorted by name.
#[derive(Default)]
pub(super) struct Listing {
    /// It has a stamp if any later change of its names would change that.
    pub(super) stamp: Option<Stamp>,
    pub(super) entries: Vec<Entry>,
}

pub(super) struct Entry {
    pub(super) name: OsString,
    /// It has a stamp if any later change would change that. A folder has none.
    pub(super) stamp: Option<Stamp>,
    /// What it has in common with its further hard links, if it has any.
    pub(super) identity: Option<Box<Stamp>>,
    pub(super) attributes: Attributes,
    pub(super) body: Body,
}

pub(super) enum Body {
    Folder(Listing),
    File { length: u64, content: Arc<Stored> },
    Symlink { target: Vec<u8> },
    Pipe,
}

/// Returns the words for [`Snapshot::left_out`].
pub(super) fn describe_lack(path: &Path, why: &str) -> String {
    let shown = format!("{path:?}");
    let more = if shown.chars().count() > SHOWN_MAX { "…" } else { "" };
    format!("{shown:.SHOWN_MAX$}{more}: {why}")
}

/// Writes the trees into the index of `files`, and counts their files in `snapshot`.
pub(super) fn write(
    trees: Vec<Tree>,
    snapshots: &Snapshots,
    files: &mut Files,
    snapshot: &mut Snapshot,
) -> Result<(), SnapshotError> {
    let mut known: Vec<PathBuf> = trees.iter().map(|tree| tree.real.clone()).collect();
    known.extend(snapshots.data.canonicalize());
    known.extend(OF_THE_SYSTEM.map(PathBuf::from));
    let mut writer = TreeWriter { files, snapshot, known, root: PathBuf::new(), first_names: HashMap::new() };

    for Tree { named, attributes, excluded, listing, .. } in trees {
        // Relative, so that a data directory can be moved or copied.
        let path = to_bytes(named.trim_prefix(&snapshots.data));
        let user = attributes.as_ref().map_or(0, |attributes| attributes.user);
        writer.files.packer.push(&Record::Root { path, attributes })?;
        for path in excluded {
            writer.files.packer.push(&Record::Excluded { path: to_bytes(&path) })?;
        }
        writer.root = named;
        writer.first_names.clear();
        writer.write_listing(listing, Path::new(""), user)?;
    }
    Ok(())
}

struct TreeWriter<'a> {
    files: &'a mut Files,
    snapshot: &'a mut Snapshot,
    /// The folders to which a link may lead without the snapshot lacking anything.
    known: Vec<PathBuf>,
    root: PathBuf,
    /// The first name of each file in this root that has several.
    first_names: HashMap<Stamp, Vec<u8>>,
}

impl TreeWriter<'_> {
    /// `above` is the folder's path from the root, and `user` its owner.
    fn write_listing(&mut self, listing: Listing, above: &Path, user: u32) -> Result<(), SnapshotError> {
        for Entry { name, stamp, identity, attributes, body } in listing.entries {
            let path = above.join(name);
            let own_user = attributes.user;
            let record = |kind| Record::Entry { path: to_bytes(&path), attributes, kind };
            if let Some(identity) = identity {
                if let Some(first) = self.first_names.get(&identity) {
                    self.files.packer.push(&record(Kind::HardLink { first: first.clone() }))?;
                    continue;
                }
                self.first_names.insert(*identity, to_bytes(&path));
            }

            match body {
                Body::Folder(inner) => {
                    self.files.packer.push(&record(Kind::Folder))?;
                    self.write_listing(inner, &path, own_user)?;
                }
                Body::File { length, content } => {
                    self.snapshot.files += 1;
                    self.snapshot.bytes = self.snapshot.bytes.saturating_add(length);
                    self.files.packer.push(&record(Kind::File { length, stamp }))?;
                    self.files.complete(&content, self.snapshot)?;
                }
                Body::Symlink { target } => {
                    self.note_data_behind(&self.root.join(&path), to_path(&target), user);
                    self.files.packer.push(&record(Kind::Symlink { target }))?;
                }
                Body::Pipe => self.files.packer.push(&record(Kind::Pipe))?,
            }
        }
        Ok(())
    }

    /// Notes a link that leads to data of the service which is in no state folder, as PostgreSQL's `pg_wal` may.
    fn note_data_behind(&mut self, link: &Path, target: &Path, user: u32) {
        let can_leave =
            target.components().any(|part| matches!(part, Component::RootDir | Component::ParentDir));
        if !can_leave || self.snapshot.left_out.is_some() {
            return;
        }
        let Ok(real) = link.canonicalize() else { return };
        if self.known.iter().any(|folder| real.starts_with(folder)) {
            return;
        }
        let Ok(found) = real.metadata() else { return };
        let is_program = found.mode() & 0o111 != 0;
        let is_data = found.is_dir() || (found.is_file() && !is_program);
        if is_data && found.uid() == user {
            let why = "it is a link to data outside the state; add its target to `state.folders`, or the link to \
                       `state.exclude`";
            self.snapshot.left_out = Some(describe_lack(link, why));
        }
    }
}
