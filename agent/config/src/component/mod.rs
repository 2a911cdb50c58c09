//! The `[[component]]` sections of the configuration, and how each overrides the definition that comes with a release.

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

pub use self::allow::{Allow, AllowError, own_user, runs_as_agent};

/// One component on this machine. What is written here overrides a release's definition.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ComponentConfig {
    /// The name under which the component is released. Required.
    pub name: ComponentName,
    /// Its releases replace the agent itself. Only one component can have this, and it takes no `run`, `listen` or
    /// `user`. Default: `false`.
    #[serde(default)]
    pub agent: bool,
    /// The program and its arguments, started in the directory of the active version. Without it here or in the
    /// definition, the component only installs files.
    #[serde(default, deserialize_with = "command_line")]
    pub run: Vec<String>,
    /// Addresses that the agent opens and hands to each version, such as `["0.0.0.0:80"]`. They replace, in order, the
    /// ports of the definition that the agent opens.
    #[serde(default)]
    pub listen: Vec<SocketAddr>,
    /// Environment variables, which are added to those of the definition.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// The user that its programs run as. With it, the definition's `group` and `no_new_privileges` do not apply.
    /// Default: the definition's, or without a definition the agent's user.
    #[serde(default, deserialize_with = "name_or_number")]
    pub user: Option<String>,
    /// The group that its programs run as. Default: the user's own.
    #[serde(default, deserialize_with = "name_or_number")]
    pub group: Option<String>,
    /// Prevents its programs from gaining privileges, even through `sudo`. Default: `true` if `user` is set.
    #[serde(default)]
    pub no_new_privileges: Option<bool>,
    /// The time from SIGTERM to SIGKILL, in milliseconds. Default: 5000.
    pub grace_ms: Option<u64>,
    /// How the agent knows that a new process is ready for requests. Default: `{ settle_ms = 200 }`.
    #[serde(default)]
    pub ready: Option<ReadyConfig>,
    /// With `"overlap"`, the new version is ready before the old one stops. With `"in_turn"`, the old one stops first.
    /// Default: `"overlap"` with `listen`, otherwise `"in_turn"`.
    #[serde(default)]
    pub switch: Option<SwitchMode>,
    /// Other addresses for the definition's ports, such as `{ http = "10.0.0.5:80" }`.
    #[serde(default)]
    pub ports: BTreeMap<String, Address>,
    /// How many processes run, from 1 to 64, or a range such as `{ min = 1, max = 4 }`. Default: 1.
    pub instances: Option<Count>,
    /// Overrides the definition's `[resources]`, key by key.
    #[serde(default)]
    pub resources: ResourcesFile,
    /// The programs get exactly these Linux capabilities, such as `["CAP_NET_RAW"]`.
    pub capabilities: Option<Vec<Capability>>,
    /// Lets it write only to its state, cache and log directories, a private `/tmp`, and `writable`. Default: `false`.
    pub read_only_root: Option<bool>,
    /// Further absolute paths that stay writable with `read_only_root`.
    pub writable: Option<Vec<PathBuf>>,
    /// Overrides the definition's `[metrics]`, key by key, as in `{ port = 9100, path = "/metrics" }`.
    pub metrics: Option<MetricsEndpoint>,
    /// Overrides the definition's `[scaling]`, key by key. `act = false` applies if either file sets it.
    pub scaling: Option<Scaling>,
    /// `"systemd"` runs each process as a unit, which keeps running when the agent stops. `"agent"` uses the agent's own
    /// supervisor. Default: `"systemd"` for a release with a definition, if systemd booted the machine and the agent is
    /// root; otherwise `"agent"`.
    pub runner: Option<RunnerKind>,
    /// Which old versions are kept on disk. Default: `{ versions = 3, age = "30d", bytes = "2GB" }` for releases with a
    /// definition, and no old versions for others.
    #[serde(default, deserialize_with = "keep_rule")]
    pub keep: Option<Keep>,
    /// The files on this machine that hold the definition's secrets, such as `{ db-password = "/etc/shop/db-password" }`.
    #[serde(default)]
    pub secrets: BTreeMap<String, PathBuf>,
    /// Where a release of a kernel finds the boot partition.
    #[serde(default)]
    pub boot: BootConfig,
    /// What releases of this component may ask for. `root`, `ports` and `users` replace those of `[allow]`, and the other
    /// keys add to it.
    #[serde(default)]
    pub allow: Allow,
}

