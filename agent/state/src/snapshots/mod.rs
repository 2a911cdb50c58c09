//! Snapshots of a component's state folders. They are private to the agent and leave it only encrypted.
//!
//! | in `snapshots/NAME` | |
//! |---|---|
//! | `ID/summary.json` | written last and removed first: a folder without it is garbage |
//! | `ID/pieces` | the pieces of its index, which names every entry and where its content is |
//! | `ID/N`, `ID/N.sum` | a reflink of a large file, and its digest |
//! | `ID/kept` | marks what was set aside, where an old summary does not say so |
//! | `objects/DIGEST` | chunks, patches and pieces of indexes, compressed and shared between snapshots |
//! | `ID/index`, `chunks/DIGEST` | the index and the chunks of a snapshot in the plain format, which is only read |
//! | `restoring` | the id of a snapshot that is only half restored |
//! | `verified` | the id of the newest snapshot that was found intact |
//! | `last-id` | keeps ids from repeating |
//!
//! Writers lock the folder. Readers do not, so that a long `verify` never keeps a stopped service waiting.

#![cfg(target_os = "linux")]

mod ahead;
mod attributes;
mod capture;
mod compare;
mod content;
mod draft;
mod error;
mod export;
mod files;
mod flush;
mod folder;
mod import;
mod index;
mod limits;
mod migrations;
pub mod mirror;
mod packer;
mod packing;
mod patch;
mod replay;
mod restore;
mod retention;
mod spans;
mod standby;
mod tar_files;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::HashSet;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use groundswell_protocol::digest::Digest;
use groundswell_release::disk::{parent, sync_directory};
use groundswell_storage::failures::optional;
use groundswell_units::clock::unix_ms;

pub use ahead::Unpacked;
pub(crate) use attributes::MARK_PREFIX;
use content::Content;
pub use draft::Draft;
use error::At;
pub use error::SnapshotError;
pub(crate) use export::Export;
pub(crate) use folder::state_names;
pub use groundswell_api::snapshots::{Reason, SetAside, Snapshot};
pub(crate) use import::Foreign;
use index::{Kind, Part, Record};
pub use limits::Limits;
pub use migrations::pinned_by_migrations;
pub use tar_files::Place;

use groundswell_storage::beneath::Bounds;
use groundswell_storage::listing::sorted_names;

use crate::Format;

const SUMMARY: &str = "summary.json";
const KEPT: &str = "kept";
const RESTORING: &str = "restoring";
const LAST_ID: &str = "last-id";
/// Writes to a mapped page leave a file's times alone until the kernel has written the page back, by default within
/// 35 s. So only times that are much older show that a file is at rest.
const SETTLE_TIME: Duration = Duration::from_secs(300);

/// The snapshots of one component. All methods block.
#[derive(Clone, Debug)]
pub struct Snapshots {
    data: PathBuf,
    root: PathBuf,
    settle_time: Duration,
    excluded: Vec<PathBuf>,
    bounds: Bounds,
    spared: Vec<u64>,
}

/// Keeps a snapshot from being pruned or packed until it is dropped.
pub struct InUse {
    _lock: File,
}

fn root_of(data: &Path, component: &str) -> PathBuf {
    data.join("snapshots").join(component)
}

impl Snapshots {
    pub fn new(data: &Path, component: &str) -> Self {
        // Fails only for an empty path.
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        Self {
            root: root_of(&data, component),
            bounds: Bounds::of_component(&data, component).without_users_links(),
            data,
            settle_time: SETTLE_TIME,
            excluded: Vec::new(),
            spared: Vec::new(),
        }
    }

    /// Whether the component has never had a snapshot here.
    pub fn are_absent(data: &Path, component: &str) -> bool {
        root_of(data, component).try_exists().is_ok_and(|exists| !exists)
    }

    /// Keeps these snapshots whatever their age, and however short the disk is.
    #[must_use]
    pub fn sparing(self, spared: Vec<u64>) -> Self {
        Self { spared, ..self }
    }

