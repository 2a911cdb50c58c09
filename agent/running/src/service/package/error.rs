//! Why packages cannot be read, or cannot be installed on this machine.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;

use crate::service::tool::ToolError;

#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    #[error("this machine has no dpkg: `packages` need Debian or one of its derivatives")]
    NoDpkg,
    #[error("only an agent that runs as root can install `packages`")]
    NotRoot,
    #[error(transparent)]
    Dpkg(#[from] ToolError),
    #[error("{} is no valid Debian package: {source}", file.file_name().unwrap_or_default().display())]
    Invalid { file: PathBuf, source: ToolError },
    #[error(
        "{} is no valid Debian package: control fields are missing",
        file.file_name().unwrap_or_default().display()
    )]
    NoFields { file: PathBuf },
    #[error("{} cannot be read: {}", printable(&file.display()), printable(source))]
    Unreadable { file: PathBuf, source: io::Error },
    #[error("{} is built for {}: this machine needs a package for {own}", printable(name), printable(theirs))]
    Architecture { name: String, theirs: String, own: String },
    #[error("`packages` has two files of {}: keep one", printable(name))]
    Twice { name: String },
    #[error("{0} is on hold on this machine: run `apt-mark unhold {0}`")]
    Held(String),
    #[error("{}: keep one of them in `packages`", printable(clash))]
    Incompatible { clash: String },
    #[error(
        "{}: remove what is in the way from this machine, or add a version of it that fits to `packages`",
        printable(&harms.join(", "))
    )]
    InTheWay { harms: Vec<String> },
    #[error(
        "{}: install matching packages on this machine, or add them to `packages`",
        printable(&missing.join(", "))
    )]
    Unsatisfied { missing: Vec<String> },
}

/// A package's control fields and paths may hold any character.
fn printable(text: &dyn Display) -> String {
    text.to_string().replace(char::is_control, " ")
}
