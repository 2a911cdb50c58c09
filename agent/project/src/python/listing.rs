//! Finds the file that lists a project's packages. One that cannot be read is an error, and never an empty list.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_units::text;
use toml::{Table, Value};

use super::refusal;
use crate::cache::Key;

/// A lock file has a line for each wheel of each package, which adds up to megabytes.
const LIST_BYTES_MAX: usize = 256 << 20;
pub(super) const PYPROJECT: &str = "pyproject.toml";
const LOCKS: [Kind; 5] = [Kind::Uv, Kind::Pipenv, Kind::Poetry, Kind::Pdm, Kind::Pylock];
const SPLIT_LISTS: [Kind; 2] =
    [Kind::Split("requirements/production.txt"), Kind::Split("requirements/prod.txt")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Requirements,
    /// The list for production, of a project that has one for each environment.
    Split(&'static str),
    Uv,
    Pipenv,
    Poetry,
    Pdm,
    Pylock,
    /// A Pipfile without its lock file.
    Pipfile,
    /// A pyproject.toml without a lock file.
    Pyproject,
    Nothing,
}

impl Kind {
    pub(super) fn file_name(self) -> &'static str {
        match self {
            Self::Requirements | Self::Nothing => "requirements.txt",
            Self::Split(name) => name,
            Self::Uv => "uv.lock",
            Self::Pipenv => "Pipfile.lock",
            Self::Poetry => "poetry.lock",
            Self::Pdm => "pdm.lock",
            Self::Pylock => "pylock.toml",
            Self::Pipfile => "Pipfile",
            Self::Pyproject => PYPROJECT,
        }
    }

    pub(super) fn is_lock(self) -> bool {
        LOCKS.contains(&self)
    }

    fn is_in(self, folder: &Path) -> bool {
        is_there(&folder.join(self.file_name()))
    }
}

/// Where a project lists its packages.
pub(super) struct Listing {
    pub kind: Kind,
    pub project: PathBuf,
    /// The folder of the list: the project, or the top of its workspace.
    pub root: PathBuf,
    pub pyproject: Table,
    /// The lock file, if it is TOML.
    pub lock: Table,
}

impl Listing {
    pub(super) fn find(project: &Path) -> Result<Self, Problem> {
        let pyproject = read_table(&project.join(PYPROJECT))?;
        let mut by_rank =
            [Kind::Requirements].into_iter().chain(LOCKS).chain([Kind::Pipfile, Kind::Pyproject]);
        let mut kind = by_rank.find(|kind| kind.is_in(project)).unwrap_or(Kind::Nothing);
        let mut root = project;
        if kind == Kind::Pyproject
            && let Some(workspace) = locked_workspace(project)?
        {
            kind = Kind::Uv;
            root = workspace;
        }
        // A pyproject.toml often holds only the settings of tools.
        let declares_packages = ["project.dependencies", "project.dynamic", "tool.poetry"]
            .iter()
            .any(|path| lookup(&pyproject, path).is_some());
        if matches!(kind, Kind::Nothing | Kind::Pyproject) && !declares_packages {
            kind = SPLIT_LISTS.into_iter().find(|split| split.is_in(project)).unwrap_or(kind);
        }

        let file = root.join(kind.file_name());
        let mut lock = Table::new();
        if kind == Kind::Pipenv {
            serde_json::from_str::<serde_json::Value>(&read(&file)?)
                .map_err(|error| unreadable(&file, &error))?;
        } else if kind.is_lock() {
            lock = read_table(&file)?;
        }
        Ok(Self { kind, project: project.to_owned(), root: root.to_owned(), pyproject, lock })
    }

    pub(super) fn file(&self) -> PathBuf {
        self.root.join(self.kind.file_name())
    }

    /// Returns a value of pyproject.toml, such as `project.name`.
    pub(super) fn setting(&self, path: &str) -> Option<&Value> {
        lookup(&self.pyproject, path)
    }