/// The `boot` table of a component whose releases change what the machine boots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootConfig {
    /// The absolute path at which the partition with `loader/entries` is mounted. Default: `/boot`, `/efi` or
    /// `/boot/efi`.
    pub partition: Option<PathBuf>,
    /// Where an agent in a container sees the machine's `/`, such as `"/host"`. The release then needs a `reboot`
    /// command.
    pub root: Option<PathBuf>,
}

/// How the agent knows that a new process is ready for requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ReadyConfig {
    /// The process is ready once it has sent `READY=1`, as under systemd, and must do so within this many milliseconds.
    NotifyWithinMs(u64),
    /// The process is ready once it has run for this many milliseconds.
    SettleMs(u64),
}

/// Reads the `keep` table. A key that is left out sets no limit.
fn keep_rule<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Keep>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct KeepFile {
        /// How many old versions are kept.
        versions: Option<u16>,
        /// A version is removed when it has not run for this long.
        age: Option<Time>,
        /// The maximum total size of the old versions.
        bytes: Option<Size>,
    }
    let KeepFile { versions, age, bytes } = KeepFile::deserialize(from)?;
    Ok(Some(Keep {
        versions: versions.unwrap_or(u16::MAX),
        age: age.map(|age| age.0),
        bytes: bytes.map(|size| size.0),
    }))
}

/// Points each probe of one of `released_ports` at the number that the port of that name has now.
fn retarget_probes(definition: &mut Definition, released_ports: &[Port]) {
    let ready = if let Ready::Probe { probe, .. } = &mut definition.ready { Some(probe) } else { None };
    for probe in ready.into_iter().chain(&mut definition.live) {
        if let ProbeAction::Http { port, .. } | ProbeAction::Tcp { port } = &mut probe.action
            && let Some(before) = released_ports.iter().find(|before| before.address.port() == *port)
            && let Some(now) = definition.ports.iter().find(|now| now.name == before.name)
        {
            *port = now.address.port();
        }
    }
}

/// Gives the ports that `listen` has added the release's first policy, or else the clients of its first port, since they lead to the same program.
fn extend_policy(definition: &mut Definition, released_ports: &[Port]) {
    let closed = released_ports.iter().find(|port| definition.policy_of(port).is_some());
    let Some(clients) =
        closed.or(released_ports.first()).and_then(|port| definition.clients.get(&port.name)).cloned()
    else {
        return;
    };
    for port in &definition.ports {
        if released_ports.iter().all(|released| released.name != port.name) {
            definition.clients.insert(port.name.clone(), clients.clone());
        }
    }
}

/// Why a `[[component]]` section is wrong in itself.
#[derive(Debug, thiserror::Error)]
pub(super) enum SectionError {
    #[error("the component {0} is the agent, so it takes no `run`, `listen` or `user`")]
    AgentWithProcess(ComponentName),
    #[error("{} in the component {component} must begin with /", .path.display())]
    RelativePath { path: PathBuf, component: ComponentName },
}

impl ComponentConfig {
    /// A section with nothing but the name.
    pub(super) fn named(name: &ComponentName) -> Self {
        let section = toml::Table::from_iter([("name".to_owned(), name.as_str().into())]);
        section.try_into().expect("BUG: a name is a whole section")
    }

    /// Whether this section itself names a program to run.
    pub fn has_process(&self) -> bool {
        !self.run.is_empty()
    }

