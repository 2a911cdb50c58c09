//! Tells other members of this machine's troubles, and asks them for their reports.
//!
//! Up to 64 machines, each tells and asks all others. In a larger fleet each tells the first few electors, and a reader
//! asks those, some machines in trouble and some neighbours. Devices and guests take no part.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{Call, Caller, message};
use groundswell_api::reports::{FleetHealth, Trouble, Troubles};
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_units::clock::unix_ms;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::board::{Answer, Board, are_same};

/// How long a reader waits for a machine that answered last time, and for one that did not but has a link.
const PATIENCE: Duration = Duration::from_secs(3);
const SHORT_PATIENCE: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const REPORT_BYTES_MAX: u64 = 2 << 20;
/// Troubles are told again, for those who have restarted or missed them.
pub(crate) const REPEAT_EVERY: Duration = Duration::from_secs(120);
const REPEAT_IN_LARGE_FLEETS: Duration = Duration::from_secs(600);
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// Spreads the calls of a large fleet whose machines all fail at once.
const DELAY_PER_MEMBER: Duration = Duration::from_millis(2);
/// Of machines in trouble, and as many neighbours.
const SAMPLE: usize = 24;

/// What the exchange needs of the agent.
pub(crate) trait Members: Caller + Clone + Send + 'static {
    fn own_node(&self) -> NodeId;
    fn census(&self) -> Option<Arc<Census>>;
    fn linked(&self) -> Vec<NodeId>;
}

enum Others {
    All(Vec<NodeId>),
    Large { collectors: Vec<NodeId>, delay: Duration },
}

impl Others {
    fn of(members: &impl Members) -> Self {
        let census = members.census();
        let own = members.own_node();
        let Some(census) = census.filter(|census| census.always_on().any(|member| member.node == own)) else {
            return Self::All(Vec::new());
        };
        if census.always_on().nth(JURY_MAX).is_none() {
            return Self::All(
                census.always_on().map(|member| member.node).filter(|node| *node != own).collect(),
            );
        }
        let place = census.index_of(&own).and_then(|place| place.try_into().ok()).unwrap_or(0);
        let mut collectors = Committee::TroubleCollectors.members(&census);
        collectors.retain(|node| *node != own);
        Self::Large { collectors, delay: DELAY_PER_MEMBER * place }
    }

    fn repeat_every(&self) -> Duration {
        if matches!(self, Self::All(_)) { REPEAT_EVERY } else { REPEAT_IN_LARGE_FLEETS }
    }
}

/// Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Exchange {
    board: watch::Sender<Board>,
    own: watch::Sender<Vec<Trouble>>,
}

impl Exchange {
    /// Others are told when one begins or ends, and not when only its words change.
    pub(crate) fn set_own(&self, mut troubles: Vec<Trouble>) {
        troubles.retain(|one| one.kind.is_urgent());
        self.own.send_if_modified(|known| !are_same(&std::mem::replace(known, troubles), known));
    }

    pub(crate) fn take_troubles(&self, node: NodeId, troubles: Troubles) {
        self.board.send_modify(|board| board.take_troubles(node, troubles, unix_ms()));
    }

    /// Whoever has just sent it a command must not get a report from before that.
    pub(crate) fn expect_change(&self, node: NodeId) {
        self.board.send_modify(|board| board.expect_change(node));
    }

    /// The urgent ones of all machines, without asking any.
    pub(crate) fn troubles(&self, own: NodeId) -> Vec<Trouble> {
        let others = self.board.borrow().troubles().into_iter().filter(|one| one.node != own);
        self.own.borrow().iter().cloned().chain(others).collect()
    }

    /// A collector's answer. It leaves out what other collectors have said, which would otherwise go round for ever.
    pub(crate) fn collected(&self, own: NodeId) -> Troubles {
        let others = Vec::from_iter(self.board.borrow().told().filter(|one| one.node != own).cloned());
        Troubles { unix_ms: unix_ms(), all: self.own.borrow().iter().cloned().chain(others).collect() }
    }

    pub(crate) async fn ask_all(&self, members: &impl Members) -> FleetHealth {
        let linked = members.linked();
        let disputed = self.ask_collectors(members).await;
        let mut asked: BTreeSet<NodeId> = match Others::of(members) {
            Others::All(all) => all.into_iter().collect(),
            Others::Large { collectors, .. } => {
                let mut troubled = Vec::from_iter(self.board.borrow().troubles().iter().map(|one| one.node));
                troubled.dedup();
                let census = members.census();
                let on = census.iter().flat_map(|census| census.always_on().map(|member| member.node));
                let neighbours = on.filter(|node| linked.binary_search(node).is_ok());
                let sample = disputed.into_iter().chain(troubled).take(SAMPLE).chain(neighbours.take(SAMPLE));
                // A reader must learn that the collectors are gone.
                sample.chain(collectors).collect()
            }
        };
        asked.insert(members.own_node());
        let asked = Vec::from_iter(asked);
        let began_unix_ms = unix_ms();
        asked.iter().for_each(|node| self.ask(members, *node));
        let asked_at = Instant::now();
        tokio::join!(self.wait(&asked, &[], PATIENCE), self.wait(&asked, &linked, SHORT_PATIENCE));
        self.board.send_modify(|board| board.give_up_on(&asked, asked_at, began_unix_ms));
        self.board.borrow().health(&asked)
    }