    pub fn hold(&self, id: u64) -> Result<InUse, SnapshotError> {
        let path = self.folder(id);
        let folder = optional(File::open(&path)).at(&path)?.ok_or(SnapshotError::NotFound { id })?;
        folder.lock_shared().at(&path)?;
        Ok(InUse { _lock: folder })
    }

    fn is_in_use(&self, id: u64) -> bool {
        let Ok(folder) = File::open(self.folder(id)) else { return false };
        matches!(folder.try_lock(), Err(TryLockError::WouldBlock))
    }

    /// Leaves these absolute paths out of new snapshots. A restore leaves them alone, like those that its snapshot
    /// has left out.
    #[must_use]
    pub fn excluding(self, excluded: Vec<PathBuf>) -> Self {
        Self { excluded, ..self }
    }

    /// Reaches the state directories within `bounds`. No link of a service is followed in any case, since the service
    /// would choose with it what a restore replaces.
    #[must_use]
    pub fn within(self, bounds: Bounds) -> Self {
        Self { bounds: bounds.without_users_links(), ..self }
    }

    fn is_excluded(&self, folder: &Path) -> bool {
        self.excluded.iter().any(|path| folder.starts_with(path))
    }

    /// Returns what is left out of a state folder, as paths from there.
    fn excluded_below(&self, folder: &Path) -> Vec<PathBuf> {
        self.excluded.iter().filter_map(|path| path.strip_prefix(folder).ok()).map(Path::to_owned).collect()
    }

    /// Makes a durable snapshot of `folders`. A missing folder counts as empty. A failure leaves nothing behind.
    pub fn create(
        &self,
        folders: &[PathBuf],
        version: &str,
        reason: Reason,
    ) -> Result<Snapshot, SnapshotError> {
        let mut draft = self.draft(folders, version, reason)?;
        draft.capture(&Limits::default())?;
        draft.finish(&Limits::default())
    }

    /// Adds a snapshot under the lock. `fill` writes the index and the content. It gets the id of the snapshot
    /// before.
    fn add(
        &self,
        version: &str,
        reason: Reason,
        fill: impl FnOnce(Option<u64>, &mut Snapshot) -> Result<(), SnapshotError>,
    ) -> Result<Snapshot, SnapshotError> {
        let _lock = self.lock_to_add()?;
        self.write(version, reason, fill).inspect_err(|_| {
            // If this fails too, the next writer tries again.
            let _ = self.collect_garbage();
        })
    }

    fn lock_to_add(&self) -> Result<Option<File>, SnapshotError> {
        self.create_root().at(&self.root)?;
        let lock = self.lock()?;
        // Chunks of an interrupted snapshot may be torn, and must not be shared.
        self.collect_garbage()?;
        self.thin(None)?;
        Ok(lock)
    }

    /// Lists the complete snapshots, the oldest first.
    pub fn list(&self) -> Result<Vec<Snapshot>, SnapshotError> {
        self.ids()?.into_iter().filter_map(|id| self.summary(id).transpose()).collect()
    }

    pub fn get(&self, id: u64) -> Result<Snapshot, SnapshotError> {
        self.summary(id)?.ok_or(SnapshotError::NotFound { id })
    }

    /// The folders that restoring it would replace.
    pub fn folders_of(&self, id: u64) -> Result<Vec<PathBuf>, SnapshotError> {
        self.get(id)?;
        let mut folders = Vec::new();
        for record in index::read(self, id)? {
            if let Record::Root { path, .. } = record? {
                folders.push(self.data.join(index::to_path(&path)));
            }
        }
        Ok(folders)
    }

