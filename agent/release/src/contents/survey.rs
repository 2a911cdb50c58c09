//! Looks through a folder before a build, for what its builder may not mean to release.

use std::path::Path;

use groundswell_delta::{ListedKind, ReadTree, is_truncated};

use super::{credentials, name_some};
use crate::ignoring::{IGNORE_FILE, Ignoring};
use crate::tree_files::SourceFolder;

/// What a builder should know of a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The files and whole folders that stay out of the release.
    pub left_out: Vec<String>,
    /// Entries that go into it, although a `.swellignore` above the folder names them.
    pub ignored_above: Vec<String>,
    /// Links in settings, which are followed, that lead out of the folder or to what is left out.
    pub links_out: Vec<String>,
    /// Weights that are shorter than their header says.
    pub truncated: Vec<String>,
}

impl Survey {
    /// Surveys the folder `tree`. What cannot be read is left for the build to report.
    pub fn of<'a>(tree: impl Into<SourceFolder<'a>>, is_settings: bool) -> Self {
        let source = tree.into();
        let tree = source.path;
        let Ok(files) = source.open() else { return Self::default() };
        let Ok(listing) = files.listing() else { return Self::default() };
        let top = tree.canonicalize().unwrap_or_else(|_| tree.to_owned());
        let patterns_above = Ignoring::above(&top);

        let mut survey = Self { left_out: listing.left_out, ..Self::default() };
        for entry in &listing.found {
            let path = entry.path.as_str();
            if matches!(entry.kind, ListedKind::File { .. })
                && !credentials::is_of_installed_package(Path::new(path))
                && files.open(&entry.path).is_ok_and(|file| is_truncated(&file))
            {
                survey.truncated.push(path.to_owned());
            }
            // A pattern with `!` says that the entry is meant to go.
            if listing.ignoring.as_ref().is_some_and(|patterns| patterns.is_wanted(Path::new(path), false)) {
                continue;
            }
            if patterns_above.names(&top.join(path), entry.kind == ListedKind::Directory) {
                survey.ignored_above.push(path.to_owned());
            }
            let is_link = matches!(entry.kind, ListedKind::Symlink { .. });
            if is_link && is_settings && survey.leads_out(&top, path) {
                survey.links_out.push(path.to_owned());
            }
        }

        let is_worth_naming = |path: &String| !Path::new(path).ends_with(IGNORE_FILE);
        survey.left_out.retain(is_worth_naming);
        survey.left_out.sort();
        survey.ignored_above.sort();
        survey.links_out.sort();
        survey.truncated.sort();
        survey
    }

    /// Whether the link's target is outside the folder `top`, or among what is left out.
    fn leads_out(&self, top: &Path, link: &str) -> bool {
        let Ok(target) = top.join(link).canonicalize() else { return false };
        let Ok(inside) = target.strip_prefix(top) else { return true };
        self.left_out.iter().any(|left_out| inside.starts_with(left_out))
    }

    /// Returns a warning for each kind of finding.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let todo = format!("name them in its own {IGNORE_FILE}");
        if !self.ignored_above.is_empty() {
            let what = "it holds what a .swellignore above the directory names, which does not count";
            warnings.push(warning(what, &self.ignored_above, &todo));
        }
        if !self.links_out.is_empty() {
            let what = "it holds the targets of links that lead out of the directory, or to what is left out";
            warnings.push(warning(what, &self.links_out, &todo));
        }
        warnings
    }
}

fn warning(what: &str, paths: &[String], todo: &str) -> String {
    format!("{what}: {}; {todo}, or with a ! in front if they are meant to go", name_some(paths))
}
