//! Walks state folders, and brings a draft's tree of their entries up to date. `shown` is always the path that errors name.
//!
//! The last walk happens while the service is frozen. So an entry that an earlier walk has found at rest costs one system call.

use std::error::Error;
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::attributes::Attributes;
use super::error::{At, SnapshotError};
use super::files::Files;
use super::folder::{check_length, check_replaceable, state_names, unlock};
use super::index::{Stamp, to_bytes};
use super::limits::Limits;
use super::tree::{Body, Entry, Listing, Tree, describe_lack};
use super::{Reason, Snapshot, Snapshots};
use groundswell_storage::beneath::{Bounds, Handle};
use groundswell_storage::failures::optional;

/// From this many entries on, a further thread is worth its start.
const ENTRIES_PER_THREAD_MIN: usize = 256;
const THREADS_MAX: usize = 8;
/// ext4, XFS and btrfs, by their magic numbers. On others, such as tmpfs, a mapped file can change under its ctime.
const RELIABLE_CTIME: [i128; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];

/// One walk through all state folders.
pub(super) struct Walk<'a> {
    pub(super) snapshots: &'a Snapshots,
    pub(super) snapshot: &'a mut Snapshot,
    pub(super) files: &'a mut Files,
    pub(super) limits: &'a Limits,
    /// The latest ctime of a file at rest, in Unix seconds.
    pub(super) settled: i64,
    /// Nothing may have been written since then.
    pub(super) frozen_at: Option<SystemTime>,
}

impl Walk<'_> {
    /// Returns the trees of `folders`. It takes from the `earlier` ones what has not changed.
    pub(super) fn run(self, folders: &[PathBuf], mut earlier: Vec<Tree>) -> Result<Vec<Tree>, SnapshotError> {
        let mut capture = Capture {
            walk: self,
            root: PathBuf::new(),
            excluded: Vec::new(),
            has_reliable_ctime: false,
            threads: std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX),
        };
        let mut trees = Vec::new();
        for root in distinct_roots(&capture.walk.snapshots.bounds, folders, capture.walk.snapshot)? {
            if capture.walk.snapshots.is_excluded(&root.named) {
                continue;
            }
            let before = earlier.iter_mut().find(|tree| tree.named == root.named);
            let listing = before.map(|tree| std::mem::take(&mut tree.listing)).unwrap_or_default();
            trees.push(capture.read_root(root, listing)?);
        }
        Ok(trees)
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
fn leave_out(
    snapshot: &mut Snapshot,
    path: &Path,
    why: impl Error + Send + Sync + 'static,
) -> Result<(), SnapshotError> {
    if !matches!(snapshot.reason, Reason::Switch | Reason::BeforeRestore) {
        return Err(io::Error::other(why)).at(path);
    }
    snapshot.left_out.get_or_insert_with(|| describe_lack(path, &why.to_string()));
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
                leave_out(snapshot, folder, error)?;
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
    threads: usize,
}

