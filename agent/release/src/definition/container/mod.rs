//! `image` and `[container]`: a container with a network, users and files of its own.
//!
//! An archive in the tree that asks for none of this runs on the machine's network, with the machine's users.

mod labels;
mod options;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub use self::options::is_known_option;
pub use self::volumes::{Source, Volume};
use super::kinds::Privilege;
use super::mistakes::{Mistake, is_name, mistakes_if};
use super::types::{Definition, OpenedBy, Port};

/// In the `image` of a release, between the name and its digest.
const PINNED: &str = "@sha256:";

/// What `image` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// A file in the tree.
    Archive(PathBuf),
    /// A name or a Dockerfile. `swell deploy` puts the image into the tree, and adds its digest to the name.
    Named(String),
}

impl ImageSource {
    /// Decides whether `image` is a name or a file. A project's `folder` tells them apart. In a release only a digest
    /// does, so old ones keep their meaning.
    pub(super) fn of(written: &str, folder: Option<&Path>) -> Self {
        let written = written.trim();
        let looks_like_file = written.starts_with(['.', '/']) || written.contains(".tar");
        let is_name =
            |folder: &Path| is_dockerfile(written) || !looks_like_file && !folder.join(written).is_file();
        if written.contains(PINNED) || folder.is_some_and(is_name) {
            Self::Named(written.to_owned())
        } else {
            Self::Archive(written.into())
        }
    }

    /// Returns where the image lies in a release's tree.
    pub fn path(&self) -> &Path {
        match self {
            Self::Archive(path) => path,
            Self::Named(_) => Path::new(crate::image::FOLDER),
        }
    }
}

/// Recognises names such as `Dockerfile`, `docker/Dockerfile.web` or `web.Containerfile`.
pub fn is_dockerfile(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_lowercase();
    !path.contains(':')
        && name.split(['.', '-', '_']).any(|part| ["dockerfile", "containerfile"].contains(&part))
}

/// `[container]`. The serde form is also that of the agent's records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Container {
    /// Replaces the image's `ENTRYPOINT`. An empty list removes it.
    pub entrypoint: Option<Vec<String>>,
    /// What is mounted in the container, written as for `docker run --volume`.
    pub volumes: Vec<Volume>,
    /// The networks that it joins. Containers of one machine reach each other by name if they share one.
    pub networks: Vec<String>,
    /// The names by which other containers reach it. It needs `networks`.
    pub names: Vec<String>,
    /// Names of other containers whose address must stay the same when those are updated. It needs exactly one of
    /// `networks`, nftables, and an agent that runs as root.
    pub links: Vec<String>,
    /// Ports that only other containers use. A new version gets their connections once it listens on one of these.
    pub expose: Vec<u16>,
    /// Options of `docker run`, each in one word, such as `["--init", "--shm-size=1g"]`.
    pub options: Vec<String>,
    /// With `"may"`, the container may exit with 0 and is then not started again. With `"must"`, it is ready only once it
    /// has done so. Such a container has no ports. Default: `"never"`.
    pub completes: Completes,
    /// A restart starts the same container again, so what it has written outside its volumes lasts until the next
    /// version or a change of its variables or secrets. Old and new then cannot overlap in a restart. Default: `false`,
    /// and `true` for the services of a Compose project. Needs agent 0.6.0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_files: bool,
    /// By the names of `[ports]`: where the program listens, if not at the same number.
    #[serde(skip)]
    pub inside: BTreeMap<String, u16>,
}

/// Whether it may end with 0, and is then not started again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Completes {
    #[default]
    Never,
    May,
    /// It is ready only then.
    Must,
}

impl Container {
    /// Returns the number on which the program listens for `port` inside the container.
    pub fn inside_of(&self, port: &Port) -> u16 {
        self.inside.get(&port.name).copied().unwrap_or(port.address.port())
    }

    pub fn has_own_volume(&self) -> bool {
        self.volumes.iter().any(|volume| matches!(volume.source, Source::Own(_)))
    }

