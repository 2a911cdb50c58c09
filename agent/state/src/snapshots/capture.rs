//! Walks state folders, and lists their entries for a draft's index. `shown` is always the path that errors name.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::attributes::Attributes;
use super::error::{At, SnapshotError, optional};
use super::files::{Files, Stored};
use super::folder::{check_length, check_replaceable, state_names, unlock};
use super::index::{Kind, Record, Stamp, to_bytes};
use super::limits::Limits;
use super::{Reason, Snapshot, Snapshots};
use groundswell_storage::beneath::{Bounds, Handle};

/// How many characters of a path a message shows.
const SHOWN_MAX: usize = 120;
/// ext4, XFS and btrfs, by their magic numbers. On others, such as tmpfs, a mapped file can change under its ctime.
const RELIABLE_CTIME: [i128; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];

pub(super) enum Found {
    Record(Record),
    /// That of the file before it.
    Content(Stored),
}

/// One walk through all state folders.
pub(super) struct Walk<'a> {
    pub(super) snapshots: &'a Snapshots,
    pub(super) snapshot: &'a mut Snapshot,
    pub(super) files: &'a mut Files,
    pub(super) found: &'a mut Vec<Found>,
    pub(super) limits: &'a Limits,
    /// The latest ctime of a file at rest, in Unix seconds.
    pub(super) settled: i64,
    /// Nothing may have been written since then.
    pub(super) frozen_at: Option<SystemTime>,
}

impl Walk<'_> {
    /// Adds the entries of `folders` to `found`, and counts them in `snapshot`.
    pub(super) fn run(self, folders: &[PathBuf]) -> Result<(), SnapshotError> {
        self.snapshot.files = 0;
        self.snapshot.bytes = 0;
        self.snapshot.left_out = None;
        let mut capture = Capture {
            walk: self,
            root: PathBuf::new(),
            excluded: Vec::new(),
            has_reliable_ctime: false,
            links: HashMap::new(),
        };
        for root in distinct_roots(&capture.walk.snapshots.bounds, folders, capture.walk.snapshot)? {
            capture.add_root(root)?;
        }
        Ok(())
    }
}

/// A state folder.
struct Root {
    /// The path under which it is recorded.
    named: PathBuf,
    /// Its path with links resolved.
    real: PathBuf,
    /// The open folder, or `None` if it is missing.
    handle: Option<Handle>,
}

/// Notes that `path` cannot be saved, if the snapshot is made for a switch or a restore. What a service has put into
/// its state must not keep the next version away. Other snapshots are whole, or fail.
fn leave_out(snapshot: &mut Snapshot, path: &Path, why: String) -> Result<(), SnapshotError> {
    if !matches!(snapshot.reason, Reason::Switch | Reason::BeforeRestore) {
        return Err(io::Error::other(why)).at(path);
    }
    let shown = format!("{path:?}");
    let more = if shown.chars().count() > SHOWN_MAX { "…" } else { "" };
    snapshot.left_out.get_or_insert_with(|| format!("{shown:.SHOWN_MAX$}{more}: {why}"));
    Ok(())
}

/// Opens the state folders. Leaves out folders that are part of another.
fn distinct_roots(
    bounds: &Bounds,
    folders: &[PathBuf],
    snapshot: &mut Snapshot,
) -> Result<Vec<Root>, SnapshotError> {
    let mut roots = Vec::new();
    for folder in folders {
        let named = std::path::absolute(folder).at(folder)?;
        let handle = match bounds.folder(&named) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                leave_out(snapshot, folder, error.to_string())?;
                continue;
            }
            handle => handle.at(folder)?,
        };
        let real = handle.as_ref().map_or_else(|| Ok(named.clone()), Handle::real_path).at(folder)?;
        // A link inside another state folder may be absent in the middle of a restore.
        let is_inner = folders.iter().any(|outer| outer != folder && folder.starts_with(outer));
        if !is_inner || handle.is_some() {
            roots.push(Root { named: if is_inner { real.clone() } else { named }, real, handle });
        }
    }
    roots.sort_by(|left, right| left.real.cmp(&right.real));
    roots.dedup_by(|inner, outer| inner.real.starts_with(&outer.real));
    Ok(roots)
}

/// The state of the walk.
struct Capture<'a> {
    walk: Walk<'a>,
    root: PathBuf,
    /// The paths from this root that are left out.
    excluded: Vec<PathBuf>,
    has_reliable_ctime: bool,
    /// The first name of each file in this root that has several.
    links: HashMap<Stamp, Vec<u8>>,
}

