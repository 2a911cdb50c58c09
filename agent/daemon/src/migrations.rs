//! Runs a release's migration once for each ring, and never two of a component together there.
//!
//! The core holds a trial back until it hears how the migration has ended. *Grantors* are the members that give one
//! machine at a time the lease to run it. Each answers with a [`Standing`]: free, granted, taken by another, or ended.
//!
//! 1. The event loop calls [`Migrations::begin`], which queues a command.
//! 2. [`MigrationRunner`] takes it, and spawns `MigrationJob::attempt`, which calls `duties::attempt`.
//! 3. That asks the grantors through `MigrationJob::ask`. They reply in [`Migrations::answer`].
//! 4. If it gets the lease, it calls `MigrationJob::run`. That has the databases saved, and then its `Request::Migrate`
//!    has the component's task save its own state and run the hook.
//! 5. The outcome, from the hook or from the grantors, reaches the loop's mailbox as `Request::Migrated`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{Caller as _, request};
use groundswell_components::jobs::OneOffError;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::duty::{self, Conclusion, Holder, JobEnd, Migration, Standing};
use groundswell_protocol::node::{DriverError, Event};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_storage::blocking;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::duties::{self, Grantor, Job, Lease};
use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::migration_snapshots;
use crate::peers::Peers;

/// How many grantors one look tries, and the pause before each next one.
const LOOKS_MAX: u32 = 4;
const LOOK_STAGGER: Duration = Duration::from_millis(700);

/// This machine's two roles in migrations: it wants their outcomes, and it grants leases to others. Clones share it.
#[derive(Clone)]
pub(crate) struct Migrations {
    grantor: Arc<Grantor<Migration>>,
    membership: Arc<Membership>,
    /// The queue has no bound, since an abort must not be lost and the runner waits for nothing else.
    commands: mpsc::UnboundedSender<Command>,
}

enum Command {
    /// The census is the one under which the core has allowed it.
    Begin(RolloutId, ComponentName, Arc<Census>),
    Abort(RolloutId),
    AbortAll,
}

/// The task that makes this machine's attempts. They end with it.
pub(crate) struct MigrationRunner {
    commands: mpsc::UnboundedReceiver<Command>,
    attempts: BTreeMap<RolloutId, RunningAttempt>,
    membership: Arc<Membership>,
    peers: Peers,
    mailbox: Mailbox,
}

struct RunningAttempt {
    task: AbortOnDropHandle<()>,
    abort: CancellationToken,
}

impl Migrations {
    pub(crate) fn open(
        data: &Path,
        membership: Arc<Membership>,
        peers: Peers,
        mailbox: Mailbox,
    ) -> (Self, MigrationRunner) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let grantor = Arc::new(Grantor::open(data, "migrations.json"));
        let migrations = Self { grantor, membership: Arc::clone(&membership), commands: sender };
        let runner =
            MigrationRunner { commands: receiver, attempts: BTreeMap::new(), membership, peers, mailbox };
        (migrations, runner)
    }

    /// Tries to run a rollout's migration or to learn its outcome, which then reaches the loop as `Request::Migrated`.
    pub(crate) fn begin(&self, rollout: RolloutId, component: ComponentName) {
        if let Some(census) = self.census() {
            let _ = self.commands.send(Command::Begin(rollout, component, census));
        }
    }

    fn census(&self) -> Option<Arc<Census>> {
        self.membership.bundle()?.census().cloned()
    }

    /// Ends the migration of a rollout that is stopped, so that the next release need not wait for it. A machine that is
    /// retired ends all.
    pub(crate) fn observe(&self, event: &Event) {
        let command = match event {
            Event::Stopped { rollout, .. } => Command::Abort(*rollout),
            Event::Census { .. } if self.membership.is_retired() => Command::AbortAll,
            _ => return,
        };
        let _ = self.commands.send(command);
    }

    /// Answers a member as a grantor.
    pub(crate) async fn answer(&self, caller: NodeId, request: request::Migration) -> io::Result<Standing> {
        if self.membership.is_retired() {
            return Err(io::Error::other("it was retired, and grants no lease"));
        }
        // The shared voters' leases must run out, since an environment's own may never hear of them (S27).
        let is_outdated =
            !request.has_own_voters && self.census().is_some_and(|census| census.has_own_voters());
        if is_outdated && request.step == duty::Step::Acquire {
            return Ok(Standing::Taken);
        }
        let grantor = Arc::clone(&self.grantor);
        let asker = Holder { node: caller, token: request.token };
        blocking(move || grantor.answer(asker, request.migration, request.step)).await
    }
}

