//! Decides which package manager a project uses, and in which versions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;

use super::package::Package;
use super::workspace::{PNPM_WORKSPACE, Workspace, local_path};
use super::{refusal, versions};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Npm,
    Pnpm,
    Yarn,
    /// Yarn 2 and later.
    Berry,
    Bun,
}

impl Kind {
    pub(super) fn program(self) -> &'static str {
        match self {
            Self::Npm => "npm",
            Self::Pnpm => "pnpm",
            Self::Yarn | Self::Berry => "yarn",
            Self::Bun => "bun",
        }
    }

    pub(super) fn named(program: &str) -> Option<Self> {
        [Self::Npm, Self::Pnpm, Self::Yarn, Self::Bun].into_iter().find(|kind| kind.program() == program)
    }
}

/// Where a project has several and names no manager, the first counts. npm leads, since it comes with Node.
const LOCK_FILES: [(&str, Kind); 6] = [
    ("npm-shrinkwrap.json", Kind::Npm),
    ("package-lock.json", Kind::Npm),
    ("pnpm-lock.yaml", Kind::Pnpm),
    ("yarn.lock", Kind::Yarn),
    ("bun.lock", Kind::Bun),
    ("bun.lockb", Kind::Bun),
];

pub(super) fn lock_files(folder: &Path) -> Vec<(&'static str, Kind)> {
    LOCK_FILES.into_iter().filter(|(name, _)| folder.join(name).exists()).collect()
}

pub(super) struct Manager {
    pub kind: Kind,
    /// The range of versions that will do.
    pub range: String,
    pub lock: Option<PathBuf>,
    /// The lock files of other managers, if the project does not say which it means.
    rivals: Vec<&'static str>,
}

impl Manager {
    pub(super) fn of(workspace: &Workspace) -> Result<Self, Problem> {
        let top = &workspace.top;
        // pnpm can keep a lock file in each member.
        let folder =
            if lock_files(&top.folder).is_empty() { &workspace.application.folder } else { &top.folder };
        let locks = lock_files(folder);
        let declared = declared(top)?;
        let kind = declared.map_or_else(|| implied(top, &locks), |declared| declared.kind);
        let lock = locks.iter().find(|(_, owner)| *owner == kind).map(|(name, _)| folder.join(name));
        if let Some((other, _)) = locks.first()
            && lock.is_none()
        {
            let program = kind.program();
            return Err(refusal(
                format!("package.json names {program} as its manager, but the lock file is {other}"),
                format!("correct `packageManager`, or run `{program} install` and commit its lock file"),
            ));
        }

        let mut manager = Self { kind, range: String::new(), lock, rivals: Vec::new() };
        let text = manager.lock_text()?;
        manager.range = match declared.and_then(|declared| declared.range) {
            Some(range) => range.to_owned(),
            None => range_for_lock(kind, &text).to_owned(),
        };
        if kind == Kind::Yarn && versions::major(&manager.range) > Some(1) {
            manager.kind = Kind::Berry;
        }
        if declared.is_none() {
            manager.rivals =
                locks.iter().filter(|(_, owner)| *owner != kind).map(|(name, _)| *name).collect();
        }
        Ok(manager)
    }

    fn lock_text(&self) -> Result<String, Problem> {
        let Some(path) = &self.lock else { return Ok(String::new()) };
        let bytes = std::fs::read(path).map_err(|error| Problem::reading(path, &error))?;
        Ok(String::from_utf8_lossy_owned(bytes))
    }

    pub(super) fn how_to_lock(&self) -> String {
        format!("run `{} install`, and commit its lock file", self.kind.program())
    }

    /// Refuses the faults of a lock file that its manager would not report.
    pub(super) fn check_lock(&self, workspace: &Workspace) -> Result<(), Problem> {
        match (self.kind, &self.lock) {
            (Kind::Berry, None) => Err(refusal("there is no yarn.lock", self.how_to_lock())),
            (Kind::Yarn, Some(_)) => self.check_yarn_members(workspace),
            _ => Ok(()),
        }
    }

