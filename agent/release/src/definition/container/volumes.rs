//! `volumes` in `[container]`, written as for `docker run --volume`.

use std::fmt;
use std::path::{Component, Path, PathBuf};

use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

use crate::definition::BadValue;
use crate::definition::mistakes::{goes_up, is_name};

/// A name that is made from a path keeps this many of its last characters.
const DERIVED_NAME_MAX: usize = 100;
const ENGINE_SOCKETS: [&str; 3] =
    ["/run/docker.sock", "/run/podman/podman.sock", "/run/containerd/containerd.sock"];
/// Every user of a machine may read these.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Volume {
    pub source: Source,
    /// A whole path in the container.
    pub target: String,
    pub is_read_only: bool,
    /// SELinux's label on a path of the machine may be changed. The agent's own folders are always labelled.
    pub relabels: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A folder in the component's state.
    Own(String),
    /// One in the state of another container.
    Shared(ComponentName, String),
    /// In the release's tree.
    Files(PathBuf),
    Machine(PathBuf),
    Secret(String),
}

impl Source {
    /// Reads what stands before a volume's first colon: `/machine`, `./files`, `owner/name` or `name`.
    fn parse(text: &str) -> Option<Self> {
        let path = || Path::new(text).components().filter(|part| *part != Component::CurDir).collect();
        Some(match text.split_once('/') {
            Some(("", _)) => Self::Machine(path()),
            Some((".", _)) => Self::Files(path()),
            None if text == "." => Self::Files(path()),
            Some((owner, name)) => Self::Shared(ComponentName::new(owner).ok()?, valid_name(name)?),
            None => Self::Own(valid_name(text)?),
        })
    }
}

fn valid_name(name: &str) -> Option<String> {
    is_name(name, "_-.").then(|| name.to_owned())
}

impl Volume {
    /// Makes a volume. Files and secrets are always read-only.
    pub fn new(source: Source, target: &str, is_read_only: bool) -> Self {
        let is_read_only = is_read_only || matches!(source, Source::Files(_) | Source::Secret(_));
        Self { source, target: format!("/{}", target.trim_matches('/')), is_read_only, relabels: false }
    }

    /// State for a path that nobody has named, as for an image's `VOLUME`.
    pub fn unnamed(target: &str) -> Self {
        Self::new(Source::Own(format!("unnamed-{}", Self::name_for(target))), target, false)
    }

    /// A name that stands for a path.
    pub fn name_for(path: &str) -> String {
        let name = path.trim_matches('/').replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        name[name.len().saturating_sub(DERIVED_NAME_MAX)..].trim_start_matches('-').to_owned()
    }

    /// Returns the machine's path that is mounted, with the link `/var/run` resolved to `/run`.
    fn machine_path(&self) -> Option<PathBuf> {
        let Source::Machine(path) = &self.source else { return None };
        Some(
            path.strip_prefix("/var/run")
                .map_or_else(|_| path.clone(), |inner| Path::new("/run").join(inner)),
        )
    }

    pub fn is_engine_socket(&self) -> bool {
        self.machine_path().is_some_and(|path| ENGINE_SOCKETS.iter().any(|socket| path == Path::new(socket)))
    }

    /// Returns whether it mounts a container engine's socket, or a folder above one.
    pub(super) fn reaches_engine(&self) -> bool {
        self.machine_path()
            .is_some_and(|path| ENGINE_SOCKETS.iter().any(|socket| Path::new(socket).starts_with(&path)))
    }

    /// Returns the machine's path, if the machine must allow it in `allow.paths`.
    pub(super) fn guarded_path(&self) -> Option<&PathBuf> {
        let Source::Machine(path) = &self.source else { return None };
        let is_time_zone =
            self.is_read_only && !self.relabels && TIME_ZONE_FILES.iter().any(|file| path == Path::new(file));
        (!is_time_zone && !self.is_engine_socket()).then_some(path)
    }
}

impl TryFrom<String> for Volume {
    type Error = BadValue;

    fn try_from(text: String) -> Result<Self, BadValue> {
        let bad = || BadValue::Volume(text.clone());
        let (source, target, modes) = match text.trim().split(':').collect::<Vec<_>>()[..] {
            [target] if target.starts_with('/') => (Self::unnamed(target).source, target, ""),
            ["secret", name, target] if !name.starts_with('/') => {
                (Source::Secret(valid_name(name).ok_or_else(bad)?), target, "")
            }
            [source, target, ref modes @ ..] if modes.len() < 2 && !goes_up(Path::new(source)) => {
                let source = Source::parse(source).ok_or_else(bad)?;
                (source, target, modes.first().copied().unwrap_or_default())
            }
            _ => return Err(bad()),
        };

        let modes: Vec<&str> = modes.split(',').filter(|mode| !mode.is_empty()).collect();
        let is_path =
            target.starts_with('/') && !target.trim_matches('/').is_empty() && !goes_up(Path::new(target));
        if !is_path || text.contains('\0') || !modes.iter().all(|mode| ["ro", "rw", "z", "Z"].contains(mode))
        {
            return Err(bad());
        }
        let relabels = modes.iter().any(|mode| mode.eq_ignore_ascii_case("z"));
        Ok(Self { relabels, ..Self::new(source, target, modes.contains(&"ro")) })
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::Secret(name) => return write!(f, "secret:{name}:{}", self.target),
            Source::Own(name) => write!(f, "{name}"),
            Source::Shared(owner, name) => write!(f, "{owner}/{name}"),
            Source::Files(path) => write!(f, "./{}", path.display()),
            Source::Machine(path) => write!(f, "{}", path.display()),
        }?;
        let modes = match (self.is_read_only, self.relabels) {
            (false, false) => "",
            (false, true) => ":z",
            (true, false) => ":ro",
            (true, true) => ":ro,z",
        };
        write!(f, ":{}{modes}", self.target)
    }
}

impl From<Volume> for String {
    fn from(volume: Volume) -> Self {
        volume.to_string()
    }
}
