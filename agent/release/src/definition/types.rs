//! A checked definition. The serde forms here are for the agent's records, not for `component.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_protocol::trust::manifest::{Changes, ComponentKind};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use serde::{Deserialize, Serialize};

use super::failover::Failover;
use super::{
    Build, Clients, Container, Hosts, Https, Installs, MetricsEndpoint, Network, Passing, PlacementRules,
    Process, Reload, ReplicaCount, Runs, Scaling,
};
use crate::placeholders::secret_names;
use crate::schedule::Schedule;

/// How a component is installed and run: its `component.toml`, with the defaults filled in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    /// The component that `swell deploy` releases it as. Machines go by the manifest.
    pub name: Option<ComponentName>,
    /// Set in the release of a further process: the component that is its application's main process.
    pub application: Option<ComponentName>,
    /// See [`Definition::state_owner`].
    pub shares_state: bool,
    /// The further processes, by name, if this is the main process of an application.
    pub processes: BTreeMap<String, Process>,
    pub build: Option<Build>,
    /// The label that is signed with a release. Machines go by `installs` and `runs`.
    pub kind: Option<ComponentKind>,
    pub installs: Installs,
    pub runs: Runs,
    pub environment: BTreeMap<String, String>,
    /// In the order of the file, which is the order of the inherited descriptors.
    pub ports: Vec<Port>,
    /// By name, those of `ports` that the agent opens for a proxy.
    pub proxied: BTreeMap<String, Passing>,
    /// By name, who may connect to those of `ports` that say so.
    pub clients: BTreeMap<String, Clients>,
    pub hosts: Hosts,
    pub https: Https,
    /// Whose word about a client counts. `None` believes everybody, and never goes with a host.
    pub trusted_proxies: Option<Vec<Network>>,
    /// The page of a static site, inside its folder, for paths that are no file.
    pub fallback: Option<PathBuf>,
    pub instances: Instances,
    pub resources: Resources,
    pub user: Option<String>,
    pub group: Option<String>,
    /// Default: true if `user` is set.
    pub no_new_privileges: Option<bool>,
    pub sandbox: Sandbox,
    pub ready: Ready,
    /// The service is restarted when this fails.
    pub live: Option<Probe>,
    /// The service is restarted unless it sends `WATCHDOG=1` this often.
    pub watchdog: Option<Duration>,
    /// See [`Definition::grace`].
    pub grace: Option<Duration>,
    /// See [`Definition::switch_mode`].
    pub switch: Option<SwitchMode>,
    /// In a trial, requests that only read and that fail are given to the old version.
    pub retries_on_old: bool,
    pub needs: Vec<Need>,
    /// Names in `PATH`, or absolute paths, of programs that the machine must have.
    pub needs_programs: Vec<String>,
    /// Components whose files it reads. Each is a required need too.
    pub config: Vec<ComponentName>,
    /// Names of secrets, which the machine or one of `config` supplies.
    pub secrets: Vec<String>,
    /// How it takes a change of what `config` brings.
    pub reload: Reload,
    /// Without it no snapshot is made at a switch.
    pub state: Option<State>,
    /// What it keeps in `$STATE_DIRECTORY` may be lost.
    pub has_disposable_state: bool,
    /// It declares no state, and so cannot write to `$STATE_DIRECTORY`. Releases up to 0.5.0 can.
    pub closes_state_directory: bool,
    pub hooks: Hooks,
    /// Commands that run on an operator's request, by name.
    pub tasks: BTreeMap<String, Vec<String>>,
    /// When some of the tasks run by themselves, by name.
    pub schedules: BTreeMap<String, Schedule>,
    /// `None`: restart without limit.
    pub heal: Option<Heal>,
    /// `None`: the agent looks for one on the ports that speak HTTP.
    pub metrics: Option<MetricsEndpoint>,
    pub scaling: Option<Scaling>,
    /// `None`: it runs on every machine that it is released to.
    pub replicas: Option<ReplicaCount>,
    /// It is meant for every machine, although each then has state of its own.
    pub is_on_each_machine: bool,
    pub placement: Option<PlacementRules>,
    /// A replica stops rather than risk that one too many runs.
    pub is_exclusive: bool,
}

/// A user whose name begins so is made by the machine.
pub const OWN_USER_PREFIX: &str = "swell-";
/// What commands call the process at the top of a definition, as in `shop-main`.
pub const MAIN_PROCESS: &str = "main";

impl Definition {
    /// Returns the probe that tells whether it serves: that of `[ready]`, else that of `[live]`.
    pub fn own_probe(&self) -> Option<&Probe> {
        if let Ready::Probe { probe, .. } = &self.ready { Some(probe) } else { self.live.as_ref() }
    }

