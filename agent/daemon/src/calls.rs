//! Answers calls: reads each request within limits on memory and number, and hands it to the part that it is for.
//!
//! A call from this machine's own socket or tasks has this node as its caller.

use std::io;
use std::sync::{Arc, LazyLock};

use futures::future::join_all;
use groundswell_api::calls::firewall::Introduction;
use groundswell_api::calls::message::{self, refusal};
use groundswell_api::calls::packs::PackRequest;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::plain_values::PlainKey;
use groundswell_api::calls::space::SpaceRequest;
use groundswell_api::calls::tar::TarFrame;
use groundswell_api::calls::upcoming::{FileHashes, Upcoming};
use groundswell_api::calls::{Call, Caller as _, CopyStep, Request as _, request};
use groundswell_api::jury::{JurorView, ViewRequest};
use groundswell_api::takeover::Project;
use groundswell_http::budget::Budget;
use groundswell_network::link::Link;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::facts::fact::body_id;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::wire::codec;
use groundswell_reporting::notifications::Notifier;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::access::Access;
use crate::backups::Backups;
use crate::blobs::Blobs;
use crate::certificates::Certificates;
use crate::copies::Copies;
use crate::datagrams::Inbox;
use crate::datasets::Datasets;
use crate::discovery::Discovery;
use crate::failover::Failovers;
use crate::firewall::Firewall;
use crate::fronts;
use crate::health::Exchange;
use crate::inspection::inspect;
use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::migration_snapshots;
use crate::migrations::Migrations;
use crate::orders::Orders;
use crate::peers::{MESSAGE_TIMEOUT, Peers, is_irreplaceable, write_message};
use crate::platform;
use crate::schedules::RunGrantor;
use crate::secret_keys;
use crate::staging::Packs;
use crate::tunnels::Tunnels;
use crate::upgrades::Upgrades;

/// How many calls of other members are served at once.
const CALLS_MAX: usize = 64;
/// The same for calls through tunnels. They are small, and a whole wave may make one at the same moment.
const TUNNELLED_CALLS_MAX: usize = 1_024;
/// One member gets only a part of the calls and of the memory, so that it cannot shut the others out.
const PER_MEMBER_MAX: usize = 16;
const PER_MEMBER_BYTES_MAX: usize = message::MEMORY_MAX / 4 * 3;

static MEMORY: LazyLock<Budget> = LazyLock::new(|| Budget::new(message::MEMORY_MAX, message::SMALL));
/// Limits the calls that read the disk at once, since the size of their answers shows only when those are made.
static DISK_READS: Semaphore = Semaphore::const_new(2);

/// The parts that answer calls.
pub(crate) struct CallServer {
    pub(crate) peers: Peers,
    pub(crate) mailbox: Mailbox,
    pub(crate) membership: Arc<Membership>,
    pub(crate) access: Access,
    pub(crate) backups: Arc<Backups>,
    pub(crate) blobs: Blobs,
    pub(crate) packs: Packs,
    pub(crate) certificates: Certificates,
    pub(crate) copies: Arc<Copies>,
    pub(crate) datasets: Arc<Datasets>,
    pub(crate) discovery: Discovery,
    pub(crate) failovers: Arc<Failovers>,
    pub(crate) firewall: Firewall,
    pub(crate) fronts: fronts::Exchange,
    pub(crate) health: Exchange,
    pub(crate) migrations: Migrations,
    pub(crate) runs: Arc<RunGrantor>,
    pub(crate) notifier: Notifier,
    pub(crate) orders: Arc<Orders>,
    pub(crate) upgrades: Arc<Upgrades>,
}

struct OpenCall {
    caller: NodeId,
    /// The memory that all calls of this caller share.
    budget: Budget,
    task: JoinHandle<()>,
}

impl CallServer {
    /// Serves the calls that other members make over links.
    pub(crate) async fn serve_members(self: Arc<Self>, link: Link) {
        let Some(mut incoming) = link.accept_calls() else { return };
        let mut open = Vec::new();
        while let Some((caller, stream)) = incoming.recv().await {
            self.admit(caller, Box::new(stream), &mut open, CALLS_MAX);
        }
    }