impl MigrationRunner {
    pub(crate) async fn run(mut self) {
        while let Some(command) = self.commands.recv().await {
            self.attempts.retain(|_, attempt| !attempt.task.is_finished());
            match command {
                Command::Begin(rollout, component, census) => self.begin(rollout, component, &census),
                Command::Abort(rollout) => {
                    if let Some(attempt) = self.attempts.get(&rollout) {
                        attempt.abort.cancel();
                    }
                }
                Command::AbortAll => {
                    for attempt in self.attempts.values() {
                        attempt.abort.cancel();
                    }
                }
            }
        }
    }

    /// Begins an attempt, unless one is under way. The core asks again for as long as it waits.
    fn begin(&mut self, rollout: RolloutId, component: ComponentName, census: &Census) {
        if self.attempts.contains_key(&rollout) || self.membership.is_retired() {
            return;
        }
        let Some(labels) = self.membership.keyring.labels() else { return };

        let job = MigrationJob {
            grantors: Committee::DutyGrantors.members_in(census, &labels.ring),
            has_own_voters: census.has_own_voters(),
            migration: Migration { component, rollout, ring: labels.ring },
            peers: self.peers.clone(),
            mailbox: self.mailbox.clone(),
        };
        let abort = CancellationToken::new();
        let task = tokio::spawn(job.attempt(abort.clone()));
        self.attempts.insert(rollout, RunningAttempt { task: AbortOnDropHandle::new(task), abort });
    }
}

struct MigrationJob {
    migration: Migration,
    grantors: Vec<NodeId>,
    has_own_voters: bool,
    peers: Peers,
    mailbox: Mailbox,
}

impl MigrationJob {
    /// Asks one grantor how the migration stands, and the next ones while that is silent. Any answer will do, and
    /// without one this machine would claim the lease from all, as would many others of its wave.
    async fn look(&self, first: NodeId, call: &request::Migration) -> Option<Standing> {
        let mut grantors = self.grantors.clone();
        let place = grantors.iter().position(|node| *node == first)?;
        grantors.rotate_left(place);

        let mut replies = FuturesUnordered::new();
        for (turn, node) in (0..LOOKS_MAX).zip(grantors) {
            replies.push(async move {
                sleep(LOOK_STAGGER * turn).await;
                self.peers.ask(node, call).await
            });
        }
        while let Some(reply) = replies.next().await {
            if let Ok(standing) = reply {
                return Some(standing);
            }
        }
        None
    }

    /// Makes one attempt, and tells the core if that has found an outcome.
    async fn attempt(self, abort: CancellationToken) {
        let outcome = match duties::attempt(&self, self.grantors.clone(), abort).await {
            Conclusion::Ended(outcome) => outcome,
            Conclusion::NotStarted(why) => Err(format!("its migration cannot run: {why}")),
            Conclusion::Open => return,
        };
        self.mailbox
            .tell(Request::Migrated(self.migration.rollout, outcome.map_err(DriverError::Local)))
            .await;
    }
}

impl Job for MigrationJob {
    async fn ask(&self, request: &duty::Request) -> Option<Standing> {
        let call = request::Migration {
            migration: self.migration.clone(),
            token: request.token,
            step: request.step.clone(),
            has_own_voters: self.has_own_voters,
        };
        if request.step == duty::Step::Look {
            return self.look(request.grantor, &call).await;
        }
        self.peers.ask(request.grantor, &call).await.ok()
    }

