//! A type for each request that a member answers, with the type of its answer and its limits.

use std::io;
use std::marker::PhantomData;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::failover;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::lease::{duty, scheduled};
use groundswell_protocol::placement::fit;
use groundswell_protocol::placement::status::PlacementStatus;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::signed::Signed;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use super::certificate::{Certificate, CertificateAnswer};
use super::permit::Order;
use super::{Call, CopyStep, CopyView, message};
use crate::hosts::BackendOffer;
use crate::inspection::MachineFault;
use crate::network::{Route, Waiting};
use crate::reports::{self, ComponentPast, MachineReport, Period, Trouble};
use crate::rollouts::RolloutRecord;
use crate::takeover::{Project, Survey};
use crate::{discovery, receivers};

/// A peer may have died unnoticed, and an operator waits for the join requests of the others.
const JOIN_TIME_LIMIT: Duration = Duration::from_secs(2);
const SHORT_TIME_LIMIT: Duration = Duration::from_secs(3);
const NOTIFICATION_TIME_LIMIT: Duration = Duration::from_secs(4);
const HEALTH_TIME_LIMIT: Duration = Duration::from_secs(8);
/// A member whose report takes longer is shown as lost.
const REPORT_TIME_LIMIT: Duration = Duration::from_secs(10);
const USUAL_TIME_LIMIT: Duration = Duration::from_secs(20);
/// It waits for systemd, the container engine and the firewall in turn.
const INSPECTION_TIME_LIMIT: Duration = Duration::from_secs(60);
const BULK_TIME_LIMIT: Duration = Duration::from_secs(600);
/// An order may move state that is as large as a disk. A lost link ends the call sooner.
const ORDER_TIME_LIMIT: Duration = Duration::from_secs(7 * 86_400);

/// How long an agent looks for a way to a member without a link. Each relay that has just died costs two seconds, and
/// the overlay takes about ten to give up a route that has worked.
pub const REACH_WITHIN: Duration = Duration::from_secs(15);

const _: () =
    assert!(REACH_WITHIN.as_secs() < USUAL_TIME_LIMIT.as_secs(), "a usual call outlasts the search");

/// Something that a [`Caller`](super::Caller) can ask of a member.
pub trait Request: Sync {
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// How long one attempt may take.
    const TIME_LIMIT: Duration = USUAL_TIME_LIMIT;
    /// The pause before a second attempt, if the request gets one.
    const RETRY_AFTER: Option<Duration> = None;
    /// How much of the answer is read, if that is less than any message may have.
    const ANSWER_BYTES_MAX: u64 = u64::MAX;

    /// Returns the request as it travels. This is called for each attempt.
    fn to_call(&self) -> Call;

    /// Returns the plain bytes that travel with it.
    fn bytes(&self) -> &[u8] {
        &[]
    }

    /// Encodes an answer, so that the member that is called sends the type that the caller reads.
    fn answer(answer: &Self::Answer) -> io::Result<Vec<u8>> {
        message::answer(answer, &[])
    }
}

// Members and their links

/// Asks another member for the requests to join that it has heard.
pub struct JoinRequests;

impl Request for JoinRequests {
    type Answer = Vec<Waiting>;
    const TIME_LIMIT: Duration = JOIN_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Waiting
    }
}

/// Asks an agent, on its own socket, for the requests to join that it and its peers have heard.
pub struct AllJoinRequests;

impl Request for AllJoinRequests {
    type Answer = Vec<Waiting>;

    fn to_call(&self) -> Call {
        Call::Waiting
    }
}

/// Passes requests to join on to a member that collects them.
pub struct Heard {
    pub requests: Vec<Waiting>,
}

impl Request for Heard {
    type Answer = ();

    fn to_call(&self) -> Call {
        Call::Heard { requests: self.requests.clone() }
    }
}

/// Asks how the member reaches its peers.
pub struct Routes;

impl Request for Routes {
    type Answer = Vec<Route>;

    fn to_call(&self) -> Call {
        Call::Routes
    }
}

/// Asks for the key of an envelope, sealed for the caller and in base64. The caller must be in its audience.
pub struct Key {
    pub header: String,
    /// The key as the envelope has it for the member that is called, in base64.
    pub sealed: Option<String>,
}

impl Request for Key {
    type Answer = String;

    fn to_call(&self) -> Call {
        Call::Key { header: self.header.clone(), sealed: self.sealed.clone() }
    }
}

// Releases

/// Asks what a build must know of the machine.
pub struct Platform;

impl Request for Platform {
    type Answer = super::Platform;

    fn to_call(&self) -> Call {
        Call::Platform
    }
}

/// Asks whether the member has a key for which to encrypt its snapshots.
pub struct HasRecoveryKey;

