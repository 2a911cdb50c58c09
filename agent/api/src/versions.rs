//! The versions of a component on a machine, and cleaning them up.

use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Keep;
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use crate::components::HistoryEntry;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The versions that this machine knows, the latest last.
    pub versions: Vec<VersionView>,
    /// What has happened to the component, the latest last.
    pub entries: Vec<HistoryEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionView {
    /// `None` if no release of this tree is known.
    pub version: Option<String>,
    pub tree: Digest,
    pub place: Place,
    pub bytes: u64,
    /// Its rollout is known to have completed on the fleet.
    pub confirmed: bool,
    /// When it was last switched to or from.
    pub ran_unix_ms: Option<u64>,
    pub snapshot: Option<u64>,
}

impl VersionView {
    #[must_use]
    pub fn name(&self) -> String {
        self.version.clone().unwrap_or_else(|| self.tree.short())
    }
}

/// Whether a version is still on the machine, and in which role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    Active,
    /// A version to go back to.
    Fallback,
    OnDisk,
    Gone,
}

/// Why a version stays on disk, or goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    Active,
    /// The version to go back to.
    Fallback,
    /// A rollout needs it or builds from its files, or a task still runs from them.
    Rollout,
    /// The component's `keep` rule covers it.
    WithinRule,
    TooMany,
    TooOld,
    TooLarge,
    /// It never ran here, or its rollout did not complete.
    Unconfirmed,
}

impl Reason {
    #[must_use]
    pub fn stays(self) -> bool {
        matches!(self, Self::Active | Self::Fallback | Self::Rollout | Self::WithinRule)
    }
}

/// What to clean up. A limit that is given replaces that of the component's `keep` rule, this once.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CleanRequest {
    /// `None` for all.
    pub component: Option<ComponentName>,
    pub dry_run: bool,
    pub versions: Option<u16>,
    pub age_ms: Option<u64>,
    pub bytes: Option<u64>,
}

impl CleanRequest {
    #[must_use]
    pub fn apply_to(&self, rule: Keep) -> Keep {
        Keep {
            versions: self.versions.unwrap_or(rule.versions),
            age: self.age_ms.map(Duration::from_millis).or(rule.age),
            bytes: self.bytes.or(rule.bytes),
        }
    }
}

/// What a clean-up did, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanReport {
    pub dry_run: bool,
    /// All versions that were on disk before.
    pub versions: Vec<CleanedVersion>,
    pub freed_bytes: u64,
    /// A sentence for each component that was not cleaned up.
    pub errors: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanedVersion {
    pub component: ComponentName,
    pub version: Option<String>,
    pub tree: Digest,
    pub bytes: u64,
    pub removed: bool,
    pub reason: Reason,
}
