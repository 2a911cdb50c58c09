//! Ends what an agent has left under keepers, and removes its services' secrets, for a machine that leaves its fleet.

use std::path::{Path, PathBuf};

use futures::future::join_all;

use super::process::ProcessRunner;
use super::record::Records;
use super::sandbox::secrets;
use super::{OWN_BINARY, ServiceError, supervisor};

/// Whether a keeper belongs to the folder of a component or of a job. A recorded one may have ended since.
pub fn has_keepers(folder: &Path) -> bool {
    Records::exist_in(folder)
}

/// Stops the keepers that belong to these folders, each with its grace period. The agent must have ended.
pub async fn stop_keepers(folders: &[PathBuf]) -> Result<(), ServiceError> {
    join_all(folders.iter().map(|folder| stop_keepers_in(folder))).await.into_iter().collect()
}

async fn stop_keepers_in(folder: &Path) -> Result<(), ServiceError> {
    if !has_keepers(folder) {
        return Ok(());
    }
    let runner = ProcessRunner::open_in(folder.to_owned(), "", Path::new(OWN_BINARY))?;
    runner.stop_orphans(supervisor::recorded_grace(folder)).await;
    if has_keepers(folder) {
        let what = format!("a process that is recorded in {} outlives SIGKILL", folder.display());
        return Err(ServiceError::Machine { what });
    }
    Ok(())
}

/// Whether the agent of this data folder has secrets in memory.
pub fn has_secrets(data: &Path) -> bool {
    !groundswell_secrets::memory::folders_of(data).is_empty()
}

/// Removes them, and the copies that killed processes have left.
pub fn remove_secrets(data: &Path) -> std::io::Result<()> {
    secrets::remove_abandoned();
    groundswell_secrets::memory::remove(data)
}
