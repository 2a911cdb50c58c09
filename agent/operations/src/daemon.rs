//! A command's connection to an agent: the asynchronous client of the control API, wrapped in blocking calls.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use groundswell_api::Client;
use groundswell_api::calls::upcoming::{FileHashes, RENEWED_EVERY, Upcoming};
use groundswell_api::calls::{CallError, Caller, Reply, Request};
use groundswell_api::command::CommandTarget;
use groundswell_api::jury::needs_overlay;
use groundswell_api::messages::{AgentStatus, SubmitOutcome};
use groundswell_api::runtime::single_threaded;
use groundswell_api::silence::lacks_beacons;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::transfer::PieceHashes;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::NamedBlob;
use groundswell_release::observer::{Observer, Unobserved};
use groundswell_release::problem::Problem;
use groundswell_release::publish::{Batch, Recipient, batch_bytes};
use groundswell_units::clock::unix_seconds;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::losses::{Losses, check_homes_stay};

pub(crate) const CALLS_AT_ONCE: usize = 24;
/// One batch of blobs travels while the agent stores another.
const BATCHES_AT_ONCE: usize = 2;
/// How long after its start an agent may still be linking to the members.
const LINKING_TIME: Duration = Duration::from_secs(10);
const REPORTS_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// By then both calls to a dead machine have failed.
const REPORTS_STALLED_AFTER: Duration = Duration::from_secs(12);

/// A running agent.
pub struct Daemon {
    client: Client,
    runtime: Runtime,
    /// These repeat the offers of releases that are being uploaded. They run while any request does.
    offers: JoinSet<()>,
}

impl Daemon {
    /// Uses the agent at a local socket. It does not connect until the first request.
    pub fn at(socket: &Path) -> Result<Self, Problem> {
        Self::new(Client::new(socket))
    }

    pub fn new(client: Client) -> Result<Self, Problem> {
        Ok(Self { client, runtime: single_threaded("talk to the agent")?, offers: JoinSet::new() })
    }

    /// Runs asynchronous work with the client, and blocks until it is done.
    pub fn run<T>(&self, work: impl AsyncFnOnce(&Client) -> T) -> T {
        self.runtime.block_on(work(&self.client))
    }

    /// Asks any member through this agent.
    pub fn ask<R: Request>(&self, node: NodeId, request: &R) -> Reply<R> {
        self.runtime.block_on(self.client.ask(node, request))
    }

    /// Asks any member for an answer that consists of plain bytes.
    pub(crate) fn ask_for_bytes(
        &self,
        node: NodeId,
        request: &impl Request<Answer = ()>,
    ) -> Result<Vec<u8>, CallError> {
        self.runtime.block_on(self.client.ask_for_bytes(node, request))
    }

    /// Asks several members, up to [`CALLS_AT_ONCE`] at a time. The replies are in the order of `nodes`.
    pub(crate) fn ask_each<R: Request>(&self, nodes: &[NodeId], request: &R) -> Vec<(NodeId, Reply<R>)> {
        self.survey(nodes, request, &Unobserved)
    }

    /// Asks several members, and leaves out those that give no answer.
    pub fn answers<R: Request>(&self, nodes: &[NodeId], request: &R) -> BTreeMap<NodeId, R::Answer> {
        let replies = self.ask_each(nodes, request).into_iter();
        replies.filter_map(|(node, reply)| Some((node, reply.ok()?))).collect()
    }

    /// Returns the first `count` members that answer, or all that do if they are fewer.
    pub(crate) fn first_to_answer<R: Request>(
        &self,
        nodes: &[NodeId],
        request: &R,
        count: usize,
    ) -> Vec<NodeId> {
        let calls =
            nodes.iter().map(|node| async move { self.client.ask(*node, request).await.ok().map(|_| *node) });
        let replies = futures::stream::iter(calls).buffer_unordered(CALLS_AT_ONCE);
        self.runtime.block_on(replies.filter_map(std::future::ready).take(count).collect())
    }

    /// Asks several members, and shows how many have replied.
    pub fn survey<R: Request>(
        &self,
        nodes: &[NodeId],
        request: &R,
        observer: &dyn Observer,
    ) -> Vec<(NodeId, Reply<R>)> {
        let progress = observer.meter();
        let calls = nodes.iter().enumerate();
        let calls = calls.map(|(index, node)| async move { (index, self.client.ask(*node, request).await) });
        // If replies were taken in order, each dead machine would hold up all that come after it.
        let mut calls = futures::stream::iter(calls).buffer_unordered(CALLS_AT_ONCE);
        let mut replies = BTreeMap::new();
        while let Some((index, reply)) = self.runtime.block_on(calls.next()) {
            replies.insert(index, (nodes[index], reply));
            progress.step("machines asked", replies.len() as u64, nodes.len() as u64);
        }
        replies.into_values().collect()
    }