    async fn run(&self, lease: Lease) -> JobEnd {
        let saving = migration_snapshots::save_all(&self.migration, &self.peers, &self.mailbox);
        match lease.stop.run_until_cancelled(saving).await {
            Some(Ok(())) => {}
            Some(Err(unsaved)) => return JobEnd::NotStarted(unsaved.to_string()),
            None => return JobEnd::NotStarted("it was stopped during its snapshots".to_owned()),
        }

        let Migration { rollout, component, .. } = self.migration.clone();
        match self.mailbox.ask(|answer| Request::Migrate { rollout, component, lease, answer }).await {
            Ok(Ok(())) => JobEnd::Ran(Ok(())),
            Ok(Err(OneOffError::Failed(why))) => JobEnd::Ran(Err(why)),
            Ok(Err(OneOffError::NotStarted(why))) => JobEnd::NotStarted(why),
            Err(_) => JobEnd::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {

    use groundswell_api::calls::{Call, Request as _};
    use groundswell_protocol::digest::Digest;
    use tokio::time::timeout;

    use super::*;
    use crate::mailbox::Databases;
    use crate::mailbox::respond;
    use crate::testing::{TestMembers, web};

    /// Answers for a fleet without databases, and passes all other requests on.
    async fn reach_no_database(mut requests: mpsc::Receiver<Request>, others: mpsc::Sender<Request>) {
        while let Some(request) = requests.recv().await {
            match request {
                Request::Databases(_, _, answer) => respond(answer, Some(Databases::none())),
                other => drop(others.send(other).await),
            }
        }
    }

    fn start(members: &TestMembers, number: u8) -> (Migrations, mpsc::Receiver<Request>) {
        let config = members.config(number, "");
        let (mailbox, all_requests) = Mailbox::new();
        let (others, requests) = mpsc::channel(8);
        tokio::spawn(reach_no_database(all_requests, others));
        let (migrations, runner) = Migrations::open(
            &config.data,
            members.membership(number, &config),
            members.peers(number),
            mailbox,
        );
        tokio::spawn(runner.run());

        let grantor = migrations.clone();
        members.network.serve(members.node(number), move |incoming| {
            let Call::Migration { migration, token, step, has_own_voters } = incoming.call else {
                panic!("another call")
            };
            let grantor = grantor.clone();
            async move {
                let standing = grantor
                    .answer(incoming.caller, request::Migration { migration, token, step, has_own_voters })
                    .await?;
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

    #[tokio::test(start_paused = true)]
    async fn a_look_goes_past_dead_grantors() {
        let members = TestMembers::new(5);
        let ended = |_| std::future::ready(request::Migration::answer(&Standing::Ended(Ok(()))));
        members.network.serve(members.node(1), ended);
        let migration =
            Migration { component: web(), rollout: RolloutId(Digest([1; 32])), ring: String::new() };
        let call = request::Migration {
            migration: migration.clone(),
            token: 1,
            step: duty::Step::Look,
            has_own_voters: false,
        };
        let peers = members.peers(2);
        let grantors = peers.committee(Committee::DutyGrantors);
        let job =
            MigrationJob { migration, grantors, has_own_voters: false, peers, mailbox: Mailbox::new().0 };
        assert_eq!(job.look(members.node(4), &call).await, Some(Standing::Ended(Ok(()))));
    }

    #[tokio::test]
    async fn a_grantor_with_own_voters_gives_no_lease_to_a_machine_that_asks_the_shared_ones() {
        let members = TestMembers::new(1);
        members.give_own_voters();
        let (migrations, _requests) = start(&members, 0);
        let migration =
            Migration { component: web(), rollout: RolloutId(Digest([1; 32])), ring: String::new() };
        for (has_own_voters, standing) in [(false, Standing::Taken), (true, Standing::Granted)] {
            let call = request::Migration {
                migration: migration.clone(),
                token: 1,
                step: duty::Step::Acquire,
                has_own_voters,
            };
            assert_eq!(migrations.answer(members.node(0), call).await.unwrap(), standing);
        }
    }

    #[tokio::test]
    async fn an_abort_stops_the_migration_and_frees_its_lease() {
        let members = TestMembers::new(1);
        let (migrations, mut requests) = start(&members, 0);
        let rollout = RolloutId(Digest([1; 32]));
        migrations.begin(rollout, web());
        let Some(Request::Migrate { lease, answer, .. }) = requests.recv().await else {
            panic!("it has no lease")
        };
        assert!(!lease.deadline.borrow().has_passed());

        assert!(migrations.commands.send(Command::Abort(rollout)).is_ok());
        timeout(Duration::from_secs(30), lease.stop.cancelled()).await.unwrap();
        respond(answer, Err(OneOffError::Failed("stopped".to_owned())));
        assert!(matches!(requests.recv().await, Some(Request::Migrated(_, Err(_)))));

        migrations.begin(RolloutId(Digest([2; 32])), web());
        let next = timeout(Duration::from_secs(30), requests.recv()).await.unwrap();
        assert!(matches!(next, Some(Request::Migrate { .. })));
    }

    #[tokio::test]
    async fn a_retired_machine_ends_its_migration_and_grants_no_lease() {
        let members = TestMembers::new(2);
        let _other = start(&members, 0);
        let (migrations, mut requests) = start(&members, 1);
        let rollout = RolloutId(Digest([1; 32]));
        migrations.begin(rollout, web());
        let Some(Request::Migrate { lease, answer: _running, .. }) = requests.recv().await else {
            panic!("it has no lease")
        };

        members.enrol_first(1);
        migrations.membership.update(members.bundle().facts());
        migrations.observe(&Event::Census { version: 1, members: 1 });
        timeout(Duration::from_secs(30), lease.stop.cancelled()).await.unwrap();

        let migration = Migration { component: web(), rollout, ring: String::new() };
        let call =
            request::Migration { migration, token: 1, step: duty::Step::Acquire, has_own_voters: false };
        assert!(migrations.answer(members.node(0), call).await.is_err());
    }
}
