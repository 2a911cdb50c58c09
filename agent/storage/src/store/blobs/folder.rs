//! The blob store's on-disk layout, and the write order that makes it safe against power cuts.
//!
//! ```text
//! whole/ab/<hex>-<bytes>    complete blobs, fanned out by the first byte of their digest
//! partial/<hex>-<bytes>     partial blobs, as sparse files
//! outlines/<hex>-<bytes>    piece hashes of multi-piece blobs; only a cache, checked when read
//! assemblies/               large files that are being put together: see `assembly`
//! incoming/                 temporary files; emptied when the store opens
//! ```
//! The size in the name reveals truncation without reading the file. Files with other names are ignored.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::transfer::{BLOB_BYTES_MAX, PieceHashes};
use groundswell_release::disk::{sync_directory, sync_file_system};
use tempfile::{NamedTempFile, TempPath};

use super::SMALL_BYTES_MAX;
use super::assembly::Assembly;
use super::error::{IoContext, StoreError};
use crate::failures::optional;

/// The size of one piece's hash.
const HASH_BYTES: usize = 32;

/// A blob in a temporary file, which is yet to be published.
pub(super) struct PendingBlob {
    pub(super) file: TempPath,
    pub(super) digest: Digest,
    pub(super) bytes: u64,
}

/// The store's directory.
pub(super) struct Folder {
    root: PathBuf,
}

impl Folder {
    /// Creates the subdirectories and empties `incoming`.
    pub(super) fn open(root: &Path) -> Result<Self, StoreError> {
        let folder = Self { root: root.to_owned() };
        for dir in [
            folder.complete(),
            folder.partial(),
            folder.piece_hashes(),
            folder.assemblies(),
            folder.incoming(),
        ] {
            fs::create_dir_all(&dir).during("create the directory", &dir)?;
        }
        for leftover in entries(&folder.incoming())?.iter().filter(|path| !path.is_dir()) {
            fs::remove_file(leftover).during("remove the leftover", leftover)?;
        }
        Ok(folder)
    }

    fn complete(&self) -> PathBuf {
        self.root.join("whole")
    }

    fn partial(&self) -> PathBuf {
        self.root.join("partial")
    }

    fn piece_hashes(&self) -> PathBuf {
        self.root.join("outlines")
    }

    fn assemblies(&self) -> PathBuf {
        self.root.join("assemblies")
    }

    fn incoming(&self) -> PathBuf {
        self.root.join("incoming")
    }

    pub(super) fn complete_path(&self, digest: &Digest, bytes: u64) -> PathBuf {
        let name = name_of(digest, bytes);
        self.complete().join(&name[..2]).join(name)
    }

    pub(super) fn partial_path(&self, digest: &Digest, bytes: u64) -> PathBuf {
        self.partial().join(name_of(digest, bytes))
    }

    pub(super) fn assembly_path(&self, digest: &Digest, bytes: u64) -> PathBuf {
        self.assemblies().join(name_of(digest, bytes))
    }

    /// Loads the assemblies, each with the marks of its chunks. Removes those that were half created or half removed.
    pub(super) fn scan_assemblies(&self) -> Result<Vec<(Assembly, Vec<bool>)>, StoreError> {
        let mut found = Vec::new();
        for path in entries(&self.assemblies())? {
            let Some((digest, bytes)) = parse_name_of_any_size(&path) else { continue };
            match Assembly::load(path.clone(), digest, bytes).during("read", &path)? {
                Some(loaded) => found.push(loaded),
                None => Assembly::new(path.clone(), digest, Vec::new()).remove().during("remove", &path)?,
            }
        }
        Ok(found)
    }

    /// Lists the complete blobs. Removes files whose length does not match their name.
    pub(super) fn scan_complete(&self) -> Result<Vec<(Digest, u64)>, StoreError> {
        let mut found = Vec::new();
        for dir in entries(&self.complete())? {
            if !dir.is_dir() {
                continue;
            }
            for path in entries(&dir)? {
                let Some((digest, bytes)) = parse_name(&path) else { continue };
                if path != self.complete_path(&digest, bytes) {
                    continue;
                }
                let metadata = fs::symlink_metadata(&path).during("look at", &path)?;
                if metadata.is_file() && metadata.len() == bytes {
                    found.push((digest, bytes));
                } else if metadata.is_file() {
                    tracing::warn!(blob = %digest.short(), file = %path.display(), "a blob was truncated on disk; removing it");
                    fs::remove_file(&path).during("remove the truncated blob", &path)?;
                }
            }
        }
        Ok(found)
    }

