//! Why the engine did not do what it was asked, and why an image was not loaded.

use std::io;
use std::path::PathBuf;

use groundswell_api::inspection::MachineFault;

use crate::service::tool::ToolError;

/// Why a container could not be found, read or changed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error(transparent)]
    Command(#[from] ToolError),
    /// The engine has printed this complaint, but exited with 0.
    #[error("{printed}")]
    Complained { printed: String },
    #[error(transparent)]
    Unreadable(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is no container")]
    NoContainer,
    #[error("its process has exited")]
    Exited,
    #[error("the container is gone")]
    Gone,
    #[error("its container does not run")]
    NotRunning,
    #[error("the agent does not see the processes of {component}")]
    Hidden { component: String },
    #[error("its engine lists no layers")]
    NoLayers,
    #[error("{name} would return at a reboot, so let Compose make it without `restart` ({source})")]
    NotDisabled { name: String, source: ToolError },
    #[error("another container has that name: rename or remove it")]
    NameTaken,
}

/// Why an image was not loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("its image cannot be read: {0}")]
    BadFolder(#[source] io::Error),
    #[error(
        "{} is no usable image archive: {source}; write one image with `docker save` or `podman save`, and do not \
         compress the file",
        path.file_name().unwrap_or_default().display()
    )]
    BadArchive { path: PathBuf, source: io::Error },
    #[error("the image could not be loaded: {0}")]
    Refused(#[source] EngineError),
    /// The engine is missing, down or too old.
    #[error("{0}")]
    NoEngine(MachineFault),
    #[error(transparent)]
    Command(#[from] ToolError),
    #[error("the container engine has no space left for its image: free some on that disk")]
    Full,
    #[error("the engine has lost the image that it loaded")]
    Lost,
    #[error("cannot create {}: {source}", path.display())]
    Marker { path: PathBuf, source: io::Error },
}

impl LoadError {
    /// Whether the cause is this machine rather than the release.
    pub fn is_local_problem(&self) -> bool {
        match self {
            Self::BadFolder(_) | Self::BadArchive { .. } | Self::Refused(_) => false,
            Self::NoEngine(_) | Self::Command(_) | Self::Full | Self::Lost | Self::Marker { .. } => true,
        }
    }
}
