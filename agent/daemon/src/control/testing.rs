//! A fake backend behind a real socket, for client and server tests.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use groundswell_api::client::Client;
use groundswell_api::messages::{AgentStatus, Counters, EgressRequest, ReloadOutcome, SwarmView};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::{Change, Step};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{BeaconInstalled, Fact, Failure, RolloutId, SignedFact, VoteState};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::InputVerdict;
use groundswell_protocol::node::event::Refusal;
use groundswell_protocol::node::status::{Quorum, Status};
use groundswell_protocol::transfer::egress::BudgetError;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::sample;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::events::{EventLog, EventStream};
use super::server::Server;
use super::{Backend, EgressError, ImportError, ReloadError};

pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);
pub const CAPACITY_BYTES: u64 = 1_000_000;

pub type Shown = (Status, Vec<Step>);

#[derive(Clone)]
pub struct FakeBackend {
    /// Differs for each instance, like an agent's boots.
    started_unix_ms: u64,
    pub log: EventLog,
    pub blobs: Arc<Mutex<BTreeMap<Digest, Vec<u8>>>>,
    pub facts: Arc<Mutex<Vec<SignedFact>>>,
    pub budgets: Arc<Mutex<Vec<EgressRequest>>>,
    /// Returned as the signed documents of any rollout.
    pub release: Arc<Mutex<Vec<SignedFact>>>,
    /// In place of [`status`], with the steps of any rollout.
    pub shown: Arc<Mutex<Option<Shown>>>,
}

impl Default for FakeBackend {
    fn default() -> Self {
        static BOOTS: AtomicU64 = AtomicU64::new(1);
        Self {
            started_unix_ms: BOOTS.fetch_add(1, Ordering::Relaxed),
            log: EventLog::new(),
            blobs: Arc::default(),
            facts: Arc::default(),
            budgets: Arc::default(),
            release: Arc::default(),
            shown: Arc::default(),
        }
    }
}

pub fn fleet() -> FleetId {
    FleetId(Digest::of(b"a fleet"))
}

pub fn key() -> KeyPair {
    KeyPair::from_seed(&[7; 32])
}

pub fn status() -> Status {
    Status {
        fleet: fleet(),
        fleet_name: "test".into(),
        node: key().public(),
        policy: 3,
        policy_expires: 0,
        quorum: Quorum { jurors: 1, faulty: 0, quorum: 1 },
        members: Vec::new(),
        ..sample::status(Vec::new())
    }
}

/// A juror's view in the last wave of a rollout: half the machines are healthy, and `more`. One in the second wave failed.
pub fn large_fleet(machines: u32, more: u32) -> Shown {
    let mut status = sample::status(Vec::new());
    let mut web = sample::rollout("web", 2);
    let member = status.members[0].clone();
    let vote = web.votes[0].clone();
    let failed = machines / 100;
    let targets = vec![(machines / 1000).max(1), (machines / 10).max(2), machines];
    let mut steps = vec![(0, Change::Began)];
    steps.extend((0..).zip(&targets).map(|(wave, end)| (30_000 + wave * 180_000, Change::Opened(*end))));
    status.members = Vec::new();
    web.votes = Vec::new();
    for rank in 0..machines {
        let mut member = member.clone();
        let mut vote = vote.clone();
        let node = groundswell_protocol::identity::PublicKey(Digest::of(&rank.to_le_bytes()).0);
        let opened =
            30_000 + targets.partition_point(|end| *end <= rank) as u64 * 180_000 + u64::from(node.0[0]) * 40;
        let last = if rank == failed { VoteState::Failed(Failure::Recovered) } else { VoteState::Healthy };
        let passed = if rank < targets[1] {
            opened + 60_000
        } else {
            460_000 + u64::from(rank) * 200_000 / u64::from(machines)
        };
        let votes =
            [(u64::from(node.0[1]) * 100, VoteState::Staged), (opened, VoteState::Trying), (passed, last)];
        let votes = &votes[..if rank < machines / 2 + more { 3 } else { 2 }];
        steps.extend(votes.iter().map(|(at, state)| (*at, Change::Voted(node, *state))));
        vote.rank = rank;
        vote.node = node;
        vote.state = votes.last().map(|(_, state)| *state);
        member.enrolment.node = node;
        member.enrolment.zone = format!("zone-{}", rank % 8);
        member.installed =
            vec![BeaconInstalled { rollout: web.rollout, healthy: vote.state == Some(VoteState::Healthy) }];
        status.members.push(member);
        web.votes.push(vote);
    }
    steps.sort_by_key(|(at, _)| *at);
    web.members = machines;
    web.open = machines;
    web.targets = targets;
    (Status { rollouts: vec![web], ..status }, steps)
}