    /// Whether restoring it would leave no directory at this absolute path. What it does not replace stays as it is,
    /// and a link may lead to one.
    pub fn removes(&self, id: u64, folder: &Path) -> Result<bool, SnapshotError> {
        let mut root = PathBuf::new();
        let mut is_replaced = false;
        for record in index::read(self, id)? {
            let is_kept = match record? {
                Record::Root { path, attributes } => {
                    root = self.data.join(index::to_path(&path));
                    is_replaced |= folder.starts_with(&root);
                    attributes.is_some() && root.starts_with(folder)
                }
                Record::Entry { path, kind: Kind::Folder, .. } => root.join(index::to_path(&path)) == folder,
                Record::Entry { path, kind: Kind::Symlink { .. }, .. } | Record::Excluded { path } => {
                    folder.starts_with(root.join(index::to_path(&path)))
                }
                _ => false,
            };
            if is_kept {
                return Ok(false);
            }
        }
        Ok(is_replaced)
    }

    /// Returns how many bytes a restore writes. Neither holes nor reflinks take space.
    pub fn bytes_to_restore(&self, id: u64) -> Result<u64, SnapshotError> {
        let mut bytes = 0_u64;
        for record in index::read(self, id)? {
            bytes = bytes.saturating_add(record?.segment().map_or(0, |segment| segment.length()));
        }
        Ok(bytes)
    }

    /// Whether nothing was written to the snapshot's folders since it was made. If that is not certain within
    /// `patience`, the answer is no.
    pub fn is_unchanged_since(&self, id: u64, patience: Duration) -> Result<bool, SnapshotError> {
        if self.get(id)?.left_out.is_some() {
            return Ok(false);
        }
        compare::is_unchanged(self, id, Instant::now() + patience)
    }

    /// Reads all of a snapshot and compares it with its digests.
    pub fn verify(&self, id: u64) -> Result<(), SnapshotError> {
        let _in_use = self.hold(id)?;
        let checked = self.check_content(id);
        // One that was removed meanwhile is not damaged.
        self.get(id).and(checked)
    }

    /// Replaces the contents of the snapshot's folders, once all of it is unpacked and verified. If the process dies
    /// meanwhile, the folders may be incomplete, and [`Self::interrupted_restore`] says so until a restore succeeds.
    pub fn restore(&self, id: u64) -> Result<(), SnapshotError> {
        let _lock = self.lock()?;
        self.restore_locked(id, None)
    }

    /// Restores like [`Self::restore`], and writes only what differs from the files that were unpacked `ahead`.
    pub fn restore_onto(&self, id: u64, ahead: Unpacked) -> Result<(), SnapshotError> {
        let _lock = self.lock()?;
        restore::restore(self, &self.get(id)?, ahead)?;
        self.set_restoring(None)
    }

    /// Afterwards [`Self::interrupted_restore`] returns `still_due`.
    fn restore_locked(&self, id: u64, still_due: Option<u64>) -> Result<(), SnapshotError> {
        let snapshot = self.get(id)?;
        self.thin(Some(id))?;
        restore::restore(self, &snapshot, Unpacked::default())?;
        self.set_restoring(still_due)
    }

    pub fn interrupted_restore(&self) -> Option<u64> {
        fs::read_to_string(self.root.join(RESTORING)).ok()?.parse().ok()
    }

    /// Durably notes which restore has begun to replace files, or that none has.
    fn set_restoring(&self, id: Option<u64>) -> Result<(), SnapshotError> {
        let path = self.root.join(RESTORING);
        match id {
            Some(id) => write_durably(&path, id.to_string().as_bytes()).at(&path),
            None => optional(fs::remove_file(&path)).and_then(|_| sync_directory(&self.root)).at(&path),
        }
    }

    /// Forgets an interrupted restore, since the files are to stay as they are.
    pub fn abandon_restore(&self) -> Result<(), SnapshotError> {
        let Some(_lock) = self.lock()? else { return Ok(()) };
        self.set_restoring(None)
    }

    pub fn remove(&self, id: u64) -> Result<(), SnapshotError> {
        let _lock = self.lock()?;
        self.get(id)?;
        self.discard(&[id])
    }

