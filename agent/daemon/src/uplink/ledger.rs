//! Persists the releases' egress budgets in one file, which is rewritten when they change.
//!
//! A crash loses the sends of the last few seconds, never a budget: those pieces may then be sent once more.

use std::path::PathBuf;

use groundswell_network::transfer::Transfer;
use groundswell_protocol::transfer::egress::{EgressRecord, EgressReport};
use groundswell_release::disk::{read_bounded, write_atomic};
use groundswell_release::problem::Problem;

/// Enough for the most blobs that budgets may cover.
const FILE_BYTES_MAX: usize = 256 << 20;

pub(super) struct Ledger {
    path: PathBuf,
    /// The budgets as they were last saved.
    written: Vec<EgressReport>,
    transfer: Transfer,
}

impl Ledger {
    /// Restores the budgets of an earlier run. An unreadable file is logged and later overwritten.
    pub(super) fn open(path: PathBuf, transfer: Transfer) -> Self {
        if path.exists() {
            match read(&path) {
                Ok(records) => {
                    if transfer.restore_budgets(records).is_err() {
                        tracing::warn!("Could not restore the budgets of an earlier run.");
                    }
                }
                Err(Problem { why, .. }) => tracing::warn!(
                    path = %path.display(),
                    "The budgets of an earlier run cannot be read, so published releases have none: {why}."
                ),
            }
        }
        Self { path, written: Vec::new(), transfer }
    }

    /// Saves the budgets in the background if they changed.
    pub(super) fn save_if_changed(&mut self) {
        if let Some(save) = self.begin_save() {
            tokio::spawn(save);
        }
    }

    /// Saves pending changes and waits for the write.
    pub(super) async fn save_now(&mut self) {
        if let Some(save) = self.begin_save() {
            save.await;
        }
    }

    /// Returns the work of saving the budgets if they have changed, and counts them as saved.
    fn begin_save(&mut self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let budgets = self.transfer.budgets();
        if budgets == self.written {
            return None;
        }
        self.written = budgets;
        let transfer = self.transfer.clone();
        let path = self.path.clone();
        Some(async move {
            // Fails only if the transfer has shut down; its state was saved shortly before.
            let Ok(records) = transfer.budget_records().await else { return };
            let written = tokio::task::spawn_blocking(move || write(&path, &records)).await;
            if let Ok(Err(Problem { why, .. })) = written {
                tracing::warn!("Could not save the egress budgets: {why}.");
            }
        })
    }
}

fn read(path: &std::path::Path) -> Result<Vec<EgressRecord>, Problem> {
    let bytes = read_bounded(path, FILE_BYTES_MAX)?;
    serde_json::from_slice(&bytes).map_err(|error| Problem::reading(path, &error.into()))
}

fn write(path: &std::path::Path, records: &[EgressRecord]) -> Result<(), Problem> {
    let bytes = serde_json::to_vec(records).map_err(|error| Problem::writing(path, &error.into()))?;
    write_atomic(path, &bytes, 0o600)
}