    /// Returns the definition that applies on this machine: the released one, with this section's overrides.
    pub fn resolve(&self, released: Option<&Definition>) -> Definition {
        let mut resolved = if self.agent {
            Definition { installs: Installs::Agent, ..Definition::default() }
        } else {
            released.cloned().unwrap_or_default()
        };
        if resolved.is_removal() {
            return resolved;
        }

        if self.has_process() {
            resolved.override_command(self.run.clone());
        }
        resolved.environment.extend(self.environment.clone());
        self.override_ports(&mut resolved);

        if self.user.is_some() {
            // The release's group and privileges were meant for its own user.
            resolved.user = self.user.clone();
            resolved.group = None;
            resolved.no_new_privileges = None;
        }
        resolved.group = self.group.clone().or(resolved.group);
        resolved.no_new_privileges = self.no_new_privileges.or(resolved.no_new_privileges);

        resolved.grace = self.grace_ms.map(Duration::from_millis).or(resolved.grace);
        resolved.switch = self.switch.or(resolved.switch);
        resolved.ready = match self.ready {
            Some(ReadyConfig::NotifyWithinMs(within)) => {
                Ready::Notify { within: Duration::from_millis(within) }
            }
            Some(ReadyConfig::SettleMs(time)) => Ready::Settle(Duration::from_millis(time)),
            None => resolved.ready,
        };
        resolved.instances = self.instances.map_or(resolved.instances, |count| count.0);

        resolved.resources = self.resources.over(resolved.resources);
        resolved.sandbox.capabilities =
            self.capabilities.clone().map(Capability::names).or(resolved.sandbox.capabilities);
        resolved.sandbox.read_only_root = self.read_only_root.unwrap_or(resolved.sandbox.read_only_root);
        resolved.sandbox.writable = self.writable.clone().unwrap_or(resolved.sandbox.writable);

        if let Some(metrics) = &self.metrics {
            resolved.metrics = Some(metrics.over(resolved.metrics.unwrap_or_default()));
        }
        if let Some(scaling) = &self.scaling {
            resolved.scaling = Some(scaling.over(resolved.scaling.unwrap_or_default()));
        }
        resolved
    }

    /// Applies `listen` and `ports`. Probes follow their ports.
    fn override_ports(&self, definition: &mut Definition) {
        let released_ports = definition.ports.clone();
        if !self.listen.is_empty() {
            definition.ports = self.ports_with_listen(&released_ports);
            extend_policy(definition, &released_ports);
        }
        for port in &mut definition.ports {
            if let Some(address) = self.ports.get(&port.name) {
                port.address = address.0;
            }
        }
        retarget_probes(definition, &released_ports);
    }

    /// Gives the addresses of `listen`, in order, to the ports that the agent opens. Surplus ports are dropped, and
    /// surplus addresses become new ports.
    fn ports_with_listen(&self, released_ports: &[Port]) -> Vec<Port> {
        let mut addresses = self.listen.iter().copied().enumerate();
        let mut ports = Vec::new();
        for port in released_ports {
            if port.opened_by == OpenedBy::Program {
                ports.push(port.clone());
            } else if let Some((_, address)) = addresses.next() {
                ports.push(Port { address, ..port.clone() });
            }
        }
        for (index, address) in addresses {
            ports.push(Port { name: format!("{}-{index}", self.name), address, opened_by: OpenedBy::Agent });
        }
        ports
    }

    /// Folders outside the agent's data in which it may have state.
    pub fn allowed_paths(&self) -> &[PathBuf] {
        &self.allow.paths
    }

    /// Returns all paths outside the agent's data that this section lets the component write to.
    pub fn writable_paths(&self) -> Vec<PathBuf> {
        self.allow.paths.iter().chain(self.writable.iter().flatten()).cloned().collect()
    }

    /// Checks the section by itself, without a release.
    pub(super) fn check(&self) -> Result<(), SectionError> {
        if self.agent && (self.has_process() || !self.listen.is_empty() || self.user.is_some()) {
            return Err(SectionError::AgentWithProcess(self.name.clone()));
        }

        let writable = self.writable.iter().flatten();
        let mut paths = writable.chain(&self.allow.paths).chain(&self.boot.partition).chain(&self.boot.root);
        match paths.find(|path| !path.is_absolute()) {
            Some(path) => {
                Err(SectionError::RelativePath { path: path.clone(), component: self.name.clone() })
            }
            None => Ok(()),
        }
    }
}
