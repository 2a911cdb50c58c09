//! Tells other members of this machine's troubles, and asks them for their reports.
//!
//! Up to 64 machines, each tells and asks all others. In a larger fleet each tells the first few electors, and a reader
//! asks those, some machines in trouble and some neighbours. Devices and guests take no part.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{CallErrorKind, Caller as _, request};
use groundswell_api::reports::{FleetHealth, Trouble, Troubles};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_units::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::board::{Answer, Board, CallTime, TOO_LATE, are_same};
use crate::peers::Peers;

/// How long a reader waits for a machine that answered last time, and for one that did not but has a link.
const PATIENCE: Duration = Duration::from_secs(3);
const SHORT_PATIENCE: Duration = Duration::from_millis(500);
/// Troubles are told again, for those who have restarted or missed them.
pub(crate) const REPEAT_EVERY: Duration = Duration::from_secs(120);
const REPEAT_IN_LARGE_FLEETS: Duration = Duration::from_secs(600);
/// Spreads the calls of a large fleet whose machines all fail at once.
const DELAY_PER_MEMBER: Duration = Duration::from_millis(2);
/// How many machines in trouble a reader asks in a large fleet, and how many neighbours.
const SAMPLE: usize = 24;

/// Whom this machine tells of its troubles.
enum Audience {
    /// The fleet is small, and these are all its other members.
    Everybody(Vec<NodeId>),
    /// The fleet is large, and this machine tells the collectors after a delay of its own.
    Collectors { collectors: Vec<NodeId>, delay: Duration },
}

impl Audience {
    fn of(peers: &Peers) -> Self {
        let own = peers.own_node();
        let Some(census) = peers.census() else { return Self::Everybody(Vec::new()) };
        let always_on = census.always_on().map(|member| member.node);
        if !always_on.clone().any(|node| node == own) {
            return Self::Everybody(Vec::new());
        }
        let is_small = always_on.clone().nth(JURY_MAX).is_none();
        if is_small {
            return Self::Everybody(always_on.filter(|node| *node != own).collect());
        }

        let place = census.index_of(&own).and_then(|place| place.try_into().ok()).unwrap_or(0);
        let mut collectors = Committee::TroubleCollectors.members(&census);
        collectors.retain(|node| *node != own);
        Self::Collectors { collectors, delay: DELAY_PER_MEMBER * place }
    }

    fn repeat_every(&self) -> Duration {
        match self {
            Self::Everybody(_) => REPEAT_EVERY,
            Self::Collectors { .. } => REPEAT_IN_LARGE_FLEETS,
        }
    }
}

/// What this machine knows of the fleet's health. Clones share it.
#[derive(Clone)]
pub(crate) struct Exchange {
    peers: Peers,
    board: watch::Sender<Board>,
    /// This machine's urgent troubles.
    own: watch::Sender<Vec<Trouble>>,
}

impl Exchange {
    pub(super) fn new(peers: Peers) -> Self {
        Self { peers, board: watch::Sender::default(), own: watch::Sender::default() }
    }

    /// Sets this machine's troubles. Others are told when one begins or ends, and not when only its words change.
    pub(super) fn set_own(&self, mut troubles: Vec<Trouble>) {
        troubles.retain(|trouble| trouble.kind.is_urgent());
        self.own.send_if_modified(|known| {
            let is_news = !are_same(known, &troubles);
            *known = troubles;
            is_news
        });
    }

    /// Records the troubles that a member has told.
    pub(crate) fn take_troubles(&self, node: NodeId, troubles: Troubles) {
        self.board.send_modify(|board| board.take_troubles(node, troubles, unix_ms()));
    }

    /// Marks a member's report as stale: whoever has just sent it a command must not get one from before that.
    pub(crate) fn expect_change(&self, node: NodeId) {
        self.board.send_modify(|board| board.expect_change(node));
    }

