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
pub struct AgentRecord {
    /// `None` stands for the installed program, here and in `previous`.
    pub current: Option<Program>,
    pub previous: Option<Program>,
    /// Set until `current` is confirmed.
    pub trial: Option<Trial>,
    /// The version that reverted itself. The journal may not say so yet.
    pub failed: Option<Failure>,
}

/// The executable of a released agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    pub tree: Digest,
    /// Relative to the data folder.
    pub path: PathBuf,
}

/// The conditions under which a new agent runs until it is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// How long it may be silent, or without contact to the fleet.
    pub timeout_ms: u64,
    /// The oldest agent that may have to take over again.
    pub fallback_version: AgentVersion,
}

/// A release of the agent that has failed, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub tree: Digest,
    pub why: String,
}

impl AgentRecord {
    /// Reads the record, or returns an empty one. The installed program then starts, and the journal leads it to the
    /// right version.
    pub fn read(data: &Path) -> Self {
        read_json(&data.join(FILE)).ok().flatten().unwrap_or_default()
    }

    pub fn write(&self, data: &Path) -> Result<(), Problem> {
        write_json(&data.join(FILE), self, 0o600)
    }
}
