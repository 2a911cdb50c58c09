//! The messages between the daemon and a component's task: a [`Job`] goes in, and a [`Report`] comes out.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use groundswell_api::access::Failure;
use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_api::snapshots::Migration;
use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::health::HealthReport;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::Measurement;
use groundswell_protocol::measure::traffic::Traffic;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::node::upgrades::UpgradePhase;
use groundswell_protocol::placement::message::Usage;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::trust::rings::{Check, CheckResult};
use groundswell_running::service::watcher::Deadline;
use groundswell_state::snapshots::Snapshot;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::entrance::Entrance;
use crate::offer::{Change, Handover};

/// A version that the core asks for.
#[derive(Clone, Debug)]
pub struct Release {
    pub tree: Digest,
    pub version: String,
    /// The signed manifest, or `None` once the core has forgotten the rollout.
    pub manifest: Option<Box<Manifest>>,
    /// The release has yet to pass its trial. Otherwise it is installed already.
    pub is_trial: bool,
    /// It is done in the fleet, and this machine has no version to go back to. So a start that fails is repeated.
    pub is_supervised: bool,
    /// It returns in place of a release that the fleet had completed. What that one has written stays.
    pub undoes_done_release: bool,
    /// It depends on the signature of a limited key.
    pub is_limited: bool,
    /// If these are settings on trial, the components that get them only with their next version.
    pub keepers: Vec<ComponentName>,
    /// These are the variables of a deployed application, so only a machine that runs it can vouch for them.
    pub needs_reader: bool,
    /// This is cancelled when the fleet stops the rollout.
    pub stopped: CancellationToken,
}

/// What a component's task is asked to do. A sender in a job takes its answer.
pub enum Job {
    /// Switches to a release on trial, or runs an installed one. [`Report::Activated`] answers it.
    Activate { release: Release },
    /// Goes back to this release. `None` undoes the first release.
    Revert(Option<Release>),
    /// Stops the component, since this machine no longer has a replica of it, or its application went back without it.
    EndReplica,
    /// Removes old versions, since the fleet has completed the rollout of `tree`.
    Confirm {
        tree: Digest,
        /// The versions that must stay.
        keep: Vec<Digest>,
        /// When `keep` was computed. Slots that were staged later stay too.
        listed_at: Instant,
    },
    /// Runs the plan's probes on this version. [`Report::Probed`] has their results.
    Probe { tree: Digest, probes: Vec<Probe> },
    /// Runs a ring's check. [`Report::Checked`] answers it.
    Check(CheckRequest),
    /// Runs a migration or an operator's task.
    Run(OneOff, oneshot::Sender<Result<(), OneOffError>>),
    /// Saves the state for a maintenance job.
    BackUp(BackupRequest, oneshot::Sender<BackupOutcome>),
    /// Saves the state before another component's migration. The answer says why not, without any program's output.
    SaveForMigration(Box<Migration>, oneshot::Sender<Option<String>>),
    /// Checks or takes new settings. It comes from the task of those settings.
    Settings(Handover, oneshot::Sender<Result<(), DriverError>>),
    /// Restarts the service with the changed files of this component, from whose task it comes.
    TakeFiles(ComponentName, Change, oneshot::Sender<Result<(), DriverError>>),
    /// Applies the component's changed section of `agent.toml`.
    Configure(Box<ComponentConfig>),
    /// Stops its service before a reboot, or starts it again.
    Drain { stops: bool, done: oneshot::Sender<()> },
    /// Stops its service if a takeover from Compose has failed.
    GiveWay(oneshot::Sender<()>),
    /// Keeps its service stopped while a volume that it shares is restored.
    StandAside { done: oneshot::Sender<()>, until: CancellationToken },
    /// Performs an operator's command.
    Act(Action, oneshot::Sender<Result<ActionOutcome, ActionError>>),
    /// Opens the version that runs for `swell run` or `swell forward`.
    Enter(oneshot::Sender<Result<Entrance, Failure>>),
    /// Ends the task.
    ShutDown {
        /// The processes are left to the next agent.
        keep_running: bool,
        done: oneshot::Sender<()>,
    },
}

/// Asks for a ring's check of the version `tree`.
pub struct CheckRequest {
    pub rollout: RolloutId,
    pub tree: Digest,
    pub check: Check,
}

/// A command that runs to its end beside the service.
pub enum OneOff {
    /// The `migrate` hook of a staged release. It is killed at the deadline, which its sender keeps moving.
    Migration { release: Box<Release>, deadline: watch::Receiver<Deadline> },
    /// One of the current version's `[tasks]`.
    Task { name: String, output: mpsc::Sender<String> },
    /// A task with a schedule, for which this machine has the lease.
    Scheduled(ScheduledRun),
}

pub struct ScheduledRun {
    pub name: String,
    /// In Unix seconds.
    pub due: u64,
    pub timeout: Duration,
    /// It is killed at this time, which renewals of the lease move.
    pub deadline: watch::Receiver<Deadline>,
    pub unwanted: CancellationToken,
    /// Takes its lines, if an operator has asked for the run.
    pub output: Option<mpsc::Sender<String>>,
}

/// Why a [`OneOff`] did not succeed. The whole fleet may read it, so it lacks the command's output.
#[derive(Debug)]
pub enum OneOffError {
    NotStarted(String),
    Failed(String),
}

pub struct BackupRequest {
    /// The name of the maintenance job.
    pub job: String,
    /// How many of this job's snapshots stay.
    pub keep: u16,
    /// The job names the component, so its state folder is saved even without `[state]`.
    pub is_named: bool,
}

pub enum BackupOutcome {
    Saved(Snapshot),
    /// The component has nothing to save.
    NoState,
    /// Nothing was saved, since a release of the component is on trial.
    OnTrial,
    Failed(String),
}

/// What a component's task tells the daemon.
#[derive(Debug)]
pub enum Report {
    /// A switch, a revert or the end of a replica is over.
    Activated { tree: Option<Digest>, outcome: Result<(), DriverError> },
    /// The probes have a verdict on this version.
    Probed { tree: Digest, report: HealthReport },
    /// A round of measuring this version is over.
    Measured {
        tree: Digest,
        measurement: Measurement,
        /// Its requests, if a proxy has counted any.
        traffic: Option<Traffic>,
    },
    /// This version was taken back, and has left the state folders as it found them.
    WroteNothing { tree: Digest },
    /// A replica's load was measured.
    Usage(Usage),
    /// A ring's check is over.
    Checked { rollout: RolloutId, result: CheckResult },
    /// An entry was added to the component's history.
    Event { step: ServiceStep, what: String },
    /// An upgrade has taken the machine out of service, or has put it back.
    Upgrading(UpgradePhase),
    /// Asks what happens elsewhere while this upgraded machine is harmed, perhaps in the component `unwell`.
    Inquire { unwell: Option<ComponentName>, answer: oneshot::Sender<Circumstances> },
    /// The agent must end, so that its launcher starts another.
    SwitchAgent,
    /// Asks for a slot's altered files to be rebuilt, for its next activation.
    Repair { tree: Digest, done: oneshot::Sender<Result<(), DriverError>> },
}

/// What may explain the harm of an upgraded machine, other than its upgrade.
#[derive(Debug, Default)]
pub struct Circumstances {
    /// The other machines that have their turn in an upgrade, until their trial ends.
    pub turns: BTreeSet<NodeId>,
    /// Those of them that are out of service, or do not answer.
    pub down: BTreeSet<NodeId>,
    /// For how long the component has been unhealthy on a machine without the upgrade, the shortest time if on several.
    pub troubled_without_upgrade: Option<Duration>,
}
