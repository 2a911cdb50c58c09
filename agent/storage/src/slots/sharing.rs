//! Makes the files of a large version from identical ones in any slot, or from the store's assemblies.
//!
//! A version whose programs cannot write to its files gets hard links to sealed files. Any other gets copies, which
//! the kernel makes by reflink where the file system can. Private files are never linked, since each has an access
//! list for one user.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use blake3::Hash;
use groundswell_delta::{Entry, EntryKind, Private, Tree};
use groundswell_protocol::digest::Digest;
use groundswell_release::disk::{parent, sync_file_system};
use tempfile::TempPath;

use super::disk::{self, DiskStep, step};
use super::layout::STAGING_PREFIX;
use super::seal::{is_sealed, seal, unseal};
use super::staging::check_space;
use super::{Component, SlotError, Slots};
use crate::LARGE_BYTES;
use crate::beneath::Handle;
use crate::store::blobs::BlobStore;
use crate::store::open_regular;

/// Smaller files save little each, and are those that somebody might edit by hand. `bulk` links them where there are many.
pub const SHARED_BYTES_MIN: u64 = 1 << 20;

/// What the programs of a version can do to its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileAccess {
    ReadOnly,
    Writable,
}

/// Where a new version may take whole files from.
#[derive(Clone, Copy)]
pub struct Sharing<'a> {
    pub access: FileAccess,
    pub slots: &'a Slots,
    pub store: &'a BlobStore,
}

/// A file that is large enough to be shared.
pub(super) struct SharedFile {
    pub(super) digest: Hash,
    bytes: u64,
    mode: u32,
}

impl SharedFile {
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        let EntryKind::File { digest, bytes, executable, .. } = entry.kind else { return None };
        if bytes < SHARED_BYTES_MIN {
            return None;
        }
        let usual_mode = if executable { 0o755 } else { 0o644 };
        Some(Self { digest, bytes, mode: entry.private.map_or(usual_mode, Private::mode) })
    }

    fn name(&self) -> Digest {
        Digest(*self.digest.as_bytes())
    }

    /// Whether a link to `path` would be this file, just as the agent would write it.
    fn is_sealed_at(&self, path: &Path) -> bool {
        let Ok(found) = path.symlink_metadata() else { return false };
        is_sealed(&found, &self.digest)
            && found.len() == self.bytes
            && found.mode() & 0o7777 == self.mode
            && found.uid() == rustix::process::geteuid().as_raw()
    }

    /// Seals a verified file. One that has other links is sealed already, or was changed through them.
    fn seal_at(&self, path: &Path) -> io::Result<()> {
        let file = open_regular(path)?;
        if file.metadata()?.nlink() > 1 {
            return Ok(());
        }
        file.set_permissions(Permissions::from_mode(self.mode))?;
        // After a power cut, the seal must not vouch for bytes that never reached the disk.
        file.sync_all()?;
        seal(&file, &self.digest)
    }

    fn link(&self, source: &Path, path: &Path) -> io::Result<Option<File>> {
        step(DiskStep::Link, path)?;
        if !self.is_sealed_at(source) || fs::hard_link(source, path).is_err() {
            return Ok(None);
        }
        // The source's slot may have been given to a program that can write, just before the link was made.
        if !self.is_sealed_at(path) {
            disk::remove(path)?;
            return Ok(None);
        }
        open_regular(path).map(Some)
    }

    fn copy(&self, source: &Path, path: &Path) -> io::Result<Option<File>> {
        let Ok(source) = open_regular(source) else { return Ok(None) };
        step(DiskStep::Create, path)?;
        let mut file = File::options().read(true).write(true).create_new(true).mode(self.mode).open(path)?;
        file.set_permissions(Permissions::from_mode(self.mode))?;
        // If the destination is at fault, building the file in the usual way will say so.
        let copied = io::copy(&mut source.take(self.bytes), &mut file);
        file.rewind()?;
        if copied.is_err() || blake3::Hasher::new().update_reader(&file)?.finalize() != self.digest {
            disk::remove(path)?;
            return Ok(None);
        }
        Ok(Some(file))
    }
}

