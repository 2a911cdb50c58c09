//! `agent.json` in the data folder: which program the launcher starts. Only the agent writes it, so going back needs no
//! room on the disk.

use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::disk::{read_json, write_json};
use groundswell_release::problem::Problem;
use serde::{Deserialize, Serialize};

const FILE: &str = "agent.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AgentRecord {
    /// `None` stands for the installed program, here and in `previous`.
    pub(crate) current: Option<Program>,
    pub(crate) previous: Option<Program>,
    /// Set until `current` is confirmed.
    pub(crate) trial: Option<Trial>,
    /// The version that reverted itself. The journal may not say so yet.
    pub(crate) failed: Option<Failure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Program {
    pub(crate) tree: Digest,
    /// Relative to the data folder.
    pub(crate) path: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trial {
    /// How long it may be silent, or without contact to the fleet.
    pub(crate) timeout_ms: u64,
    /// The oldest agent that may have to take over again.
    pub(crate) fallback_version: AgentVersion,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) tree: Digest,
    pub(crate) why: String,
}

impl AgentRecord {
    /// Without a usable one the installed program starts, and the journal leads it to the right version.
    pub(crate) fn read(data: &Path) -> Self {
        read_json(&data.join(FILE)).ok().flatten().unwrap_or_default()
    }

    pub(crate) fn write(&self, data: &Path) -> Result<(), Problem> {
        write_json(&data.join(FILE), self, 0o600)
    }
}