    /// Names the lists that are there, and are not used.
    pub(super) fn warnings(&self) -> Vec<String> {
        let used = self.kind.file_name();
        let mut warnings = Vec::new();
        for kind in LOCKS {
            if kind != self.kind && kind.is_in(&self.project) {
                warnings.push(format!(
                    "packages come from {used}, and not from {}: keep only the one that counts",
                    kind.file_name()
                ));
            }
        }
        let lists_nothing =
            matches!(self.kind, Kind::Nothing | Kind::Pyproject) && self.setting("project").is_none();
        for (name, line) in [("setup.py", "."), ("requirements", "-r requirements/FILE")] {
            if lists_nothing && self.project.join(name).exists() {
                warnings.push(format!(
                    "no packages are taken from {name}: write the line `{line}` into requirements.txt"
                ));
            }
        }
        warnings
    }

    /// Adds the lock file to `key`, and each file whose change can make it stale.
    pub(super) fn add_to(&self, key: &mut Key) {
        key.add_file(&self.file());
        let mut folders = vec![self.project.clone(), self.root.clone()];
        for package in entries(&self.lock, "package") {
            let Some(source) = package.get("source") else { continue };
            let paths = ["editable", "virtual", "directory"]
                .into_iter()
                .filter_map(|name| source.get(name)?.as_str());
            folders.extend(paths.map(|path| self.root.join(path)));
        }
        for folder in folders {
            for name in [PYPROJECT, "Pipfile", "uv.toml", "poetry.toml", "pdm.toml", "setup.py", "setup.cfg"]
            {
                key.add_file(&folder.join(name));
            }
        }
    }
}

/// Returns the top of the uv workspace that has `project` as a member, if that has a lock file.
fn locked_workspace(project: &Path) -> Result<Option<&Path>, Problem> {
    let Some(top) = project.ancestors().find(|folder| Kind::Uv.is_in(folder)) else { return Ok(None) };
    let manifest = read_table(&top.join(PYPROJECT))?;
    let member = project.trim_prefix(top);
    let is_named_in = |list: &str| {
        entries(&manifest, list).iter().filter_map(Value::as_str).any(|pattern| matches_glob(pattern, member))
    };
    if is_named_in("tool.uv.workspace.members") && !is_named_in("tool.uv.workspace.exclude") {
        return Ok(Some(top));
    }
    Ok(None)
}

fn matches_glob(pattern: &str, path: &Path) -> bool {
    let pattern = pattern.trim_start_matches("./").trim_end_matches('/');
    let glob = globset::GlobBuilder::new(pattern).literal_separator(true).build();
    glob.is_ok_and(|glob| glob.compile_matcher().is_match(path))
}

/// A link that leads nowhere counts, so that reading it fails.
fn is_there(file: &Path) -> bool {
    file.symlink_metadata().is_ok()
}

pub(super) fn read(file: &Path) -> Result<String, Problem> {
    text::decode(&read_bounded(file, LIST_BYTES_MAX)?).map_err(|error| unreadable(file, &error))
}

/// Returns an empty table only if there is no such file.
pub(super) fn read_table(file: &Path) -> Result<Table, Problem> {
    if !is_there(file) {
        return Ok(Table::new());
    }
    read(file)?.parse::<Table>().map_err(|error| unreadable(file, &error))
}

pub(super) fn unreadable(file: &Path, why: &impl Display) -> Problem {
    refusal(
        format!("{} cannot be read: {why}", file.display()),
        "correct it, or write it again with its tool",
    )
}

/// Follows keys that are joined by dots.
pub(super) fn lookup<'a>(table: &'a Table, path: &str) -> Option<&'a Value> {
    let mut keys = path.split('.');
    let first = table.get(keys.next()?)?;
    keys.try_fold(first, |value, key| value.get(key))
}

pub(super) fn entries<'a>(table: &'a Table, path: &str) -> &'a [Value] {
    lookup(table, path).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}