impl Sharing<'_> {
    /// Whether the file would be linked, given a sealed copy or an assembly.
    pub fn may_link(&self, entry: &Entry) -> bool {
        self.access == FileAccess::ReadOnly && entry.private.is_none()
    }

    /// Whether this file of `tree` is on the disk already, and will take no more space.
    pub fn will_link(&self, tree: &Tree, entry: &Entry) -> bool {
        let Some(file) = SharedFile::of(entry) else { return false };
        if tree.bytes() < LARGE_BYTES || !self.may_link(entry) {
            return false;
        }
        self.store.assembly_path(&file.name()).is_some()
            || self.slots.find_files(&file.name()).iter().any(|path| file.is_sealed_at(path))
    }

    /// Creates the file at `path` and returns it, yet to be synced. Returns `None` if it must be built.
    pub(super) fn provide(&self, entry: &Entry, path: &Path) -> io::Result<Option<File>> {
        let Some(file) = SharedFile::of(entry) else { return Ok(None) };
        let mut sources = self.slots.find_files(&file.name());
        if let Some(assembly) = self.store.assembly_path(&file.name())
            && self.complete_assembly(&file, &assembly)
        {
            if self.may_link(entry) {
                file.seal_at(&assembly)?;
            }
            sources.push(assembly);
        }

        if self.may_link(entry) {
            for source in &sources {
                if let Some(linked) = file.link(source, path)? {
                    return Ok(Some(linked));
                }
            }
            // The check before the build may have counted on a link.
            check_space_for_copy(parent(path), file.bytes)?;
        }
        for source in &sources {
            if let Some(copied) = file.copy(source, path)? {
                return Ok(Some(copied));
            }
        }
        Ok(None)
    }

    /// Returns whether the assembly has the file's content. After an error, building the file will say what is wrong.
    fn complete_assembly(&self, file: &SharedFile, assembly: &Path) -> bool {
        if assembly.symlink_metadata().is_ok_and(|found| is_sealed(&found, &file.digest)) {
            return true;
        }
        self.store.complete_assembly(&file.name(), |chunk| self.slots.read_chunk(chunk)).unwrap_or(false)
    }

    /// Seals the files of a version that has just been built in `directory`.
    pub(super) fn seal_files(&self, tree: &Tree, directory: &Path) -> io::Result<()> {
        for entry in tree.entries().iter().filter(|entry| self.may_link(entry)) {
            if let Some(file) = SharedFile::of(entry) {
                file.seal_at(&directory.join(&entry.path))?;
            }
        }
        Ok(())
    }

    /// Leaves it to a complete slot to serve its files. If its programs can change them, peers need the store's copy.
    pub(super) fn remove_assemblies(&self, tree: &Tree) {
        for file in tree.entries().iter().filter(|entry| self.may_link(entry)).filter_map(SharedFile::of) {
            if let Err(error) = self.store.remove_assembly(&file.name()) {
                tracing::warn!("A file stays in the store although a slot has it: {error}.");
            }
        }
    }
}

/// Makes versions with the same largest file wait for each other. An application's processes arrive together, and
/// would otherwise each build their own.
pub(super) fn turn_to_build(tree: &Tree) -> Option<MutexGuard<'static, ()>> {
    static TURNS: [Mutex<()>; 256] = [const { Mutex::new(()) }; 256];
    let largest = tree.entries().iter().filter_map(SharedFile::of).max_by_key(|file| file.bytes)?;
    Some(TURNS[usize::from(largest.digest.as_bytes()[0])].lock().unwrap_or_else(PoisonError::into_inner))
}

fn check_space_for_copy(directory: &Path, bytes: u64) -> io::Result<()> {
    check_space(directory, bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::StorageFull, error.to_string()))
}

impl Component {
    /// Gives a slot unsealed files of its own. This must come before any program that can write to them: a version's
    /// user may have changed since it was staged.
    pub fn stop_sharing(&self, tree: &Digest) -> Result<(), SlotError> {
        let Some(inventory) = self.inventory(tree) else { return Ok(()) };
        let sealed = inventory.sealed_files();
        if sealed.is_empty() {
            return Ok(());
        }
        let slot = &inventory.path;
        let sync = || File::open(slot).and_then(sync_file_system).map_err(SlotError::disk("sync", slot));
        // There may be many thousands, so all copies are synced at once.
        let mut copies = Vec::new();
        for file in sealed {
            let copy = self
                .unseal_or_copy(slot, file.as_ref())
                .map_err(SlotError::disk("make a private copy of", &slot.join(file)))?;
            copies.extend(copy.map(|copy| (copy, file)));
        }
        sync()?;
        for (copy, file) in copies {
            replace(slot, file.as_ref(), &copy).map_err(SlotError::disk("replace", &slot.join(file)))?;
        }
        sync()?;
        // Until a scan has hashed them, the files would count as changed.
        self.scan_slot(&inventory).map(drop)
    }

    /// Returns the copy that must replace the file, if another slot has it too.
    fn unseal_or_copy(&self, slot: &Path, file: &Path) -> io::Result<Option<TempPath>> {
        let (_above, path) = Handle::open_trusted(slot)?.locate(file)?;
        let mut shared = open_regular(&path)?;
        if shared.metadata()?.nlink() == 1 {
            unseal(&shared)?;
        }
        // Another version may have linked it before the seal was gone.
        let found = shared.metadata()?;
        if found.nlink() == 1 {
            return Ok(None);
        }

        check_space_for_copy(slot, found.len())?;
        let mut copy = tempfile::Builder::new().prefix(STAGING_PREFIX).tempfile_in(&self.0.layout.slots)?;
        io::copy(&mut shared, copy.as_file_mut())?;
        copy.as_file().set_permissions(found.permissions())?;
        Ok(Some(copy.into_temp_path()))
    }
}

fn replace(slot: &Path, file: &Path, copy: &Path) -> io::Result<()> {
    let (_above, path) = Handle::open_trusted(slot)?.locate(file)?;
    disk::rename(copy, &path)
}
