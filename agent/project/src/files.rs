//! Copies those of a project's files that belong in its release, and has the crate's other helpers for files.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use groundswell_release::definition::{Build, Definition, Dependencies, Source, Volume, read_text};
use groundswell_release::disk::read_bounded;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::ignoring::Ignoring;
use groundswell_release::problem::Problem;
use groundswell_release::text;
use groundswell_release::tree_files::{DEFINITION_FILE, is_executable};

use super::UNBUILT;

const TEXT_BYTES_MAX: usize = 1 << 20;
/// What tools leave in a project, and no program needs.
const LEFTOVERS: [&str; 6] =
    ["__pycache__", ".pytest_cache", ".mypy_cache", ".ruff_cache", ".DS_Store", ".gitignore"];

/// Copies from a project's folder into the tree of a release.
struct Copier<'a> {
    project: &'a Path,
    tree: &'a Path,
    swellignore: Ignoring,
    /// Git's rules, from the top of the repository, since the folders above the project count too.
    gitignore: Ignoring,
    path_in_repository: PathBuf,
    /// Whether git's rules apply to the path that is being copied.
    obeys_gitignore: bool,
    /// Whether `node_modules` is installed anew in the tree.
    installs_modules: bool,
    set_aside: Vec<PathBuf>,
}

/// Copies what `files` in `[build]` names, or else the whole project. Returns what was left out although git does not ignore it.
pub(super) fn copy(project: &Path, build: &Build, tree: &Path) -> Result<Vec<PathBuf>, Problem> {
    let repository = project.ancestors().find(|folder| folder.join(".git").exists()).unwrap_or(project);
    let mut copier = Copier {
        project,
        tree,
        swellignore: Ignoring::new(project),
        gitignore: Ignoring::by_files(repository, ".gitignore"),
        path_in_repository: project.strip_prefix(repository).unwrap_or(Path::new("")).to_owned(),
        obeys_gitignore: true,
        installs_modules: build.dependencies == Some(Dependencies::Node),
        set_aside: Vec::new(),
    };
    for above in copier.path_in_repository.clone().ancestors() {
        copier.gitignore.enter(above).map_err(|error| Problem::reading(&repository.join(above), &error))?;
    }

    for path in build.files.clone().unwrap_or_else(|| vec![".".into()]) {
        let path: PathBuf = path.components().filter(|part| *part != Component::CurDir).collect();
        if project.join(&path).symlink_metadata().is_err() {
            let why = format!("`files` in [build] names {}, which is not there", path.display());
            return Err(Problem::not_found(UNBUILT, why, "correct it, or the build's `command`"));
        }
        for above in path.ancestors().skip(1) {
            let made = fs::create_dir_all(tree.join(above)).and_then(|()| copier.swellignore.enter(above));
            made.map_err(|error| Problem::reading(&project.join(above), &error))?;
        }
        // What is named in `files` goes whatever git says, since a build's output is usually ignored.
        copier.obeys_gitignore = path.as_os_str().is_empty();
        copier.copy(&path)?;
    }
    Ok(copier.set_aside)
}

/// Copies `paths` of the project, as if `files` in `[build]` named them.
pub(super) fn copy_paths(project: &Path, paths: Vec<PathBuf>, tree: &Path) -> Result<(), Problem> {
    copy(project, &Build { files: Some(paths), ..Build::default() }, tree)?;
    Ok(())
}

/// Returns whether `path` is a file like `.env` or `.env.local`, which usually holds secrets.
pub(super) fn is_env_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_example = [".example", ".sample", ".template"].iter().any(|ending| name.ends_with(ending));
    name == ".env" || (name.starts_with(".env.") && !is_example)
}

