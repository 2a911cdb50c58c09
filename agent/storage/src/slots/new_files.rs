//! [`NewFiles`] writes a tree into an empty directory, durably.
//!
//! Files are synced in bounded batches. That shares the wait among many files, and the short syncs of a switch or the
//! journal never queue behind a whole version.
//!
//! Modes are 0644 and 0755, except for private files. Files stay writable for the owner: read-only bits do not stop
//! root, and changes are detected anyway.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::thread;

use groundswell_delta::{Entry, Private, TreePath, WriteTree};
use groundswell_release::disk::sync_file_system;
use rustix::fs::RawMode;
use rustix::fs::{Mode, OFlags, fchmod, mkdirat, openat, symlinkat};

use super::bulk::Predecessor;
use super::disk::{DiskStep, step};
use super::sharing::Sharing;
use groundswell_release::tree_files::{Directory, LastFolder};

/// Open files that may await a sync.
const UNSYNCED_FILES_MAX: usize = 32;
/// Bytes of finished files after which they are synced.
const UNSYNCED_BYTES_MAX: u64 = 32 << 20;
/// Above this many entries the whole file system is synced. That also waits for other programs' writes, but is still
/// much faster than one sync each.
const SYNCED_SINGLY_MAX: usize = 512;
/// Threads that sync a batch together. Measured in November 2026 on a busy ext4: 200 files of 50 KB take 1.4 s with one
/// thread, 0.4 s with eight, and no less with more.
const SYNCING_THREADS: usize = 8;
const BUFFER_BYTES: usize = 128 << 10;

const FILE_MODE: Mode = Mode::from_raw_mode(0o644);
const EXECUTABLE_MODE: Mode = Mode::from_raw_mode(0o755);
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);

/// Called with the bytes written so far; may cancel the build.
pub type Progress<'a> = dyn Fn(u64) -> ControlFlow<()> + 'a;

/// The caller cancelled the build.
#[derive(Debug, thiserror::Error)]
#[error("the build was cancelled")]
pub(super) struct BuildCancelled;

/// A directory that is being filled.
pub struct NewFiles<'a> {
    root: Directory,
    last_parent: LastFolder,
    directories: Vec<TreePath>,
    unsynced: Vec<(TreePath, File)>,
    unsynced_bytes: u64,
    files: usize,
    /// The files that were not taken from elsewhere.
    written: Vec<TreePath>,
    reuse: Reuse<'a>,
    /// It is that of the predecessor.
    last_source: LastFolder,
    meter: Rc<Meter<'a>>,
}

/// Where a version may take whole files from.
#[derive(Clone, Copy, Default)]
pub(super) struct Reuse<'a> {
    pub(super) large: Option<Sharing<'a>>,
    pub(super) small: Option<&'a Predecessor>,
    /// Whether the next version may link this one's small files.
    pub(super) offers_small: bool,
}

/// Counts the bytes of all files, and reports them as progress.
struct Meter<'a> {
    written: Cell<u64>,
    progress: &'a Progress<'a>,
}

impl Meter<'_> {
    fn add(&self, bytes: u64) -> io::Result<()> {
        self.written.set(self.written.get() + bytes);
        match (self.progress)(self.written.get()) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(io::Error::other(BuildCancelled)),
        }
    }
}

impl<'a> NewFiles<'a> {
    /// Starts writing into `root`, which must be empty.
    pub fn new(root: Directory, progress: &'a Progress<'a>) -> Self {
        Self {
            root,
            last_parent: LastFolder::default(),
            directories: Vec::new(),
            unsynced: Vec::new(),
            unsynced_bytes: 0,
            files: 0,
            written: Vec::new(),
            reuse: Reuse::default(),
            last_source: LastFolder::default(),
            meter: Rc::new(Meter { written: Cell::new(0), progress }),
        }
    }

    pub(super) fn reusing(self, reuse: Reuse<'a>) -> Self {
        Self { reuse, ..self }
    }

    pub(super) fn take_written(&mut self) -> Vec<TreePath> {
        std::mem::take(&mut self.written)
    }

    /// Syncs the remaining files, then the directories, innermost first.
    pub fn complete(mut self) -> io::Result<()> {
        self.sync_files()?;
        if self.uses_syncfs() {
            return self.sync_directory(None);
        }
        for path in self.directories.iter().rev() {
            self.sync_directory(Some(path))?;
        }
        self.sync_directory(None)
    }

