//! The one error that users see: what was attempted, why it failed, and what to do about it.
//!
//! Its [`ProblemKind`] lets the command line choose an exit code without parsing the message.

use std::fmt::{self, Display};
use std::io;
use std::path::Path;

use groundswell_delta::TreeError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// The request is contradictory or out of bounds.
    Usage,
    /// A file or signature is invalid.
    BadInput,
    /// A named file or object does not exist.
    NotFound,
    /// The fleet's rules forbid it.
    Refused,
    /// A disk, permission or memory failure on this machine.
    Local,
    /// No agent answers.
    Unreachable,
    /// The work was done, but its result is negative.
    Failed,
    /// A rollout waits for people or for its time.
    Waiting,
}

/// A failure. Unless it says otherwise, nothing was changed and nothing half-written is left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What was attempted.
    pub what: String,
    /// Why it failed.
    pub why: String,
    /// What to do about it.
    pub todo: String,
    pub kind: ProblemKind,
    /// Its remedy is a line in a release's definition, which not every command reads from the project.
    pub is_in_definition: bool,
}

impl Problem {
    pub fn new(
        kind: ProblemKind,
        what: impl Into<String>,
        why: impl Display,
        todo: impl Into<String>,
    ) -> Self {
        Self { what: what.into(), why: why.to_string(), todo: todo.into(), kind, is_in_definition: false }
    }

    /// Marks the remedy as a line in a release's definition.
    pub fn in_definition(self) -> Self {
        Self { is_in_definition: true, ..self }
    }

    pub fn usage(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::Usage, what, why, todo)
    }

    pub fn bad_input(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::BadInput, what, why, todo)
    }

    pub fn not_found(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::NotFound, what, why, todo)
    }

    pub fn refused(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::Refused, what, why, todo)
    }

    pub fn local(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::Local, what, why, todo)
    }

    pub fn unreachable(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::Unreachable, what, why, todo)
    }

    pub fn failed(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::Failed, what, why, todo)
    }

    pub fn waiting(what: impl Into<String>, why: impl Display, todo: impl Into<String>) -> Self {
        Self::new(ProblemKind::Waiting, what, why, todo)
    }

    /// The files do not form a valid tree.
    pub fn of_tree(what: String, error: &TreeError) -> Self {
        let todo = match error {
            TreeError::Target { path, .. } if path.name().starts_with("python") => {
                "recreate the virtual environment with `python3 -m venv --copies`, or replace the link by a copy"
            }
            TreeError::Target { .. } => {
                "make it a relative link within the tree, or replace it by a copy (`cp -L`)"
            }
            _ => "remove or replace that entry",
        };
        Self::bad_input(what, error.to_string(), todo)
    }

    /// `path` could not be read.
    pub fn reading(path: &Path, error: &io::Error) -> Self {
        let what = format!("cannot read {}", path.display());
        match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
                Self::not_found(what, "there is no such file", "check the path, or make the file first")
            }
            io::ErrorKind::InvalidData
            | io::ErrorKind::InvalidInput
            | io::ErrorKind::InvalidFilename
            | io::ErrorKind::FileTooLarge => {
                Self::bad_input(what, error.to_string(), "name another file, or remove what is wrong in it")
            }
            _ => Self::local(what, error.to_string(), "check the permissions and the disk"),
        }
    }

    /// `path` could not be written.
    pub fn writing(path: &Path, error: &io::Error) -> Self {
        let what = format!("cannot write {}", path.display());
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::local(
                what,
                "the disk is full: no space or no inodes are left",
                "see which with `df -h` and `df -i`, free some space and run the command again",
            ),
            io::ErrorKind::AlreadyExists => Self::usage(
                what,
                "something of that name exists, and it is never overwritten",
                "choose another name, or move what is there out of the way",
            ),
            io::ErrorKind::NotFound => Self::not_found(
                what,
                "the directory that it belongs in does not exist",
                "make that directory first",
            ),
            _ => Self::local(what, error.to_string(), "check the permissions and the disk"),
        }
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ({})", self.what, self.why, self.todo)
    }
}

impl std::error::Error for Problem {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_error_mentions_inodes() {
        assert!(Problem::writing(Path::new("x"), &io::ErrorKind::StorageFull.into()).todo.contains("df -i"));
    }
}