impl Capture<'_> {
    /// Records a state folder and all that is in it.
    fn add_root(&mut self, Root { named, handle, .. }: Root) -> Result<(), SnapshotError> {
        let snapshots = self.walk.snapshots;
        if snapshots.is_excluded(&named) {
            return Ok(());
        }
        self.excluded = snapshots.excluded_below(&named);
        self.root = named;
        self.links.clear();

        let Some(folder) = handle else {
            self.push_root(None);
            return Ok(());
        };
        check_replaceable(&folder, &snapshots.root, &self.excluded).at(&self.root)?;
        self.has_reliable_ctime =
            rustix::fs::statfs(folder.path()).is_ok_and(|disk| RELIABLE_CTIME.contains(&disk.f_type.into()));
        let found = folder.metadata().at(&self.root)?;
        let unlocked = unlock(&folder, &found);
        let mut attributes = Attributes::read(&folder.at("."), &found).at(&self.root)?;
        attributes.limit().or_else(|why| leave_out(self.walk.snapshot, &self.root, why))?;
        self.push_root(Some(attributes));

        for name in state_names(&folder).at(&self.root)? {
            self.add(&folder, Path::new(""), &name)?;
        }
        if unlocked.is_none() {
            self.check_unwritten(&folder, &self.root)?;
        }
        Ok(())
    }

    fn push_root(&mut self, attributes: Option<Attributes>) {
        // Relative, so that a data directory can be moved or copied.
        let path = to_bytes(self.root.strip_prefix(&self.walk.snapshots.data).unwrap_or(&self.root));
        self.walk.found.push(Found::Record(Record::Root { path, attributes }));
        for path in &self.excluded {
            self.walk.found.push(Found::Record(Record::Excluded { path: to_bytes(path) }));
        }
    }

    /// Records the entry `name` of `folder`, and all below it. `above` is the folder's path from the root. An entry
    /// that vanishes meanwhile is skipped.
    fn add(&mut self, folder: &Handle, above: &Path, name: &OsStr) -> Result<(), SnapshotError> {
        self.walk.limits.check_time()?;
        let path = above.join(name);
        let shown = self.root.join(&path);
        if let Err(why) = check_length(&path) {
            return leave_out(self.walk.snapshot, &shown, why);
        }

        let Some(entry) = optional(folder.child(name)).at(&shown)? else { return Ok(()) };
        let found = entry.metadata().at(&shown)?;
        let is_excluded = self.excluded.contains(&path);
        if is_excluded && !found.is_dir() {
            return Ok(());
        }
        let unlocked = unlock(&entry, &found);
        let attributes = optional(Attributes::read(&folder.at(name), &found)).at(&shown)?;
        let Some(mut attributes) = attributes else { return Ok(()) };
        attributes.limit().or_else(|why| leave_out(self.walk.snapshot, &shown, why))?;

        let Some(kind) = self.classify(&entry, &found, &path).at(&shown)? else { return Ok(()) };
        let has_content = matches!(kind, Kind::File { .. });
        self.walk.found.push(Found::Record(Record::Entry { path: to_bytes(&path), attributes, kind }));
        // It is recorded as an empty folder, which a service on a new machine may expect.
        if is_excluded {
            return Ok(());
        }
        if has_content {
            self.add_content(&entry, &found, &shown)?;
        } else if found.is_dir() {
            for name in optional(entry.names()).at(&shown)?.unwrap_or_default() {
                self.add(&entry, &path, &name)?;
            }
        }
        // Unlocking has changed the ctime itself.
        if unlocked.is_none() {
            self.check_unwritten(&entry, &shown)?;
        }
        Ok(())
    }

    /// Classifies an entry, and remembers it if it has further hard links. Returns `None` for sockets and devices.
    fn classify(&mut self, entry: &Handle, found: &Metadata, path: &Path) -> io::Result<Option<Kind>> {
        let stamp = Stamp::of(found);
        if let Some(first) = self.links.get(&stamp) {
            return Ok(Some(Kind::HardLink { first: first.clone() }));
        }
        let kind = match found.file_type() {
            kind if kind.is_dir() => return Ok(Some(Kind::Folder)),
            kind if kind.is_file() => Kind::File { length: found.len(), stamp: self.stamp_at_rest(found) },
            kind if kind.is_symlink() => Kind::Symlink { target: to_bytes(&entry.target()?) },
            kind if kind.is_fifo() => Kind::Pipe,
            _ => return Ok(None),
        };
        if found.nlink() > 1 {
            self.links.insert(stamp, to_bytes(path));
        }
        Ok(Some(kind))
    }

    /// Returns a file's stamp if any later write is sure to change that.
    fn stamp_at_rest(&self, found: &Metadata) -> Option<Stamp> {
        let is_at_rest = self.has_reliable_ctime && found.ctime() <= self.walk.settled;
        is_at_rest.then(|| Stamp::of(found))
    }

    fn add_content(&mut self, entry: &Handle, found: &Metadata, shown: &Path) -> Result<(), SnapshotError> {
        self.walk.snapshot.files += 1;
        self.walk.snapshot.bytes = self.walk.snapshot.bytes.saturating_add(found.len());
        let stamp = self.stamp_at_rest(found);
        let stored = self.walk.files.store(entry, found, stamp, shown)?;
        self.walk.found.push(Found::Content(stored));
        Ok(())
    }

    /// Checks that an entry that has just been read is as it was when its writers were frozen.
    fn check_unwritten(&self, entry: &Handle, shown: &Path) -> Result<(), SnapshotError> {
        let Some(frozen_at) = self.walk.frozen_at else { return Ok(()) };
        let found = entry.metadata().at(shown)?;
        let seconds = Duration::from_secs(found.ctime().max(0).unsigned_abs());
        let changed_at = UNIX_EPOCH + seconds + Duration::from_nanos(found.ctime_nsec().unsigned_abs());
        // A time in the future stems from before the clock was set back.
        if frozen_at < changed_at && changed_at <= SystemTime::now() {
            return Err(SnapshotError::Written { path: shown.to_owned() });
        }
        Ok(())
    }
}