    /// The unfinished blobs that an earlier run left.
    pub(super) fn scan_partial(&self) -> Result<Vec<(Digest, u64)>, StoreError> {
        let files = entries(&self.partial())?;
        Ok(files.iter().filter(|path| path.is_file()).filter_map(|path| parse_name(path)).collect())
    }

    /// Removes the piece hashes of blobs that are not in `known`.
    pub(super) fn sweep_piece_hashes(&self, known: &BTreeSet<(Digest, u64)>) -> Result<(), StoreError> {
        for path in entries(&self.piece_hashes())? {
            if parse_name(&path).is_some_and(|name| !known.contains(&name)) {
                self.remove(&path)?;
            }
        }
        Ok(())
    }

    /// Checks that `bytes` are free and that a file can be created.
    pub(super) fn check_space(&self, bytes: u64) -> Result<(), StoreError> {
        let disk = rustix::fs::statvfs(&self.root).map_err(io::Error::from).during("measure", &self.root)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < bytes {
            let source = io::Error::from(io::ErrorKind::StorageFull);
            return Err(StoreError::DiskFull { path: self.root.clone(), source });
        }
        self.new_file().map(|_| ())
    }

    /// A file in `incoming` that vanishes unless it is published.
    pub(super) fn new_file(&self) -> Result<NamedTempFile, StoreError> {
        let incoming = self.incoming();
        NamedTempFile::new_in(&incoming).during("create a file in", &incoming)
    }

    /// Makes a written file a complete blob: its bytes reach the disk before its name does.
    pub(super) fn publish(&self, file: NamedTempFile, digest: &Digest, bytes: u64) -> Result<(), StoreError> {
        file.as_file().sync_all().during("sync", file.path())?;
        let path = self.complete_path(digest, bytes);
        let dir = self.ensure_parent(&path)?;
        file.persist(&path).map_err(|failure| failure.error).during("rename to", &path)?;
        sync_folder(&dir)
    }

    /// Publishes many files, using only two syncs.
    pub(super) fn publish_all(&self, files: Vec<PendingBlob>) -> Result<(), StoreError> {
        let root = File::open(&self.root).during("open", &self.root)?;
        let sync = || sync_file_system(&root).during("sync", &self.root);
        sync()?;
        for PendingBlob { file, digest, bytes } in files {
            let path = self.complete_path(&digest, bytes);
            with_parent(&path, || fs::rename(&file, &path)).during("rename to", &path)?;
        }
        sync()
    }

    /// Writes a blob under its final name. If a crash truncates it, [`Self::scan_complete`] removes it.
    pub(super) fn write_unsynced(&self, digest: &Digest, content: &[u8]) -> io::Result<()> {
        let path = self.complete_path(digest, content.len() as u64);
        let mut file =
            with_parent(&path, || File::options().write(true).create_new(true).mode(0o600).open(&path))?;
        file.write_all(content).inspect_err(|_| drop(fs::remove_file(&path)))
    }

    /// Turns a filled partial file into a complete blob. Syncs like [`Self::publish`], unless the blob is small.
    pub(super) fn promote(&self, file: &File, digest: &Digest, bytes: u64) -> Result<(), StoreError> {
        let from = self.partial_path(digest, bytes);
        let path = self.complete_path(digest, bytes);
        if bytes <= SMALL_BYTES_MAX {
            return with_parent(&path, || fs::rename(&from, &path)).during("rename to", &path);
        }
        file.sync_all().during("sync", &from)?;
        let dir = self.ensure_parent(&path)?;
        fs::rename(&from, &path).during("rename to", &path)?;
        sync_folder(&dir)
    }