    /// Runs the tunnels, and serves the calls that come through them.
    pub(crate) async fn serve_tunnels(self: Arc<Self>, tunnels: Tunnels, inbox: Inbox) {
        let (accepted, mut incoming) = mpsc::channel(CALLS_MAX);
        let serving = async {
            let mut open = Vec::new();
            while let Some((caller, stream)) = incoming.recv().await {
                self.admit(caller, stream, &mut open, TUNNELLED_CALLS_MAX);
            }
        };
        tokio::join!(serving, tunnels.run(inbox, |node| self.peers.is_member(node), accepted));
    }

    /// Begins to serve a call. Those of strangers, and those beyond the limits, are dropped.
    fn admit(
        self: &Arc<Self>,
        caller: NodeId,
        stream: PieceStream,
        open: &mut Vec<OpenCall>,
        open_max: usize,
    ) {
        open.retain(|call| !call.task.is_finished());
        let from_caller: Vec<&OpenCall> = open.iter().filter(|call| call.caller == caller).collect();
        let has_room = open.len() < open_max && from_caller.len() < PER_MEMBER_MAX;
        if !has_room || !self.peers.is_member(&caller) {
            return;
        }

        let budget = match from_caller.first() {
            Some(call) => call.budget.clone(),
            None => MEMORY.part(PER_MEMBER_BYTES_MAX),
        };
        let task = tokio::spawn(Arc::clone(self).serve(caller, stream, budget.clone()));
        open.push(OpenCall { caller, budget, task });
    }

    /// Serves the calls that this agent makes to itself.
    pub(crate) async fn serve_local(self: Arc<Self>, mut incoming: mpsc::UnboundedReceiver<PieceStream>) {
        while let Some(stream) = incoming.recv().await {
            tokio::spawn(Arc::clone(&self).serve(self.peers.own_node(), stream, MEMORY.clone()));
        }
    }

    async fn serve(self: Arc<Self>, caller: NodeId, mut stream: PieceStream, budget: Budget) {
        let mut answer_memory = budget.share();
        let mut request_memory = budget.share();
        let read = timeout(MESSAGE_TIMEOUT, message::read(&mut stream, &mut request_memory)).await;
        if let Ok(Ok((Call::Served { components }, _))) = read {
            // A subscription lasts, so it gets a task of its own and does not count as a call.
            tokio::spawn(self.discovery.clone().serve_watcher(components, stream));
            return;
        }
        if let Ok(Ok((Call::Backend { key }, _))) = read {
            tokio::spawn(self.fronts.clone().serve(caller, key, stream));
            return;
        }
        if let Ok(Ok((Call::Wire { to }, _))) = read {
            // The caller sees any failure as the end of its stream.
            let _ = self.access.clone().answer(caller, to, stream).await;
            return;
        }

        if matches!(&read, Ok(Ok((call, _))) if is_irreplaceable(call)) {
            stream = self.peers.irreplaceable(caller, stream);
        }

        let answering = async {
            let (call, bytes) = read??;
            let _turn = if reads_disk(&call) { DISK_READS.acquire().await.ok() } else { None };
            let answer = self.answer(caller, call, bytes, &mut stream).await?;
            drop(request_memory);
            if !answer_memory.try_grow(answer.len()) {
                return Err(message::no_room());
            }
            Ok(answer)
        };
        let answer = answering.await.unwrap_or_else(|error| message::failure(&error));

        // The caller may have gone.
        let _ = write_message(&mut stream, &answer).await;
        let _ = timeout(MESSAGE_TIMEOUT, stream.shutdown()).await;
    }

    /// Passes on a publisher's word that it is uploading a release here, or acts on that of another agent.
    async fn take_upcoming(&self, caller: NodeId, upcoming: Upcoming) -> io::Result<()> {
        let manifest: SignedFact = codec::decode(&upcoming.manifest).map_err(io::Error::other)?;
        if caller != self.peers.own_node() {
            self.mailbox.tell(Request::Upcoming { manifest, holder: caller }).await;
            return Ok(());
        }
        self.packs.expect(RolloutId(body_id(&manifest.body)));
        let peers = self.peers.clone();
        // A member that does not answer fetches the release once it is published.
        tokio::spawn(async move {
            join_all(peers.linked_members().into_iter().map(|member| peers.ask(member, &upcoming))).await;
        });
        Ok(())
    }

