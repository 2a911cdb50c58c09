//! Reads the fields of a container image's configuration that a release needs.

use std::collections::BTreeMap;
use std::io;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{digits_of, sha256};
use crate::platforms;

/// The most layers of an image. No storage driver stacks more.
const LAYERS_MAX: usize = 500;

#[derive(Clone, Debug)]
pub struct ImageConfig {
    /// The configuration exactly as its builder wrote it.
    pub bytes: Vec<u8>,
    /// The SHA-256 of `bytes`, which stands for the whole image.
    pub id: String,
    /// The SHA-256 of each layer as a plain tar file.
    pub layers: Vec<String>,
    pub os: String,
    pub defaults: Defaults,
    architecture: String,
}

/// What its Dockerfile says about running it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Defaults {
    pub user: Option<String>,
    pub healthcheck: Option<HealthCheck>,
    exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
}

/// An image's `HEALTHCHECK`. Times are nanoseconds. Zero means the engine's default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthCheck {
    /// `NONE`, `CMD` or `CMD-SHELL`, and its words.
    pub test: Option<Vec<String>>,
    pub interval: u64,
    pub timeout: u64,
    pub start_period: u64,
    pub retries: u32,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigFile {
    architecture: String,
    variant: Option<String>,
    os: String,
    config: Option<Defaults>,
    rootfs: Option<Layers>,
}

#[derive(Deserialize)]
struct Layers {
    diff_ids: Option<Vec<String>>,
}

impl ImageConfig {
    pub fn parse(bytes: Vec<u8>) -> io::Result<Self> {
        let file: ConfigFile = serde_json::from_slice(&bytes)
            .map_err(|error| io::Error::other(format!("its configuration is damaged: {error}")))?;
        let layers = file.rootfs.and_then(|rootfs| rootfs.diff_ids).unwrap_or_default();
        if layers.len() > LAYERS_MAX {
            return Err(io::Error::other(format!("it has more than {LAYERS_MAX} layers")));
        }
        Ok(Self {
            id: sha256(&bytes),
            bytes,
            layers: layers
                .iter()
                .map(|digest| digits_of(digest).map(str::to_owned))
                .collect::<io::Result<_>>()?,
            os: file.os,
            defaults: file.config.unwrap_or_default(),
            architecture: platforms::of_image(&file.architecture, file.variant.as_deref()),
        })
    }

    pub fn platform(&self) -> String {
        self.architecture.clone()
    }
}

impl Defaults {
    /// Returns the ports of `EXPOSE` with this protocol, in rising order.
    pub fn ports(&self, protocol: &str) -> Vec<u16> {
        let exposed = self.exposed_ports.iter().flat_map(BTreeMap::keys);
        let exposed = exposed.map(|port| port.split_once('/').unwrap_or((port, "tcp")));
        let mut ports: Vec<u16> =
            exposed.filter(|(_, own)| *own == protocol).filter_map(|(port, _)| port.parse().ok()).collect();
        ports.sort_unstable();
        ports.dedup();
        ports
    }

    /// Returns the paths of `VOLUME`, absolute and without a slash at their end.
    pub fn volumes(&self) -> Vec<String> {
        let paths = self.volumes.iter().flat_map(BTreeMap::keys);
        paths.map(|path| format!("/{}", path.trim_matches('/'))).collect()
    }
}
