//! Connects the core's wait for a migration to the lease, the other members and the component.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use groundswell_api::calls::migration::{Migration, Standing, Step};
use groundswell_api::calls::{Caller as _, request};
use groundswell_protocol::committee::Committee;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::DriverError;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::copies::blocking;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{Attempt, Book, Grantors};
use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::peers::Peers;

/// How many requests of the core may wait for the runner.
const PENDING_MAX: usize = 256;

/// This machine's two roles in migrations: it wants their outcomes, and it grants leases to others. Clones share it.
#[derive(Clone)]
pub(crate) struct Migrations {
    book: Arc<Mutex<Book>>,
    pending: mpsc::Sender<(RolloutId, ComponentName)>,
}

/// The task that makes this machine's attempts. They end with it.
pub(crate) struct MigrationRunner {
    pending: mpsc::Receiver<(RolloutId, ComponentName)>,
    membership: Arc<Membership>,
    peers: Peers,
    mailbox: Mailbox,
}

impl Migrations {
    pub(crate) fn open(
        data: &Path,
        membership: Arc<Membership>,
        peers: Peers,
        mailbox: Mailbox,
    ) -> (Self, MigrationRunner) {
        let (sender, receiver) = mpsc::channel(PENDING_MAX);
        let migrations = Self { book: Arc::new(Mutex::new(Book::open(data))), pending: sender };
        (migrations, MigrationRunner { pending: receiver, membership, peers, mailbox })
    }

    /// Tries to run a rollout's migration or to learn its outcome, which then reaches the loop as `Request::Migrated`.
    pub(crate) fn begin(&self, rollout: RolloutId, component: ComponentName) {
        // If the queue is full, the core asks again.
        let _ = self.pending.try_send((rollout, component));
    }

    /// Answers a member as a grantor.
    pub(crate) async fn answer(&self, caller: NodeId, request: request::Migration) -> io::Result<Standing> {
        let book = Arc::clone(&self.book);
        blocking(move || {
            let mut book = book.lock().unwrap_or_else(PoisonError::into_inner);
            book.answer((caller, request.token), request.migration, request.step)
        })
        .await
    }
}

impl MigrationRunner {
    /// Begins an attempt for each migration that the core waits for, unless one is under way.
    pub(crate) async fn run(mut self) {
        let mut attempts = BTreeMap::<RolloutId, AbortOnDropHandle<()>>::new();
        while let Some((rollout, component)) = self.pending.recv().await {
            attempts.retain(|_, attempt| !attempt.is_finished());
            if attempts.contains_key(&rollout) {
                continue;
            }
            let Some(electors) = self.electors(rollout, component) else { continue };
            let task = tokio::spawn(attempt(electors, self.mailbox.clone()));
            attempts.insert(rollout, AbortOnDropHandle::new(task));
        }
    }

    /// Returns `None` while this machine knows no census, or not its own ring.
    fn electors(&self, rollout: RolloutId, component: ComponentName) -> Option<Electors> {
        let census = self.peers.census()?;
        let ring = self.membership.keyring.labels()?.ring;
        Some(Electors {
            peers: self.peers.clone(),
            nodes: Committee::DutyGrantors.members(&census),
            migration: Migration { component, rollout, ring },
            token: getrandom::u64().ok()?,
        })
    }
}

async fn attempt(electors: Electors, mailbox: Mailbox) {
    let Migration { rollout, component, .. } = electors.migration.clone();
    let random = || getrandom::u32().unwrap_or(0);
    let migrate = |deadline| {
        mailbox.ask(move |answer| Request::Migrate { rollout, component, deadline, answer }).map(Result::ok)
    };
    if let Some(outcome) = Attempt(electors).run(random, migrate).await {
        mailbox.tell(Request::Migrated(rollout, outcome.map_err(DriverError::Local))).await;
    }
}

/// The grantors of one attempt, reached by calls.
struct Electors {
    peers: Peers,
    nodes: Vec<NodeId>,
    migration: Migration,
    token: u64,
}

impl Grantors for Electors {
    fn count(&self) -> usize {
        self.nodes.len()
    }

    async fn ask(&self, index: usize, step: Step) -> Option<Standing> {
        let request = request::Migration { migration: self.migration.clone(), token: self.token, step };
        self.peers.ask(*self.nodes.get(index)?, &request).await.ok()
    }
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use groundswell_api::calls::{Call, Request as _};
    use groundswell_protocol::digest::Digest;
    use tokio::time::sleep;

    use super::*;
    use crate::mailbox::respond;
    use crate::testing::{TestMembers, web};

    fn start(members: &TestMembers, number: u8) -> (Migrations, mpsc::Receiver<Request>) {
        let config = members.config(number, "");
        let (mailbox, requests) = Mailbox::new();
        let (migrations, runner) = Migrations::open(
            &config.data,
            members.membership(number, &config),
            members.peers(number),
            mailbox,
        );
        tokio::spawn(runner.run());

        let grantor = migrations.clone();
        members.network.serve(members.node(number), move |incoming| {
            let Call::Migration { migration, token, step } = incoming.call else { panic!("another call") };
            let grantor = grantor.clone();
            async move {
                let standing =
                    grantor.answer(incoming.caller, request::Migration { migration, token, step }).await?;
                request::Migration::answer(&standing)
            }
        });
        (migrations, requests)
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_machine_migrates_and_the_next_only_learns_the_outcome() {
        let members = TestMembers::new(3);
        let (first, mut first_loop) = start(&members, 0);
        let (second, mut second_loop) = start(&members, 1);
        let rollout = RolloutId(Digest([1; 32]));

        first.begin(rollout, web());
        first.begin(rollout, web());
        let Some(Request::Migrate { answer, .. }) = first_loop.recv().await else {
            panic!("it has no lease")
        };
        respond(answer, Ok(()));
        assert!(matches!(first_loop.recv().await, Some(Request::Migrated(_, Ok(())))));

        second.begin(rollout, web());
        assert!(matches!(second_loop.recv().await, Some(Request::Migrated(_, Ok(())))));
        sleep(Duration::from_secs(60)).await;
        assert!(first_loop.is_empty(), "there was one attempt");
    }
}
