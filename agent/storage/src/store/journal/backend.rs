//! The journal's file as redb sees it. It keeps the space that [`crate::reserve`] sets aside.
//!
//! redb cuts its file whenever half of it is unused, which would free every block beyond the new end. So only the
//! length that redb is told gets shorter. When it opens a file that is longer than it has noted, it takes the rest as
//! free pages.

use std::fs::File;
use std::io;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use crate::reserve::allocate_ahead;

const ZEROS_AT_ONCE: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct ReservedFile {
    file: File,
    inner: FileBackend,
    /// How much of the file's end redb has given up.
    unused: AtomicU64,
}

impl ReservedFile {
    pub(super) fn new(file: &File) -> io::Result<Self> {
        let inner = FileBackend::new(file.try_clone()?);
        Ok(Self { file: file.try_clone()?, inner, unused: AtomicU64::new(0) })
    }
}

impl StorageBackend for ReservedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.inner.len()?.saturating_sub(self.unused.load(Ordering::SeqCst)))
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let real_length = self.inner.len()?;
        // What redb gets back must read as zeros.
        let end = length.min(real_length);
        let zeros = vec![0; ZEROS_AT_ONCE];
        for offset in (self.len()?..end).step_by(ZEROS_AT_ONCE) {
            let left = usize::try_from(end - offset).unwrap_or(usize::MAX);
            self.inner.write(offset, &zeros[..left.min(ZEROS_AT_ONCE)])?;
        }

        if length > real_length {
            self.inner.set_len(length)?;
            // On a full disk it grows into what was allocated before.
            let _ = allocate_ahead(&self.file);
        }
        self.unused.store(real_length.saturating_sub(length), Ordering::SeqCst);
        Ok(())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.inner.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.query_lock_range(start, end)
    }
}
