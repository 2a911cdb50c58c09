//! Anonymous temporary files for building a version. They vanish when closed or when the process exits.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use groundswell_delta::{ReadAt, Scratch, ScratchFile};
use rustix::fs::{CWD, Mode, OFlags, openat};

use super::disk::{DiskStep, step};
use super::layout::STAGING_PREFIX;
use super::new_files::BuildCancelled;

/// Creates scratch files on the file system of a directory.
pub struct ScratchSpace {
    directory: PathBuf,
    cancelled: Arc<AtomicBool>,
}

impl ScratchSpace {
    pub fn in_directory(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), cancelled: Arc::default() }
    }

    /// Makes reads and writes fail once the flag is set. This interrupts work on a container, which reports no progress
    /// for seconds.
    pub(super) fn cancelled_by(self, cancelled: Arc<AtomicBool>) -> Self {
        Self { cancelled, ..self }
    }
}

impl Scratch for ScratchSpace {
    fn file(&self) -> io::Result<Box<dyn ScratchFile>> {
        step(DiskStep::Create, &self.directory)?;
        // NFS, FUSE and overlayfs on older kernels lack `O_TMPFILE`.
        let file = open_tmpfile(&self.directory).or_else(|_| unlinked(&self.directory))?;
        Ok(Box::new(AnonymousFile { file, bytes: 0, cancelled: Arc::clone(&self.cancelled) }))
    }
}

#[cfg(not(target_os = "linux"))]
fn open_tmpfile(_: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn open_tmpfile(directory: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(openat(CWD, directory, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Creates a file and unlinks it. After a crash in between, its prefix marks it as a leftover.
fn unlinked(directory: &Path) -> io::Result<File> {
    let (file, name) = tempfile::Builder::new().prefix(STAGING_PREFIX).tempfile_in(directory)?.into_parts();
    name.close()?;
    Ok(file)
}

struct AnonymousFile {
    file: File,
    bytes: u64,
    cancelled: Arc<AtomicBool>,
}

impl AnonymousFile {
    fn check_cancelled(&self) -> io::Result<()> {
        if self.cancelled.load(Ordering::Relaxed) { Err(io::Error::other(BuildCancelled)) } else { Ok(()) }
    }
}

impl Write for AnonymousFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check_cancelled()?;
        let written = self.file.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl ReadAt for AnonymousFile {
    fn size(&self) -> u64 {
        self.bytes
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.check_cancelled()?;
        self.file.read_exact_at(buffer, offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelling_fails_reads_and_writes() {
        let folder = tempfile::tempdir().unwrap();
        let cancelled = Arc::new(AtomicBool::new(false));
        let mut file =
            ScratchSpace::in_directory(folder.path()).cancelled_by(cancelled.clone()).file().unwrap();
        file.write_all(b"x").unwrap();
        cancelled.store(true, Ordering::Relaxed);
        assert!(file.write_all(b"y").is_err() && file.read_exact_at(&mut [0], 0).is_err());
    }

    #[test]
    fn scratch_files_read_back_and_leave_no_entry_with_or_without_tmpfile() {
        let dir = tempfile::tempdir().unwrap();
        let by_hand =
            AnonymousFile { file: unlinked(dir.path()).unwrap(), bytes: 0, cancelled: Arc::default() };
        let files: [Box<dyn ScratchFile>; 2] =
            [ScratchSpace::in_directory(dir.path()).file().unwrap(), Box::new(by_hand)];
        for mut file in files {
            file.write_all(b"on the ").unwrap();
            file.write_all(b"way").unwrap();
            let mut end = [0; 5];
            file.read_exact_at(&mut end, 5).unwrap();
            assert_eq!((file.size(), &end), (10, b"e way"));
            assert!(file.read_exact_at(&mut end, 6).is_err());
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        }
        assert!(ScratchSpace::in_directory(&dir.path().join("missing")).file().is_err());
    }
}
