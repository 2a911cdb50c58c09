//! Decides which entries of a folder stay out of its release.
//!
//! Those are what a `.swellignore` names, in any folder and as a `.gitignore` would, the records of version control, and
//! what a build itself writes. A pattern with `!` that names one of the latter brings it back.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_units::text;
use ignore::gitignore::{Gitignore, GitignoreBuilder, Glob};

use crate::directory::is_built;
use crate::disk::read_bounded;
use crate::unfinished;

pub const IGNORE_FILE: &str = ".swellignore";
const FILE_BYTES_MAX: usize = 1 << 20;
const VERSION_CONTROL: [&str; 4] = [".git", ".hg", ".jj", ".svn"];

/// The patterns of the folders that were entered so far. Paths are from the top.
pub struct Ignoring {
    top: PathBuf,
    file_name: &'static str,
    patterns: BTreeMap<PathBuf, Gitignore>,
}

impl Ignoring {
    pub fn new(top: &Path) -> Self {
        Self::by_files(top, IGNORE_FILE)
    }

    /// Takes the patterns from files with another name, such as `.gitignore`.
    pub fn by_files(top: &Path, file_name: &'static str) -> Self {
        Self { top: top.to_owned(), file_name, patterns: BTreeMap::new() }
    }

    /// The patterns of the folders above the absolute path `top`, for absolute paths.
    pub(crate) fn above(top: &Path) -> Self {
        let mut above = Self::new(Path::new("/"));
        for folder in top.ancestors().skip(1) {
            // These patterns only lead to warnings, so unreadable ones are skipped.
            let _ = above.enter(folder);
        }
        above
    }

    /// Reads the folder's patterns, if it has any. One that cannot be read is an error, since its files would be sent.
    pub fn enter(&mut self, folder: &Path) -> io::Result<()> {
        let path = self.top.join(folder).join(self.file_name);
        if path.symlink_metadata().is_err() {
            return Ok(());
        }
        let bad = |why: String| {
            io::Error::new(io::ErrorKind::InvalidData, format!("its {} is unusable: {why}", self.file_name))
        };
        let bytes = read_bounded(&path, FILE_BYTES_MAX).map_err(|problem| bad(problem.why))?;
        let text = text::decode(&bytes).map_err(|why| bad(why.to_string()))?;
        let mut builder = GitignoreBuilder::new(".");
        for (line, number) in text.replace("\r\n", "\n").split(['\n', '\r']).zip(1..) {
            builder.add_line(None, line).map_err(|why| bad(format!("line {number}: {why}")))?;
        }
        self.patterns.insert(folder.to_owned(), builder.build().map_err(|why| bad(why.to_string()))?);
        Ok(())
    }

    /// The last pattern that matches, of the innermost folder that has one.
    fn deciding_pattern(&self, path: &Path, is_folder: bool) -> Option<&Glob> {
        path.ancestors().skip(1).find_map(|folder| {
            let patterns = self.patterns.get(folder)?;
            let relative = path.strip_prefix(folder).ok()?;
            patterns.matched(relative, is_folder).inner().copied()
        })
    }

    /// Whether a pattern with `!` asks for it by name, and not only by wildcards.
    pub fn is_wanted(&self, path: &Path, is_folder: bool) -> bool {
        let Some(pattern) = self.deciding_pattern(path, is_folder) else { return false };
        let last_part = pattern.original().trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        pattern.is_whitelist() && last_part.contains(char::is_alphanumeric)
    }

    /// Whether a pattern with `!` asks for this one file, and not for all of a kind as `!*.json` does.
    pub(crate) fn asks_for(mut self, file: &Path) -> bool {
        for folder in file.ancestors().skip(1) {
            // Whoever lists the folder reports unreadable patterns.
            let _ = self.enter(folder);
        }
        let Some(pattern) = self.deciding_pattern(file, false) else { return false };
        let name = pattern.original().trim_start_matches('!').rsplit('/').next().unwrap_or_default();
        self.is_wanted(file, false) && !name.starts_with(['*', '?', '['])
    }

    /// Whether a pattern leaves it out.
    pub fn names(&self, path: &Path, is_folder: bool) -> bool {
        self.deciding_pattern(path, is_folder).is_some_and(|glob| !glob.is_whitelist())
    }

    /// Whether the entry stays out of the release, by a pattern or by default. The folders above it must have been
    /// entered.
    pub fn leaves_out(&self, path: &Path, is_folder: bool) -> bool {
        if self.names(path, is_folder) {
            return true;
        }

        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_left_out_by_default = name == IGNORE_FILE
            || VERSION_CONTROL.contains(&name.as_ref())
            || name.starts_with(unfinished::PREFIX)
            || (is_folder && is_built(&self.top.join(path)));
        is_left_out_by_default && !self.is_wanted(path, is_folder)
    }

    /// Whether it leaves out this file, or a folder above it.
    pub fn hides(mut self, file: &Path) -> bool {
        let mut path = PathBuf::new();
        let mut parts = file.iter().filter(|part| *part != ".").peekable();
        while let Some(part) = parts.next() {
            // Whoever lists the folder reports unreadable patterns.
            let _ = self.enter(&path);
            path.push(part);
            if self.leaves_out(&path, parts.peek().is_some()) {
                return true;
            }
        }
        false
    }
}