impl Copier<'_> {
    /// Copies a file, link or folder. A file that the tree has already stays as it is.
    fn copy(&mut self, path: &Path) -> Result<(), Problem> {
        let from = self.project.join(path);
        let to = self.tree.join(path);
        let failed = |error: io::Error| Problem::reading(&from, &error);
        let kind = from.symlink_metadata().map_err(failed)?.file_type();
        if kind.is_dir() {
            fs::create_dir_all(&to).map_err(|error| Problem::writing(&to, &error))?;
            return self.copy_entries(path);
        }
        if to.symlink_metadata().is_ok() {
            return Ok(());
        }

        // Any other kind is left out, such as a development server's socket.
        if kind.is_symlink() {
            let target = fs::read_link(&from).map_err(failed)?;
            symlink(target, &to).map_err(failed)?;
        } else if kind.is_file() {
            fs::copy(&from, &to).map_err(failed)?;
        }
        Ok(())
    }

    fn copy_entries(&mut self, path: &Path) -> Result<(), Problem> {
        let from = self.project.join(path);
        let failed = |error: io::Error| Problem::reading(&from, &error);
        self.swellignore.enter(path).map_err(failed)?;
        self.gitignore.enter(&self.path_in_repository.join(path)).map_err(failed)?;

        for entry in fs::read_dir(&from).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let inner = path.join(entry.file_name());
            let is_folder = entry.file_type().map_err(failed)?.is_dir();
            // A line like `!name` in .swellignore overrides all other rules.
            if !self.swellignore.is_wanted(&inner, is_folder) {
                if self.obeys_gitignore
                    && self.gitignore.names(&self.path_in_repository.join(&inner), is_folder)
                {
                    continue;
                }
                if self.swellignore.leaves_out(&inner, is_folder) || self.is_left_out_by_default(&inner) {
                    self.set_aside.push(inner);
                    continue;
                }
            }
            self.copy(&inner)?;
        }
        Ok(())
    }

    /// Returns whether `path` is no part of the program, even if no ignore file names it.
    fn is_left_out_by_default(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default();
        let is_leftover = LEFTOVERS.iter().any(|leftover| name == *leftover);
        let is_installed_anew = name == "node_modules" && self.installs_modules;
        if is_leftover || is_installed_anew || is_env_file(path) {
            return true;
        }

        let folder = self.project.join(path);
        if !folder.is_dir() {
            return false;
        }
        is_virtual_environment(&folder)
            || FleetDirectory::at(&folder).bundle_path().exists()
            || is_settings_folder(&folder)
    }
}

pub(super) fn is_virtual_environment(folder: &Path) -> bool {
    folder.join("pyvenv.cfg").exists()
}

fn is_settings_folder(folder: &Path) -> bool {
    let Ok(text) = read_text(&folder.join(DEFINITION_FILE)) else { return false };
    Definition::parse(&text).is_ok_and(|definition| definition.is_settings())
}

/// Makes the mount points that lie within mounted files of the release. The engine cannot, since those are read-only.
pub(super) fn make_mount_points(volumes: &[Volume], tree: &Path) -> Result<(), Problem> {
    for outer in volumes {
        let Source::Files(folder) = &outer.source else { continue };
        for inner in volumes {
            let Ok(below) = Path::new(&inner.target).strip_prefix(&outer.target) else { continue };
            let path = tree.join(folder).join(below);
            if !below.as_os_str().is_empty() && path.symlink_metadata().is_err() {
                make_mount_point(&path, &inner.source, tree)
                    .map_err(|error| Problem::writing(&path, &error))?;
            }
        }
    }
    Ok(())
}

/// Makes an empty file or folder, whichever `source` is.
fn make_mount_point(path: &Path, source: &Source, tree: &Path) -> io::Result<()> {
    let is_file = match source {
        Source::Secret(_) => true,
        Source::Files(file) => tree.join(file).is_file(),
        _ => false,
    };
    if !is_file {
        return fs::create_dir_all(path);
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, "")
}

/// Returns the text of a file, which is empty if the file is missing or holds no text.
pub(super) fn read_or_empty(folder: &Path, name: &str) -> String {
    let bytes = read_bounded(&folder.join(name), TEXT_BYTES_MAX).ok();
    bytes.and_then(|bytes| text::decode(bytes).ok()).unwrap_or_default()
}

