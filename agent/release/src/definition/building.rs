//! `[build]`: how `swell deploy` makes a release's files of a project, and where programs find their dependencies.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::mistakes::{Mistake, is_outside, mistakes_if};

/// In a release: Python's packages, a folder for each kind of machine.
pub const PYTHON_PACKAGES: &str = ".packages";
/// In a release: the Python or Node that it brings along.
pub const RUNTIME_FOLDER: &str = ".runtime";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Build {
    /// A command for `sh`, which runs in the project's directory. What it writes to `$SWELL_OUTPUT` goes into the
    /// release.
    pub command: Option<String>,
    /// The paths in the project that go into the release. `"."` is the source as git sees it and what `command` writes,
    /// except what `.swellignore` lists. Any other path is included completely, even if git ignores it, but for
    /// [credentials](../building.md#credentials) in a directory. Default: `["."]`.
    pub files: Option<Vec<PathBuf>>,
    /// Installs the project's Python or Node packages into the release. `"pip"` and `"npm"` mean the same.
    pub dependencies: Option<Dependencies>,
    /// Packages to install in addition to the project's own, such as a server. It needs `dependencies`.
    pub add: Vec<String>,
    /// A directory with `bin/python3` or `bin/node`, which is [shipped](../building.md#ship-python-or-node) and used
    /// instead of the machines' own. `${SWELL_PLATFORM}` in it stands for each platform. It needs `dependencies`.
    pub runtime: Option<String>,
    /// Platforms to build for in addition to those of the current machines: `amd64`, `arm64`, `arm/v7`, `arm/v6`,
    /// `386`, `riscv64`, `ppc64le`, `s390x` or `loong64`.
    pub platforms: Vec<String>,
}

/// Whose packages are installed into the release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dependencies {
    #[serde(alias = "pip")]
    Python,
    #[serde(alias = "npm")]
    Node,
}

impl Build {
    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        let unknown = self.platforms.iter().filter_map(|name| crate::platforms::parse(name).err());
        let mut found = mistakes_if(&[
            (
                self.files.iter().flatten().any(|path| is_outside(path)),
                "build.files",
                "these must be inside the project",
            ),
            (!self.add.is_empty() && self.dependencies.is_none(), "build.add", "`add` needs `dependencies`"),
            (
                self.runtime.is_some() && self.dependencies.is_none(),
                "build.runtime",
                "`runtime` needs `dependencies`",
            ),
            (self.add.iter().any(|name| name.starts_with('-')), "build.add", "write packages, not options"),
        ]);
        found.extend(unknown.map(|why| ("build.platforms".to_owned(), why.to_string())));
        found
    }
}

impl Dependencies {
    /// The variables by which programs find them in `slot`. `path` is the machine's `PATH`.
    pub fn variables(self, slot: &Path, path: &str) -> Vec<(&'static str, String)> {
        let inside = |folder: &str| slot.join(folder).display().to_string();
        match self {
            Self::Python => vec![
                ("PATH", format!("{}/bin:{path}", inside(PYTHON_PACKAGES))),
                ("PYTHONPATH", inside(PYTHON_PACKAGES)),
                ("PYTHONUNBUFFERED", "1".to_owned()),
                ("PYTHONDONTWRITEBYTECODE", "1".to_owned()),
            ],
            Self::Node => vec![
                ("PATH", format!("{}:{path}", inside("node_modules/.bin"))),
                ("NODE_ENV", "production".to_owned()),
            ],
        }
    }
}
