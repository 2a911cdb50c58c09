//! Copies from a project's folder into the tree of a release.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use groundswell_release::contents::check_file;
use groundswell_release::definition::{Build, Definition, Dependencies, read_text};
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::ignoring::Ignoring;
use groundswell_release::lent::{self, Stamp};
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;

use super::kept_copies::{KeptCopies, WantedCopy};
use super::{Sources, conventions};
use crate::files::is_virtual_environment;
use crate::{UNBUILT, cache, credential_files, git};

/// Copies what `files` in `[build]` names, or else the whole project.
pub(crate) fn copy(
    sources: &Sources,
    project: &Path,
    build: &Build,
    tree: &Path,
    mut kept: Option<KeptCopies>,
) -> Result<(), Problem> {
    let rules = Rules { drops_modules: build.dependencies == Some(Dependencies::Node), mends_links: true };
    let mut copier = Copier::new(sources, project, tree, rules);
    // The command for the next platform may overwrite a file, and the layout of Node packages rewrites links.
    copier.lends = build.command.is_none() && !rules.drops_modules;
    for path in build.files.clone().unwrap_or_else(|| vec![".".into()]) {
        copier.postponed = kept.is_some().then(Vec::new);
        copier.copy_named(&path)?;
        if let Some(kept) = &mut kept {
            kept.copy(&copier.postponed.take().unwrap_or_default())?;
        }
    }
    if let Some(kept) = kept {
        // The next deployment copies again what was not kept.
        let _ = kept.finish();
    }
    Ok(())
}

/// Copies `paths` of the project for a container to mount, as if `files` in `[build]` named them.
pub(crate) fn copy_paths(project: &Path, paths: Vec<PathBuf>, tree: &Path) -> Result<(), Problem> {
    if paths.is_empty() {
        return Ok(());
    }
    let project = project.canonicalize().map_err(|error| Problem::reading(project, &error))?;
    // Outside a repository, a large folder is not searched for the sake of one file in it.
    let takes_all = paths.iter().any(|path| project.join(path) == project);
    let sources = if takes_all || git::repository(&project).is_some() {
        Sources::read(&project)?
    } else {
        Sources::unread(&project)
    };
    let mut copier =
        Copier::new(&sources, &project, tree, Rules { drops_modules: false, mends_links: false });
    copier.lends = true;
    for path in paths {
        copier.copy_named(&path)?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Whether `node_modules` is installed anew in the tree.
    pub(super) drops_modules: bool,
    /// Whether links that would lead out of the tree are replaced.
    pub(super) mends_links: bool,
}

/// Which entries of a folder are copied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    SourceAndOutput,
    AlsoIgnored,
}

