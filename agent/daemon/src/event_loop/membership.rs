//! This machine's place in the fleet: shares the newest documents with background tasks, and starts those tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use groundswell_api::calls::permit::Challenges;
use groundswell_api::calls::{Call, Caller, CopyView};
use groundswell_api::messages::{ImportView, MembershipView};
use groundswell_api::network::{JoinView, Notice, NoticeKind};
use groundswell_config::Config;
use groundswell_network::joining::asking::Asking;
use groundswell_network::joining::collectors;
use groundswell_network::joining::hearing::Hearing;
use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_protocol::node::{Event, Node};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_secrets::keyring::Keyring;
use groundswell_storage::copies::{CopyStore, RESTORING_RING};
use groundswell_storage::join_record::JoinRecord;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::backend::AgentBackend;
use super::{Agent, copying};
use crate::control::Backend;
use crate::migrations::Book;

const PASS_ON_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Membership {
    pub(super) identity: KeyPair,
    pub(super) documents: watch::Sender<Option<Arc<FleetBundle>>>,
    pub(super) hearing: Arc<Hearing>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) recovery_key: Option<PublicKey>,
    pub(super) challenges: Challenges,
    pub(super) migrations: std::sync::Mutex<Book>,
    /// What this machine keeps for others.
    pub(super) store: CopyStore,
    pub(super) fetching: tokio::sync::Mutex<()>,
    pub(super) copies: watch::Sender<BTreeMap<ComponentName, CopyView>>,
    join: watch::Sender<JoinView>,
    pub(super) imports: watch::Sender<Vec<ImportView>>,
    /// Fixed at the start.
    pub(super) is_device: bool,
}

impl Membership {
    pub(super) fn new(config: &Config, identity: KeyPair, record: Option<JoinRecord>, node: &Node) -> Self {
        groundswell_secrets::mask::follow_files(config.secret_files());
        let documents = watch::Sender::new(None);
        let guest = record
            .as_ref()
            .filter(|record| record.token.invitation.guest)
            .map(|record| record.labels.clone());
        let mut membership = Self {
            keyring: Arc::new(Keyring::new(identity.clone(), documents.subscribe(), guest, &config.data)),
            recovery_key: config
                .recovery_key
                .or(record.as_ref().and_then(|record| record.token.invitation.recovery_key)),
            // Guests must leave links for members.
            hearing: Arc::new(Hearing::new(
                identity.clone(),
                documents.subscribe(),
                record,
                config.links_max as usize / 2,
                config.component_names().into_iter().collect(),
            )),
            identity,
            documents,
            challenges: Challenges::default(),
            migrations: Book::open(&config.data).into(),
            store: CopyStore::new(config.data.join("copies"), Some(config.copies_bytes_max)),
            fetching: tokio::sync::Mutex::default(),
            copies: watch::Sender::default(),
            join: watch::Sender::default(),
            imports: watch::Sender::default(),
            is_device: false,
        };
        membership.update(node);
        membership.is_device = membership.should_be_device(config);
        membership
    }

    /// A device may lack the inventory that calls it one, so what it was told counts unless it has become an elector.
    fn should_be_device(&self, config: &Config) -> bool {
        let own = |bundle: Arc<FleetBundle>| {
            bundle.census()?.enrolment(bundle.census()?.member(&self.identity.public())?)
        };
        let was_told =
            config.device.is_some() || self.hearing.record.as_ref().is_some_and(JoinRecord::is_device);
        let is_guest = self.guest_record().is_some();
        self.bundle()
            .and_then(own)
            .map_or(was_told && !is_guest, |own| own.is_device() || was_told && !own.elector)
    }

    /// Conflicting policies make no bundle. The core reports them.
    fn update(&self, node: &Node) {
        if let Ok(bundle) = FleetBundle::from_facts(node.trust_facts()) {
            self.documents.send_replace(Some(Arc::new(bundle)));
        }
    }

    pub(super) fn bundle(&self) -> Option<Arc<FleetBundle>> {
        self.documents.borrow().clone()
    }

    pub(super) fn guest_record(&self) -> Option<&JoinRecord> {
        self.hearing.record.as_ref().filter(|record| record.token.invitation.guest)
    }

    pub(super) fn awaits_state(&self) -> bool {
        let ring = |bundle: Arc<FleetBundle>| {
            Some(bundle.census()?.enrolment(bundle.census()?.member(&self.identity.public())?)?.ring)
        };
        self.bundle().and_then(ring).is_some_and(|ring| ring == RESTORING_RING)
    }

    pub(super) fn view(&self) -> MembershipView {
        MembershipView {
            join: (self.hearing.record.is_some() && !self.hearing.is_enrolled())
                .then(|| self.join.borrow().clone()),
            busy: None,
            imports: self.imports.borrow().clone(),
            waiting: self.hearing.waiting_count(),
            copies: self.copies.borrow().values().cloned().collect(),
        }
    }
}

