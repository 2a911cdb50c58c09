//! Lets a standby take over a service with `failover`. The rules are in `groundswell_protocol::failover`.
//!
//! | module | job |
//! |---|---|
//! | `plan` | what the signed documents say of each service |
//! | `book` | this machine's participants, each with a file in `failover/` |
//! | `fences` | writes the leases down, where the services' guards read them |
//! | `owner` | finds the snapshots that standbys may take over with |
//! | `standby` | keeps a copy ready, and restores it after an election |
//! | `findings` | what `swell status` says |
//!
//! The core gets the records, and then places the service on its new owner. Names, routes, policies and backups follow
//! from that. In a fleet that never had `failover`, nothing is sent and no timer runs.

mod book;
mod fences;
mod findings;
mod owner;
mod plan;
mod standby;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{Caller as _, request};
use groundswell_components::status::Statuses;
use groundswell_protocol::failover::{Answer, Question, Record, Request};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_storage::blocking;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::book::Book;
use self::fences::Fences;
use self::owner::Supply;
use self::plan::Plan;
use self::standby::Standby;
use crate::copies::Copies;
use crate::finding::Finding;
use crate::mailbox::Mailbox;
use crate::peers::Peers;

const TICK: Duration = Duration::from_secs(1);
/// The pause for a service that has had failover. A former standby may still have a copy to remove.
const IDLE_TICK: Duration = Duration::from_secs(30);
/// How long an agent that ends waits for the grantors to note that.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(15);
const FAREWELL_POLL: Duration = Duration::from_millis(50);

pub(crate) struct Failovers {
    data: PathBuf,
    /// It is held while the disk is written, so only threads that may block take it.
    book: Mutex<Book>,
    plan: watch::Sender<Arc<Plan>>,
    records: watch::Sender<Vec<Record>>,
    findings: watch::Sender<Vec<Finding>>,
    copies: Arc<Copies>,
    statuses: Statuses,
    peers: Peers,
    mailbox: Mailbox,
}

impl Failovers {
    pub(crate) fn open(
        data: &Path,
        key: KeyPair,
        copies: Arc<Copies>,
        statuses: Statuses,
        peers: Peers,
        mailbox: Mailbox,
    ) -> Arc<Self> {
        let book = Book::open(data, key, Fences::new(data, statuses.clone()));
        Arc::new(Self {
            data: data.to_owned(),
            records: watch::Sender::new(book.records()),
            book: Mutex::new(book),
            plan: watch::Sender::default(),
            findings: watch::Sender::default(),
            copies,
            statuses,
            peers,
            mailbox,
        })
    }

    /// Returns the records that the core is to follow.
    pub(crate) fn records(&self) -> watch::Receiver<Vec<Record>> {
        self.records.subscribe()
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.findings.borrow().clone()
    }

    /// Reads the documents again if they have changed. The core must have started.
    pub(crate) fn follow(&self, node: &Node) {
        if self.plan.borrow().is_current(node) {
            return;
        }
        let Some(census) = self.peers.census() else { return };
        let records = self.records.borrow().clone();
        self.plan.send_replace(Arc::new(Plan::read(node, self.peers.own_node(), census, &records)));
    }

    pub(crate) async fn answer(
        self: &Arc<Self>,
        caller: NodeId,
        group: GroupId,
        question: Question,
    ) -> io::Result<Option<Answer>> {
        self.with_book(move |book| {
            book.drive(group, |participant, situation| participant.answer(situation, caller, &question))
        })
        .await
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut plan = self.plan.subscribe();
        let mut started = BTreeSet::new();
        let mut tasks = JoinSet::new();
        loop {
            plan.mark_unchanged();
            for group in self.with_book(|book| book.groups()).await.unwrap_or_default() {
                if started.insert(group) {
                    tasks.spawn(Arc::clone(&self).keep_calling(group));
                    tasks.spawn(Arc::clone(&self).keep_data(group));
                }
            }
            tokio::select! {
                _ = plan.changed() => {}
                // Only a panic ends one of them, and the agent must then start anew.
                Some(_) = tasks.join_next() => return,
            }
        }
    }

    /// Asks the grantors to wait longer for this machine, and returns once enough of them know.
    pub(crate) async fn announce_leaving(self: &Arc<Self>) {
        let farewell = async {
            let requests = self.with_book(Book::leave).await.unwrap_or_default();
            let mut calls = FuturesUnordered::from_iter(
                requests.into_iter().map(|(group, request)| self.call(group, request)),
            );
            // `keep_calling` repeats a call that has failed.
            while self.with_book(|book| book.is_absence_unannounced()).await.unwrap_or(false) {
                tokio::select! {
                    Some(()) = calls.next() => {}
                    () = sleep(FAREWELL_POLL) => {}
                }
            }
        };
        // If too few hear of it, the standbys wait the usual time.
        let _ = timeout(FAREWELL_TIMEOUT, farewell).await;
    }

    async fn keep_calling(self: Arc<Self>, group: GroupId) -> io::Result<()> {
        let mut calls = FuturesUnordered::new();
        loop {
            let requests = self.with_book(move |book| book.tick(group)).await?;
            calls.extend(requests.into_iter().map(|request| self.call(group, request)));
            tokio::select! {
                Some(()) = calls.next() => {}
                () = self.pause(group) => {}
            }
        }
    }

    async fn call(self: &Arc<Self>, group: GroupId, request: Request) {
        let call = request::Failover { group, question: request.question.clone() };
        let Ok(Some(answer)) = self.peers.ask(request.to, &call).await else { return };
        let taken = self.with_book(move |book| {
            book.drive(group, |participant, situation| participant.take_answer(situation, &request, answer))
        });
        // This fails only while the agent ends.
        let _ = taken.await;
    }

    /// Does the slow work on snapshots, which must never delay a renewal.
    async fn keep_data(self: Arc<Self>, group: GroupId) -> io::Result<()> {
        let mut supply = Supply::default();
        let mut standby = Standby::new(Arc::clone(&self), group);
        loop {
            if let Some(role) = self.with_book(move |book| book.role(group)).await? {
                supply = supply.update(&self, group, &role).await?;
                standby.work(&role).await?;
            }
            self.pause(group).await;
        }
    }

    async fn pause(self: &Arc<Self>, group: GroupId) {
        let mut plan = self.plan.subscribe();
        sleep(TICK).await;
        let has_failover = plan.borrow().services.get(&group).is_some_and(|service| service.terms.is_some());
        if !has_failover && self.with_book(move |book| book.is_over(group)).await.unwrap_or(false) {
            // Either end of the wait is a reason to look again.
            let _ = timeout(IDLE_TICK, plan.changed()).await;
        }
    }

    /// Works on the book under the newest plan. Leases are written before anybody else can see the result.
    async fn with_book<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Book) -> T + Send + 'static,
    ) -> io::Result<T> {
        let failovers = Arc::clone(self);
        blocking(move || {
            let mut book = failovers.book.lock();
            let plan = Arc::clone(&failovers.plan.borrow());
            book.follow(plan);
            let output = work(&mut book);
            book.write_leases();

            let records = book.records();
            if *failovers.records.borrow() != records {
                failovers.records.send_replace(records);
            }
            failovers.findings.send_replace(findings::list(&mut book));
            Ok(output)
        })
        .await
    }
}