pub(super) struct Copier<'a> {
    sources: &'a Sources,
    folder: &'a Path,
    tree: &'a Path,
    rules: Rules,
    /// It is asked with absolute paths.
    swellignore: Ignoring,
    /// These links were followed to get here.
    followed: Vec<PathBuf>,
    /// Whether large files stay where they are.
    lends: bool,
    /// If given, regular files are only listed here, for the caller to copy.
    postponed: Option<Vec<WantedCopy>>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(sources: &'a Sources, folder: &'a Path, tree: &'a Path, rules: Rules) -> Self {
        Self {
            sources,
            folder,
            tree,
            rules,
            swellignore: Ignoring::new(folder),
            followed: Vec::new(),
            lends: false,
            postponed: None,
        }
    }

    /// Copies a relative path whatever git says of it, or for `.` the source and output of the whole folder.
    pub(super) fn copy_named(&mut self, path: &Path) -> Result<(), Problem> {
        let from: PathBuf = self.folder.join(path).components().collect();
        let to: PathBuf = self.tree.join(path).components().collect();
        self.sources.require_whole(&from)?;
        if from.symlink_metadata().is_err() {
            let why = format!("`files` in [build] names {}, which is not there", path.display());
            return Err(Problem::not_found(UNBUILT, why, "correct it, or the build's `command`"));
        }
        for above in from.ancestors().skip(1) {
            if self.sources.covers(above) {
                self.swellignore.enter(above).map_err(|error| Problem::reading(above, &error))?;
            }
        }
        fs::create_dir_all(to.parent().unwrap_or(&to)).map_err(|error| Problem::writing(&to, &error))?;
        self.sources.account.borrow_mut().origins.insert(from.clone());
        let selection = if from == self.folder { Selection::SourceAndOutput } else { Selection::AlsoIgnored };
        self.copy(&from, &to, selection)
    }

    /// Copies a file, link or folder. A file that the tree has already stays as it is.
    fn copy(&mut self, from: &Path, to: &Path, selection: Selection) -> Result<(), Problem> {
        let failed = |error: io::Error| Problem::reading(from, &error);
        let metadata = from.symlink_metadata().map_err(failed)?;
        let kind = metadata.file_type();
        self.sources.account.borrow_mut().copied.insert(from.to_owned());
        if kind.is_dir() {
            fs::create_dir_all(to).map_err(|error| Problem::writing(to, &error))?;
            return self.copy_entries(from, to, selection);
        }
        let is_lent = self.lends && lent::can_lend(&metadata);
        if let Some(postponed) = &mut self.postponed
            && kind.is_file()
            && !is_lent
        {
            postponed.push(WantedCopy { from: from.to_owned(), metadata, to: to.to_owned() });
            return Ok(());
        }
        if to.symlink_metadata().is_ok() {
            return Ok(());
        }

        // Any other kind is left out, such as a development server's socket.
        if kind.is_symlink() {
            self.copy_link(from, to)?;
        } else if is_lent {
            self.lend(from, Stamp::of(&metadata), to)?;
        } else if kind.is_file() {
            fs::copy(from, to).map_err(failed)?;
        }
        Ok(())
    }

    fn lend(&self, from: &Path, stamp: Stamp, to: &Path) -> Result<(), Problem> {
        let mut key = cache::Key::default();
        key.add(from.as_os_str().as_encoded_bytes());
        key.add(stamp.to_bytes());
        let cache = cache::folder("index", &key, |_| Ok(()))
            .map_err(|error| Problem::local(error.what, error.why, error.todo))?;
        let project = self.sources.root();
        lent::lend(from, stamp, &cache, || check_file(project, from))?;
        symlink(from, to).map_err(|error| Problem::writing(to, &error))
    }

    fn copy_entries(&mut self, from: &Path, to: &Path, selection: Selection) -> Result<(), Problem> {
        let failed = |error: io::Error| Problem::reading(from, &error);
        self.swellignore.enter(from).map_err(failed)?;
        for entry in fs::read_dir(from).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let path = entry.path();
            let copy = to.join(entry.file_name());
            let kind = entry.file_type().map_err(failed)?;
            let is_folder = kind.is_dir();
            let is_ignored = selection == Selection::SourceAndOutput && self.sources.leaves_out(&path);

            if self.swellignore.is_wanted(&path, is_folder) {
                // A line like `!name` in .swellignore overrides all other rules.
                let within = if self.sources.git_ignores(&path) { Selection::AlsoIgnored } else { selection };
                self.copy(&path, &copy, within)?;
            } else if is_ignored {
                if !self.swellignore.leaves_out(&path, is_folder) {
                    self.sources.account.borrow_mut().ignored.insert(path);
                }
            } else if self.swellignore.leaves_out(&path, is_folder)
                || self.is_left_out_by_default(&path, kind)
            {
                // The command may have put it into $SWELL_OUTPUT, and then it does not stay here.
                if is_folder || copy.symlink_metadata().is_err() {
                    self.sources.account.borrow_mut().set_aside.insert(path);
                }
            } else {
                self.copy(&path, &copy, selection)?;
            }
        }
        Ok(())
    }

    /// Returns whether `path` is no part of the program, even if no ignore file names it.
    fn is_left_out_by_default(&self, path: &Path, kind: fs::FileType) -> bool {
        let is_installed_anew = self.rules.drops_modules
            && conventions::is_installed_modules(path)
            && !self.sources.is_inside_output(path);
        let is_runtime = self.sources.runtimes.iter().any(|folder| folder == path);
        let is_private = if kind.is_file() { credential_files::stays_here(path) } else { is_private(path) };
        is_installed_anew || is_runtime || conventions::is_leftover(path) || is_private
    }

    /// Copies a link. One that leaves the tree and cannot be mended stays as it is, and the release's build refuses it.
    fn copy_link(&self, link: &Path, to: &Path) -> Result<(), Problem> {
        let mut text = fs::read_link(link).map_err(|error| Problem::reading(link, &error))?;
        let depth = link.components().count().saturating_sub(self.folder.components().count() + 1);
        let ups = text.components().filter(|part| *part == Component::ParentDir).count();
        let may_leave = text.is_absolute() || ups > depth;
        if self.rules.mends_links
            && may_leave
            && let Ok(target) = link.canonicalize()
        {
            if let Some(inside) = self.place_in_tree(&target) {
                text = Path::new(&"../".repeat(depth)).join(inside);
            } else if self.copy_target(link, &target, to)? {
                return Ok(());
            }
        }
        symlink(text, to).map_err(|error| Problem::writing(to, &error))
    }

    /// Returns where the tree has a link's target: a file of the folder, or a package that the folder can import.
    fn place_in_tree(&self, target: &Path) -> Option<PathBuf> {
        if let Ok(inside) = target.strip_prefix(self.folder) {
            return Some(inside.to_owned());
        }
        if !self.rules.drops_modules {
            return None;
        }
        let modules = target.ancestors().find(|above| above.ends_with("node_modules"))?;
        let package = target.strip_prefix(modules.parent()?).ok()?;
        let imported = self.folder.ancestors().find_map(|above| above.join(package).canonicalize().ok())?;
        (imported == target).then(|| package.to_owned())
    }

    /// Puts the target in the link's place, if it is source or output of the same repository. Returns whether the link
    /// is dealt with.
    fn copy_target(&self, link: &Path, target: &Path, to: &Path) -> Result<bool, Problem> {
        let top = git::repository(self.folder).unwrap_or(self.sources.root());
        let Ok(within) = target.strip_prefix(top) else { return Ok(false) };
        let is_circle = link.starts_with(target) || self.followed.iter().any(|earlier| earlier == link);
        if is_circle || Ignoring::new(top).hides(within) {
            return Ok(false);
        }
        if target.ancestors().take_while(|above| *above != top).any(is_private) {
            self.sources.account.borrow_mut().set_aside.insert(target.to_owned());
            return Ok(true);
        }

        let repository;
        let sources = if self.sources.covers(target) {
            self.sources
        } else {
            repository = Sources::read(top)?;
            &repository
        };
        if sources.leaves_out(target) {
            return Ok(false);
        }
        let mut copier = Copier::new(sources, target, to, self.rules);
        copier.lends = self.lends;
        copier.followed.clone_from(&self.followed);
        copier.followed.push(link.to_owned());
        copier.copy_named(Path::new(""))?;
        self.sources.account.borrow_mut().origins.insert(target.to_owned());
        Ok(true)
    }
}

/// Whether the path belongs to this computer or its operator.
pub(super) fn is_private(path: &Path) -> bool {
    if credential_files::stays_here(path) {
        return true;
    }
    path.is_dir()
        && (is_virtual_environment(path)
            || FleetDirectory::at(path).bundle_path().exists()
            || is_settings_folder(path))
}

fn is_settings_folder(folder: &Path) -> bool {
    let Ok(text) = read_text(&folder.join(DEFINITION_FILE)) else { return false };
    Definition::parse(&text).is_ok_and(|definition| definition.is_settings())
}
