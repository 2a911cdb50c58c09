//! Tells other members of this machine's troubles, and asks them for their reports.
//!
//! In a small fleet, each tells and asks all others. In a large one each tells the first few electors, the *collectors*,
//! and a reader begins its `sweep` with those. Devices and guests take no part.

mod sweep;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{CallErrorKind, Caller as _, request};
use groundswell_api::reports::{Collected, Findings, FleetHealth, Trouble, Troubles};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_units::clock::unix_ms;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::audience::Audience;
use super::board::{Answer, Board, CallTime, FRESH_FOR, TOO_LATE, are_same};
use super::ledger::Ledger;
use super::reading::{self, Reading};
use crate::peers::Peers;

/// How long a reader waits for a machine that answered last time, and for one that did not but may be back.
const PATIENCE: Duration = Duration::from_secs(3);
const SHORT_PATIENCE: Duration = Duration::from_millis(500);
/// Troubles are told again, for those who have restarted or missed them.
pub(crate) const REPEAT_EVERY: Duration = Duration::from_secs(120);
/// The same if no collector has heard them, as when the whole fleet starts.
const REPEAT_UNHEARD_AFTER: Duration = Duration::from_secs(5);
const TRIES_WITH_COLLECTORS: usize = 8;
/// Readers share the collectors' answers for so long.
const COLLECTED_FRESH_FOR: Duration = Duration::from_millis(1_500);
/// How many members are asked at once. One that is slow to answer loses its turn, so that the dead hold nobody up.
const ASKED_AT_ONCE: usize = 128;
const TURN_TIME: Duration = Duration::from_secs(1);

/// What this machine knows of the fleet's health. Clones share it.
#[derive(Clone)]
pub(crate) struct Exchange {
    peers: Peers,
    board: watch::Sender<Board>,
    /// This machine's urgent troubles.
    own: watch::Sender<Vec<Trouble>>,
    ledger: watch::Sender<Ledger>,
    reading: watch::Sender<Reading>,
    turns: Arc<Semaphore>,
}

impl Exchange {
    pub(super) fn new(peers: Peers) -> Self {
        Self {
            peers,
            board: watch::Sender::default(),
            own: watch::Sender::default(),
            ledger: watch::Sender::default(),
            reading: watch::Sender::default(),
            turns: Arc::new(Semaphore::new(ASKED_AT_ONCE)),
        }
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

    /// Marks all reports as stale, as the end of a rollout makes them.
    pub(crate) fn expect_changes(&self) {
        self.board.send_modify(Board::expect_changes);
    }

    /// Records what a watcher has told.
    pub(crate) fn take_findings(&self, watcher: NodeId, findings: Findings) {
        self.ledger.send_modify(|ledger| ledger.take(watcher, findings));
    }

    /// Records a round of this machine's watcher, which also shows whether the others could reach it.
    pub(super) fn take_own_findings(&self, findings: Findings, is_collector: bool) {
        self.ledger.send_modify(|ledger| ledger.review(is_collector && findings.is_complete));
        self.take_findings(self.peers.own_node(), findings);
    }

    /// Returns what the collectors have lately said of the members, but for what this machine knows better.
    fn findings(&self) -> Option<Findings> {
        let mut findings = self.reading.borrow().current()?;
        let board = self.board.borrow();
        findings.silent.remove(&self.peers.own_node());
        findings.silent.retain(|node, silent_ms| {
            self.peers.is_member(node) && !board.has_reported_within(node, Duration::from_millis(*silent_ms))
        });
        Some(findings)
    }

    /// Notes in the status of a large fleet which members are silent, if the collectors were asked lately.
    pub(crate) fn mark_silence(&self, status: &mut Status) {
        if let Some(findings) = self.findings() {
            reading::mark_silence(status, &findings);
        }
    }

    /// Returns the urgent troubles of all machines, without asking any.
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let heard = self.board.borrow().troubles();
        self.with_own(heard)
    }

    /// Returns a collector's answer. It leaves out what other collectors have said, which would otherwise go round
    /// for ever.
    pub(crate) fn collected(&self) -> Collected {
        let told = self.board.borrow().told().cloned().collect();
        let troubles = Troubles { unix_ms: unix_ms(), all: self.with_own(told) };
        Collected { troubles, findings: self.ledger.borrow().findings() }
    }

    /// Puts this machine's current troubles in the place of what the board has `heard` about it.
    fn with_own(&self, heard: Vec<Trouble>) -> Vec<Trouble> {
        let mut troubles = self.own.borrow().clone();
        troubles.extend(heard.into_iter().filter(|trouble| trouble.node != self.peers.own_node()));
        troubles
    }

    /// Asks all members for their reports, and waits a few seconds for them.
    pub(crate) async fn ask_all(&self) -> FleetHealth {
        let Audience::Everybody(mut asked) = Audience::of(&self.peers) else { return self.sweep().await };
        self.forget_collectors();
        asked.push(self.peers.own_node());
        asked.sort_unstable();
        let mut back = self.peers.linked();
        back.extend(asked.iter().filter(|node| self.peers.has_tunnel_to(node)));

        let began_unix_ms = unix_ms();
        for node in &asked {
            self.ask(*node, FRESH_FOR);
        }
        let asked_at = Instant::now();
        tokio::join!(self.wait(&asked, &[], PATIENCE), self.wait(&asked, &back, SHORT_PATIENCE));

        self.board.send_modify(|board| board.give_up_on(&asked, asked_at, began_unix_ms));
        self.board.borrow().health(&asked)
    }