    pub fn status(&self) -> Result<AgentStatus, Problem> {
        Ok(self.runtime.block_on(self.client.status())?)
    }

    /// Returns the status with the votes of the wanted rollouts, which in a large fleet come from a juror.
    pub fn status_with_votes(
        &self,
        is_wanted: impl Fn(&RolloutStatus) -> bool,
    ) -> Result<AgentStatus, Problem> {
        let mut status = self.status()?;
        self.add_votes(&mut status.node, is_wanted);
        Ok(status)
    }

    /// Returns the status with the votes of the rollouts that are under way.
    pub fn live_status(&self) -> Result<AgentStatus, Problem> {
        self.status_with_votes(|rollout| rollout.ending.is_none())
    }

    pub(crate) fn add_votes(&self, status: &mut Status, is_wanted: impl Fn(&RolloutStatus) -> bool) {
        self.runtime.block_on(self.client.add_votes(status, is_wanted));
    }

    /// Returns the agent's status, together with the health reports of the other members. In a large fleet it waits
    /// for as long as more of them arrive.
    pub(crate) fn fleet_status(&self, observer: &dyn Observer) -> Result<AgentStatus, Problem> {
        let spinner = observer.spinner("asking the machines");
        let mut fewest_unreported = usize::MAX;
        let mut advanced_at = Instant::now();
        loop {
            let status = self.runtime.block_on(self.client.fleet_status())?;
            let unreported = status.health.unreported;
            if unreported < fewest_unreported {
                fewest_unreported = unreported;
                advanced_at = Instant::now();
            }
            if unreported == 0 || advanced_at.elapsed() >= REPORTS_STALLED_AFTER {
                return Ok(status);
            }
            if let Some(spinner) = &spinner {
                spinner.set_label(&format!("asking the machines, {unreported} to go"));
            }
            std::thread::sleep(REPORTS_POLL_INTERVAL);
        }
    }

    /// Returns a status that says which members run, with which agent and releases. In a large fleet no beacons tell
    /// that, so all are asked.
    pub(crate) fn member_status(&self, observer: &dyn Observer) -> Result<AgentStatus, Problem> {
        let status = self.status()?;
        if lacks_beacons(&status.node) { self.fleet_status(observer) } else { Ok(status) }
    }