    /// Returns the secrets that it uses: in `secrets`, in its variables, and in the commands of a container.
    pub fn all_secrets(&self) -> BTreeSet<&str> {
        let in_variables = self.environment.values().flat_map(|value| secret_names(value));
        let of_container = self.container_words().flat_map(|word| secret_names(word));
        self.secrets.iter().map(String::as_str).chain(in_variables).chain(of_container).collect()
    }

    /// Time between SIGTERM and SIGKILL.
    pub fn grace(&self) -> Duration {
        let for_clients = if self.proxied.is_empty() { Duration::ZERO } else { super::proxy::GRACE };
        self.grace.unwrap_or(self.runs.default_grace(self.state.is_some()).max(for_clients))
    }

    pub fn migrates(&self) -> bool {
        self.hooks.commands.contains_key(&Hook::Migrate)
    }

    /// Returns what may change the component's data when this version arrives.
    pub fn changes(&self) -> Changes {
        let mut hooks = self.hooks.commands.keys();
        if hooks.any(|hook| matches!(hook, Hook::Migrate | Hook::BeforeSwitch | Hook::AfterSwitch)) {
            return Changes::ByHooks;
        }
        if self.state.is_some() { Changes::ByItself } else { Changes::Nothing }
    }

    /// Returns whether it runs as a user that the machine makes for it.
    pub fn has_own_user(&self) -> bool {
        self.container().is_none() && self.user.as_ref().is_some_and(|user| user.starts_with(OWN_USER_PREFIX))
    }

    /// Returns `needs`, and the components whose files it reads.
    pub fn all_needs(&self) -> Vec<Need> {
        let config = self.config.iter().map(|name| Need {
            component: name.clone(),
            min_version: None,
            optional: false,
        });
        self.needs.iter().cloned().chain(config).collect()
    }

    /// Returns whether only one process can run at a time. Several could not share a unit, or a port that the program
    /// opens.
    pub fn is_single(&self) -> bool {
        self.runs.existing_unit().is_some()
            || self.container().is_some_and(Container::is_single)
            || self.ports.iter().any(|port| port.opened_by == OpenedBy::Program)
    }

    pub fn restores_state(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.restore_on_rollback)
    }

    pub fn can_split_traffic(&self) -> bool {
        self.switch_mode() == SwitchMode::Overlap
            && self.ports.iter().any(|port| port.opened_by == OpenedBy::Agent)
    }

    /// Returns whether a machine that has no room for two versions switches in turn. It does not if the definition asks
    /// for two side by side.
    pub fn overlaps_only_if_it_fits(&self) -> bool {
        if self.switch.is_some() || self.switch_mode() != SwitchMode::Overlap {
            return false;
        }
        match &self.runs {
            Runs::Model { model, .. } => model.shadow.is_none() && model.ab.is_none(),
            _ => self.resources.wants_gpu(),
        }
    }

    /// Returns how one version replaces another. By default they overlap if the agent opens all ports, and the state
    /// can be saved while one runs. A restore would drop what the old version wrote after the snapshot.
    pub fn switch_mode(&self) -> SwitchMode {
        let can_overlap = !self.ports.is_empty()
            && self.ports.iter().all(|port| port.opened_by == OpenedBy::Agent)
            && (self.state.is_none() || self.hooks.commands.contains_key(&Hook::Backup))
            && !self.restores_state()
            && !self.is_exclusive
            && self.failover().is_none()
            && !self.container().is_some_and(Container::shares_with_itself)
            && !self.installs.is_machine_wide();
        self.switch.unwrap_or(if can_overlap { SwitchMode::Overlap } else { SwitchMode::InTurn })
    }
}

/// A TCP port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// As in `LISTEN_FDNAMES`.
    pub name: String,
    pub address: SocketAddr,
    pub opened_by: OpenedBy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OpenedBy {
    /// The program or its proxy inherits the socket, as in sd_listen_fds(3).
    Agent,
    Program,
}

/// `min` instances run, until an operator or `[scaling]` asks for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instances {
    pub min: u16,
    pub max: u16,
}

impl Default for Instances {
    fn default() -> Self {
        Self { min: 1, max: 1 }
    }
}

/// What each instance wants and may use. CPU is in thousandths of a core, memory in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    pub cpu: Option<u32>,
    pub cpu_max: Option<u32>,
    pub memory: Option<u64>,
    pub memory_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_memory: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpus: Option<u16>,
}