    /// Waits for the answers of `asked`. Those in `back` are waited for even if they did not answer last time.
    async fn wait(&self, asked: &[NodeId], back: &[NodeId], patience: Duration) {
        let is_complete = |board: &Board| !asked.iter().any(|node| board.awaits(node, back.contains(node)));
        drop(timeout(patience, self.board.subscribe().wait_for(is_complete)).await);
    }

    /// Asks for a report, unless a fresh one is here or on its way. It arrives on the board, also after the reader
    /// has gone.
    fn ask(&self, node: NodeId, fresh_for: Duration) {
        if !self.board.send_if_modified(|board| board.begin_asking(node, fresh_for)) {
            return;
        }
        let Self { peers, board, turns, .. } = self.clone();
        tokio::spawn(async move {
            let turn = turns.acquire().await;
            let before = unix_ms();
            let mut call = peers.ask(node, &request::Report);
            let prompt = timeout(TURN_TIME, &mut call).await;
            drop(turn);
            let reply = match prompt {
                Ok(reply) => reply,
                Err(_) => call.await,
            };
            let answer = match reply {
                Ok(report) => Answer::Report(Box::new(report)),
                Err(error) => match error.kind() {
                    CallErrorKind::Unreachable => Answer::None("there is no link to its agent".to_owned()),
                    CallErrorKind::TimedOut => Answer::None(TOO_LATE.to_owned()),
                    _ => Answer::None(error.to_string()),
                },
            };
            board.send_modify(|board| board.take_answer(node, answer, CallTime { before, after: unix_ms() }));
        });
    }

    /// Forgets what was learnt while the fleet was large.
    fn forget_collectors(&self) {
        self.board.send_modify(|board| board.take_collected(Vec::new(), 0));
        self.reading.send_replace(Reading::default());
    }

    /// Asks the collectors of a large fleet what they were told, and then the machines whose own last word differs.
    pub(super) async fn ask_collectors(&self) {
        let Audience::Collectors { collectors, is_collector, .. } = Audience::of(&self.peers) else {
            self.forget_collectors();
            return;
        };
        if self.reading.borrow().is_newer_than(COLLECTED_FRESH_FOR) {
            return;
        }

        let mut calls: FuturesUnordered<_> =
            collectors.iter().copied().map(|node| self.peers.ask(node, &request::Troubles)).collect();
        let mut answers = Vec::new();
        let mut findings = Vec::new();
        let mut deadline = Instant::now() + PATIENCE;
        while let Ok(Some(reply)) = timeout_at(deadline, calls.next()).await {
            if let Ok(collected) = reply {
                answers.push(collected.troubles);
                findings.push(collected.findings);
                deadline = deadline.min(Instant::now() + SHORT_PATIENCE);
            }
        }
        if is_collector {
            findings.push(self.ledger.borrow().findings());
        }
        self.reading.send_modify(|reading| reading.take(&findings, &collectors));
        if answers.is_empty() {
            return;
        }
        self.board.send_modify(|board| board.take_collected(answers, unix_ms()));

        let mut disputed = self.board.borrow().disputed();
        disputed.truncate(ASKED_AT_ONCE);
        for node in &disputed {
            self.ask(*node, FRESH_FOR);
        }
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
            let _ = timeout(REPEAT_EVERY, own.changed()).await;
            if own.borrow().is_empty() && !has_told {
                continue;
            }
            let audience = Audience::of(&self.peers);
            let tries = if matches!(audience, Audience::Everybody(_)) { 1 } else { TRIES_WITH_COLLECTORS };
            let listeners = match audience {
                Audience::Everybody(others) => others,
                Audience::Collectors { collectors, delay, .. } => {
                    sleep(delay).await;
                    collectors
                }
            };

            let request = request::Troubled { troubles: own.borrow_and_update().clone(), clock: unix_ms };
            has_told = !request.troubles.is_empty();
            // A listener that is dead must not delay the next news to the others, so that ends this round.
            let peers = self.peers.clone();
            let round = tokio::spawn(async move {
                for _ in 0..tries {
                    if !peers.gather(&listeners, &request).await.is_empty() {
                        return;
                    }
                    sleep(REPEAT_UNHEARD_AFTER).await;
                }
            });
            _latest_round = AbortOnDropHandle::new(round);
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Asks machines in trouble that have gone quiet. The end of a trouble may have been lost, as in a restart.
    async fn keep_tidy(&self) {
        loop {
            sleep(REPEAT_EVERY / 4).await;
            let silence = REPEAT_EVERY * 3 / 2;
            let mut overdue = Vec::new();
            self.board.send_if_modified(|board| {
                overdue = board.tidy(|node| self.peers.is_member(node), silence);
                false
            });
            for node in overdue.into_iter().take(ASKED_AT_ONCE) {
                self.ask(node, FRESH_FOR);
            }
        }
    }
}