impl Capture<'_> {
    /// Reads a state folder and all that is in it.
    fn read_root(&mut self, root: Root, earlier: Listing) -> Result<Tree, SnapshotError> {
        let Root { named, real, handle } = root;
        let snapshots = self.walk.snapshots;
        self.excluded = snapshots.excluded_below(&named);
        self.root.clone_from(&named);
        let mut tree = Tree {
            named,
            real,
            attributes: None,
            excluded: self.excluded.clone(),
            listing: Listing::default(),
        };

        let Some(folder) = handle else { return Ok(tree) };
        check_replaceable(&folder, &snapshots.root, &self.excluded).at(&self.root)?;
        self.has_reliable_ctime =
            rustix::fs::statfs(folder.path()).is_ok_and(|disk| RELIABLE_CTIME.contains(&disk.f_type.into()));
        let found = folder.metadata().at(&self.root)?;
        let unlocked = unlock(&folder, &found);
        let mut attributes = Attributes::read(&folder.at("."), &found).at(&self.root)?;
        attributes.limit().or_else(|why| leave_out(self.walk.snapshot, &self.root, why))?;
        tree.attributes = Some(attributes);

        tree.listing = self.read_folder(&folder, &found, Path::new(""), earlier)?;
        if unlocked.is_none() {
            self.check_unwritten(&folder, &self.root)?;
        }
        Ok(tree)
    }

    /// Lists the folder at `path` from the root. An entry that vanishes meanwhile is skipped.
    fn read_folder(
        &mut self,
        folder: &Handle,
        found: &Metadata,
        path: &Path,
        earlier: Listing,
    ) -> Result<Listing, SnapshotError> {
        self.walk.limits.check_time()?;
        let shown = self.root.join(path);
        let unchanged = self.find_unchanged(folder, &earlier.entries).at(&shown)?;
        if earlier.stamp == Some(Stamp::of(found)) && !unchanged.contains(&false) {
            return Ok(earlier);
        }

        let names = if path == Path::new("") { state_names(folder) } else { folder.names() };
        let names = optional(names).at(&shown)?.unwrap_or_default();
        let mut entries = Vec::with_capacity(names.len());
        // Both are sorted by name.
        let mut earlier = earlier.entries.into_iter().zip(unchanged).peekable();
        for name in names {
            while earlier.next_if(|(entry, _)| entry.name < name).is_some() {}
            let inner = match earlier.next_if(|(entry, _)| entry.name == name) {
                Some((entry, true)) => {
                    entries.push(entry);
                    continue;
                }
                Some((Entry { body: Body::Folder(listing), .. }, _)) => listing,
                _ => Listing::default(),
            };
            entries.extend(self.read_entry(folder, path, name, inner)?);
        }
        Ok(Listing { stamp: self.stamp_at_rest(found), entries })
    }

    /// Says of each entry whether it is certain to be as it was. A folder never is, since its stamp ignores its files.
    fn find_unchanged(&self, folder: &Handle, entries: &[Entry]) -> io::Result<Vec<bool>> {
        if entries.iter().all(|entry| entry.stamp.is_none()) {
            return Ok(vec![false; entries.len()]);
        }
        let per_thread = entries.len().div_ceil(self.threads).max(ENTRIES_PER_THREAD_MIN);
        // Each thread opens the folder for itself, since they would otherwise contend for one descriptor.
        let check = |share: &[Entry]| Ok(are_unchanged(&folder.open()?, share));
        let (own, others) = entries.split_at(per_thread.min(entries.len()));
        std::thread::scope(|scope| {
            let mut workers = Vec::new();
            for share in others.chunks(per_thread) {
                workers.push(std::thread::Builder::new().spawn_scoped(scope, move || check(share))?);
            }
            let mut unchanged: Vec<bool> = check(own)?;
            for worker in workers {
                let verdicts: io::Result<_> =
                    worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                unchanged.extend(verdicts?);
            }
            Ok(unchanged)
        })
    }

    /// Reads the entry `name` of `folder`, and all below it. `above` is the folder's path from the root. Returns `None`
    /// for what a snapshot leaves out.
    fn read_entry(
        &mut self,
        folder: &Handle,
        above: &Path,
        name: OsString,
        earlier: Listing,
    ) -> Result<Option<Entry>, SnapshotError> {
        self.walk.limits.check_time()?;
        let path = above.join(&name);
        let shown = self.root.join(&path);
        if let Err(why) = check_length(&path) {
            return leave_out(self.walk.snapshot, &shown, why).map(|()| None);
        }

        let Some(entry) = optional(folder.child(&name)).at(&shown)? else { return Ok(None) };
        let found = entry.metadata().at(&shown)?;
        let is_excluded = self.excluded.contains(&path);
        if is_excluded && !found.is_dir() {
            return Ok(None);
        }
        let unlocked = unlock(&entry, &found);
        let attributes = optional(Attributes::read(&folder.at(&name), &found)).at(&shown)?;
        let Some(mut attributes) = attributes else { return Ok(None) };
        attributes.limit().or_else(|why| leave_out(self.walk.snapshot, &shown, why))?;

        let mut stamp = self.stamp_at_rest(&found).filter(|_| !found.is_dir());
        let body = match found.file_type() {
            // It is recorded as an empty folder, which a service on a new machine may expect.
            _ if is_excluded => Body::Folder(Listing::default()),
            kind if kind.is_dir() => Body::Folder(self.read_folder(&entry, &found, &path, earlier)?),
            kind if kind.is_file() => {
                let content = self.walk.files.store(&entry, &found, stamp, &shown)?;
                stamp = content.stamp;
                Body::File { length: found.len(), content }
            }
            kind if kind.is_symlink() => Body::Symlink { target: to_bytes(&entry.target().at(&shown)?) },
            kind if kind.is_fifo() => Body::Pipe,
            _ => return Ok(None),
        };
        // Unlocking has changed the ctime itself.
        if unlocked.is_none() && !is_excluded {
            self.check_unwritten(&entry, &shown)?;
        }
        let has_other_names = found.nlink() > 1 && !found.is_dir();
        let identity = has_other_names.then(|| Box::new(Stamp::of(&found)));
        Ok(Some(Entry { name, stamp, identity, attributes, body }))
    }

    /// Returns an entry's stamp if any later write is sure to change that.
    fn stamp_at_rest(&self, found: &Metadata) -> Option<Stamp> {
        let is_at_rest = self.has_reliable_ctime && found.ctime() <= self.walk.settled;
        is_at_rest.then(|| Stamp::of(found))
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

fn are_unchanged(folder: &File, entries: &[Entry]) -> Vec<bool> {
    let is_unchanged =
        |entry: &Entry| entry.stamp.is_some() && Stamp::of_entry(folder, &entry.name) == entry.stamp;
    entries.iter().map(is_unchanged).collect()
}
