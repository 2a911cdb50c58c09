//! Asks a member how much room it has for a release, before any of it is uploaded.

use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

use super::{Call, Request};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SpaceRequest {
    pub component: ComponentName,
    pub definition: Option<String>,
    pub tree: Digest,
    /// The digests and sizes of the files that versions could share.
    pub files: Vec<(Digest, u64)>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Space {
    /// What is free on the disk, or held by old versions that would give way.
    pub disk_bytes: u64,
    /// What `store_bytes_max` still allows.
    pub store_bytes: u64,
    /// What an interrupted transfer has set aside for these files, of both.
    pub reserved_bytes: u64,
    /// How much of the version would need no copy.
    pub shared_bytes: u64,
    /// Large files would move from the store into the version.
    pub moves_files: bool,
}

impl Request for SpaceRequest {
    type Answer = Space;
    /// A member that has just died must not hold up a deployment.
    const TIME_LIMIT: Duration = Duration::from_secs(5);

    fn to_call(&self) -> Call {
        Call::Space(self.clone())
    }
}
