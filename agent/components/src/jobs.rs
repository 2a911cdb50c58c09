//! What the event loop asks of a component's task, and what the task tells it.

use std::time::Instant;

use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::measure::Measurement;
use groundswell_protocol::measure::traffic::Traffic;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::placement::message::Usage;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::trust::rings::{Check, CheckResult};
use groundswell_running::service::watcher::Deadline;
use groundswell_storage::snapshots::Snapshot;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::offer::Handover;

/// A version that the core asks for.
#[derive(Clone, Debug)]
pub struct Release {
    pub tree: Digest,
    pub version: String,
    /// `None` once the core has forgotten the rollout.
    pub manifest: Option<Box<Manifest>>,
    /// Otherwise it is installed already.
    pub is_trial: bool,
    /// Of settings on trial: the components that get them only with their next version.
    pub keepers: Vec<ComponentName>,
    /// The fleet has stopped the rollout meanwhile.
    pub stopped: CancellationToken,
}

pub enum Job {
    Activate {
        release: Release,
    },
    Revert(Option<Release>),
    /// This machine no longer has a replica of it.
    EndReplica,
    Confirm {
        tree: Digest,
        keep: Vec<Digest>,
        listed_at: Instant,
    },
    Probe {
        tree: Digest,
        probes: Vec<Probe>,
    },
    Check(CheckRequest),
    Run(OneOff, oneshot::Sender<Result<(), OneOffError>>),
    BackUp(BackupRequest, oneshot::Sender<BackupOutcome>),
    Settings(Handover, oneshot::Sender<Result<(), String>>),
    Configure(Box<ComponentConfig>),
    /// Stops its service before a reboot, or starts it again.
    Drain {
        stops: bool,
        done: oneshot::Sender<()>,
    },
    Act(Action, oneshot::Sender<Result<ActionOutcome, ActionError>>),
    ShutDown {
        keep_running: bool,
        done: oneshot::Sender<()>,
    },
}

/// A ring's check.
pub struct CheckRequest {
    pub rollout: RolloutId,
    pub tree: Digest,
    pub check: Check,
}

/// A command that runs to its end beside the service.
pub enum OneOff {
    /// Of a release that is staged. It is killed at the deadline, which its sender keeps moving.
    Migration { release: Box<Release>, deadline: watch::Receiver<Deadline> },
    /// Of the current version.
    Task { name: String, output: mpsc::Sender<String> },
}

/// In words for the whole fleet, so without the command's output.
#[derive(Debug)]
pub enum OneOffError {
    NotStarted(String),
    Failed(String),
}

pub struct BackupRequest {
    pub job: String,
    /// How many of this job's snapshots stay.
    pub keep: u16,
    /// The job names the component, so its state folder is saved even without `[state]`.
    pub is_named: bool,
}

pub enum BackupOutcome {
    Saved(Snapshot),
    NoState,
    OnTrial,
    Failed(String),
}

/// From a component to the event loop.
#[derive(Debug)]
pub enum Report {
    Activated {
        tree: Option<Digest>,
        outcome: Result<(), DriverError>,
    },
    Probed {
        tree: Digest,
        report: HealthReport,
    },
    Measured {
        tree: Digest,
        measurement: Measurement,
        /// If a proxy has counted any.
        traffic: Option<Traffic>,
    },
    /// This version was taken back, and has left the state folders as it found them.
    WroteNothing {
        tree: Digest,
    },
    Usage(Usage),
    Checked {
        rollout: RolloutId,
        result: CheckResult,
    },
    Event {
        step: ServiceStep,
        what: String,
    },
    /// The agent must end, so that its launcher starts another.
    SwitchAgent,
    /// Asks for a slot's altered files to be rebuilt, for its next activation.
    Repair {
        tree: Digest,
        done: oneshot::Sender<Result<(), DriverError>>,
    },
}
