//! What all connections of a proxy share: the agent's route, the counts, and the end.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use groundswell_release::definition::Answers;
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::budget::Budget;
use crate::control::{self, Report, Route};
use crate::ledger::Ledger;

/// A route ends with the agent that judges by it.
pub(crate) const ROUTE_LASTS: Duration = Duration::from_secs(10);
/// Two versions of a model are too large to keep for connections that may never end by themselves.
const MODEL_RELAY_TIME: Duration = Duration::from_secs(5);
/// Long enough to accept all connections that have queued for a start.
const BACKLOG_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Proxy {
    /// Set if the program serves a model.
    pub(crate) answers: Option<Answers>,
    /// The program is our own server of a folder.
    pub(crate) serves_files: bool,
    pub(crate) ending: CancellationToken,
    pub(crate) work: TaskTracker,
    /// Connections that pass through unread.
    pub(crate) relays: TaskTracker,
    state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    route: Option<(Route, Instant)>,
    pub(crate) report: Report,
    pub(crate) ledger: Ledger,
    pub(crate) budget: Budget,
    turn: usize,
    /// When it began to accept clients.
    opened_at: Option<Instant>,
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

    pub(crate) fn route(&self) -> Option<&Route> {
        self.route.as_ref().filter(|(_, at)| at.elapsed() < ROUTE_LASTS).map(|(route, _)| route)
    }

    /// Does not expire, since a hook may take long before this version is asked to end.
    pub(crate) fn is_replaced(&self) -> bool {
        self.route.as_ref().is_some_and(|(route, _)| route.is_replaced)
    }

    /// A version that is taken back hears no more from the agent, and keeps that route for its last requests.
    fn route_to_old(&self) -> Option<&Route> {
        let last =
            self.route.as_ref().map(|(route, _)| route).filter(|route| route.closes && route.is_replaced);
        self.route().or(last)
    }

    pub(crate) fn repeats(&self) -> bool {
        self.route_to_old().is_some_and(|route| route.repeats && !route.old_version.is_empty())
    }

    pub(crate) fn next_of_old_version(&mut self) -> Option<SocketAddr> {
        self.turn = self.turn.wrapping_add(1);
        let all = &self.route_to_old()?.old_version;
        all.get(self.turn.checked_rem(all.len())?).copied()
    }

    /// What was counted since the last time.
    pub(crate) fn take_report(&mut self) -> Report {
        self.ledger.enter_waits(&mut self.report);
        let Report { address, is_loading, .. } = self.report;
        let waits_for = self.report.waits_for.clone();
        std::mem::replace(&mut self.report, Report { address, waits_for, is_loading, ..Report::default() })
    }

    pub(crate) fn next_of_new_version(&mut self) -> Option<SocketAddr> {
        self.turn = self.turn.wrapping_add(1);
        let all = &self.route()?.to;
        all.get(self.turn.checked_rem(all.len())?).copied()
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

    pub(crate) async fn answer_agent(self: Arc<Self>, listener: UnixListener) {
        loop {
            let take = |route| {
                let mut state = self.state();
                state.set_route(route);
                state.take_report()
            };
            match listener.accept().await {
                // The agent asks again.
                Ok((stream, _)) => drop(control::answer(stream, take).await),
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    }
}
