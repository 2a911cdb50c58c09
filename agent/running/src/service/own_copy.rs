//! A copy of `swell` in the data folder, for commands that must work for any user and without the agent.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use groundswell_release::disk::parent;
use groundswell_storage::access::OWN_COPY;

use super::error::write_error;
use super::{ServiceError, selinux};

/// Brings the copy of `shim` up to date, and returns its path. That stays the same when the agent is updated.
pub async fn own_copy(shim: &Path, data: &Path) -> Result<PathBuf, ServiceError> {
    static LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _guard = LOCK.lock().await;
    let shim = shim.to_owned();
    let path = data.join(OWN_COPY);
    let copied = async {
        let copy = std::path::absolute(&path)?;
        tokio::task::spawn_blocking(move || match refresh_copy(&shim, &copy) {
            // On a full disk the copy of an earlier agent will do.
            Err(error) if !copy.exists() => Err(error),
            _ => Ok(copy),
        })
        .await?
    };
    copied.await.map_err(|error| write_error(&path, &error))
}

/// Returns a further name of the copy, for units that mask their output. It stays when an agent that cannot do so comes
/// back and replaces the copy, so those units can still restart.
pub(super) async fn masking_copy(shim: &Path, data: &Path) -> Result<PathBuf, ServiceError> {
    static LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _guard = LOCK.lock().await;
    let copy = own_copy(shim, data).await?;
    // No component can have this name.
    let link = copy.with_file_name("services").join("_swell");
    match relink(shim, &copy, &link) {
        Err(error) if !link.exists() => Err(write_error(&link, &error)),
        _ => Ok(link),
    }
}

fn relink(original: &Path, copy: &Path, link: &Path) -> io::Result<()> {
    let wanted = size_and_time(original)?;
    if size_and_time(link).ok() == Some(wanted) {
        return Ok(());
    }
    if size_and_time(copy)? != wanted {
        return Err(io::ErrorKind::StorageFull.into());
    }
    fs::create_dir_all(parent(link))?;
    let partial = link.with_extension("partial");
    let _ = fs::remove_file(&partial);
    fs::hard_link(copy, &partial)?;
    fs::rename(partial, link)
}

fn size_and_time(path: &Path) -> io::Result<(u64, SystemTime)> {
    let found = path.metadata()?;
    Ok((found.len(), found.modified()?))
}

/// Replaces the copy atomically, unless it has the original's size and time.
fn refresh_copy(original: &Path, copy: &Path) -> io::Result<()> {
    let (length, modified) = size_and_time(original)?;
    if size_and_time(copy).ok() == Some((length, modified)) {
        selinux::label(copy);
        // Earlier agents closed it to other users.
        return fs::set_permissions(copy, Permissions::from_mode(0o755));
    }

    let partial = copy.with_extension("partial");
    let written = fs::copy(original, &partial).and_then(|_| {
        let file = fs::File::open(&partial)?;
        file.set_permissions(Permissions::from_mode(0o755))?;
        selinux::label(&partial);
        file.set_modified(modified)?;
        file.sync_all()?;
        fs::rename(&partial, copy)
    });
    if written.is_err() {
        let _ = fs::remove_file(&partial);
    }
    written
}