    fn queue_for_sync(&mut self, path: TreePath, file: File, bytes: u64) -> io::Result<()> {
        self.files += 1;
        if !self.uses_syncfs() {
            self.unsynced.push((path, file));
        }
        self.unsynced_bytes += bytes;
        if self.unsynced.len() >= UNSYNCED_FILES_MAX || self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.sync_files()?;
        }
        Ok(())
    }

    fn uses_syncfs(&self) -> bool {
        self.files + self.directories.len() > SYNCED_SINGLY_MAX
    }

    fn sync_directory(&self, path: Option<&TreePath>) -> io::Result<()> {
        let shown = path.map_or_else(|| self.root.path().to_owned(), |path| self.root.path().join(path));
        step(DiskStep::SyncDirectory, &shown)?;
        Ok(rustix::fs::fsync(self.root.directory(path.map(TreePath::as_str))?)?)
    }

    fn sync_files(&mut self) -> io::Result<()> {
        if self.uses_syncfs() {
            step(DiskStep::Sync, self.root.path())?;
            sync_file_system(self.root.directory(None)?)?;
        } else {
            for (path, _) in &self.unsynced {
                step(DiskStep::Sync, &self.root.path().join(path))?;
            }
            sync_in_parallel(&self.unsynced)?;
        }
        self.unsynced.clear();
        self.unsynced_bytes = 0;
        Ok(())
    }

    fn parent_of(&mut self, path: &TreePath) -> io::Result<&OwnedFd> {
        self.last_parent.above(&self.root, path)
    }
}

impl<'a> WriteTree for NewFiles<'a> {
    type File = NewFile<'a>;

    fn directory(&mut self, path: &TreePath, private: Option<Private>) -> io::Result<()> {
        step(DiskStep::MakeDirectory, &self.root.path().join(path))?;
        let mode = private.map_or(DIRECTORY_MODE, mode_of);
        mkdirat(self.parent_of(path)?, path.name(), mode)?;
        // The mode above is subject to the umask.
        fchmod(self.root.directory(Some(path.as_str()))?, mode)?;
        self.directories.push(path.clone());
        Ok(())
    }

    fn symlink(&mut self, path: &TreePath, target: &str) -> io::Result<()> {
        step(DiskStep::Link, &self.root.path().join(path))?;
        Ok(symlinkat(target, self.parent_of(path)?, path.name())?)
    }

    fn create(
        &mut self,
        path: &TreePath,
        executable: bool,
        private: Option<Private>,
    ) -> io::Result<NewFile<'a>> {
        step(DiskStep::Create, &self.root.path().join(path))?;
        let mode = if executable { EXECUTABLE_MODE } else { FILE_MODE };
        let mode = private.map_or(mode, mode_of);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = openat(self.parent_of(path)?, path.name(), flags, mode)?;
        fchmod(&file, mode)?;
        let metered = Metered { file: file.into(), bytes: 0, meter: Rc::clone(&self.meter) };
        Ok(NewFile { path: path.clone(), out: BufWriter::with_capacity(BUFFER_BYTES, metered) })
    }

    fn finish(&mut self, file: NewFile<'a>) -> io::Result<()> {
        let Metered { file: written, bytes, .. } =
            file.out.into_inner().map_err(io::IntoInnerError::into_error)?;
        self.written.push(file.path.clone());
        self.queue_for_sync(file.path, written, bytes)
    }

    fn reuse(&mut self, entry: &Entry) -> io::Result<bool> {
        if let Some(predecessor) = self.reuse.small {
            let folder = self.last_parent.above(&self.root, &entry.path)?;
            if predecessor.link(entry, &mut self.last_source, folder)? {
                // Its bytes are on the disk already, and its name is synced with the directory.
                self.files += 1;
                self.meter.add(entry.bytes())?;
                return Ok(true);
            }
        }
        let Some(sharing) = self.reuse.large else { return Ok(false) };
        let Some(file) = sharing.provide(entry, &self.root.path().join(&entry.path))? else {
            return Ok(false);
        };
        self.queue_for_sync(entry.path.clone(), file, entry.bytes())?;
        self.meter.add(entry.bytes())?;
        Ok(true)
    }
}

fn mode_of(private: Private) -> Mode {
    Mode::from_raw_mode(private.mode() as RawMode)
}

/// Syncs files from several threads, so that the file system can serve many with one commit of its journal.
fn sync_in_parallel(files: &[(TreePath, File)]) -> io::Result<()> {
    let files_per_thread = files.len().div_ceil(SYNCING_THREADS).max(1);
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for part in files.chunks(files_per_thread) {
            let sync_part = move || part.iter().try_for_each(|(_, file)| file.sync_all());
            threads.push(thread::Builder::new().spawn_scoped(scope, sync_part)?);
        }
        for thread in threads {
            thread.join().unwrap_or_else(|_| Err(io::Error::other("BUG: a sync panicked")))?;
        }
        Ok(())
    })
}

/// A file being written.
pub struct NewFile<'a> {
    path: TreePath,
    out: BufWriter<Metered<'a>>,
}

impl Write for NewFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// A file whose writes are counted, and fail once the build is cancelled.
struct Metered<'a> {
    file: File,
    bytes: u64,
    meter: Rc<Meter<'a>>,
}

impl Write for Metered<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        step(DiskStep::Write, std::path::Path::new(""))?;
        let written = self.file.write(bytes)?;
        self.bytes += written as u64;
        self.meter.add(written as u64)?;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