impl Request for HasRecoveryKey {
    type Answer = bool;

    fn to_call(&self) -> Call {
        Call::HasRecoveryKey
    }
}

/// Asks the member to try what a deployment will need.
pub struct Inspect;

impl Request for Inspect {
    type Answer = Vec<MachineFault>;

    const TIME_LIMIT: Duration = INSPECTION_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Inspect
    }
}

/// Asks what an upgrade would do there. For the packages, the member first updates its lists.
pub struct Upgrades {
    pub with_packages: bool,
}

impl Request for Upgrades {
    type Answer = crate::upgrades::UpgradeOffer;

    const TIME_LIMIT: Duration = BULK_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Upgrades { with_packages: self.with_packages }
    }
}

/// Asks whether the member would take such a release. The answer says why not, or is `None` if it would.
pub struct Accepts {
    pub component: ComponentName,
    pub definition: Option<String>,
    /// The platforms that the release has a build for. If this is empty, it is for all.
    pub platforms: Vec<String>,
}

impl Request for Accepts {
    type Answer = Option<String>;

    fn to_call(&self) -> Call {
        Call::Accepts {
            component: self.component.clone(),
            definition: self.definition.clone(),
            platforms: self.platforms.clone(),
        }
    }
}

/// Asks for blobs. The answer's bytes are a batch of those that the member has, from the first on.
pub struct Blobs {
    pub digests: Vec<Digest>,
}

impl Request for Blobs {
    type Answer = ();
    const TIME_LIMIT: Duration = BULK_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Blobs { digests: self.digests.clone() }
    }
}

/// Asks how a rollout ended. The answer's bytes are the facts that prove it.
pub struct Outcome {
    pub rollout: RolloutId,
}

impl Request for Outcome {
    type Answer = ();
    const TIME_LIMIT: Duration = BULK_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Outcome { rollout: self.rollout }
    }
}

/// Adds the rollouts of a backup to the history. An agent takes this only on its own socket.
pub struct AddHistory {
    pub records: Vec<RolloutRecord>,
}

impl Request for AddHistory {
    type Answer = ();
    const TIME_LIMIT: Duration = BULK_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::AddHistory { records: self.records.clone() }
    }
}

/// Asks a grantor for one step with a migration's lease.
pub struct Migration {
    pub migration: duty::Migration,
    /// Tells the claims of one machine apart.
    pub token: u64,
    pub step: duty::Step,
    /// The machine asks its environment's own voters, and not those that all have shared.
    pub has_own_voters: bool,
}

impl Request for Migration {
    type Answer = duty::Standing;
    const TIME_LIMIT: Duration = Duration::from_millis(duty::ANSWER_TIMEOUT.0);

    fn to_call(&self) -> Call {
        Call::Migration {
            migration: self.migration.clone(),
            token: self.token,
            step: self.step.clone(),
            has_own_voters: self.has_own_voters,
        }
    }
}

/// Asks a grantor about a scheduled task. The answer is `None` if its ledger is lost or cannot be written.
pub struct Scheduled {
    pub task: scheduled::TaskId,
    pub question: scheduled::Question,
}

impl Request for Scheduled {
    type Answer = Option<scheduled::Answer>;
    const TIME_LIMIT: Duration = Duration::from_millis(duty::ANSWER_TIMEOUT.0);

    fn to_call(&self) -> Call {
        Call::Scheduled { task: self.task.clone(), question: self.question.clone() }
    }
}

// State and its copies

/// Renews the lease of a service with failover, or asks for a vote. The answer is `None` if the service is unknown there.
pub struct Failover {
    pub group: GroupId,
    pub question: failover::Question,
}

impl Request for Failover {
    type Answer = Option<failover::Answer>;
    const TIME_LIMIT: Duration = Duration::from_millis(failover::ANSWER_TIMEOUT.0);

    fn to_call(&self) -> Call {
        Call::Failover { group: self.group, question: Box::new(self.question.clone()) }
    }
}

/// Asks the owner of a service for its newest snapshots. Only its standbys get them.
pub struct StandbyCopies {
    pub group: GroupId,
}

#[derive(Serialize, serde::Deserialize)]
pub struct SealedCopy {
    pub head: Signed,
    /// It opens only this copy, and is sealed for the standby.
    pub secret: Vec<u8>,
}

impl Request for StandbyCopies {
    type Answer = Vec<SealedCopy>;
    /// The owner may have to pack a large snapshot first.
    const TIME_LIMIT: Duration = Duration::from_secs(600);

    fn to_call(&self) -> Call {
        Call::StandbyCopies { group: self.group }
    }
}

/// Asks for the heads of the copies that the member keeps for others.
pub struct Copies;