#[async_trait::async_trait]
impl Backend for FakeBackend {
    async fn status(&self) -> AgentStatus {
        let shown = self.shown.lock().unwrap();
        AgentStatus {
            maintenance: Default::default(),
            history: Default::default(),
            receivers: Vec::new(),
            rollbacks: Vec::new(),
            hosts: Vec::new(),
            health: Default::default(),
            membership: Default::default(),
            version: env!("CARGO_PKG_VERSION").into(),
            pid: 1,
            started_unix_ms: self.started_unix_ms,
            now_unix_ms: shown.as_ref().map_or(2, |(_, steps)| steps[steps.len() - 1].0),
            node: shown.as_ref().map_or_else(status, |(status, _)| status.clone()),
            services: vec![],
            written: Vec::new(),
            components: Vec::new(),
            transfers: vec![],
            swarm: SwarmView::default(),
            counters: Counters::default(),
        }
    }

    async fn submit(&self, fact: SignedFact) -> InputVerdict {
        if Fact::read(fleet(), fact.clone()).is_err() {
            return InputVerdict::Refused(Refusal::OtherFleet);
        }
        let mut facts = self.facts.lock().unwrap();
        if facts.contains(&fact) {
            return InputVerdict::Known;
        }
        facts.push(fact);
        InputVerdict::Accepted
    }

    async fn trust(&self) -> Vec<SignedFact> {
        self.facts.lock().unwrap().clone()
    }

    async fn release(&self, _: RolloutId) -> Vec<SignedFact> {
        self.release.lock().unwrap().clone()
    }

    fn events(&self, after: u64) -> EventStream {
        self.log.subscribe(after)
    }

    async fn missing(&self, digests: Vec<Digest>) -> Vec<Digest> {
        let blobs = self.blobs.lock().unwrap();
        digests.into_iter().filter(|digest| !blobs.contains_key(digest)).collect()
    }

    async fn import(
        &self,
        digest: Digest,
        bytes: u64,
        body: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<(), ImportError> {
        if bytes > CAPACITY_BYTES {
            return Err(ImportError::NoSpace("the disk is full".to_owned()));
        }
        let mut content = Vec::new();
        let read = body.read_to_end(&mut content).await;
        read.map_err(|error| ImportError::Incomplete(error.to_string()))?;
        if Digest::of(&content) != digest || content.len() as u64 != bytes {
            return Err(ImportError::Mismatch);
        }
        self.blobs.lock().unwrap().insert(digest, content);
        Ok(())
    }

    async fn import_many(&self, blobs: Vec<(Digest, axum::body::Bytes)>) -> Result<(), ImportError> {
        for (digest, content) in blobs {
            self.import(digest, content.len() as u64, &mut &content[..]).await?;
        }
        Ok(())
    }

    async fn set_egress(&self, request: EgressRequest) -> Result<(), EgressError> {
        if request.permille < 1000 {
            return Err(BudgetError::Multiple(request.permille).into());
        }
        self.budgets.lock().unwrap().push(request);
        Ok(())
    }

    async fn reload(&self) -> Result<ReloadOutcome, ReloadError> {
        Ok(ReloadOutcome { changed: vec!["transfer".to_owned()], restart: vec!["listen".to_owned()] })
    }

    async fn rollouts(&self) -> Vec<RolloutRecord> {
        vec![]
    }

    fn timeline(&self, _: RolloutId, skipped: usize) -> Vec<Step> {
        self.shown.lock().unwrap().iter().flat_map(|(_, steps)| steps).skip(skipped).copied().collect()
    }

    fn metrics(&self) -> String {
        "# EOF\n".into()
    }
}

/// A running server in a directory of its own.
pub struct TestServer {
    pub directory: tempfile::TempDir,
    pub fake: FakeBackend,
    pub client: Client,
    pub stop: CancellationToken,
    pub serving: tokio::task::JoinHandle<()>,
    pub metrics: std::net::SocketAddr,
}

impl TestServer {
    pub async fn new() -> Self {
        Self::in_directory(tempfile::tempdir().unwrap()).await
    }

    /// Starts with a fresh backend, like a restarted agent.
    pub async fn in_directory(directory: tempfile::TempDir) -> Self {
        let socket = directory.path().join("agent.sock");
        let server = Server::bind(&socket, Some("127.0.0.1:0".parse().unwrap())).await.unwrap();
        let metrics = server.metrics_address().unwrap();
        let fake = FakeBackend::default();
        let stop = CancellationToken::new();
        let serving = tokio::spawn(server.serve(Arc::new(fake.clone()), stop.clone()));
        Self { directory, fake, client: Client::new(socket), stop, serving, metrics }
    }

    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("agent.sock")
    }

    pub async fn stop(self) -> tempfile::TempDir {
        self.stop.cancel();
        timeout(TEST_TIMEOUT, self.serving).await.unwrap().unwrap();
        self.directory
    }
}
