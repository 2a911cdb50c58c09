//! What the tests of parts share: members on a network in memory, and a stand-in for the event loop.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use groundswell_api::calls::memory::{MemoryNetwork, MemoryTransport};
use groundswell_api::calls::{Answers, Transport};
use groundswell_api::network::Route;
use groundswell_config::Config;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::testing::{Keys, enrolment, first_policy};
use tokio::sync::watch;

use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::peers::{Network, Peers};

/// The documents and keys of some electors, which are numbered in the order of the census. No agent runs.
pub(crate) struct TestMembers {
    pub(crate) network: MemoryNetwork,
    pub(crate) keys: Keys,
    /// Whom [`Self::peers`] shows as linked. Calls reach the others too.
    pub(crate) linked: Vec<NodeId>,
    /// The seed of each member's key.
    seeds: Vec<u8>,
    documents: watch::Sender<Option<Arc<FleetBundle>>>,
    folder: tempfile::TempDir,
}

impl TestMembers {
    pub(crate) fn new(count: u8) -> Self {
        let mut seeds = Vec::from_iter(0..count);
        seeds.sort_by_cached_key(|seed| identity(*seed).public());
        let members = Self {
            network: MemoryNetwork::default(),
            keys: Keys::new(60),
            linked: Vec::new(),
            seeds,
            documents: watch::Sender::default(),
            folder: tempfile::tempdir().unwrap(),
        };
        members.enrol_first(count);
        members
    }

    /// Replaces the census by one of the first `count` members.
    pub(crate) fn enrol_first(&self, count: u8) {
        let template = enrolment(0);
        let enrolments = Vec::from_iter(
            (0..count).map(|number| Enrolment { node: self.node(number), ..template.clone() }),
        );
        self.replace_census(Census::new(1, 1, Digest([0; 32]), &enrolments));
    }

    /// Replaces the census by one under which each environment has its own voters.
    pub(crate) fn give_own_voters(&self) {
        let members = self.bundle().census().unwrap().enrolments();
        self.replace_census(Census {
            needs_agent: OWN_VOTERS_SINCE,
            ..Census::new(1, 1, Digest([0; 32]), &members)
        });
    }

    fn replace_census(&self, census: Census) {
        let census = Statement::Census(Arc::new(census));
        let mut bundle = FleetBundle::from_first_policy(first_policy(&self.keys)).unwrap();
        bundle.add(Fact::sign(bundle.fleet(), census, &[&self.keys.enrol])).unwrap();
        self.documents.send_replace(Some(Arc::new(bundle)));
    }

    pub(crate) fn node(&self, number: u8) -> NodeId {
        identity(self.seeds[usize::from(number)]).public()
    }

    pub(crate) fn key(&self, number: u8) -> KeyPair {
        identity(self.seeds[usize::from(number)])
    }

    pub(crate) fn bundle(&self) -> Arc<FleetBundle> {
        self.documents.borrow().clone().unwrap()
    }

    pub(crate) fn peers(&self, number: u8) -> Peers {
        let network =
            TestNetwork { transport: self.network.transport(self.node(number)), linked: self.linked.clone() };
        Peers::new(self.node(number), self.documents.subscribe(), network)
    }

    /// Returns a configuration with these further lines. Its data folder exists.
    pub(crate) fn config(&self, number: u8, lines: &str) -> Config {
        let data = self.folder.path().join(number.to_string());
        std::fs::create_dir_all(&data).unwrap();
        Config::parse(&format!("data = '{}'\nfleet = 'fleet'\n{lines}", data.display()), &data).unwrap()
    }

    pub(crate) fn membership(&self, number: u8, config: &Config) -> Arc<Membership> {
        Arc::new(Membership::new(
            config,
            identity(self.seeds[usize::from(number)]),
            None,
            self.bundle().facts(),
        ))
    }
}

fn identity(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

struct TestNetwork {
    transport: MemoryTransport,
    linked: Vec<NodeId>,
}

impl Transport for TestNetwork {
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>> {
        self.transport.deliver(node, message)
    }
}

impl Network for TestNetwork {
    fn open(&self, _: NodeId) -> BoxFuture<'_, io::Result<PieceStream>> {
        Box::pin(async { Err(io::ErrorKind::NotConnected.into()) })
    }

    fn linked(&self) -> Vec<NodeId> {
        self.linked.clone()
    }

    fn routes(&self) -> Vec<Route> {
        Vec::new()
    }

    fn own_addresses(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Returns a mailbox whose requests go to `handle`.
pub(crate) fn fake_loop(mut handle: impl FnMut(Request) + Send + 'static) -> Mailbox {
    let (mailbox, mut requests) = Mailbox::new();
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            handle(request);
        }
    });
    mailbox
}

pub(crate) fn web() -> ComponentName {
    ComponentName::new("web").unwrap()
}