impl Request for Copies {
    type Answer = Vec<Signed>;

    fn to_call(&self) -> Call {
        Call::Copies
    }
}

/// Takes one step of sending or fetching a copy. [`CopyStep`] says which bytes travel each way.
pub struct MoveCopy {
    pub head: Signed,
    pub step: CopyStep,
    pub bytes: Vec<u8>,
}

impl Request for MoveCopy {
    type Answer = ();
    const TIME_LIMIT: Duration = BULK_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Copy { head: self.head.clone(), step: self.step }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// Tells a collector of troubles that the caller sends the fleet's backup.
pub struct SendsBackups {
    /// How soon it will say so again, or `None` if it has stopped on purpose.
    pub within_s: Option<u64>,
}

impl Request for SendsBackups {
    type Answer = ();

    fn to_call(&self) -> Call {
        Call::SendsBackups { within_s: self.within_s }
    }
}

/// Asks which of the member's components have state, and how their copies fare.
pub struct State;

impl Request for State {
    type Answer = Vec<CopyView>;

    fn to_call(&self) -> Call {
        Call::State
    }
}

/// Asks whether the member has state or snapshots of a component.
pub struct HasState {
    pub component: ComponentName,
}

impl Request for HasState {
    type Answer = bool;

    fn to_call(&self) -> Call {
        Call::HasState { component: self.component.clone(), ignores_snapshots: false }
    }
}

/// Asks how far the member has come in saving a component's restored data. Needs agent 0.6.0.
pub struct Saving {
    pub component: ComponentName,
}

impl Request for Saving {
    type Answer = crate::snapshots::Saving;
    const TIME_LIMIT: Duration = HEALTH_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Saving { component: self.component.clone() }
    }
}

/// Asks whether the component's `$STATE_DIRECTORY` has anything in it there. A 0.5.0 agent counts snapshots too.
pub struct HasFiles {
    pub component: ComponentName,
}

impl Request for HasFiles {
    type Answer = bool;
    const TIME_LIMIT: Duration = HEALTH_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::HasState { component: self.component.clone(), ignores_snapshots: true }
    }
}

/// Asks for a snapshot of a component that the caller's migration can reach. The answer says why none was made, or is
/// `None` if all that the member has of its state is saved.
pub struct SaveForMigration {
    pub migration: duty::Migration,
    pub component: ComponentName,
}

impl Request for SaveForMigration {
    type Answer = Option<String>;
    const TIME_LIMIT: Duration = ORDER_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::SaveForMigration { migration: self.migration.clone(), component: self.component.clone() }
    }
}

/// Gives a member claims to datasets, and asks for the newest that it knows of a component.
///
/// Of state that is bound to no machine, the answer has only the caller's own datasets, those in `claims`, and those
/// that have changed their owner or were restored.
pub struct Datasets {
    /// With `None`, the answer has only what supersedes one of `claims`.
    pub component: Option<ComponentName>,
    pub claims: Vec<Signed>,
}

impl Request for Datasets {
    type Answer = Vec<Signed>;
    const TIME_LIMIT: Duration = HEALTH_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Datasets { component: self.component.clone(), claims: self.claims.clone() }
    }
}

/// Asks for the summaries of the member's snapshots of a component, the oldest first.
pub struct Snapshots {
    pub component: ComponentName,
}

impl Request for Snapshots {
    type Answer = Vec<crate::snapshots::Snapshot>;

    fn to_call(&self) -> Call {
        Call::Snapshots { component: self.component.clone() }
    }
}

// Replicas and discovery

/// Asks what the member has free for replicas. The answer is `None` until it knows.
pub struct Offer;

impl Request for Offer {
    type Answer = Option<fit::Offer>;
    const TIME_LIMIT: Duration = SHORT_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Offer
    }
}

/// Asks for the member's own view of where replicas are.
pub struct Placement;

impl Request for Placement {
    type Answer = PlacementStatus;

    fn to_call(&self) -> Call {
        Call::Placement
    }
}

/// Subscribes to what the member serves of these components. It answers now, at each change, and regularly in between.
pub struct Served {
    pub components: Vec<ComponentName>,
}

impl Request for Served {
    type Answer = discovery::Served;

    fn to_call(&self) -> Call {
        Call::Served { components: self.components.clone() }
    }
}

/// Tells the member the key of the caller's front, and subscribes to what that front may pass on to it. It answers at
/// each change, and regularly in between with `None`.
pub struct Backend {
    pub key: PublicKey,
}

impl Request for Backend {
    type Answer = Option<BackendOffer>;

    fn to_call(&self) -> Call {
        Call::Backend { key: self.key }
    }
}

// Health

