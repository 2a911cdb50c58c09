//! What differs between two versions on a machine.

use serde::{Deserialize, Serialize};

use crate::versions::VersionView;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffRequest {
    /// A version's name, or a prefix of its tree.
    pub from: String,
    pub to: String,
    /// The only file or folder to compare, or empty for all.
    #[serde(default)]
    pub path: String,
    /// Whether to leave the changed lines out.
    #[serde(default)]
    pub stat: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionDiff {
    pub from: VersionView,
    pub to: VersionView,
    #[serde(flatten)]
    pub diff: Diff,
}

/// How many paths differ, and how.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diff {
    pub added: usize,
    pub removed: usize,
    pub changed: usize,
    pub unchanged: usize,
    /// The differences, in the order of their paths.
    pub changes: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub path: String,
    pub old: Option<Side>,
    pub new: Option<Side>,
    /// Hunks in the unified format.
    pub lines: Option<String>,
    /// Why content that differs has no `lines`.
    pub omitted: Option<Omitted>,
}

/// What a path is in one of the two versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Side {
    File { bytes: u64, mode: u32 },
    Folder { mode: u32 },
    Link { target: String },
}

/// Why a change shows no lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Omitted {
    Binary,
    /// In either version, it or a folder above it is not world-readable.
    Private,
    TooLarge,
    /// The disk no longer has it as it was released.
    Altered,
    /// Only line endings or the encoding differ.
    SameText,
    /// The comparison used up its time or size.
    Limit,
}
