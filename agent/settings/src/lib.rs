//! Settings: the files of a component of the kind `config`, its secrets, and its feature flags.
//!
//! 1. A [`folder::Folder`] holds the files and their [`overlay`]s. [`set`] changes one value in it.
//! 2. [`check::check`] renders it for each kind of machine in the fleet, and applies schemas and the rules of flags.
//! 3. [`secrets::seal`] turns its secrets from the operators' form into one that only their machines can read.
//! 4. On a machine, [`render::render`] makes the files that services read, and [`flags::FlagSet`] answers for flags.
//!
//! An application's [`variables`] are such a folder too, and so are the [`certificates`] that operators supply.
//!
//! The crate is offline and blocking, and prints nothing.
//!
//! # Invariants
//! **An operator's certificate is the settings `NAME.certificate`**, in the application's bundle. No machine has the key of
//! a private CA.

pub mod certificates;
pub mod check;
pub mod database_url;
pub mod diff;
pub mod flags;
pub mod folder;
pub mod formats;
pub mod keys;
pub mod overlay;
pub mod own_root;
pub mod render;
mod schema;
mod secret_files;
pub mod secrets;
pub mod set;
#[cfg(test)]
mod tests;
pub mod unsealed;
pub mod variables;

use serde::Serialize;

/// What is wrong in one file. It never quotes a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, thiserror::Error)]
#[error("{file}: {why}")]
pub struct Mistake {
    pub file: String,
    pub why: String,
    /// The file uses a secret that is not set, which is often the next thing that its author does.
    #[serde(skip)]
    pub lacks_secret: bool,
}

impl Mistake {
    pub fn new(file: &str, why: impl std::fmt::Display) -> Self {
        Self { file: file.to_owned(), why: why.to_string(), lacks_secret: false }
    }
}

/// Returns `; did you mean x?` for the name nearest to `written`, or nothing if none is near.
fn suggest<'a>(written: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    let near = groundswell_release::nearest::nearest(written, &names);
    near.map(|near| format!("; did you mean {near}?")).unwrap_or_default()
}
