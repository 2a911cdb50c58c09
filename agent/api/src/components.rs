//! What an operator can ask of a component on this machine, and what it shows.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Port;
use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

/// An operator's command to a component. It is signed in permits, so new variants go last.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    Start,
    /// Stops it until `Start`, across restarts of the agent. Releases wait meanwhile.
    Stop,
    Restart,
    /// Sets the number of instances until `ScaleAuto`, whatever the load.
    Scale {
        instances: u16,
    },
    /// Lets `[scaling]` set the number of instances again.
    ScaleAuto,
    /// Saves its state, after running the backup hook. Without one, the service is stopped meanwhile.
    Snapshot,
    /// Brings a snapshot back. It stops the service meanwhile, and snapshots the state that it replaces.
    Restore {
        snapshot: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replay: Option<Replay>,
    },
    /// Starts it on whatever is in its state directories, as the next generation of its data.
    StartAsIs,
}

/// Has the `replay` hook bring a restored snapshot forward to a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Replay {
    pub unix_ms: u64,
    /// The later snapshot whose log is replayed. Without one, it is the log of the present state.
    pub log_from: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionOutcome {
    /// A sentence for the operator.
    pub what: String,
    /// The snapshot that was made.
    pub snapshot: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_unix_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ActionError {
    #[error("{0}")]
    NotFound(String),
    /// The definition or the component's state does not allow it.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
}

/// A component on one machine, as the status shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentView {
    pub component: ComponentName,
    pub state: ComponentState,
    /// Why it is in that state, or what else an operator should know.
    pub note: Option<String>,
    pub version: Option<String>,
    pub tree: Option<Digest>,
    pub runner: Option<RunnerKind>,
    pub ports: Vec<Port>,
    /// While two versions run: ports on loopback that reach only the new one.
    pub preview_ports: Vec<Port>,
    /// While two versions run: the new one's percentage of new connections.
    pub share: Option<u8>,
    /// The instances of all running versions.
    pub instances: Vec<InstanceView>,
    /// Why metrics that a rule, `[metrics]` or `[scaling]` asks for are missing, a sentence each.
    #[serde(default)]
    pub measuring: Vec<String>,
    /// The number of instances that its load calls for, and why that many do not run.
    #[serde(default)]
    pub recommendation: Option<String>,
    /// A model's scores, step and drift, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub model: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ComponentState {
    /// No version is installed.
    Empty,
    /// Its files are there, and it has no process.
    Installed,
    Switching,
    Running,
    /// It should run and does not yet.
    Waiting,
    /// An operator has stopped it.
    Stopped,
    /// Healing has left it stopped.
    Failed,
}

/// One process of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceView {
    /// Its name, which under systemd is that of its unit.
    pub id: String,
    pub version: String,
    pub state: InstanceState,
    pub pid: Option<u32>,
    pub restarts: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    pub unix_ms: u64,
    pub step: ServiceStep,
    pub what: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunnerKind {
    Agent,
    Systemd,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceState {
    #[default]
    Starting,
    /// The program was executed and, if it notifies, has sent `READY=1`.
    Running,
    /// In the pause before a restart.
    Waiting,
    /// It used up its restarts.
    GaveUp,
    /// Stopped from outside, as by `systemctl stop`.
    Stopped,
}
