//! Samples each component's running version. The core judges the samples; the component's task scales by them.
//!
//! | module | job |
//! |---|---|
//! | `task` | one task for each component: its rounds, and what follows from them |
//! | `missing` | says why a metric could not be measured |
//! | `source` | keeps a slow source from delaying a round |
//! | `machine`, `sockets` | one scan of processes and sockets for all components |
//! | `errands` | one thread for all components' short readings |
//! | `usage`, `cpu`, `cgroup` | memory, CPU, connections and disk |
//! | `shared_memory` | when the pages that processes share must be counted again |
//! | `kernel_files` | reads /proc and /sys |
//! | `endpoint` | finds the metrics endpoint; `scrape` reads it |
//! | `custom` | commands and PromQL queries |
//! | `proxy` | what a proxy counts; a model's drift and GPUs |
//! | `served` | requests and errors of the last 90 days, for the error budget |

#![cfg(target_os = "linux")]

mod cgroup;
mod cpu;
mod custom;
mod endpoint;
mod errands;
pub mod kernel_files;
mod machine;
mod missing;
mod proxy;
mod served;
mod shared_memory;
mod sockets;
mod source;
mod task;
mod usage;

use std::collections::BTreeMap;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::{Metric, Value, Wanted};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, LoadKind, Port};
use groundswell_running::service::runner::Program;
use tokio::time::Instant;

pub use cgroup::container_memory;
pub use custom::read_number;
pub use machine::Machine;
pub use proxy::ProxyLog;
pub use task::{Channels, Owner, run};

/// What the core says about a component.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    pub wanted: Option<Wanted>,
    /// The wanted metrics that a plan cannot do without.
    pub required: Vec<Metric>,
    pub is_on_trial: bool,
    /// The trial has failed and cannot be undone, so only another release ends it.
    pub is_stuck: bool,
    /// The release on trial is done in the fleet, or is a rollback.
    pub is_proven: bool,
}

impl Demand {
    /// Whether a trial runs that decides on a new release.
    pub fn is_unproven(&self) -> bool {
        self.is_being_judged() && !self.is_proven
    }

    /// Whether maintenance could be mistaken for a fault of a release.
    pub fn is_being_judged(&self) -> bool {
        self.is_on_trial && !self.is_stuck
    }
}

/// The version to measure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// Rises with each switch and restart. Nothing is carried from one number to the next.
    pub generation: u64,
    pub tree: Digest,
    pub version: String,
    pub definition: Definition,
    pub is_released: bool,
    pub is_agent: bool,
    /// The proxy's counts, if one stands before it.
    pub proxy: Option<ProxyLog>,
    pub uses_gpus: bool,
    /// Folder, user and environment of commands.
    pub program: Program,
    /// The program that stands for its container, if it has one.
    pub container: Option<Program>,
    pub ports: Vec<Port>,
    /// For each of `ports`, the one that reaches only this version.
    pub own_ports: Vec<Port>,
    /// Where HTTP probes go.
    pub probed_ports: Vec<u16>,
    pub state_folders: Vec<PathBuf>,
    pub reader: Option<StandIn>,
}

impl Subject {
    fn is_baseline(&self) -> bool {
        self.reader.as_ref().is_some_and(|reader| reader.is_baseline)
    }
}

/// The service that is measured in the place of settings that it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandIn {
    pub name: ComponentName,
    pub restarts_before: u32,
    /// The requests of these other processes count too.
    pub further: BTreeMap<ComponentName, ProxyLog>,
    /// Only requests are reported, for the core's watch and the next version's trial. The service raises its own alerts.
    pub is_baseline: bool,
    /// The settings have changed nothing, so the requests from before them count too.
    pub looks_back: bool,
}

/// The load of all instances together, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    pub generation: u64,
    pub at: Instant,
    pub totals: BTreeMap<LoadKind, Value>,
}