    /// Those in `back` are waited for even if they did not answer last time.
    async fn wait(&self, asked: &[NodeId], back: &[NodeId], patience: Duration) {
        let is_complete = |board: &Board| !asked.iter().any(|node| board.awaits(node, back.contains(node)));
        drop(timeout(patience, self.board.subscribe().wait_for(is_complete)).await);
    }

    /// The answer arrives on the board, also after the reader has gone.
    fn ask(&self, members: &impl Members, node: NodeId) {
        if !self.board.send_if_modified(|board| board.begin_asking(node)) {
            return;
        }
        let board = self.board.clone();
        let members = members.clone();
        tokio::spawn(async move {
            let before = unix_ms();
            let call = async {
                let answers = members.send(node, message::encode(&Call::Report, &[])?).await?;
                message::read_answer(&mut answers.take(REPORT_BYTES_MAX)).await
            };
            let answer = match timeout(CALL_TIMEOUT, call).await {
                Ok(Ok((report, _))) => Answer::Report(report),
                // An agent that does not know the call answers that it has failed.
                Ok(Err(error))
                    if error.kind() == io::ErrorKind::Unsupported || message::is_unknown(&error) =>
                {
                    Answer::TooOld
                }
                Ok(Err(error)) if error.kind() == io::ErrorKind::NotConnected => {
                    Answer::None("there is no link to its agent".to_owned())
                }
                Ok(Err(error)) => Answer::None(error.to_string()),
                Err(_) => Answer::None("its agent has not answered in time".to_owned()),
            };
            board.send_modify(|board| board.take_answer(node, answer, (before, unix_ms())));
        });
    }

    /// Asks none in a small fleet, where each machine is told. Returns the machines that it has asked as well, because
    /// their own last word differs from that of the collectors.
    pub(crate) async fn ask_collectors(&self, members: &impl Members) -> Vec<NodeId> {
        let Others::Large { collectors, .. } = Others::of(members) else {
            // The fleet may have been larger.
            self.board.send_modify(|board| board.take_collected(Vec::new(), 0));
            return Vec::new();
        };
        let ask = |node| members.call::<Troubles>(node, Call::Troubles);
        let mut calls: FuturesUnordered<_> = collectors.into_iter().map(ask).collect();
        let mut answers = Vec::new();
        let mut deadline = Instant::now() + PATIENCE;
        while let Ok(Some(answer)) = timeout_at(deadline, calls.next()).await {
            if let Ok(troubles) = answer {
                answers.push(troubles);
                deadline = deadline.min(Instant::now() + SHORT_PATIENCE);
            }
        }
        if !answers.is_empty() {
            self.board.send_modify(|board| board.take_collected(answers, unix_ms()));
        }
        let mut disputed = self.board.borrow().disputed();
        disputed.truncate(SAMPLE);
        disputed.iter().for_each(|node| self.ask(members, *node));
        disputed
    }

    pub(crate) async fn run(self, members: impl Members) {
        tokio::join!(self.keep_telling(&members), self.keep_tidy(&members));
    }

    async fn keep_telling(&self, members: &impl Members) {
        let mut own = self.own.subscribe();
        own.mark_changed();
        let mut has_told = false;
        let mut telling = None;
        loop {
            drop(timeout(Others::of(members).repeat_every(), own.changed()).await);
            if own.borrow().is_empty() && !has_told {
                continue;
            }
            let listeners = match Others::of(members) {
                Others::All(all) => all,
                Others::Large { collectors, delay } => {
                    sleep(delay).await;
                    collectors
                }
            };
            let all = own.borrow_and_update().clone();
            has_told = !all.is_empty();
            // A listener that is dead must not delay the next news to the others.
            let task = tokio::spawn(tell(members.clone(), listeners, all));
            drop(telling.replace(tokio_util::task::AbortOnDropHandle::new(task)));
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// The end of a trouble may have been lost, as when its machine restarted.
    async fn keep_tidy(&self, members: &impl Members) {
        loop {
            sleep(REPEAT_EVERY / 4).await;
            let census = members.census();
            let silence = Others::of(members).repeat_every() * 3 / 2;
            let mut overdue = Vec::new();
            self.board.send_if_modified(|board| {
                overdue = board.tidy(
                    |node| census.as_ref().is_some_and(|census| census.member(node).is_some()),
                    silence,
                );
                false
            });
            overdue.into_iter().take(JURY_MAX).for_each(|node| self.ask(members, node));
        }
    }
}

async fn tell(members: impl Members, listeners: Vec<NodeId>, all: Vec<Trouble>) {
    let once = |node| {
        let call = Call::Troubled { troubles: Troubles { unix_ms: unix_ms(), all: all.clone() } };
        timeout(CALL_TIMEOUT, members.call::<()>(node, call))
    };
    let once = &once;
    join_all(listeners.into_iter().map(|node| async move {
        if !matches!(once(node).await, Ok(Ok(()))) {
            sleep(RETRY_AFTER).await;
            drop(once(node).await);
        }
    }))
    .await;
}

#[cfg(test)]
mod tests;
