//! Git's view of a folder: what it ignores, and what the commit has but this checkout lacks. Paths are absolute.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use groundswell_release::ignoring::Ignoring;
use groundswell_release::problem::Problem;
use ignore::gitignore::GitignoreBuilder;

use crate::files::{is_virtual_environment, read_or_empty, readable_entries};
use crate::git::GitError;
use crate::{UNBUILT, git};

const SUBMODULE_MODE: &[u8] = b"160000";
const POINTER_START: &[u8] = b"version https://git-lfs.github.com/spec/";
/// The specification of Git LFS keeps a pointer below this size.
const POINTER_BYTES_MAX: u64 = 1024;

#[derive(Default)]
pub(super) struct Checkout {
    /// The ignored files, and the folders that are ignored whole. Nothing in them is tracked.
    pub(super) ignored: BTreeSet<PathBuf>,
    /// The tracked files that differ from the commit.
    pub(super) changed: BTreeSet<PathBuf>,
    pub(super) gaps: Vec<Gap>,
    /// This is set if there is a repository, and git could not be asked.
    pub(super) warning: Option<String>,
}

/// A part of the commit that is not on this disk.
pub(super) struct Gap {
    pub(super) path: PathBuf,
    pub(super) kind: GapKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GapKind {
    Submodule,
    LargeFile,
    Sparse,
}

impl Gap {
    pub(super) fn problem(&self, ignore_file: &str) -> Problem {
        let (why, remedy) = match self.kind {
            GapKind::Submodule => {
                ("is a submodule that is not checked out", "git submodule update --init --recursive")
            }
            GapKind::LargeFile => ("is only a pointer of Git LFS", "git lfs install && git lfs pull"),
            GapKind::Sparse => {
                ("is in the commit, but not in this sparse checkout", "git sparse-checkout disable")
            }
        };
        let todo = format!("run `{remedy}`, or name it in {ignore_file} if it is not needed");
        Problem::bad_input(UNBUILT, format!("{} {why}", self.path.display()), todo)
    }
}

impl Checkout {
    pub(super) fn read(folder: &Path) -> Result<Self, Problem> {
        let mut checkout = Self::default();
        let repository = git::repository(folder);
        if let Some(top) = repository {
            let Err(why) = checkout.ask_git(top, folder) else { return Ok(checkout) };
            let warning =
                format!("its files were chosen by .gitignore alone, and may not be the commit's: {why}");
            checkout = Self { warning: Some(warning), ..Self::default() };
        }

        let failed = |error: io::Error| Problem::reading(folder, &error);
        let top = repository.unwrap_or(folder);
        let mut patterns = Ignoring::by_files(top, ".gitignore");
        for above in folder.ancestors().skip(1).take_while(|above| above.starts_with(top)) {
            patterns.enter(above).map_err(failed)?;
        }
        checkout.follow_patterns(folder, &mut patterns).map_err(failed)?;
        Ok(checkout)
    }

    pub(super) fn ignores(&self, path: &Path) -> bool {
        path.ancestors().any(|above| self.ignored.contains(above))
    }

    /// Adds `folder` of the repository at `top`, and the repositories inside it.
    fn ask_git(&mut self, top: &Path, folder: &Path) -> Result<(), GitError> {
        let status = "status --porcelain -z --no-renames --ignored=matching --untracked-files=all --ignore-submodules=all .";
        for record in git::records(folder, status)? {
            let Some((state, name)) = record.split_at_checked(3) else { continue };
            let path: PathBuf = top.join(OsStr::from_bytes(name)).components().collect();
            if state == b"!! " {
                self.ignored.insert(path);
            } else if state != b"?? " {
                self.changed.insert(path);
            } else if name.ends_with(b"/") && path != folder {
                // Git lists an untracked folder whole only if it is another repository.
                self.ask_git(&path, &path)?;
            }
        }

        // Each record is `TAG MODE OBJECT STAGE<tab>PATH`.
        for record in git::records(folder, "ls-files -z -t --stage")? {
            let Some(name) = record.splitn(2, |byte| *byte == b'\t').nth(1) else { continue };
            let path = folder.join(OsStr::from_bytes(name));
            if record.starts_with(b"S") && path.symlink_metadata().is_err() {
                self.gaps.push(Gap { path, kind: GapKind::Sparse });
            } else if record.get(2..8) == Some(SUBMODULE_MODE) && path != folder {
                self.add_submodule(path)?;
            } else {
                self.add_if_pointer(path);
            }
        }
        Ok(())
    }

    fn add_submodule(&mut self, path: PathBuf) -> Result<(), GitError> {
        if readable_entries(&path).iter().all(|entry| entry.file_name() == ".git") {
            // A repository that was added by accident has no address, so it is empty in every clone.
            if path.ancestors().any(|above| above.join(".gitmodules").exists()) {
                self.gaps.push(Gap { path, kind: GapKind::Submodule });
            }
        } else if path.join(".git").exists() {
            self.ask_git(&path, &path)?;
        }
        Ok(())
    }

    fn add_if_pointer(&mut self, path: PathBuf) {
        let is_small =
            path.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() < POINTER_BYTES_MAX);
        if !is_small || !fs::read(&path).is_ok_and(|content| content.starts_with(POINTER_START)) {
            return;
        }
        // In a project without LFS, a pointer is a file like any other.
        if path.ancestors().any(|above| read_or_empty(above, ".gitattributes").contains("filter=lfs")) {
            self.gaps.push(Gap { path, kind: GapKind::LargeFile });
        }
    }

    /// Does without git, as for a project that was downloaded as an archive.
    fn follow_patterns(&mut self, folder: &Path, patterns: &mut Ignoring) -> io::Result<()> {
        patterns.enter(folder)?;
        for entry in readable_entries(folder) {
            let path = entry.path();
            let is_folder = entry.file_type()?.is_dir();
            if patterns.names(&path, is_folder) {
                self.ignored.insert(path);
            } else if !is_folder {
                self.add_if_pointer(path);
            } else if !path.ends_with(".git")
                && !path.ends_with("node_modules")
                && !is_virtual_environment(&path)
            {
                self.follow_patterns(&path, patterns)?;
            }
        }
        Ok(())
    }
}

/// Refuses to build an image from a folder that lacks a part of its commit, unless `.dockerignore` names that.
pub(crate) fn check_image_context(folder: &Path) -> Result<(), Problem> {
    // A context may also be a URL, which the engine fetches itself.
    let Ok(folder) = folder.canonicalize() else { return Ok(()) };
    let mut builder = GitignoreBuilder::new(&folder);
    for line in read_or_empty(&folder, ".dockerignore").lines().map(str::trim) {
        let negation = if line.starts_with('!') { "!" } else { "" };
        let pattern = line.trim_start_matches('!').trim_start_matches("./").trim_matches('/');
        if !pattern.is_empty() {
            // Docker's patterns all begin at the top. The engine reports those that are wrong.
            let _ = builder.add_line(None, &format!("{negation}/{pattern}"));
        }
    }
    let patterns = builder.build();
    for gap in Checkout::read(&folder)?.gaps {
        if !patterns.as_ref().is_ok_and(|all| all.matched_path_or_any_parents(&gap.path, false).is_ignore()) {
            return Err(gap.problem(".dockerignore"));
        }
    }
    Ok(())
}
