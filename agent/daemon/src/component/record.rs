//! What this machine remembers of a component, in `services/NAME/component.json`. Only its worker writes it.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_release::definition::Keep;
use serde::{Deserialize, Serialize};

use super::api::HistoryEntry;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComponentRecord {
    /// Versions that were switched to here, the latest last. Their slots may be gone.
    pub versions: Vec<VersionRecord>,
    /// The rule in effect.
    pub keep: Keep,
    /// The latest last.
    pub history: Vec<HistoryEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    pub tree: Digest,
    pub version: String,
    pub bytes: u64,
    /// From the signed manifest. The copy in the slot is never read, since a program may have changed it.
    pub definition: Option<String>,
    /// Its rollout completed on the fleet.
    pub confirmed: bool,
    /// When it was last switched to or from.
    pub ran_unix_ms: u64,
    /// The snapshot of the state as this version left it.
    pub snapshot: Option<u64>,
}

impl ComponentRecord {
    fn path(data: &Path, component: &str) -> PathBuf {
        data.join("services").join(component).join("component.json")
    }

    /// Empty if there is no file.
    pub fn read(data: &Path, component: &str) -> io::Result<Self> {
        match std::fs::read(Self::path(data, component)) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }
}
