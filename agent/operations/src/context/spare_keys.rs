//! Finds the user's spare copies of keys, and keeps that of the fleet directory up to date.

use std::path::PathBuf;

use groundswell_release::disk::parent;
use groundswell_release::fleet::Spares;
use groundswell_release::problem::{Problem, ProblemKind};

use super::{Context, path_word, variable};

impl Context {
    /// Returns the spare copies below `$XDG_DATA_HOME`.
    pub(crate) fn spares() -> Result<Spares, Problem> {
        let named = variable("XDG_DATA_HOME").map(PathBuf::from);
        let usual = std::env::home_dir().map(|home| home.join(".local/share"));
        let Some(data_home) = named.into_iter().chain(usual).find(|path| path.is_absolute()) else {
            let what = "cannot keep a spare copy of the keys";
            return Err(Problem::local(what, "this user has no home directory", "set $XDG_DATA_HOME"));
        };
        Ok(Spares::within(&data_home))
    }

    /// Keeps `git clean` from deleting the only copy of the keys. Returns the path of their spare copy, if they need one.
    pub fn safeguard_keys(&self) -> Result<Option<PathBuf>, Problem> {
        self.directory.safeguard_keys(&Self::spares()?)
    }

    /// Adds to an error that missing keys may have caused how to get them back.
    pub fn with_way_to_deleted_keys(&self, mut error: Problem) -> Problem {
        if matches!(error.kind, ProblemKind::NotFound | ProblemKind::Usage)
            && let Some(way) = self.way_to_deleted_keys()
        {
            error.todo = format!("{}. {way}", error.todo);
        }
        error
    }

    /// Says how to get the keys back, if their folder is gone and has left a spare copy.
    pub(crate) fn way_to_deleted_keys(&self) -> Option<String> {
        let folder = self.directory.keys_path();
        if folder.exists() {
            return None;
        }
        let spare = Self::spares().ok()?.find(&self.directory)?;
        Some(format!(
            "{} is gone, but has a spare copy: `mkdir -p {} && mv {} {}` brings it back",
            folder.display(),
            path_word(parent(&folder)),
            path_word(spare),
            path_word(&folder)
        ))
    }
}