    /// Returns the status for building a release. An agent that has just started gets a moment to meet the members,
    /// and then the command goes on with what it knows.
    pub(crate) fn settled_status(&self) -> Result<AgentStatus, Problem> {
        let began = Instant::now();
        loop {
            let status = self.live_status()?;
            if !is_still_linking(&status) || began.elapsed() >= LINKING_TIME {
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Makes any request of the client.
    pub fn request<T, E: Into<Problem>>(
        &self,
        request: impl AsyncFnOnce(&Client) -> Result<T, E>,
    ) -> Result<T, Problem> {
        self.runtime.block_on(request(&self.client)).map_err(Into::into)
    }

    /// Fetches and verifies the policy chain and the newest census that the agent knows.
    pub fn bundle(&self) -> Result<FleetBundle, Problem> {
        let facts = self.runtime.block_on(self.client.trust())?;
        if facts.is_empty() {
            return Err(Problem::refused(
                "the agent is in no fleet yet",
                "it waits to be admitted",
                "run `swell fleet admit`, or name a member's agent",
            ));
        }
        FleetBundle::from_facts(facts).map_err(|why| {
            Problem::bad_input(
                "cannot use the agent's fleet documents",
                why,
                "check the agent's log and its fleet bundle",
            )
        })
    }

    /// Verifies the rollout that the agent reports, before a command for it is signed. See [`CommandTarget::look_up`].
    pub fn subject(
        &self,
        claimed: &RolloutStatus,
        own: Option<&FleetBundle>,
    ) -> Result<CommandTarget, Problem> {
        Ok(self.runtime.block_on(CommandTarget::look_up(&self.client, claimed, own))?)
    }

    /// Submits a signed document. Returns whether it was new to the agent.
    pub(crate) fn submit_fact(&self, fact: &SignedFact) -> Result<bool, Problem> {
        Ok(self.runtime.block_on(self.client.submit(fact))? == SubmitOutcome::Accepted)
    }

    /// Submits the policies, census and inventory that the agent lacks. Refuses those that would undo something.
    pub(crate) fn submit_bundle(&self, bundle: &FleetBundle) -> Result<(), Problem> {
        self.check_losses(bundle)?;
        check_homes_stay(&self.status()?.node, bundle)?;
        self.submit_documents(bundle)
    }

    /// Fails if the bundle's policy would undo something that the agent knows of.
    pub(crate) fn check_losses(&self, bundle: &FleetBundle) -> Result<(), Problem> {
        // Only a policy that lists the ended rollouts makes earlier signatures void.
        if bundle.newest_policy().ended.is_none() {
            return Ok(());
        }
        Losses::find(&self.status()?.node, bundle).check()
    }

    /// Submits like [`Self::submit_bundle`], for a caller that sees to the losses itself.
    pub(crate) fn submit_documents(&self, bundle: &FleetBundle) -> Result<(), Problem> {
        let known = self.runtime.block_on(self.client.trust())?;
        let is_new = |fact: &SignedFact| known.iter().all(|known| known.body != fact.body);
        for fact in bundle.facts().into_iter().filter(is_new) {
            self.submit_fact(&fact)?;
        }
        if let Some((_, inventory)) = bundle.inventory()
            && is_new(&inventory.signed)
        {
            self.submit_fact(&inventory.signed)?;
        }
        Ok(())
    }
}

/// Returns whether the agent has just started, and knows the versions of fewer members than make a quorum.
fn is_still_linking(agent: &AgentStatus) -> bool {
    let uptime_s = unix_seconds().abs_diff(agent.started_unix_ms / 1000);
    if uptime_s >= LINKING_TIME.as_secs() || needs_overlay(&agent.node) {
        return false;
    }

    let members = &agent.node.members;
    let jurors = u32::try_from(members.len().min(JURY_MAX)).unwrap_or(u32::MAX);
    let needed = members.len().min(Quorum::of(jurors).quorum as usize);
    let known = members.iter().filter(|member| member.agent.is_some()).count();
    known < needed
}

impl Recipient for Daemon {
    type Error = Problem;

    fn trust(&mut self) -> Result<Vec<SignedFact>, Problem> {
        Ok(self.runtime.block_on(self.client.trust())?)
    }

    fn missing(&mut self, digests: &[Digest]) -> Result<Vec<Digest>, Problem> {
        Ok(self.runtime.block_on(self.client.missing(digests))?)
    }

    fn upload(&mut self, blob: NamedBlob, path: &Path) -> Result<(), Problem> {
        let file = std::fs::File::open(path).map_err(|error| Problem::reading(path, &error))?;
        let file = tokio::fs::File::from_std(file);
        Ok(self.runtime.block_on(self.client.put_blob(blob.digest, blob.bytes, file))?)
    }

    fn upload_many(&mut self, blobs: Batch) -> Result<(), Problem> {
        Ok(self.runtime.block_on(self.client.put_blobs(blobs))?)
    }

    fn upload_batches(
        &mut self,
        batches: impl Iterator<Item = Result<Batch, Problem>>,
        on_sent: &mut dyn FnMut(usize, u64),
    ) -> Result<(), Problem> {
        let upload = async |batch: Result<Batch, Problem>| {
            let batch = batch?;
            let sent = (batch.len(), batch_bytes(&batch));
            self.client.put_blobs(batch).await?;
            Ok::<_, Problem>(sent)
        };
        let mut uploads = futures::stream::iter(batches).map(&upload).buffer_unordered(BATCHES_AT_ONCE);
        while let Some(sent) = self.runtime.block_on(uploads.next()) {
            let (blobs, bytes) = sent?;
            on_sent(blobs, bytes);
        }
        Ok(())
    }

    fn offer_early(&mut self, manifest: &SignedFact, files: &[PieceHashes]) {
        let Ok(status) = self.runtime.block_on(self.client.status()) else { return };
        let agent = status.node.node;
        for hashes in files {
            let request = FileHashes { file: hashes.blob(), values: hashes.values().as_flattened().to_vec() };
            if self.ask(agent, &request).is_err() {
                return;
            }
        }
        let client = self.client.clone();
        let request = Upcoming { manifest: codec::encode(manifest) };
        let offer = async move {
            while client.ask(agent, &request).await.is_ok() {
                tokio::time::sleep(RENEWED_EVERY).await;
            }
        };
        self.offers.spawn_on(offer, self.runtime.handle());
    }

    fn set_egress(&mut self, release: RolloutId, permille: u32, blobs: &[Digest]) -> Result<(), Problem> {
        Ok(self.runtime.block_on(self.client.set_egress(release, permille, blobs))?)
    }

    fn submit(&mut self, fact: &SignedFact) -> Result<bool, Problem> {
        self.offers.abort_all();
        self.submit_fact(fact)
    }
}
