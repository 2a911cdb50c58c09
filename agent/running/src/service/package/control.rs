//! The control fields of packages, as dpkg reports them, and their relations as in deb-control(5).

use std::path::PathBuf;

use tokio::process::Command;

use super::error::PackageError;
use crate::service::tool::{self, QUICK};

/// Makes dpkg print the fields of a [`Package`] on one line, separated by tabs.
const FORMAT: &str = "--showformat=${Package}\t${Version}\t${Architecture}\t${Status}\t${Pre-Depends}\t${Depends}\t${Provides}\t${Breaks}\t${Conflicts}\t${Replaces}\n";

/// A package in a `.deb` file or in dpkg's database.
#[derive(Debug)]
pub(super) struct Package {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) architecture: String,
    /// Such as "install ok installed".
    status: String,
    pub(super) pre_depends: String,
    depends: String,
    provides: String,
    pub(super) breaks: String,
    pub(super) conflicts: String,
    replaces: String,
}

/// One alternative of a dependency, such as `libc6:any (>= 2.36)`. The architecture is left for dpkg to judge.
struct Relation<'a> {
    name: &'a str,
    /// Operator and version.
    constraint: Option<(&'a str, &'a str)>,
}

/// Reads the control fields of `.deb` files.
pub(super) async fn read_files(files: &[PathBuf]) -> Result<Vec<Package>, PackageError> {
    let mut packages = Vec::new();
    for file in files {
        let line =
            tool::output(Command::new("dpkg-deb").args(["--show", FORMAT, "--"]).arg(file), QUICK).await;
        let line = line.map_err(|source| PackageError::Invalid { file: file.clone(), source })?;
        packages.push(Package::parse(&line).ok_or_else(|| PackageError::NoFields { file: file.clone() })?);
    }
    Ok(packages)
}

/// Lists the packages that dpkg knows on this machine.
pub(super) async fn read_database() -> Result<Vec<Package>, PackageError> {
    let lines = tool::output(Command::new("dpkg-query").args(["--show", FORMAT]), QUICK).await?;
    Ok(lines.lines().filter_map(Package::parse).collect())
}

impl Package {
    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<String> = line.split('\t').map(|field| field.trim().to_owned()).collect();
        let [
            name,
            version,
            architecture,
            status,
            pre_depends,
            depends,
            provides,
            breaks,
            conflicts,
            replaces,
        ] = fields.try_into().ok()?;
        Some(Self {
            name,
            version,
            architecture,
            status,
            pre_depends,
            depends,
            provides,
            breaks,
            conflicts,
            replaces,
        })
    }

    /// Returns `NAME:ARCHITECTURE`, which is unambiguous on dpkg's command line.
    pub(super) fn qualified_name(&self) -> String {
        format!("{}:{}", self.name, self.architecture)
    }

    /// Whether dpkg lets it overwrite files of `other`.
    pub(super) async fn replaces(&self, other: &Self) -> bool {
        is_satisfied(&self.replaces, &[other]).await
    }

    /// Whether one of `others` is this package, in any version.
    pub(super) fn is_among(&self, others: &[Self]) -> bool {
        others.iter().filter(|other| other.name == self.name).any(|other| {
            other.architecture == self.architecture
                || other.architecture == "all"
                || self.architecture == "all"
        })
    }

    pub(super) fn is_held(&self) -> bool {
        self.status.starts_with("hold ")
    }

    /// All its files are there.
    pub(super) fn is_unpacked(&self) -> bool {
        self.status.ends_with(" installed") || self.status.contains(" triggers-") || self.is_unconfigured()
    }

    /// Some of its files may be there.
    pub(super) fn is_present(&self) -> bool {
        self.is_unpacked() || self.status.ends_with(" half-installed")
    }

    pub(super) fn is_unconfigured(&self) -> bool {
        self.status.ends_with(" unpacked") || self.status.ends_with(" half-configured")
    }

    pub(super) fn dependencies(&self) -> Vec<&str> {
        let listed = self.pre_depends.split(',').chain(self.depends.split(','));
        listed.map(str::trim).filter(|dependency| !dependency.is_empty()).collect()
    }

    /// The versions in which it is or provides `name`.
    fn offers(&self, name: &str) -> Vec<Option<&str>> {
        let provided = relations(&self.provides).into_iter().filter(|provided| provided.name == name);
        let own = (self.name == name).then_some(Some(self.version.as_str()));
        provided.map(|provided| provided.constraint.map(|(_, version)| version)).chain(own).collect()
    }
}

impl<'a> Relation<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let name = text.trim().split([' ', ':']).next().filter(|name| !name.is_empty())?;
        let constraint = text.split(['(', ')']).nth(1).and_then(|inner| inner.split_once(' '));
        Some(Self { name, constraint })
    }

    /// Returns whether `version` meets the constraint, by dpkg's own comparison.
    async fn accepts(&self, version: Option<&str>) -> bool {
        let Some((operator, wanted)) = self.constraint else { return true };
        let Some(version) = version else { return false };
        let arguments = ["--compare-versions", "--", version, operator, wanted];
        tool::output(Command::new("dpkg").args(arguments), QUICK).await.is_ok()
    }
}

/// Parses all relations in a field, including alternatives. dpkg has normalised the blanks.
fn relations(text: &str) -> Vec<Relation<'_>> {
    text.split([',', '|']).filter_map(Relation::parse).collect()
}

/// Returns whether a relation names the package or something that it provides, in whatever version.
pub(super) fn mentions(dependencies: &str, package: &Package) -> bool {
    relations(dependencies).iter().any(|relation| !package.offers(relation.name).is_empty())
}

/// Returns whether one of the packages meets one of the relations in `dependency`.
pub(super) async fn is_satisfied(dependency: &str, packages: &[&Package]) -> bool {
    for relation in relations(dependency) {
        let offered: Vec<_> = packages.iter().flat_map(|package| package.offers(relation.name)).collect();
        for version in offered {
            if relation.accepts(version).await {
                return true;
            }
        }
    }
    false
}
