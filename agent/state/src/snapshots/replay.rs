//! Prepares the state for a `replay` hook: a snapshot, and beside its log the same folder from a later state.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use groundswell_release::disk::parent;
use groundswell_storage::failures::optional;

use super::error::{At, SnapshotError};
use super::{Snapshots, folder};

impl Snapshots {
    /// Restores the snapshot `id`, with the `log` of the snapshot `log_from` or else of the present state as `LOG.later`.
    /// Until [`Self::abandon_restore`], the state counts as a half-finished restore of `replaced`.
    pub fn restore_with_later_log(
        &self,
        id: u64,
        log: &Path,
        log_from: Option<u64>,
        replaced: u64,
    ) -> Result<(), SnapshotError> {
        let _lock = self.lock()?;
        self.set_restoring(Some(replaced))?;
        if let Some(later) = log_from {
            self.restore_locked(later, Some(replaced))?;
        }
        self.remove_later_log(log)?;
        self.rename_log(log).at(log)?;

        let mut around_log = self.clone();
        around_log.excluded.push(log.with_file_name(later_name(log)));
        around_log.restore_locked(id, Some(replaced))
    }

    pub fn remove_later_log(&self, log: &Path) -> Result<(), SnapshotError> {
        let Some(above) = self.bounds.folder(parent(log)).at(log)? else { return Ok(()) };
        optional(folder::remove(&above, &later_name(log), Path::new(""), &above)).at(log)?;
        Ok(())
    }

    fn rename_log(&self, log: &Path) -> io::Result<()> {
        let above = self.bounds.folder(parent(log))?.ok_or(io::ErrorKind::NotFound)?;
        let name = log.file_name().unwrap_or_default();
        // After the restore, a link would lead to the earlier log.
        if !above.child(name)?.metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        folder::rename(&above.at(name), &above.at(later_name(log)))
    }
}

fn later_name(log: &Path) -> OsString {
    let mut name = log.file_name().unwrap_or_default().to_owned();
    name.push(".later");
    name
}