    /// Reads a blob's cached piece hashes. Returns `None` if they are missing or do not match its digest.
    pub(super) fn load_piece_hashes(&self, digest: &Digest, bytes: u64) -> Option<PieceHashes> {
        if let Some(hashes) = PieceHashes::single(*digest, bytes) {
            return Some(hashes);
        }
        let path = self.piece_hashes_path(digest, bytes);
        let expected = PieceHashes::values_needed(bytes) as u64 * HASH_BYTES as u64;
        if bytes > BLOB_BYTES_MAX || fs::metadata(&path).ok()?.len() != expected {
            return None;
        }
        let values = fs::read(&path).ok()?.as_chunks::<HASH_BYTES>().0.to_vec();
        PieceHashes::checked(*digest, bytes, values).ok()
    }

    pub(super) fn has_piece_hashes(&self, digest: &Digest, bytes: u64) -> bool {
        self.piece_hashes_path(digest, bytes).exists()
    }

    pub(super) fn remove_piece_hashes(&self, digest: &Digest, bytes: u64) -> Result<(), StoreError> {
        self.remove(&self.piece_hashes_path(digest, bytes))
    }

    /// Caches piece hashes for later runs. They are verified on load, so no sync is needed.
    pub(super) fn save_piece_hashes(&self, hashes: &PieceHashes) -> Result<(), StoreError> {
        if hashes.values().is_empty() {
            return Ok(());
        }
        let path = self.piece_hashes_path(&hashes.blob(), hashes.bytes());
        let file = self.new_file()?;
        fs::write(file.path(), hashes.values().as_flattened()).during("write", &path)?;
        file.persist(&path).map_err(|failure| failure.error).during("rename to", &path)?;
        Ok(())
    }

    pub(super) fn remove_complete(&self, digest: &Digest, bytes: u64) -> Result<(), StoreError> {
        self.remove_piece_hashes(digest, bytes)?;
        self.remove(&self.complete_path(digest, bytes))
    }

    pub(super) fn remove_partial(&self, digest: &Digest, bytes: u64) -> Result<(), StoreError> {
        self.remove_piece_hashes(digest, bytes)?;
        self.remove(&self.partial_path(digest, bytes))
    }

    fn remove(&self, path: &Path) -> Result<(), StoreError> {
        optional(fs::remove_file(path)).map(drop).during("remove", path)
    }

    fn piece_hashes_path(&self, digest: &Digest, bytes: u64) -> PathBuf {
        self.piece_hashes().join(name_of(digest, bytes))
    }

    /// Durably creates the fan-out folder of `path` and returns it.
    fn ensure_parent(&self, path: &Path) -> Result<PathBuf, StoreError> {
        let dir = path.parent().map_or_else(|| self.complete(), Path::to_owned);
        if !dir.is_dir() {
            fs::create_dir_all(&dir).during("create the directory", &dir)?;
        }
        // Sync even if it existed: an unsynced write may have created it.
        sync_folder(&self.complete())?;
        Ok(dir)
    }
}

/// Runs `make`. If the parent of `path` is missing, creates it and retries.
fn with_parent<T>(path: &Path, make: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match (make(), path.parent()) {
        (Err(error), Some(folder)) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(folder)?;
            make()
        }
        (result, _) => result,
    }
}

fn name_of(digest: &Digest, bytes: u64) -> String {
    format!("{digest}-{bytes}")
}

fn parse_name(path: &Path) -> Option<(Digest, u64)> {
    parse_name_of_any_size(path).filter(|(_, bytes)| *bytes <= BLOB_BYTES_MAX)
}

/// Accepts only the exact spelling of [`name_of`].
fn parse_name_of_any_size(path: &Path) -> Option<(Digest, u64)> {
    let name = path.file_name()?.to_str()?;
    let (hex, bytes) = name.split_once('-')?;
    let digest = hex.parse().ok()?;
    let bytes = bytes.parse().ok()?;
    (name_of(&digest, bytes) == name).then_some((digest, bytes))
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let entries = fs::read_dir(folder).during("list", folder)?;
    entries.map(|entry| entry.map(|entry| entry.path()).during("list", folder)).collect()
}

fn sync_folder(folder: &Path) -> Result<(), StoreError> {
    sync_directory(folder).during("sync the directory", folder)
}
