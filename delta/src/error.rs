//! Errors from applying a delta or building a tree, classified by what is at fault.

use std::fmt;
use std::io;

use blake3::Hash;

use crate::tree::{TreeError, TreePath};

/// The source of an error, which decides how to recover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The delta, tree or chunk is bad: fetch it from another peer. If its digest was already verified, the publisher
    /// is at fault.
    Delta,
    /// The old files are changed or unreadable: build from chunks instead.
    Old,
    /// The destination is full or not writable.
    New,
}

/// Failure to build a file or tree. Files finished earlier are complete and verified, the current one is unfinished,
/// and the old files are untouched.
#[derive(Debug)]
pub struct ApplyError {
    /// The file being written, if any.
    pub file: Option<TreePath>,
    pub reason: Reason,
}

/// The cause of an [`ApplyError`].
#[derive(Debug, thiserror::Error)]
pub enum Reason {
    /// Wrong magic number.
    #[error("the bytes received are not a delta")]
    NotADelta,
    /// Unsupported format version.
    #[error("the delta has format {0}, and this program reads an earlier one: update it first")]
    Version(u16),
    /// The delta uses a file format that this build leaves out; holds the name of its cargo feature.
    #[error("the delta needs the cargo feature `{0}` of groundswell-delta: use a build that has it")]
    MissingFeature(&'static str),
    /// The delta was made from another old tree or file. Nothing was written.
    #[error("the delta applies to {}, but the local version is {}", found.to_hex(), here.to_hex())]
    OtherOld {
        /// The base that the delta needs.
        found: Hash,
        /// The local base.
        here: Hash,
    },
    /// The patch was made from a different old file. Discard any output.
    #[error(
        "the patch was made from another old file (of {found_bytes} bytes; the one here has {here_bytes}): \
         give it the file that it was made from"
    )]
    OtherOldFile {
        /// The size of the file that it was made from.
        found_bytes: u64,
        /// The size of the file here.
        here_bytes: u64,
    },
    /// The delta produces a different tree. Nothing was written.
    #[error("the delta produces {}, but {} was expected", found.to_hex(), expected.to_hex())]
    OtherNew { found: Hash, expected: Hash },
    /// The delta's new tree is invalid. Nothing was written.
    #[error("the delta's index is wrong: {0}")]
    Tree(#[from] TreeError),
    /// A size beyond the caller's [`Limits`](crate::Limits).
    #[error("the delta needs {found} {what}, more than the {limit} allowed here")]
    Limit { what: &'static str, found: u64, limit: u64 },
    #[error("the delta ends too early")]
    Truncated,
    #[error("the delta is malformed: {0}")]
    Malformed(&'static str),
    /// The delta could not be read or decompressed.
    #[error("the delta could not be decompressed: {0}")]
    Unpack(io::Error),
    #[error("the chunk {} could not be fetched: {error}", digest.to_hex())]
    ChunkMissing { digest: Hash, error: io::Error },
    /// A chunk does not match its digest or size.
    #[error("the bytes given for the chunk {} do not match its digest", digest.to_hex())]
    ChunkOther { digest: Hash },
    /// The output has the wrong digest although the old files are intact.
    #[error("the delta's output has digest {}, but {} was expected", made.to_hex(), promised.to_hex())]
    Content {
        made: Hash,
        /// The digest in the tree.
        promised: Hash,
    },
    /// An old file does not match its tree.
    #[error("the old file on this disk has changed since it was verified")]
    OldChanged,
    #[error("the old file could not be read: {0}")]
    OldUnreadable(io::Error),
    /// The new file, directory or link could not be written.
    #[error("the new file could not be written: {0}")]
    Write(io::Error),
}

impl Reason {
    #[must_use]
    pub fn fault(&self) -> Fault {
        match self {
            Self::OldChanged | Self::OldUnreadable(_) => Fault::Old,
            Self::Write(_) => Fault::New,
            _ => Fault::Delta,
        }
    }

    /// An error from the stream that the delta is read from.
    pub(crate) fn from_delta(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Unpack(error) }
    }

    /// An error from an old file, whose size was checked before.
    pub(crate) fn from_old(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Self::OldChanged
        } else {
            Self::OldUnreadable(error)
        }
    }

    /// Recovers a reason wrapped by [`into_io`](Self::into_io). Other errors are blamed on the delta.
    pub(crate) fn from_io(error: io::Error) -> Self {
        match error.downcast::<Self>() {
            Ok(reason) => reason,
            Err(error) => Self::from_delta(error),
        }
    }

    /// Wraps the reason so that it can pass through `Read`.
    pub(crate) fn into_io(self) -> io::Error {
        io::Error::other(self)
    }

    /// Attaches the file being written.
    pub(crate) fn at(self, file: &TreePath) -> ApplyError {
        ApplyError { file: Some(file.clone()), reason: self }
    }
}

impl ApplyError {
    #[must_use]
    pub fn fault(&self) -> Fault {
        self.reason.fault()
    }
}

impl From<Reason> for ApplyError {
    fn from(reason: Reason) -> Self {
        Self { file: None, reason }
    }
}

impl fmt::Display for ApplyError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(out, "{file}: ")?;
        }
        write!(out, "{}", self.reason)?;
        out.write_str(match self.fault() {
            // Another peer would send the same delta.
            Fault::Delta if matches!(self.reason, Reason::MissingFeature(_)) => "",
            Fault::Delta => " (whoever sent or made it is at fault; fetch it from another peer)",
            Fault::Old => " (this disk is at fault; build the version from its chunks)",
            Fault::New => " (this disk is at fault; check that it is writable and has free space)",
        })
    }
}

impl std::error::Error for ApplyError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.reason.source()
    }
}
