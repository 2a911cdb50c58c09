//! Docker or podman on the operator's machine.

use std::path::Path;

use serde::Deserialize;

use crate::tools::Tools;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Docker,
    Podman,
}

pub(super) struct LocalImage {
    pub(super) id: String,
    pub(super) has_been_in_registry: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    id: String,
    repo_digests: Option<Vec<String>>,
}

impl Engine {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        [Self::Docker, Self::Podman].into_iter()
    }

    pub(super) fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }

    fn ask(self, words: &[&str]) -> Option<Vec<u8>> {
        let output = Tools::command(self.program(), Path::new(".")).args(words).output().ok()?;
        output.status.success().then_some(output.stdout)
    }

    /// The first that answers. Without one, Docker will say what is wrong.
    pub(super) fn for_building() -> Self {
        Self::all().find(|engine| engine.ask(&["version"]).is_some()).unwrap_or(Self::Docker)
    }

    /// Podman's own format has no place for `HEALTHCHECK`.
    pub(super) fn build_options(self) -> Option<&'static str> {
        (self == Self::Podman).then_some("--format=docker")
    }

    /// `None` also without an engine.
    pub(super) fn inspect(self, name: &str) -> Option<LocalImage> {
        let mut all: Vec<Inspected> =
            serde_json::from_slice(&self.ask(&["image", "inspect", "--", name])?).ok()?;
        let Inspected { id, repo_digests } = all.pop()?;
        // Podman gives what it builds a digest in the registry `localhost`.
        let has_been_in_registry =
            repo_digests.iter().flatten().any(|digest| !digest.starts_with("localhost/"));
        Some(LocalImage { id: id.trim_start_matches("sha256:").to_owned(), has_been_in_registry })
    }
}