    fn folder(&self, id: u64) -> PathBuf {
        self.root.join(id.to_string())
    }

    /// Returns the folder that has the pieces of a format.
    fn store(&self, format: Format) -> PathBuf {
        self.root.join(match format {
            Format::Plain => "chunks",
            Format::Packed => "objects",
        })
    }

    fn format_of(&self, id: u64) -> Format {
        if self.folder(id).join(index::PACKED_FILE).exists() { Format::Packed } else { Format::Plain }
    }

    fn create_root(&self) -> io::Result<()> {
        let store = self.store(Format::Packed);
        if store.exists() {
            return Ok(());
        }
        DirBuilder::new().recursive(true).mode(0o700).create(store)?;
        sync_directory(&self.root)?;
        sync_directory(parent(&self.root))?;
        sync_directory(&self.data)
    }

    /// Locks out other writers until the file is dropped. Returns `None` if there never was a snapshot.
    fn lock(&self) -> Result<Option<File>, SnapshotError> {
        optional(File::open(&self.root).and_then(|root| root.lock().map(|()| root))).at(&self.root)
    }

    /// Lists all ids in rising order, with those that are unfinished or half removed.
    fn ids(&self) -> Result<Vec<u64>, SnapshotError> {
        let names = optional(sorted_names(&self.root)).at(&self.root)?.unwrap_or_default();
        let mut ids: Vec<u64> = names.iter().filter_map(|name| name.to_str()?.parse().ok()).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Reads a snapshot's summary, if it has one. A snapshot with a damaged summary can still be restored, and counts
    /// as manual.
    fn summary(&self, id: u64) -> Result<Option<Snapshot>, SnapshotError> {
        let path = self.folder(id).join(SUMMARY);
        let bytes = optional(fs::read(&path)).at(&path)?;
        Ok(bytes.map(|bytes| Snapshot { id, ..serde_json::from_slice(&bytes).unwrap_or_default() }))
    }

    /// Takes an id, lets `fill` write the snapshot, and completes it with its summary.
    fn write(
        &self,
        version: &str,
        reason: Reason,
        fill: impl FnOnce(Option<u64>, &mut Snapshot) -> Result<(), SnapshotError>,
    ) -> Result<Snapshot, SnapshotError> {
        let previous = self.ids()?.pop();
        let id = self.begin(previous).at(&self.root)?;
        let mut snapshot =
            Snapshot { id, version: version.to_owned(), reason, unix_ms: unix_ms(), ..Snapshot::default() };
        fill(previous, &mut snapshot)?;
        self.commit(&snapshot)?;
        Ok(snapshot)
    }

    /// Writes the summary of a snapshot whose index and content are durable.
    fn commit(&self, snapshot: &Snapshot) -> Result<(), SnapshotError> {
        let path = self.folder(snapshot.id).join(SUMMARY);
        write_durably(&path, &serde_json::to_vec(snapshot).at(&path)?).at(&path)?;
        if snapshot.reflinked_bytes > 0 {
            self.hash_reflinks_later(snapshot.id);
        }
        Ok(())
    }

    /// Takes the next id. Its folder is durable before any chunk is written, as the sign of an interruption.
    fn begin(&self, previous: Option<u64>) -> io::Result<u64> {
        let path = self.root.join(LAST_ID);
        let last = optional(fs::read(&path))?.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let id = previous.max(last).unwrap_or(0).saturating_add(1);
        fs::create_dir(self.folder(id))?;
        write_durably(&path, id.to_string().as_bytes())?;
        Ok(id)
    }

    /// Computes the digests of a snapshot's reflinks on a new thread. Reading the files would take far longer than
    /// linking them, and the service is waiting. Whatever this thread does not get to is hashed when it is first
    /// read.
    fn hash_reflinks_later(&self, id: u64) {
        let snapshots = self.clone();
        let hash = move || -> Result<(), SnapshotError> {
            let content = Content::of(&snapshots, id);
            for record in index::read(&snapshots, id)? {
                if let Record::Part(part) = record?
                    && content.lacks_digest(&part)
                {
                    content.open_reflink(&part)?;
                }
            }
            Ok(())
        };
        let _ = std::thread::Builder::new().name("snapshot-hash".to_owned()).spawn(hash);
    }

    /// Verifies all content, and returns the first error.
    fn check_content(&self, id: u64) -> Result<(), SnapshotError> {
        let content = Content::of(self, id);
        let mut outcome = Ok(());
        for record in index::read(self, id)? {
            let record = record?;
            // Goes on after damage, so that every bad part is set aside.
            if let Some(segment) = record.segment() {
                outcome = outcome.and(content.read_segment(&segment).map(drop));
            } else if let Record::Part(part @ Part::Reflink { .. }) = record {
                outcome = outcome.and(content.open_reflink(&part).map(drop));
            }
        }
        outcome
    }

    /// Removes snapshots. Needs no free space.
    fn discard(&self, ids: &[u64]) -> Result<(), SnapshotError> {
        if ids.is_empty() {
            return Ok(());
        }
        for folder in ids.iter().map(|id| self.folder(*id)) {
            fs::remove_file(folder.join(SUMMARY)).and_then(|()| sync_directory(&folder)).at(&folder)?;
        }
        self.collect_garbage()
    }

    /// Removes the folders that have no summary, and the chunks that only they used.
    fn collect_garbage(&self) -> Result<(), SnapshotError> {
        let live: Vec<u64> = self.list()?.iter().map(|snapshot| snapshot.id).collect();
        let dead: Vec<u64> = self.ids()?.into_iter().filter(|id| !live.contains(id)).collect();
        if dead.is_empty() {
            return Ok(());
        }
        self.remove_chunks_except_of(&live)?;
        for id in dead {
            let folder = self.folder(id);
            // A reader may add one last digest, so a failure is tried once more.
            fs::remove_dir_all(&folder).or_else(|_| fs::remove_dir_all(&folder)).at(&folder)?;
        }
        Ok(())
    }

    fn remove_chunks_except_of(&self, live: &[u64]) -> Result<(), SnapshotError> {
        for format in [Format::Plain, Format::Packed] {
            let mut used = HashSet::new();
            let mut read = HashSet::new();
            for id in live.iter().copied().filter(|id| self.format_of(*id) == format) {
                match self.collect_used(id, &mut used, &mut read) {
                    Err(SnapshotError::Damaged { .. }) => {}
                    collected => collected?,
                }
            }
            let store = self.store(format);
            optional(content::retain_chunks(&store, &used)).at(&store)?;
        }
        Ok(())
    }

    /// Adds the pieces that a snapshot names to `used`. It skips those of its index that were `read` for another.
    fn collect_used(
        &self,
        id: u64,
        used: &mut HashSet<Digest>,
        read: &mut HashSet<Digest>,
    ) -> Result<(), SnapshotError> {
        let add = |used: &mut HashSet<Digest>, record: Record| {
            if let Some(segment) = record.segment() {
                used.extend(segment.pieces().map(|piece| piece.digest));
            }
        };
        if self.format_of(id) == Format::Plain {
            for record in index::read(self, id)? {
                add(used, record?);
            }
            return Ok(());
        }
        let content = Content::of(self, id);
        for piece in index::pieces(self, id)?.into_iter().filter(|piece| read.insert(piece.digest)) {
            used.insert(piece.digest);
            // The pieces after a damaged one may be those of intact snapshots too.
            let records = match index::records_in(&content, piece) {
                Err(SnapshotError::Damaged { .. }) => continue,
                records => records?,
            };
            for record in records {
                add(used, record);
            }
        }
        Ok(())
    }
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(parent(path))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    sync_directory(parent(path))
}
