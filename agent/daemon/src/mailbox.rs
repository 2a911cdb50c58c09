//! How background tasks reach the event loop, which alone may touch the core and the components.

use std::collections::BTreeSet;
use std::io;

use groundswell_api::components::{Action, ActionError, ActionOutcome, ComponentView};
use groundswell_api::maintenance::RunRequest;
use groundswell_api::messages::{AgentStatus, BusyRequest, ReloadOutcome};
use groundswell_api::reports::{ComponentPast, MachineReport, Period, Troubles};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::snapshots;
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_application::Clients;
use groundswell_components::jobs::{OneOff, OneOffError};
use groundswell_config::{ComponentConfig, Config};
use groundswell_history::audit::Entry;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::duty;
use groundswell_protocol::node::{DriverError, InputVerdict, Refusal};
use groundswell_protocol::placement::fit::Offer;
use groundswell_protocol::placement::status::PlacementStatus;
use groundswell_protocol::trust::audience::Select;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::{mpsc, oneshot};

use crate::duties::Lease;
use crate::maintenance::RunResult;

/// How many requests may wait for the loop.
const REQUESTS_MAX: usize = 64;

/// Takes the loop's answer to a request. Sending fails only if nobody waits for it any more.
pub(crate) type Responder<T> = oneshot::Sender<T>;

/// A member's claim to a key, which the event loop judges by the releases.
pub(crate) struct KeyClaim {
    /// The components that the envelope belongs to.
    pub(crate) owners: Vec<ComponentName>,
    pub(crate) caller: Enrolment,
    /// This machine's environment, if the envelope names none.
    pub(crate) held_in: Option<String>,
}

/// What must be saved before one migration.
pub(crate) struct Databases {
    pub(crate) migration: snapshots::Migration,
    /// Each is a component, and a machine that has its data.
    pub(crate) places: BTreeSet<(ComponentName, NodeId)>,
}

/// A request to the event loop.
pub(crate) enum Request {
    Status(Responder<AgentStatus>),
    /// Asks for the configuration in effect.
    Config(Responder<Box<Config>>),
    /// Asks for the policy chain and the newest census.
    Trust(Responder<Vec<SignedFact>>),
    /// Asks for a rollout's manifest and the census that it pins.
    Release(RolloutId, Responder<Vec<SignedFact>>),
    /// Asks for the facts that prove how a rollout ended.
    Outcome(RolloutId, Responder<Vec<SignedFact>>),
    /// Asks whether a member may be given the key of a secret or an encrypted release.
    MayRead(Box<KeyClaim>, Responder<bool>),
    /// Asks which components have the envelope with this id on this machine.
    Shippers(Digest, Responder<Vec<ComponentName>>),
    Report(Responder<(MachineReport, Troubles)>),
    Past(ComponentName, Period, Responder<ComponentPast>),
    Offer(Responder<Option<Offer>>),
    Placement(Responder<PlacementStatus>),
    /// The machines to which this one has granted a place for an upgrade.
    UpgradePlaces(Responder<Vec<NodeId>>),
    /// Asks in which rings this machine should look for instances. The answer is `None` for an unknown component.
    RingsFor(ComponentName, Responder<Option<Vec<String>>>),
    /// Asks whom a component's releases are for, apart from those that have replicas.
    Audiences(ComponentName, Responder<Vec<Select>>),
    /// Asks which machines of an environment the names in network policies stand for.
    Clients(BTreeSet<ComponentName>, String, Responder<Option<Clients>>),
    /// Asks for the components whose network policies name an application of this machine.
    Servers(Responder<Vec<ComponentName>>),
    /// Asks whether a component's data has come along from this machine's former environment.
    CarriesState(ComponentName, String, Responder<bool>),
    /// Asks whether a rollout of a component is for this machine and others.
    IsOneOfSeveral(ComponentName, NodeId, Responder<bool>),
    /// Asks what must be saved before this machine may run a migration.
    Databases(duty::Migration, NodeId, Responder<Option<Databases>>),
    Component(ComponentName, Responder<Option<(ComponentConfig, ComponentView)>>),

    /// Gives the core a fact. One that it accepts is answered once it is on disk.
    Submit(SignedFact, Responder<InputVerdict>),
    /// Tells of blobs that were uploaded to the store.
    Arrived(Vec<Digest>),
    /// Tells of a release that is being uploaded to `holder`. Its manifest is not verified yet.
    Upcoming {
        manifest: SignedFact,
        holder: NodeId,
    },
    /// Imports these rollouts if all are done, and answers whether they are.
    Import(Vec<RolloutId>, Responder<bool>),
    /// Gives up the component's replica, and answers whether there is one.
    Vacate(ComponentName, Responder<bool>),
    Act(ComponentName, Action, Responder<Result<ActionOutcome, ActionError>>),
    Run(ComponentName, OneOff, Responder<Result<(), OneOffError>>),
    /// Saves a component's state before another's migration, and answers why not.
    SaveForMigration(ComponentName, Box<snapshots::Migration>, Responder<Option<String>>),
    /// Runs a migration for which this machine has the lease.
    Migrate {
        rollout: RolloutId,
        component: ComponentName,
        lease: Lease,
        answer: Responder<Result<(), OneOffError>>,
    },
    /// Tells how a migration ended, here or on another machine.
    Migrated(RolloutId, Result<(), DriverError>),
    Busy(BusyRequest, Responder<()>),
    /// Removes old versions, and answers afterwards.
    Clean(CleanRequest, Responder<CleanReport>),
    /// Runs a maintenance job, and answers afterwards.
    RunJob(String, RunRequest, Responder<RunResult>),
    /// Applies a configuration that was read again.
    Reload(Box<Config>, Responder<ReloadOutcome>),

    /// Adds an operator's command to the history.
    Note(Option<ComponentName>, String, Responder<()>),
    /// Adds an entry to the audit log.
    Record(Box<Entry>),
    /// Adds the rollouts of a backup to the history.
    AddHistory(Vec<RolloutRecord>, Responder<()>),
}

/// The sending end of the loop's queue of requests.
#[derive(Clone)]
pub(crate) struct Mailbox(mpsc::Sender<Request>);

impl Mailbox {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (sender, receiver) = mpsc::channel(REQUESTS_MAX);
        (Self(sender), receiver)
    }

    /// Sends a request and waits for its answer. Fails if the agent is shutting down.
    pub(crate) async fn ask<T>(&self, request: impl FnOnce(Responder<T>) -> Request) -> io::Result<T> {
        let (responder, answer) = oneshot::channel();
        self.tell(request(responder)).await;
        answer.await.map_err(|_| io::Error::other("its agent is shutting down"))
    }

    /// Sends a request that has no answer. It is dropped if the agent is shutting down.
    pub(crate) async fn tell(&self, request: Request) {
        let _ = self.0.send(request).await;
    }

    /// Gives the core a fact, and returns its verdict.
    pub(crate) async fn submit(&self, fact: SignedFact) -> InputVerdict {
        let verdict = self.ask(|answer| Request::Submit(fact, answer)).await;
        verdict.unwrap_or(InputVerdict::Refused(Refusal::Full))
    }
}

/// Answers a request, whether or not its sender still waits.
pub(crate) fn respond<T>(responder: Responder<T>, answer: T) {
    let _ = responder.send(answer);
}
