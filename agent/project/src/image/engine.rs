//! Docker or podman on the operator's machine.

use std::path::Path;

use serde::Deserialize;

use crate::tools::Tools;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Docker,
    Podman,
}

/// An image that an engine on this machine has.
pub(super) struct LocalImage {
    pub(super) engine: Engine,
    pub(super) id: String,
    pub(super) has_been_in_registry: bool,
}

/// The part of the output of `image inspect` that matters here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    id: String,
    repo_digests: Option<Vec<String>>,
}

impl Engine {
    fn all() -> impl Iterator<Item = Self> {
        [Self::Docker, Self::Podman].into_iter()
    }

    pub(super) fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }

    /// Runs the engine and returns its output, or `None` if it fails.
    fn ask(self, words: &[&str]) -> Option<Vec<u8>> {
        let output = Tools::command(self.program(), Path::new(".")).args(words).output().ok()?;
        output.status.success().then_some(output.stdout)
    }

    /// Returns the first engine that answers. Without one it is Docker, which will say what is wrong.
    pub(super) fn for_building() -> Self {
        Self::all().find(|engine| engine.ask(&["version"]).is_some()).unwrap_or(Self::Docker)
    }

    /// Returns what `build` needs besides the usual. Podman's own format has no place for `HEALTHCHECK`.
    pub(super) fn build_options(self) -> Option<&'static str> {
        match self {
            Self::Docker => None,
            Self::Podman => Some("--format=docker"),
        }
    }

    /// Looks for an image in each engine.
    pub(super) fn find_image(name: &str) -> Option<LocalImage> {
        Self::all().find_map(|engine| engine.inspect(name))
    }

    /// Returns `None` if this engine has no such image, or is not there.
    pub(super) fn inspect(self, name: &str) -> Option<LocalImage> {
        let output = self.ask(&["image", "inspect", "--", name])?;
        let mut images: Vec<Inspected> = serde_json::from_slice(&output).ok()?;
        let Inspected { id, repo_digests } = images.pop()?;
        // Podman gives what it builds a digest in the registry `localhost`.
        let has_been_in_registry =
            repo_digests.iter().flatten().any(|digest| !digest.starts_with("localhost/"));
        Some(LocalImage {
            engine: self,
            id: id.trim_start_matches("sha256:").to_owned(),
            has_been_in_registry,
        })
    }
}
