//! The `[[component]]` section of the configuration.

mod allow;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_api::components::RunnerKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::ProbeAction;
use groundswell_release::definition::values::{
    Address, Capability, Count, ResourcesFile, Size, Time, command_line, name_or_number,
};
use groundswell_release::definition::{
    Definition, Installs, Keep, MetricsEndpoint, OpenedBy, Port, Ready, Scaling, SwitchMode,
};
use serde::{Deserialize, Deserializer};

pub use self::allow::{Allow, own_user};

/// One component on this machine. What is written here overrides a release's definition.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ComponentConfig {
    /// The name used in manifests.
    pub name: ComponentName,
    /// Its releases replace the agent itself.
    #[serde(default)]
    pub agent: bool,
    /// Program and arguments, run inside the active slot; empty for a files-only component. A single string is a
    /// program without arguments.
    #[serde(default, deserialize_with = "command_line")]
    pub run: Vec<String>,
    /// Addresses that the agent listens on and hands to the process.
    #[serde(default)]
    pub listen: Vec<SocketAddr>,
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// User to run as, by name or id. Default: the agent's user.
    #[serde(default, deserialize_with = "name_or_number")]
    pub user: Option<String>,
    /// The group, if not the user's own.
    #[serde(default, deserialize_with = "name_or_number")]
    pub group: Option<String>,
    /// Forbids gaining privileges, even through `sudo`. Default: true if `user` is set.
    #[serde(default)]
    pub no_new_privileges: Option<bool>,
    /// Time between asking the process to end and killing it.
    pub grace_ms: Option<u64>,
    /// How a new process signals readiness.
    #[serde(default)]
    pub ready: Option<ReadyConfig>,
    /// Default: `overlap` if the agent owns the listening sockets, otherwise `in_turn`.
    #[serde(default)]
    pub switch: Option<SwitchMode>,
    /// Other addresses for the definition's ports, by name.
    #[serde(default)]
    pub ports: BTreeMap<String, Address>,
    pub instances: Option<Count>,
    #[serde(default)]
    pub resources: ResourcesFile,
    pub capabilities: Option<Vec<Capability>>,
    pub read_only_root: Option<bool>,
    pub writable: Option<Vec<PathBuf>>,
    pub metrics: Option<MetricsEndpoint>,
    pub scaling: Option<Scaling>,
    pub runner: Option<RunnerKind>,
    #[serde(default, deserialize_with = "keep_rule")]
    pub keep: Option<Keep>,
    /// The files that hold the definition's secrets, by name.
    #[serde(default)]
    pub secrets: BTreeMap<String, PathBuf>,
    #[serde(default)]
    pub boot: BootConfig,
    #[serde(default)]
    pub allow: Allow,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootConfig {
    /// Where the partition with `loader/entries` is mounted. Default: `/boot`, `/efi` or `/boot/efi`.
    pub partition: Option<PathBuf>,
    /// Where the agent sees the machine's `/`, if it runs in a container.
    pub root: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ReadyConfig {
    /// Ready on sd_notify(3), which must arrive within this time.
    NotifyWithinMs(u64),
    /// Ready if still alive after this time.
    SettleMs(u64),
}

fn keep_rule<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Keep>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct KeepFile {
        versions: Option<u16>,
        age: Option<Time>,
        bytes: Option<Size>,
    }
    let KeepFile { versions, age, bytes } = KeepFile::deserialize(from)?;
    Ok(Some(Keep {
        versions: versions.unwrap_or(u16::MAX),
        age: age.map(|age| age.0),
        bytes: bytes.map(|size| size.0),
    }))
}

impl ComponentConfig {
    /// A section with nothing but the name.
    pub(super) fn named(name: &ComponentName) -> Self {
        let section = toml::Table::from_iter([("name".to_owned(), name.as_str().into())]);
        section.try_into().expect("BUG: a name is a whole section")
    }

    pub fn has_process(&self) -> bool {
        !self.run.is_empty()
    }

