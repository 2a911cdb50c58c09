//! The control API's access to the agent's disk, from which it serves past releases and snapshots directly.

use std::path::PathBuf;
use std::sync::Arc;

use groundswell_storage::slots::Slots;

/// An agent's data folder, and the slots of its versions.
#[derive(Clone)]
pub struct Storage {
    pub data: PathBuf,
    pub slots: Arc<Slots>,
}