    /// Returns the encoded answer. An order that has many writes all but the last to `stream`.
    async fn answer(
        &self,
        caller: NodeId,
        call: Call,
        bytes: Vec<u8>,
        stream: &mut PieceStream,
    ) -> io::Result<Vec<u8>> {
        let is_local = caller == self.peers.own_node();
        match call {
            Call::Direct { .. }
            | Call::AddHistory { .. }
            | Call::RecordAccess { .. }
            | Call::FileHashes { .. }
                if !is_local =>
            {
                Err(refusal("this is only for the machine's own socket"))
            }
            Call::Direct { order: Order::TakeOver { .. } } => Err(refusal("a takeover needs the enrol key")),

            // Members and their links
            Call::Waiting if is_local => {
                request::AllJoinRequests::answer(&self.membership.all_join_requests(&self.peers).await)
            }
            Call::Waiting => request::JoinRequests::answer(&self.membership.hearing.waiting()),
            Call::Heard { requests } => {
                let hearing = Arc::clone(&self.membership.hearing);
                tokio::task::spawn_blocking(move || hearing.collect(requests)).await?;
                request::Heard::answer(&())
            }
            Call::Firewall(heard) => Introduction::answer(&self.firewall.answer(caller, heard)),
            Call::Routes => request::Routes::answer(&self.peers.routes()),
            Call::Key { header, sealed } => {
                let key =
                    secret_keys::grant(&self.membership, &self.mailbox, caller, &header, sealed.as_deref())
                        .await?;
                request::Key::answer(&key)
            }
            Call::PlainKey(asked) => {
                PlainKey::answer(&secret_keys::grant_to_deployer(&self.membership, &asked)?)
            }

            // Releases
            Call::Platform => request::Platform::answer(&platform::find().await),
            Call::HasRecoveryKey => request::HasRecoveryKey::answer(&self.membership.recovery_key.is_some()),
            Call::Upgrades { with_packages } => {
                let places = self.mailbox.ask(Request::UpgradePlaces).await?;
                request::Upgrades::answer(&self.upgrades.offer(with_packages, places).await)
            }
            Call::Inspect => {
                let config = self.mailbox.ask(Request::Config).await?;
                let (report, _) = self.mailbox.ask(Request::Report).await?;
                request::Inspect::answer(&inspect(&config, Some(&report), self.peers.is_device).await)
            }
            Call::Accepts { component, definition, platforms } => {
                let config = self.mailbox.ask(Request::Config).await?;
                let why_not = platform::refusal(&config, &component, definition.as_deref(), &platforms).await;
                request::Accepts::answer(&why_not)
            }
            Call::Space(asked) => SpaceRequest::answer(&self.blobs.space_for(asked).await?),
            Call::Compose { project } => Project::answer(&self.orders.survey(&project).await?),
            Call::Blobs { digests } => message::answer((), &self.blobs.read_batch(digests).await?),
            Call::Packs { rollout, tree, known } => {
                let request = PackRequest { rollout, tree, selection: bytes, known };
                PackRequest::answer(&self.packs.answer(request).await)
            }
            Call::Upcoming => {
                Upcoming::answer(&self.take_upcoming(caller, Upcoming { manifest: bytes }).await?)
            }
            Call::FileHashes { file } => {
                FileHashes::answer(&self.blobs.set_piece_hashes(FileHashes { file, values: bytes }).await?)
            }
            Call::Outcome { rollout } => {
                let facts = self.mailbox.ask(|answer| Request::Outcome(rollout, answer)).await?;
                message::answer((), &codec::encode(&facts))
            }
            Call::JurorView { rollout, known } => {
                let status = self.mailbox.ask(Request::Status).await?;
                ViewRequest::answer(&JurorView::of(status.node, &ViewRequest { rollout, known }))
            }
            Call::AddHistory { records } => {
                let _ = self.mailbox.ask(|done| Request::AddHistory(records, done)).await;
                request::AddHistory::answer(&())
            }
            Call::Scheduled { task, question } => {
                request::Scheduled::answer(&Arc::clone(&self.runs).answer(caller, task, question).await?)
            }
            Call::Migration { migration, token, step, has_own_voters } => {
                let request = request::Migration { migration, token, step, has_own_voters };
                request::Migration::answer(&self.migrations.answer(caller, request).await?)
            }

            // State and its copies
            Call::Copies => request::Copies::answer(&self.copies.held().await?),
            Call::Copy { head, step } => {
                let bytes = self.copies.serve(caller, request::MoveCopy { head, step, bytes }).await?;
                message::answer((), &bytes)
            }
            Call::TarFrame { transfer, number } => {
                message::answer((), &self.copies.transfers.serve(TarFrame { transfer, number, bytes }).await?)
            }
            Call::State => {
                self.copies.look_for_undeclared().await?;
                let mut views = self.copies.views();
                if !is_local {
                    for view in &mut views {
                        view.remove_output();
                    }
                }
                request::State::answer(&views)
            }
            Call::SendsBackups { within_s } => {
                self.backups.hear(caller, within_s).await;
                request::SendsBackups::answer(&())
            }
            Call::Saving { component } => request::Saving::answer(&self.failovers.saving(component).await?),
            Call::HasState { component, ignores_snapshots: false } => {
                request::HasState::answer(&self.copies.has_state(&component).await?)
            }
            Call::HasState { component, ignores_snapshots: true } => {
                request::HasFiles::answer(&self.copies.has_files(&component).await?)
            }
            Call::SaveForMigration { migration, component } => {
                let request = request::SaveForMigration { migration, component };
                let why_not =
                    migration_snapshots::answer(caller, request, &self.peers, &self.mailbox).await?;
                request::SaveForMigration::answer(&why_not)
            }
            Call::Datasets { component, claims } => request::Datasets::answer(
                &self.datasets.answer(caller, request::Datasets { component, claims }).await,
            ),
            Call::Failover { group, question } => {
                request::Failover::answer(&self.failovers.answer(caller, group, *question).await?)
            }
            Call::StandbyCopies { group } => {
                request::StandbyCopies::answer(&self.failovers.offer(caller, group).await?)
            }
            Call::Snapshots { component } => {
                request::Snapshots::answer(&self.copies.snapshots(&component).await?)
            }

            // Replicas and discovery
            Call::Offer => request::Offer::answer(&self.mailbox.ask(Request::Offer).await.unwrap_or(None)),
            Call::Placement => request::Placement::answer(&self.mailbox.ask(Request::Placement).await?),
            Call::Served { .. } | Call::Backend { .. } => {
                Err(io::Error::other("BUG: a watch has a task of its own"))
            }

            // Names
            Call::Certificate(asked) => {
                request::Certificate::answer(&self.certificates.answer(caller, asked).await?)
            }

            // Health
            Call::Report => request::Report::answer(&self.mailbox.ask(Request::Report).await?),
            Call::Troubled { troubles } => {
                self.health.take_troubles(caller, troubles);
                request::Troubled::answer(&())
            }
            Call::Found { findings } => {
                self.health.take_findings(caller, findings);
                request::Found::answer(&())
            }
            Call::Troubles => request::Troubles::answer(&self.health.collected()),
            Call::Past { component, period } => {
                let past = self.mailbox.ask(|answer| Request::Past(component, period, answer)).await?;
                request::Past::answer(&past)
            }

            // Notifications
            Call::Receivers => request::Receivers::answer(&self.notifier.receivers()),
            Call::Witness { step, items } => {
                request::Witness::answer(&self.notifier.witness(caller, step, &items))
            }

            // Orders
            Call::Challenge => request::Challenge::answer(&self.orders.challenge(caller)?),
            Call::Permitted { permit } => self.orders.obey_permit(caller, &permit, stream).await,
            Call::Direct { order } => self.orders.obey_local(order, stream).await,
            Call::RecordAccess { permit } => {
                self.access.record_passed_on(&permit).await?;
                request::RecordAccess::answer(&())
            }
            Call::Wire { .. } => Err(io::Error::other("BUG: a wire takes its stream over")),
        }
    }
}

fn reads_disk(call: &Call) -> bool {
    match call {
        Call::Blobs { .. } | Call::Copies => true,
        Call::Copy { step, .. } => matches!(step, CopyStep::Begin | CopyStep::List | CopyStep::Get),
        _ => false,
    }
}