    /// The definition that applies on this machine.
    pub fn resolve(&self, released: Option<&Definition>) -> Definition {
        let mut all = match self.agent {
            true => Definition { installs: Installs::Agent, ..Definition::default() },
            false => released.cloned().unwrap_or_default(),
        };
        if all.is_removal() {
            return all;
        }
        if self.has_process() {
            all.override_command(self.run.clone());
        }
        all.environment.extend(self.environment.clone());
        self.override_ports(&mut all);
        if self.user.is_some() {
            // The release's group and privileges were meant for its own user.
            (all.user, all.group, all.no_new_privileges) = (self.user.clone(), None, None);
        }
        all.group = self.group.clone().or(all.group);
        all.no_new_privileges = self.no_new_privileges.or(all.no_new_privileges);
        all.grace = self.grace_ms.map(Duration::from_millis).or(all.grace);
        all.switch = self.switch.or(all.switch);
        all.ready = match self.ready {
            Some(ReadyConfig::NotifyWithinMs(within)) => {
                Ready::Notify { within: Duration::from_millis(within) }
            }
            Some(ReadyConfig::SettleMs(time)) => Ready::Settle(Duration::from_millis(time)),
            None => all.ready,
        };
        all.instances = self.instances.map_or(all.instances, |count| count.0);
        all.resources = self.resources.over(all.resources);
        all.sandbox.capabilities =
            self.capabilities.clone().map(Capability::names).or(all.sandbox.capabilities);
        all.sandbox.read_only_root = self.read_only_root.unwrap_or(all.sandbox.read_only_root);
        all.sandbox.writable = self.writable.clone().unwrap_or(all.sandbox.writable);
        if let Some(metrics) = &self.metrics {
            all.metrics = Some(metrics.over(all.metrics.unwrap_or_default()));
        }
        if let Some(scaling) = &self.scaling {
            all.scaling = Some(scaling.over(all.scaling.unwrap_or_default()));
        }
        all
    }

    /// `listen` replaces the ports that the agent opens, in their order. Probes follow their ports.
    fn override_ports(&self, all: &mut Definition) {
        let released = all.ports.clone();
        let mut listen = self.listen.iter().enumerate();
        all.ports.retain_mut(|port| {
            self.listen.is_empty()
                || port.opened_by == OpenedBy::Program
                || listen.next().map(|(_, address)| port.address = *address).is_some()
        });
        all.ports.extend(listen.map(|(index, address)| Port {
            name: format!("{}-{index}", self.name),
            address: *address,
            opened_by: OpenedBy::Agent,
        }));
        for port in &mut all.ports {
            port.address = self.ports.get(&port.name).map_or(port.address, |address| address.0);
        }
        let ready = if let Ready::Probe { probe, .. } = &mut all.ready { Some(probe) } else { None };
        for probe in ready.into_iter().chain(&mut all.live) {
            if let ProbeAction::Http { port, .. } | ProbeAction::Tcp { port } = &mut probe.action
                && let Some(before) = released.iter().find(|before| before.address.port() == *port)
                && let Some(now) = all.ports.iter().find(|now| now.name == before.name)
            {
                *port = now.address.port();
            }
        }
    }

    /// Folders outside the agent's data in which it may have state.
    pub fn allowed_paths(&self) -> &[PathBuf] {
        &self.allow.paths
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.agent && (self.has_process() || !self.listen.is_empty() || self.user.is_some()) {
            return Err(format!(
                "the component {} is the agent, so it takes no `run`, `listen` or `user`",
                self.name
            ));
        }
        let of_boot = self.boot.partition.iter().chain(&self.boot.root);
        match self
            .writable
            .iter()
            .flatten()
            .chain(&self.allow.paths)
            .chain(of_boot)
            .find(|path| !path.is_absolute())
        {
            Some(path) => Err(format!("{} in the component {} must begin with /", path.display(), self.name)),
            None => Ok(()),
        }
    }
}