    /// Returns the urgent troubles of all machines, without asking any.
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let heard = self.board.borrow().troubles();
        self.with_own(heard)
    }

    /// Returns a collector's answer. It leaves out what other collectors have said, which would otherwise go round
    /// for ever.
    pub(crate) fn collected(&self) -> Troubles {
        let told = self.board.borrow().told().cloned().collect();
        Troubles { unix_ms: unix_ms(), all: self.with_own(told) }
    }

    /// Puts this machine's current troubles in the place of what the board has `heard` about it.
    fn with_own(&self, heard: Vec<Trouble>) -> Vec<Trouble> {
        let mut troubles = self.own.borrow().clone();
        troubles.extend(heard.into_iter().filter(|trouble| trouble.node != self.peers.own_node()));
        troubles
    }

    /// Asks all members for their reports, or a sample of a large fleet, and waits a few seconds for them.
    pub(crate) async fn ask_all(&self) -> FleetHealth {
        let linked = self.peers.linked();
        let disputed = self.ask_collectors().await;
        let asked = self.whom_to_ask(disputed, &linked);

        let began_unix_ms = unix_ms();
        for node in &asked {
            self.ask(*node);
        }
        let asked_at = Instant::now();
        tokio::join!(self.wait(&asked, &[], PATIENCE), self.wait(&asked, &linked, SHORT_PATIENCE));

        self.board.send_modify(|board| board.give_up_on(&asked, asked_at, began_unix_ms));
        self.board.borrow().health(&asked)
    }

    /// Returns the members whose reports a reader gets, sorted.
    fn whom_to_ask(&self, disputed: Vec<NodeId>, linked: &[NodeId]) -> Vec<NodeId> {
        let mut asked = BTreeSet::from([self.peers.own_node()]);
        match Audience::of(&self.peers) {
            Audience::Everybody(others) => asked.extend(others),
            Audience::Collectors { collectors, .. } => {
                // A reader must learn that the collectors are gone.
                asked.extend(collectors);

                let mut troubled =
                    Vec::from_iter(self.board.borrow().troubles().iter().map(|trouble| trouble.node));
                troubled.dedup();
                asked.extend(disputed.into_iter().chain(troubled).take(SAMPLE));

                if let Some(census) = self.peers.census() {
                    let always_on = census.always_on().map(|member| member.node);
                    asked.extend(always_on.filter(|node| linked.binary_search(node).is_ok()).take(SAMPLE));
                }
            }
        }
        Vec::from_iter(asked)
    }

    /// Waits for the answers of `asked`. Those in `back` are waited for even if they did not answer last time.
    async fn wait(&self, asked: &[NodeId], back: &[NodeId], patience: Duration) {
        let is_complete = |board: &Board| !asked.iter().any(|node| board.awaits(node, back.contains(node)));
        drop(timeout(patience, self.board.subscribe().wait_for(is_complete)).await);
    }

    /// Asks for a report, unless a fresh one is here or on its way. It arrives on the board, also after the reader
    /// has gone.
    fn ask(&self, node: NodeId) {
        if !self.board.send_if_modified(|board| board.begin_asking(node)) {
            return;
        }
        let Self { peers, board, .. } = self.clone();
        tokio::spawn(async move {
            let before = unix_ms();
            let answer = match peers.ask(node, &request::Report).await {
                Ok(report) => Answer::Report(Box::new(report)),
                Err(error) => match error.kind() {
                    CallErrorKind::TooOld => Answer::TooOld,
                    CallErrorKind::Unreachable => Answer::None("there is no link to its agent".to_owned()),
                    CallErrorKind::TimedOut => Answer::None(TOO_LATE.to_owned()),
                    _ => Answer::None(error.to_string()),
                },
            };
            board.send_modify(|board| board.take_answer(node, answer, CallTime { before, after: unix_ms() }));
        });
    }

    /// Asks the collectors of a large fleet what they were told. Returns the machines that it has asked as well,
    /// because their own last word differs from that of the collectors.
    pub(super) async fn ask_collectors(&self) -> Vec<NodeId> {
        let Audience::Collectors { collectors, .. } = Audience::of(&self.peers) else {
            // The fleet may have been larger.
            self.board.send_modify(|board| board.take_collected(Vec::new(), 0));
            return Vec::new();
        };

        let mut calls: FuturesUnordered<_> =
            collectors.into_iter().map(|node| self.peers.ask(node, &request::Troubles)).collect();
        let mut answers = Vec::new();
        let mut deadline = Instant::now() + PATIENCE;
        while let Ok(Some(reply)) = timeout_at(deadline, calls.next()).await {
            if let Ok(troubles) = reply {
                answers.push(troubles);
                deadline = deadline.min(Instant::now() + SHORT_PATIENCE);
            }
        }
        if !answers.is_empty() {
            self.board.send_modify(|board| board.take_collected(answers, unix_ms()));
        }

        let mut disputed = self.board.borrow().disputed();
        disputed.truncate(SAMPLE);
        for node in &disputed {
            self.ask(*node);
        }
        disputed
    }

    pub(crate) async fn run(self) {
        tokio::join!(self.keep_telling(), self.keep_tidy());
    }

    async fn keep_telling(&self) {
        let mut own = self.own.subscribe();
        own.mark_changed();
        let mut has_told = false;
        let mut _latest_round;
        loop {
            let _ = timeout(Audience::of(&self.peers).repeat_every(), own.changed()).await;
            if own.borrow().is_empty() && !has_told {
                continue;
            }
            let listeners = match Audience::of(&self.peers) {
                Audience::Everybody(others) => others,
                Audience::Collectors { collectors, delay } => {
                    sleep(delay).await;
                    collectors
                }
            };

            let request = request::Troubled { troubles: own.borrow_and_update().clone(), clock: unix_ms };
            has_told = !request.troubles.is_empty();
            // A listener that is dead must not delay the next news to the others, so that ends this round.
            let peers = self.peers.clone();
            let round = tokio::spawn(async move { peers.gather(&listeners, &request).await });
            _latest_round = AbortOnDropHandle::new(round);
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Asks machines in trouble that have gone quiet. The end of a trouble may have been lost, as in a restart.
    async fn keep_tidy(&self) {
        loop {
            sleep(REPEAT_EVERY / 4).await;
            let silence = Audience::of(&self.peers).repeat_every() * 3 / 2;
            let mut overdue = Vec::new();
            self.board.send_if_modified(|board| {
                overdue = board.tidy(|node| self.peers.is_member(node), silence);
                false
            });
            for node in overdue.into_iter().take(JURY_MAX) {
                self.ask(node);
            }
        }
    }
}
