//! Errors of slot operations and staging, and their classification for the core.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_delta::{ApplyError, Reason, TreeError, VerifyError};
use groundswell_protocol::bounds::COMPONENTS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::names::BadName;

use super::new_files::BuildCancelled;
use crate::failures::is_full;

/// Why slots could not be opened, switched or freed. The active slot is unchanged, unless the sync after a switch
/// failed: then either the old or the new one is active.
#[derive(Debug, thiserror::Error)]
pub enum SlotError {
    #[error("{name:?} cannot be a component: {error}")]
    Name { name: String, error: BadName },
    #[error("this node has {COMPONENTS_MAX} components, and no more are allowed")]
    TooMany,
    #[error("no complete slot of {component} holds the version {}: stage it first", tree.short())]
    NotHere { component: String, tree: Digest },
    #[error("{component} has neither a previous slot nor an anchor to roll back to")]
    NothingToRevertTo { component: String },
    /// The files no longer match the version: disk damage, or a program changed them.
    #[error("the slot of {component} with the version {} was changed on this disk: {error}; stage it again", tree.short())]
    Changed {
        component: String,
        tree: Digest,
        /// The first difference.
        error: VerifyError,
    },
    #[error("could not {doing} {}: {error}{}", path.display(), if is_full(error) { "; free some space" } else { "" })]
    Disk { doing: &'static str, path: PathBuf, error: io::Error },
}

impl SlotError {
    /// Returns a function for `map_err` that adds the action and the path to an I/O error.
    pub(super) fn disk<'a>(doing: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Self + 'a {
        move |error| Self::Disk { doing, path: path.to_owned(), error }
    }

    /// Classifies the error for the core.
    #[must_use]
    pub fn to_driver_error(&self) -> DriverError {
        match self {
            Self::Disk { error, .. } if is_full(error) => DriverError::NoSpace(self.to_string()),
            _ => DriverError::Local(self.to_string()),
        }
    }
}

/// Why a version was not staged. No slot became visible, and what was built was removed.
#[derive(Debug, thiserror::Error)]
pub enum StageError {
    /// The index does not decode. Its digest was verified, so the publisher is at fault.
    #[error("the index of the version is wrong: {0} (the publisher is at fault)")]
    Index(#[from] TreeError),
    /// The index belongs to another tree: fetch it again.
    #[error("the index is of the version {}, and {} was asked for", found.short(), expected.short())]
    OtherIndex { found: Digest, expected: Digest },
    #[error(
        "the version has {found} bytes of files, and the manifest says {promised} (the publisher is at fault)"
    )]
    Size { found: u64, promised: u64 },
    #[error("the delta begins at the version {}, which is in no slot here: build from chunks", .0.short())]
    BaseMissing(Digest),
    #[error("the version could not be built: {0}")]
    Build(ApplyError),
    /// The version does not fit. This is detected before anything is written.
    #[error(
        "the version needs {needed} bytes, and {} has {free} free: free some space",
        path.display()
    )]
    NoSpace {
        /// The bytes needed, including the reserve for the agent.
        needed: u64,
        free: u64,
        path: PathBuf,
    },
    /// The version does not fit. This is detected before anything is written.
    #[error("the version needs {needed} inodes, and {} has {free} free (`df -i`): remove some files", path.display())]
    NoInodes {
        /// Its files and folders, and the chunks to fetch.
        needed: u64,
        free: u64,
        path: PathBuf,
    },
    /// Another version here shares the first digits of its digest.
    #[error(
        "another version here has the same short name {short}: release this one with any change to its files (the publisher is at fault)"
    )]
    NameTaken { short: String },
    #[error("staging was cancelled")]
    Cancelled,
    #[error(transparent)]
    Slot(#[from] SlotError),
}

fn is_cancelled(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref::<BuildCancelled>()).is_some()
}

impl From<ApplyError> for StageError {
    fn from(error: ApplyError) -> Self {
        match &error.reason {
            Reason::Write(cause) if is_cancelled(cause) => Self::Cancelled,
            _ => Self::Build(error),
        }
    }
}

impl StageError {
    /// Whether a chunk could not be read from any source.
    #[must_use]
    pub fn lacks_chunk(&self) -> bool {
        matches!(self, Self::Build(ApplyError { reason: Reason::ChunkMissing { .. }, .. }))
    }

    /// Classifies the error for the core.
    #[must_use]
    pub fn to_driver_error(&self) -> DriverError {
        let message = self.to_string();
        match self {
            Self::NoSpace { .. } | Self::NoInodes { .. } => DriverError::NoSpace(message),
            Self::Slot(error) => error.to_driver_error(),
            Self::Build(ApplyError { reason: Reason::Write(error), .. }) if is_full(error) => {
                DriverError::NoSpace(format!("{message}; the disk ran out of space or inodes"))
            }
            Self::Build(ApplyError { reason: Reason::Write(_), .. }) | Self::Cancelled => {
                DriverError::Local(message)
            }
            Self::Build(ApplyError { reason: Reason::ChunkMissing { .. }, .. }) => {
                DriverError::Unreachable(message)
            }
            _ => DriverError::BadBytes(message),
        }
    }
}