impl Resources {
    pub fn wants_gpu(&self) -> bool {
        self.gpu_memory.is_some() || self.gpus.is_some_and(|count| count > 0)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    /// Exactly these, spelled like `CAP_NET_RAW`. `None`: those of the user.
    pub capabilities: Option<Vec<String>>,
    pub read_only_root: bool,
    /// Absolute paths that stay writable.
    pub writable: Vec<PathBuf>,
}

/// When a new process may take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ready {
    /// It is still alive after this time.
    Settle(Duration),
    /// It sends `READY=1`, as in sd_notify(3).
    Notify {
        within: Duration,
    },
    Probe {
        probe: Probe,
        within: Duration,
    },
    /// Its proxy finds it listening, and with `must_answer` gets no server error for `GET /`.
    Proxy {
        must_answer: bool,
        within: Duration,
    },
    /// Its container runs, or has completed if it must.
    Container {
        within: Duration,
    },
}

impl Ready {
    pub const WITHIN: Duration = Duration::from_secs(30);

    /// How long a start may take.
    pub fn within(&self) -> Duration {
        match self {
            Self::Settle(_) => Self::WITHIN,
            Self::Notify { within }
            | Self::Probe { within, .. }
            | Self::Proxy { within, .. }
            | Self::Container { within } => *within,
        }
    }
}

impl Default for Ready {
    fn default() -> Self {
        Self::Settle(Duration::from_millis(200))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchMode {
    /// The new version is ready before the old one is asked to end.
    Overlap,
    /// The old version is gone before the new one starts. Connections to inherited sockets queue meanwhile.
    InTurn,
}

/// Another component on the same machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    pub component: ComponentName,
    pub min_version: Option<String>,
    /// It may be absent. If it is there, `min_version` applies and it starts first.
    pub optional: bool,
}

/// The data that the agent snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// Absolute, or relative to `$STATE_DIRECTORY`. Empty: all of that.
    pub folders: Vec<PathBuf>,
    /// Folders of the project that lead to the same paths in `$STATE_DIRECTORY`.
    pub project_folders: Vec<PathBuf>,
    /// Single files that do so.
    pub project_files: Vec<PathBuf>,
    /// Going back from this version also brings back the state of before.
    pub restore_on_rollback: bool,
    /// How many automatic snapshots are kept.
    pub snapshots: u16,
    /// The time between scheduled snapshots, if not the default. Zero: none.
    pub every: Option<Duration>,
    /// How many other members keep an encrypted copy of the newest snapshot.
    pub copies: u8,
    /// Paths like those of `folders`, which snapshots leave out and restores leave alone.
    pub exclude: Vec<PathBuf>,
    /// The folder that [`Hook::Replay`] also gets from a later state.
    pub log: Option<PathBuf>,
    /// See [`Definition::freeze_max`].
    pub freeze_max: Option<Duration>,
    pub failover: Option<Failover>,
    /// Scheduled snapshots are the default, and freeze the service. This holds for releases built since 0.4.0.
    pub is_live: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hooks {
    pub commands: BTreeMap<Hook, Vec<String>>,
    /// How long each command but `migrate` may take.
    pub timeout: Duration,
    pub migrate_timeout: Duration,
}

impl Default for Hooks {
    fn default() -> Self {
        Self {
            commands: BTreeMap::new(),
            timeout: Duration::from_secs(60),
            migrate_timeout: Duration::from_secs(1_800),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hook {
    /// The arriving version runs it on one machine of each ring, before any switches.
    Migrate,
    /// The running version runs it before a snapshot.
    Backup,
    /// The arriving version runs it before it starts.
    BeforeSwitch,
    /// The arriving version runs it once it is ready.
    AfterSwitch,
    /// The leaving version runs it before the earlier one starts.
    BeforeRollback,
    /// The leaving version runs it once the earlier one is ready.
    AfterRollback,
    /// The current version runs it on a restored snapshot, to bring that forward to a time.
    Replay,
}

impl Hook {
    pub fn name(self) -> &'static str {
        match self {
            Self::Migrate => "migrate",
            Self::Backup => "backup",
            Self::BeforeSwitch => "before_switch",
            Self::AfterSwitch => "after_switch",
            Self::BeforeRollback => "before_rollback",
            Self::AfterRollback => "after_rollback",
            Self::Replay => "replay",
        }
    }
}

/// What the agent does when the service keeps failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heal {
    /// Restarts in a row before the next step.
    pub restarts: u32,
    /// In this order. Without `Stop`, restarts go on after the last.
    pub then: Vec<HealStep>,
}

impl Heal {
    /// Returns how often it is restarted in a row, or `None` if no step waits for the restarts to be used up.
    pub fn restarts_max(&self) -> Option<u32> {
        self.then.iter().any(|step| *step != HealStep::Repair).then_some(self.restarts)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealStep {
    /// Put altered or missing files right.
    Repair,
    /// Run the version before.
    Previous,
    Stop,
}

/// Limits on the old versions that a machine keeps, besides the running one and the one to go back to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keep {
    pub versions: u16,
    /// Since a version last ran.
    pub age: Option<Duration>,
    pub bytes: Option<u64>,
}
