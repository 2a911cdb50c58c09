//! What the control API serves straight from the disk: past releases and snapshots.

use std::path::PathBuf;
use std::sync::Arc;

use groundswell_storage::slots::Slots;

/// Where an agent keeps them.
#[derive(Clone)]
pub struct Storage {
    pub data: PathBuf,
    pub slots: Arc<Slots>,
}