impl Agent {
    /// The tasks end when the set is dropped.
    pub(super) fn start_member_tasks(&self, backend: &AgentBackend) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let vitals = &self.vitals;
        if let Some(asking) = Asking::new(
            Arc::clone(&self.membership.hearing),
            self.link.clone(),
            self.membership.is_device,
            self.membership.join.clone(),
        ) {
            let backend = backend.clone();
            let joining =
                vitals.watch("joining", async move { asking.run(|fact| backend.submit(fact)).await });
            tasks.spawn(joining.map(drop));
        }
        let caller = backend.clone();
        self.membership.keyring.ask.get_or_init(|| {
            Box::new(move |node, call| {
                let caller = caller.clone();
                Box::pin(async move { caller.call(node, call).await })
            })
        });
        tasks.spawn(vitals.keep("calls", backend.clone().accept_calls()));
        tasks.spawn(vitals.keep("health", self.exchange.clone().run(backend.clone())));
        tasks.spawn(vitals.keep("troubles", backend.clone().notify_of_troubles()));
        tasks.spawn(vitals.keep("notifications", self.reporting.notifier.clone().run(backend.clone())));
        tasks.spawn(vitals.keep("traces", self.reporting.tracer.clone().run(backend.clone())));
        if !self.config.import_from.is_empty() {
            let folders = self.config.import_from.clone();
            tasks.spawn(
                vitals.keep("imports", backend.clone().watch_folders(folders, self.config.socket.clone())),
            );
        }
        tasks.spawn(vitals.keep("requests to join", pass_on_requests(backend.clone())));
        tasks.spawn(vitals.keep("retired copies", copying::remove_retired(Arc::clone(&self.membership))));
        tasks.spawn(
            vitals.keep("copies", copying::keep_all_copied(backend.clone(), self.config.data.clone())),
        );
        tasks
    }

    pub(super) fn follow_membership(&mut self, event: &Event) {
        match event {
            Event::Policy { .. } | Event::Census { .. } | Event::Inventory { .. } => {
                self.membership.update(&self.node);
                self.link.set_devices(self.node.devices().iter().copied().collect());
            }
            Event::Imported { .. } => self.save_imported(),
            Event::Synced { .. } => self.has_synced = true,
            _ => {}
        }
    }

    /// A change of role needs a new agent. Its services go on running.
    pub(super) fn follow_role(&mut self) {
        if self.is_supervised() && self.hand_over_at.is_none() && self.role_notice().is_some() {
            tracing::info!("The agent starts again, since this machine's role has changed.");
            self.begin_handover();
        }
    }

    fn is_supervised(&self) -> bool {
        self.launched.is_some() || std::env::var_os("NOTIFY_SOCKET").is_some()
    }

    pub(super) fn role_notice(&self) -> Option<Notice> {
        let should = self.membership.should_be_device(&self.config);
        (should != self.membership.is_device).then(|| Notice {
            kind: NoticeKind::Device,
            node: None,
            what: format!("this machine is {} a device", if should { "now" } else { "no longer" }),
            todo: match self.is_supervised() {
                true => "wait a moment: its agent restarts by itself".to_owned(),
                false => "end its agent with SIGHUP, and start it again".to_owned(),
            },
        })
    }

    /// Whether this agent could learn of a stop, and as a member also vote.
    pub(super) fn is_connected(&self) -> bool {
        if let Some(status) = self.node.check_in_status(self.clock.now()) {
            // The core ends a trial that has no check-in, unless it came from a file.
            return status.answered_ms_ago.is_some() || !self.node.imported().is_empty();
        }
        let own = self.link.own_node();
        let hearing = &self.membership.hearing;
        let is_alone = self
            .membership
            .bundle()
            .is_some_and(|bundle| bundle.census().is_some_and(|census| census.electors().eq([own])));
        let hears = self.has_synced && self.link.connected().iter().any(|node| hearing.is_member(node));
        (is_alone || hears) && (self.node.can_vote() || !hearing.is_enrolled())
    }
}

async fn pass_on_requests(backend: AgentBackend) {
    loop {
        tokio::time::sleep(PASS_ON_EVERY).await;
        let requests = backend.membership.hearing.take_due();
        let others = collectors(&backend.membership.documents.subscribe())
            .into_iter()
            .filter(|node| *node != backend.link.own_node() && !requests.is_empty());
        // The next round repeats them.
        futures::future::join_all(
            others.map(|node| backend.call::<()>(node, Call::Heard { requests: requests.clone() })),
        )
        .await;
    }
}