    /// Returns the mounted paths of the machine that need `allow.paths`.
    pub fn machine_paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.volumes.iter().filter_map(Volume::guarded_path)
    }

    pub(super) fn privileges(&self) -> impl Iterator<Item = Privilege<'_>> {
        let socket = self.volumes.iter().any(Volume::reaches_engine).then_some(Privilege::EngineSocket);
        self.options.iter().filter_map(|option| options::privilege(option)).chain(socket)
    }

    /// Whether two at once would want the same port of the machine.
    pub(super) fn is_single(&self) -> bool {
        !self.published_ports().is_empty()
    }

    /// Whether two at once could get in each other's way, by a device or by files that they both write.
    pub fn shares_with_itself(&self) -> bool {
        let is_device =
            |privilege: Privilege<'_>| matches!(privilege, Privilege::Device(_) | Privilege::Gpus);
        self.is_single()
            || self.privileges().any(is_device)
            || self.volumes.iter().any(|volume| !volume.is_read_only && !volume.is_engine_socket())
    }

    pub(super) fn contradictions(&self, definition: &Definition) -> Vec<Mistake> {
        let network = self.option_values("--network").next();
        let is_inherited = |port: &Port| port.opened_by == OpenedBy::Agent;
        let is_unlisted = |volume: &Volume| match &volume.source {
            Source::Secret(name) => !definition.secrets.contains(name),
            _ => false,
        };
        let targets: Vec<&Path> = self.volumes.iter().map(|volume| Path::new(&volume.target)).collect();
        mistakes_if(&[
            (
                definition.proxied.is_empty() && definition.ports.iter().any(is_inherited),
                "ports",
                "a container inherits no socket: leave `opened_by` out",
            ),
            (
                network.is_some() && (definition.ports.iter().any(is_inherited) || !self.networks.is_empty()),
                "container.options",
                "with --network it has neither `networks` nor ports behind the proxy",
            ),
            (
                self.networks.is_empty() && !self.names.is_empty(),
                "container.names",
                "`names` need `networks`",
            ),
            (
                self.networks.len() != 1 && !self.links.is_empty(),
                "container.links",
                "`links` need exactly one of `networks`",
            ),
            (
                self.completes != Completes::Never && definition.has_proxy(),
                "container.completes",
                "one that completes has no ports",
            ),
            (
                self.volumes.iter().any(is_unlisted),
                "container.volumes",
                "a secret that it mounts must be in `secrets`",
            ),
            (
                targets.iter().enumerate().any(|(index, target)| targets[..index].contains(target)),
                "container.volumes",
                "two of them have the same path in the container",
            ),
            (
                definition.installs.is_machine_wide(),
                "packages",
                "a container of its own installs no packages",
            ),
            (
                definition.build.as_ref().is_some_and(|build| build.dependencies.is_some()),
                "build.dependencies",
                "an image brings its dependencies itself",
            ),
        ])
    }

    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        let lists = [("networks", &self.networks), ("names", &self.names), ("links", &self.links)];
        let names = lists.into_iter().filter(|(_, names)| !names.iter().all(|name| is_name(name, "_-.")));
        let names = names.map(|(key, _)| {
            (format!("container.{key}"), "a name has only letters, digits, _, - and .".to_owned())
        });
        let options = self.options.iter().filter_map(|option| {
            let why = options::check(option).err()?;
            Some(("container.options".to_owned(), format!("{option:?} is no option here: {why}")))
        });
        names.chain(options).collect()
    }

    pub(super) fn missing_files(&self, tree: &Path) -> Vec<Mistake> {
        let missing = self.volumes.iter().filter_map(|volume| match &volume.source {
            Source::Files(path) if !tree.join(path).exists() => Some(path),
            _ => None,
        });
        missing
            .map(|path| ("container.volumes".to_owned(), format!("the tree has no {}", path.display())))
            .collect()
    }
}