    /// Yarn 1 applies `--frozen-lockfile` only to the top, and takes the newest version of what a member has added.
    fn check_yarn_members(&self, workspace: &Workspace) -> Result<(), Problem> {
        let text = self.lock_text()?;
        let headings = text.lines().filter_map(|line| line.strip_suffix(':'));
        let locked: BTreeSet<&str> =
            headings.flat_map(|line| line.split(", ")).map(|entry| entry.trim_matches('"')).collect();
        for package in workspace.involved() {
            if package.folder == workspace.top.folder || !workspace.members.contains(&package.folder) {
                continue;
            }
            let listed = package.all_dependencies();
            // A name may be in two lists, and then only one of its ranges is locked.
            let known: Vec<_> = listed
                .iter()
                .filter(|(name, range)| locked.contains(format!("{name}@{range}").as_str()))
                .collect();
            for &(name, range) in &listed {
                let is_local =
                    workspace.member_named(name).is_some() || local_path(&package.folder, range).is_some();
                if !is_local && !known.iter().any(|(other, _)| *other == name) {
                    let why = format!("yarn.lock lacks {name}@{range}, which {} needs", package.name());
                    return Err(refusal(why, self.how_to_lock()));
                }
            }
        }
        Ok(())
    }

    pub(super) fn warnings(&self, workspace: &Workspace) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.lock.is_none()
            && workspace.packages.iter().any(|package| !package.all_dependencies().is_empty())
        {
            warnings.push(format!(
                "there is no lock file, so each deployment may get other versions: {}",
                self.how_to_lock()
            ));
        }
        for rival in &self.rivals {
            warnings.push(format!(
                "{rival} is not used, since {} has a lock file too: delete one, or set `packageManager` in package.json",
                self.kind.program()
            ));
        }
        warnings
    }
}

/// The manager that a `package.json` names.
#[derive(Clone, Copy)]
struct Declared<'a> {
    kind: Kind,
    range: Option<&'a str>,
}

fn declared(top: &Package) -> Result<Option<Declared<'_>>, Problem> {
    let engine = &top.manifest["devEngines"]["packageManager"];
    let Some(text) = top.manifest["packageManager"].as_str().or(engine["name"].as_str()) else {
        return Ok(None);
    };
    let mut parts = text.split(['@', '+']);
    let kind = parts.next().and_then(Kind::named);
    let range = parts.next().or(engine["version"].as_str());
    match kind {
        Some(kind) if range.is_none_or(versions::is_range) => Ok(Some(Declared { kind, range })),
        _ => Err(refusal(
            format!("package.json names the manager {text}, which is no version of npm, pnpm, yarn or bun"),
            "write `packageManager` like \"pnpm@10.14.0\"",
        )),
    }
}

fn implied(top: &Package, locks: &[(&str, Kind)]) -> Kind {
    let may_be_pnpm = locks.is_empty() || locks.iter().any(|(_, kind)| *kind == Kind::Pnpm);
    if may_be_pnpm && top.folder.join(PNPM_WORKSPACE).exists() {
        return Kind::Pnpm;
    }
    locks.first().map_or(Kind::Npm, |(_, kind)| *kind)
}

/// Returns the versions of a manager that read a lock file's format without rewriting it.
fn range_for_lock(kind: Kind, text: &str) -> &'static str {
    let value = |key: &str| {
        Some(text.lines().find_map(|line| line.strip_prefix(key))?.trim_matches([' ', '\'', '"']))
    };
    match kind {
        Kind::Npm | Kind::Bun => "*",
        Kind::Pnpm => match value("lockfileVersion:") {
            Some("5.3") => "6",
            Some("5.4") => "7",
            Some("6.0" | "6.1") => "8",
            _ => ">=9",
        },
        Kind::Yarn | Kind::Berry => match value("  version:") {
            None => "1",
            Some("4") => "2",
            Some("5") => "3.1",
            Some("6") => "^3.2",
            Some("8") => ">=4 <4.14",
            Some("9") => "4.14",
            Some(_) => ">=4.15",
        },
    }
}