/// Returns the table in a file, which is empty if the file is missing or invalid.
pub(super) fn read_toml(folder: &Path, name: &str) -> toml::Table {
    read_or_empty(folder, name).parse().unwrap_or_default()
}

pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), Problem> {
    replace(path, bytes, 0o644)
}

pub(super) fn write_program(path: &Path, bytes: &[u8]) -> Result<(), Problem> {
    replace(path, bytes, 0o755)
}

fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Problem> {
    // It may be a link, or read-only.
    let _ = fs::remove_file(path);
    let mode = Permissions::from_mode(mode);
    fs::write(path, bytes)
        .and_then(|()| fs::set_permissions(path, mode))
        .map_err(|error| Problem::writing(path, &error))
}

/// Returns the entries of a folder, as far as they can be read.
pub(super) fn readable_entries(folder: &Path) -> Vec<fs::DirEntry> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.filter_map(Result::ok).collect()
}

/// Visits every entry below `folder`. Links are not followed.
pub(super) fn walk(
    folder: &Path,
    visit: &mut dyn FnMut(&Path, &fs::Metadata) -> io::Result<()>,
) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        let metadata = entry.metadata()?;
        visit(&path, &metadata)?;
        if metadata.is_dir() {
            walk(&path, visit)?;
        }
    }
    Ok(())
}

/// Undoes the umask, so that every checkout gives the same release. Files that are private on purpose stay so.
pub(super) fn normalise_modes(tree: &Path, project: &Path) -> io::Result<()> {
    walk(tree, &mut |path, metadata| {
        if metadata.is_symlink() {
            return Ok(());
        }
        if !is_world_readable(metadata)
            && path.strip_prefix(tree).is_ok_and(|relative| is_private_on_purpose(project, relative))
        {
            return Ok(());
        }
        let mode = if is_executable(metadata.permissions().mode()) { 0o755 } else { 0o644 };
        fs::set_permissions(path, Permissions::from_mode(mode))
    })
}

/// Returns whether a file of the project is private although the umask is open, judging by the definition's mode.
fn is_private_on_purpose(project: &Path, file: &Path) -> bool {
    let Ok(definition) = project.join(DEFINITION_FILE).metadata() else { return false };
    let Ok(original) = project.join(file).metadata() else { return false };
    is_world_readable(&definition) && original.is_file() && !is_world_readable(&original)
}

fn is_world_readable(metadata: &fs::Metadata) -> bool {
    metadata.permissions().mode() & 0o004 != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_git_ignores_and_what_is_no_part_of_the_program_stays_here_unless_it_is_named() {
        let top = tempfile::tempdir().unwrap();
        let all = ".git/HEAD .gitignore app/app.py app/a.log app/.env app/.env.example app/dist/x.log app/env/pyvenv.cfg \
                   app/fleet/fleet.bundle app/fleet/keys/k app/set/component.toml app/node_modules/m app/.swellignore app/notes";
        for path in all.split_whitespace().map(|path| top.path().join(path)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let texts = [
                (".gitignore", "*.log\r\ndist/"),
                (".swellignore", "notes"),
                ("component.toml", "kind = 'config'"),
            ];
            fs::write(
                &path,
                texts.iter().find(|(name, _)| path.ends_with(name)).map_or("", |(_, text)| text),
            )
            .unwrap();
        }
        let copied = |build: &str| {
            let tree = tempfile::tempdir().unwrap();
            let mut found = Vec::new();
            copy(&top.path().join("app"), &toml::from_str(build).unwrap(), tree.path()).unwrap();
            walk(tree.path(), &mut |path, _| {
                found.push(path.strip_prefix(tree.path()).unwrap().display().to_string());
                Ok(())
            })
            .unwrap();
            found.sort();
            found.join(" ")
        };
        assert_eq!(copied(""), ".env.example app.py node_modules node_modules/m");
        assert_eq!(
            copied("dependencies = 'node'\nfiles = ['.', './dist']"),
            ".env.example app.py dist dist/x.log"
        );
        assert_eq!(copied("files = []"), "");
    }
}
