//! Copies those of a project's files that belong in its release.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use groundswell_release::definition::{Build, Definition, Dependencies, Source, Volume, read_text};
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::ignoring::Ignoring;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::{DEFINITION_FILE, is_executable};

use super::UNBUILT;

const LEFTOVERS: [&str; 6] =
    ["__pycache__", ".pytest_cache", ".mypy_cache", ".ruff_cache", ".DS_Store", ".gitignore"];

struct Copying<'a> {
    project: &'a Path,
    tree: &'a Path,
    own: Ignoring,
    /// From the top of the repository, since its folders above the project count too.
    git: Ignoring,
    below_top: PathBuf,
    installs_modules: bool,
    set_aside: Vec<PathBuf>,
}

/// Returns what was set aside although git does not ignore it.
pub(super) fn copy(project: &Path, build: &Build, tree: &Path) -> Result<Vec<PathBuf>, Problem> {
    let top = project.ancestors().find(|folder| folder.join(".git").exists()).unwrap_or(project);
    let mut copying = Copying {
        project,
        tree,
        own: Ignoring::new(project),
        git: Ignoring::by_files(top, ".gitignore"),
        below_top: project.strip_prefix(top).unwrap_or(Path::new("")).to_owned(),
        installs_modules: build.dependencies == Some(Dependencies::Node),
        set_aside: Vec::new(),
    };
    for above in copying.below_top.clone().ancestors() {
        copying.git.enter(above).map_err(|error| Problem::reading(&top.join(above), &error))?;
    }
    for path in build.files.clone().unwrap_or_else(|| vec![".".into()]) {
        let path: PathBuf = path.components().filter(|part| *part != Component::CurDir).collect();
        if project.join(&path).symlink_metadata().is_err() {
            let why = format!("`files` in [build] names {}, which is not there", path.display());
            return Err(Problem::not_found(UNBUILT, why, "correct it, or the build's `command`"));
        }
        for above in path.ancestors().skip(1) {
            let made = fs::create_dir_all(tree.join(above)).and_then(|()| copying.own.enter(above));
            made.map_err(|error| Problem::reading(&project.join(above), &error))?;
        }
        copying.copy(&path, path.as_os_str().is_empty())?;
    }
    Ok(copying.set_aside)
}

pub(super) fn is_env_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == ".env"
        || name.starts_with(".env.")
            && ![".example", ".sample", ".template"].iter().any(|end| name.ends_with(end))
}

impl Copying<'_> {
    /// What is named in `files` goes whatever git says, since a build's output is usually ignored.
    fn copy(&mut self, path: &Path, asks_git: bool) -> Result<(), Problem> {
        let from = self.project.join(path);
        let to = self.tree.join(path);
        let failed = |error: io::Error| Problem::reading(&from, &error);
        let kind = from.symlink_metadata().map_err(failed)?.file_type();
        if !kind.is_dir() && to.symlink_metadata().is_ok() {
            return Ok(());
        } else if kind.is_symlink() {
            return fs::read_link(&from).and_then(|target| symlink(target, &to)).map_err(failed);
        } else if kind.is_file() {
            return fs::copy(&from, &to).map(drop).map_err(failed);
        } else if !kind.is_dir() {
            // A development server's socket.
            return Ok(());
        }
        fs::create_dir_all(&to).map_err(|error| Problem::writing(&to, &error))?;
        self.own.enter(path).and_then(|()| self.git.enter(&self.below_top.join(path))).map_err(failed)?;
        for entry in fs::read_dir(&from).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let inner = path.join(entry.file_name());
            let is_folder = entry.file_type().map_err(failed)?.is_dir();
            if !self.own.is_wanted(&inner, is_folder) {
                if asks_git && self.git.names(&self.below_top.join(&inner), is_folder) {
                    continue;
                }
                if self.own.leaves_out(&inner, is_folder) || self.is_no_part(&inner) {
                    self.set_aside.push(inner);
                    continue;
                }
            }
            self.copy(&inner, asks_git)?;
        }
        Ok(())
    }

    fn is_no_part(&self, path: &Path) -> bool {
        let whole = self.project.join(path);
        let name = path.file_name().unwrap_or_default();
        let definition = || Definition::parse(&read_text(&whole.join(DEFINITION_FILE)).ok()?).ok();
        LEFTOVERS.iter().any(|leftover| name == *leftover)
            || name == "node_modules" && self.installs_modules
            || is_env_file(path)
            || whole.is_dir()
                && (whole.join("pyvenv.cfg").exists()
                    || FleetDirectory::at(&whole).bundle_path().exists()
                    || definition().is_some_and(|one| one.is_settings()))
    }
}

/// The engine cannot make them in files that are mounted read-only.
pub(super) fn make_mount_points(volumes: &[Volume], tree: &Path) -> Result<(), Problem> {
    for (outer, inner) in volumes.iter().flat_map(|outer| volumes.iter().map(move |inner| (outer, inner))) {
        let (Source::Files(folder), Ok(below)) =
            (&outer.source, Path::new(&inner.target).strip_prefix(&outer.target))
        else {
            continue;
        };
        let path = tree.join(folder).join(below);
        let is_file = matches!(&inner.source, Source::Secret(_))
            || matches!(&inner.source, Source::Files(file) if tree.join(file).is_file());
        if !below.as_os_str().is_empty() && path.symlink_metadata().is_err() {
            let made = fs::create_dir_all(if is_file { path.parent().unwrap_or(&path) } else { &path });
            made.and_then(|()| if is_file { fs::write(&path, "") } else { Ok(()) })
                .map_err(|error| Problem::writing(&path, &error))?;
        }
    }
    Ok(())
}

pub(super) fn write(path: &Path, bytes: &[u8], is_program: bool) -> Result<(), Problem> {
    // It may be a link, or read-only.
    let _ = fs::remove_file(path);
    let mode = Permissions::from_mode(if is_program { 0o755 } else { 0o644 });
    fs::write(path, bytes)
        .and_then(|()| fs::set_permissions(path, mode))
        .map_err(|error| Problem::writing(path, &error))
}

/// Every entry below `folder`. Links are not followed.
pub(super) fn walk(
    folder: &Path,
    each: &mut dyn FnMut(&Path, &fs::Metadata) -> io::Result<()>,
) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        let found = entry.metadata()?;
        each(&path, &found)?;
        if found.is_dir() {
            walk(&path, each)?;
        }
    }
    Ok(())
}

/// Undoes the umask, so that every checkout gives the same release. Where that is open, a private file is meant so.
pub(super) fn open_to_all(tree: &Path, project: &Path) -> io::Result<()> {
    let is_open = |found: &fs::Metadata| found.permissions().mode() & 0o004 != 0;
    let is_meant = |path: &Path| {
        let original = path.strip_prefix(tree).ok().and_then(|inner| project.join(inner).metadata().ok());
        project.join(DEFINITION_FILE).metadata().is_ok_and(|found| is_open(&found))
            && original.is_some_and(|found| found.is_file() && !is_open(&found))
    };
    walk(tree, &mut |path, found| {
        if found.is_symlink() || !is_open(found) && is_meant(path) {
            return Ok(());
        }
        fs::set_permissions(
            path,
            Permissions::from_mode(if is_executable(found.permissions().mode()) { 0o755 } else { 0o644 }),
        )
    })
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