/// Asks for the member's figures and all its troubles.
pub struct Report;

impl Request for Report {
    type Answer = (MachineReport, reports::Troubles);
    const TIME_LIMIT: Duration = REPORT_TIME_LIMIT;
    const ANSWER_BYTES_MAX: u64 = 2 << 20;

    fn to_call(&self) -> Call {
        Call::Report
    }
}

/// Tells the caller's urgent troubles, in the place of those that it told before.
pub struct Troubled {
    pub troubles: Vec<Trouble>,
    /// Returns Unix milliseconds. Each attempt carries its own time, from which the member learns how the clocks
    /// differ.
    pub clock: fn() -> u64,
}

impl Request for Troubled {
    type Answer = ();
    const TIME_LIMIT: Duration = HEALTH_TIME_LIMIT;
    const RETRY_AFTER: Option<Duration> = Some(Duration::from_secs(3));

    fn to_call(&self) -> Call {
        Call::Troubled { troubles: reports::Troubles { unix_ms: (self.clock)(), all: self.troubles.clone() } }
    }
}

/// Tells a collector the caller's findings as a watcher, in the place of those that it told before.
pub struct Found {
    pub findings: reports::Findings,
}

impl Request for Found {
    type Answer = ();
    const TIME_LIMIT: Duration = HEALTH_TIME_LIMIT;
    const RETRY_AFTER: Option<Duration> = Some(Duration::from_secs(1));

    fn to_call(&self) -> Call {
        Call::Found { findings: self.findings.clone() }
    }
}

/// Asks a collector for the troubles and findings that it was told.
pub struct Troubles;

impl Request for Troubles {
    type Answer = reports::Collected;

    fn to_call(&self) -> Call {
        Call::Troubles
    }
}

/// Asks for a component's figures over a period, and for its history.
pub struct Past {
    pub component: ComponentName,
    pub period: Period,
}

impl Request for Past {
    type Answer = ComponentPast;
    const TIME_LIMIT: Duration = SHORT_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Past { component: self.component.clone(), period: self.period }
    }
}

// Notifications

/// Asks for the names of the member's receivers.
pub struct Receivers;

impl Request for Receivers {
    type Answer = Vec<String>;
    const TIME_LIMIT: Duration = NOTIFICATION_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Receivers
    }
}

/// Claims messages at a witness, or reports what came of them. The answer is what it knew of each.
pub struct Witness {
    pub step: receivers::Step,
    /// The messages, each with the count to record if it was delivered.
    pub items: Vec<(receivers::Item, u64)>,
}

impl Request for Witness {
    type Answer = Vec<receivers::Answer>;
    const TIME_LIMIT: Duration = NOTIFICATION_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::Witness { step: self.step, items: self.items.clone() }
    }
}

// Orders

/// Asks for the challenge of one [permit](super::permit).
pub struct Challenge;

impl Request for Challenge {
    type Answer = Digest;
    /// The agent that passes it on may wait for a restart, and then says best why that was in vain.
    const TIME_LIMIT: Duration = super::permit::RESTART_WITHIN.saturating_add(REACH_WITHIN);

    fn to_call(&self) -> Call {
        Call::Challenge
    }
}

/// Adds a command or a forward on another machine to the history. An agent takes this only on its own socket.
pub struct RecordAccess {
    pub permit: Signed,
}

impl Request for RecordAccess {
    type Answer = ();
    const TIME_LIMIT: Duration = SHORT_TIME_LIMIT;

    fn to_call(&self) -> Call {
        Call::RecordAccess { permit: self.permit.clone() }
    }
}

/// Gives an order. `A` is the type of its answers, which each variant of [`Order`] names.
pub struct Obey<A> {
    call: Call,
    answer_type: PhantomData<fn() -> A>,
}

impl<A> Obey<A> {
    /// Gives the order in a signed permit.
    pub fn permitted(permit: Signed) -> Self {
        Self { call: Call::Permitted { permit }, answer_type: PhantomData }
    }

    /// Gives an order without a permit. An agent takes this only on its own socket.
    pub fn direct(order: Order) -> Self {
        Self { call: Call::Direct { order }, answer_type: PhantomData }
    }
}

impl<A: Serialize + DeserializeOwned + Send + 'static> Request for Obey<A> {
    type Answer = A;
    const TIME_LIMIT: Duration = ORDER_TIME_LIMIT;

    fn to_call(&self) -> Call {
        self.call.clone()
    }
}

impl Request for Project {
    type Answer = Survey;
    /// An engine may need long to list what its containers have written.
    const TIME_LIMIT: Duration = Duration::from_secs(120);

    fn to_call(&self) -> Call {
        Call::Compose { project: self.clone() }
    }
}
