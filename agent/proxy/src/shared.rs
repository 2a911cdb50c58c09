//! The state that all connections of a proxy share: the agent's latest [`Route`], the counts for the next [`Report`],
//! and the signal to shut down.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use groundswell_release::definition::{Answers, Network};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::budget::Budget;
use crate::control::{self, Report, Route};
use crate::kept;
use crate::ledger::Ledger;

/// How long a route holds unless the agent sends it again. It must end with the agent that judges by it.
pub(crate) const ROUTE_LIFETIME: Duration = Duration::from_secs(10);
/// How long a model's proxy waits for relayed connections at its end. Two versions of a model are too large to keep for
/// connections that may never end by themselves.
const MODEL_RELAY_TIME: Duration = Duration::from_secs(5);
/// How long it may take to accept all connections that have queued for a start.
const BACKLOG_TIME: Duration = Duration::from_secs(5);
/// How often an ending proxy checks whether its successor has been stopped too.
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Proxy {
    /// Set if the program serves a model.
    pub(crate) answers: Option<Answers>,
    /// The program is our own server of a folder.
    pub(crate) serves_files: bool,
    /// The proxies before this one whose headers count. `None` believes every client.
    pub(crate) trusted: Option<Vec<Network>>,
    /// The hashed files of the service's versions.
    pub(crate) kept: Option<kept::Reader>,
    /// Cancelled when the proxy begins to shut down.
    pub(crate) ending: CancellationToken,
    /// The tasks that serve connections.
    pub(crate) work: TaskTracker,
    /// Connections that pass through unread.
    pub(crate) relays: TaskTracker,
    state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The agent's latest route, and when it came.
    route: Option<(Route, Instant)>,
    pub(crate) report: Report,
    pub(crate) ledger: Ledger,
    pub(crate) budget: Budget,
    /// Picks among another version's proxies, round-robin.
    turn: usize,
    /// When it began to accept clients.
    opened_at: Option<Instant>,
    /// The agent waits on this for the last report.
    awaits_crash: Option<UnixStream>,
}

impl State {
    pub(crate) fn mark_open(&mut self) {
        self.opened_at = Some(Instant::now());
    }

    /// Whether its clients may be ones that have queued while no version ran.
    pub(crate) fn has_just_opened(&self) -> bool {
        self.opened_at.is_some_and(|at| at.elapsed() < BACKLOG_TIME)
    }

    pub(crate) fn set_route(&mut self, route: Route) {
        self.route = Some((route, Instant::now()));
    }

    /// Returns the agent's route, unless it has expired.
    pub(crate) fn route(&self) -> Option<&Route> {
        self.route.as_ref().filter(|(_, at)| at.elapsed() < ROUTE_LIFETIME).map(|(route, _)| route)
    }

    /// Returns whether another version takes over. That does not expire, since a hook may take long before this version
    /// is asked to end.
    pub(crate) fn is_replaced(&self) -> bool {
        self.route.as_ref().is_some_and(|(route, _)| route.is_replaced)
    }

    /// That does not expire, since this version hears nothing from the agent while the other starts.
    pub(crate) fn other_user(&self) -> Option<u32> {
        self.route.as_ref().and_then(|(route, _)| route.other_user)
    }

    /// Returns the route by which the old version is reached. A version that is taken back hears no more from the
    /// agent, and keeps that route for its last requests.
    fn route_to_old(&self) -> Option<&Route> {
        let last =
            self.route.as_ref().map(|(route, _)| route).filter(|route| route.closes && route.is_replaced);
        self.route().or(last)
    }

    /// Returns whether failed requests are repeated on the old version.
    pub(crate) fn repeats(&self) -> bool {
        self.route_to_old().is_some_and(|route| route.repeats && !route.old_version.is_empty())
    }

    pub(crate) fn next_of_old_version(&mut self) -> Option<SocketAddr> {
        self.turn = self.turn.wrapping_add(1);
        let proxies = &self.route_to_old()?.old_version;
        proxies.get(self.turn.checked_rem(proxies.len())?).copied()
    }

    /// Returns the report, and resets its counts.
    pub(crate) fn take_report(&mut self) -> Report {
        let answers_quickly = self.route().is_some_and(|route| route.answers_quickly);
        self.ledger.count_overdue(&mut self.report, answers_quickly);
        let Report { address, is_loading, .. } = self.report;
        let waits_for = self.report.waits_for.clone();
        std::mem::replace(&mut self.report, Report { address, waits_for, is_loading, ..Report::default() })
    }

    pub(crate) fn next_of_new_version(&mut self) -> Option<SocketAddr> {
        self.turn = self.turn.wrapping_add(1);
        let proxies = &self.route()?.to;
        proxies.get(self.turn.checked_rem(proxies.len())?).copied()
    }
}

impl Proxy {
    pub(crate) fn new(answers: Option<Answers>, serves_files: bool) -> Self {
        Self { answers, serves_files, ..Self::default() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether clients are told to connect anew.
    pub(crate) fn closes(&self) -> bool {
        self.ending.is_cancelled() || self.state().route().is_some_and(|route| route.closes)
    }

    /// Whether it is ending and no other version serves, so that new clients wait for its exit.
    pub(crate) fn is_awaited(&self) -> bool {
        self.ending.is_cancelled() && !self.state().is_replaced()
    }

    pub(crate) async fn until_awaited(&self) {
        self.ending.cancelled().await;
        while !self.is_awaited() {
            sleep(SUCCESSOR_POLL_INTERVAL).await;
        }
    }

    /// Accepts no more, and waits for what it has begun.
    pub(crate) async fn finish(&self, within: Duration) {
        self.ending.cancel();
        self.work.close();
        self.relays.close();
        let for_relays = if self.answers.is_some() { within.min(MODEL_RELAY_TIME) } else { within };
        let relays_until = Instant::now() + for_relays;
        // A connection may still become a relay.
        let _ = timeout(within, self.work.wait()).await;
        let _ = tokio::time::timeout_at(relays_until, self.relays.wait()).await;
    }

    /// Takes each route that the agent sends, and replies with a report. Never returns.
    pub(crate) async fn answer_agent(self: Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                // The agent asks again.
                Ok((stream, _)) => drop(self.answer_once(stream).await),
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    }

    async fn answer_once(&self, mut stream: UnixStream) -> io::Result<()> {
        let route: Route = control::receive(&mut stream).await?;
        if route.awaits_crash {
            self.state().awaits_crash = Some(stream);
            return Ok(());
        }
        self.state().set_route(route);
        control::reply(stream, &self.take_report()).await
    }

    fn take_report(&self) -> Report {
        let mut state = self.state();
        if self.answers.is_some() {
            state.report.for_model.get_or_insert_default();
        }
        Report { checks_users: true, ..state.take_report() }
    }

    /// Call when the program has ended by itself, and its open requests have failed.
    pub(crate) async fn report_crash(&self) {
        let Some(stream) = self.state().awaits_crash.take() else { return };
        // The agent may have ended.
        let _ = control::reply(stream, &self.take_report()).await;
    }
}
