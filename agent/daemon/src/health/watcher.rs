//! Notices dead members of a large fleet, at a cost that does not depend on its size.
//!
//! Each member pings those that follow it in the census, up to the first that answers. That one watches the next, so
//! the living cover the whole fleet. **A ping counts as missed only if a later member has answered in the same round**,
//! and so a watcher that is cut off or overloaded blames nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{Caller as _, request};
use groundswell_api::reports::Findings;
use groundswell_protocol::identity::NodeId;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::Exchange;
use super::audience::Audience;
use super::ledger::{REPEAT_EVERY, WATCHED_MAX, elapsed_ms, is_all_well};
use crate::datagrams::{Datagrams, Inbox};
use crate::peers::Peers;

const PING: u8 = 0;
const PONG: u8 = 1;
/// How long a round waits for answers. A later one counts for the next round.
const ROUND_TIME: Duration = Duration::from_secs(2);
/// The pause between rounds, unless something is in doubt.
const PAUSE: Duration = Duration::from_secs(8);
/// After so many misses a member is silent. A restart of its agent takes less.
const MISSES_MAX: u32 = 4;
/// A round that reaches no other watcher is followed by one that is so many times as wide.
const WIDENING: usize = 4;
/// So many such rounds follow each other at once. More would burden a fleet that is starting as a whole.
const HURRIED_ROUNDS: u32 = 3;
/// After so many of them, the watcher says that it cannot speak for those that follow it.
const FRUITLESS_ROUNDS_MAX: u32 = 4;

struct Suspect {
    since: Instant,
    misses: u32,
}

/// What the collectors were last told.
struct Told {
    findings: Findings,
    at: Instant,
    _calls: AbortOnDropHandle<Vec<()>>,
}

pub(crate) struct Watcher {
    peers: Peers,
    exchange: Exchange,
    datagrams: Arc<dyn Datagrams>,
    inbox: Inbox,
    /// How many members the next round pings.
    width: usize,
    /// The members that have answered since the last round.
    heard: BTreeSet<NodeId>,
    suspects: BTreeMap<NodeId, Suspect>,
    /// How many rounds in a row have reached no other watcher.
    fruitless_rounds: u32,
    told: Option<Told>,
}

impl Watcher {
    pub(crate) fn new(peers: Peers, exchange: Exchange, datagrams: Arc<dyn Datagrams>, inbox: Inbox) -> Self {
        Self {
            peers,
            exchange,
            datagrams,
            inbox,
            width: 1,
            heard: BTreeSet::new(),
            suspects: BTreeMap::new(),
            fruitless_rounds: 0,
            told: None,
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            if let Audience::Collectors { collectors, is_collector, .. } = Audience::of(&self.peers) {
                let findings = self.make_round().await;
                self.exchange.take_own_findings(findings.clone(), is_collector);
                self.tell(findings, collectors);
                if self.is_in_doubt() {
                    continue;
                }
            } else {
                self.suspects.clear();
                self.exchange.take_own_findings(Findings::default(), false);
            }
            self.listen(PAUSE, Vec::new()).await;
        }
    }

    async fn make_round(&mut self) -> Findings {
        let watched = self.successors();
        let linked = self.peers.linked_members();
        let mut called = Vec::new();
        for node in &watched {
            if linked.contains(node) || self.datagrams.routes_to(node) {
                self.datagrams.send(*node, vec![PING]);
            } else {
                called.push(*node);
            }
        }
        self.listen(ROUND_TIME, called).await;

        let heard = std::mem::take(&mut self.heard);
        self.count_misses(&watched, &heard);
        let silent = self.suspects.iter().filter(|(_, suspect)| suspect.misses >= MISSES_MAX);
        Findings {
            silent: silent.map(|(node, suspect)| (*node, elapsed_ms(suspect.since))).collect(),
            is_complete: self.fruitless_rounds < FRUITLESS_ROUNDS_MAX,
        }
    }

    fn successors(&self) -> Vec<NodeId> {
        let Some(census) = self.peers.census() else { return Vec::new() };
        let Some(place) = census.index_of(&self.peers.own_node()) else { return Vec::new() };
        let others = census.members[place + 1..].iter().chain(&census.members[..place]);
        others.filter(|member| !census.is_device(member)).map(|member| member.node).take(self.width).collect()
    }

    /// Answers pings and notes answers for a time. Meanwhile it calls the members that datagrams do not reach.
    async fn listen(&mut self, time: Duration, called: Vec<NodeId>) {
        let until = Instant::now() + time;
        let mut calls = FuturesUnordered::new();
        for node in called {
            calls.push(call(self.peers.clone(), node));
        }
        loop {
            tokio::select! {
                Some((from, bytes)) = self.inbox.recv() => self.handle_datagram(from, &bytes),
                Some(alive) = calls.next() => self.heard.extend(alive),
                () = sleep_until(until) => return,
            }
        }
    }

    fn handle_datagram(&mut self, from: NodeId, bytes: &[u8]) {
        if bytes == [PING] {
            self.datagrams.send(from, vec![PONG]);
        } else if bytes == [PONG] && self.peers.is_member(&from) {
            self.heard.insert(from);
        }
    }

    fn count_misses(&mut self, mut watched: &[NodeId], heard: &BTreeSet<NodeId>) {
        if let Some(next_watcher) = watched.iter().position(|node| heard.contains(node)) {
            watched = &watched[..=next_watcher];
            self.width = watched.len();
            self.fruitless_rounds = 0;
        } else {
            self.width = WATCHED_MAX.min(self.width * WIDENING);
            self.fruitless_rounds = self.fruitless_rounds.saturating_add(1);
        }

        self.suspects.retain(|node, _| watched.contains(node) && !heard.contains(node));
        let last_heard = watched.iter().rposition(|node| heard.contains(node)).unwrap_or(0);
        for node in watched[..last_heard].iter().filter(|node| !heard.contains(*node)) {
            let suspect = self.suspects.entry(*node).or_insert(Suspect { since: Instant::now(), misses: 0 });
            suspect.misses = suspect.misses.saturating_add(1);
        }
    }

    fn is_in_doubt(&self) -> bool {
        if self.fruitless_rounds > 0 {
            return self.fruitless_rounds < HURRIED_ROUNDS;
        }
        self.suspects.values().any(|suspect| suspect.misses < MISSES_MAX)
    }

    fn tell(&mut self, findings: Findings, collectors: Vec<NodeId>) {
        let is_news = self.told.as_ref().is_some_and(|told| !are_same(&told.findings, &findings));
        let is_due = self.told.as_ref().is_none_or(|told| told.at.elapsed() >= REPEAT_EVERY);
        let is_repeated = is_due && !is_all_well(&findings);
        if !is_news && !is_repeated {
            return;
        }
        let peers = self.peers.clone();
        let request = request::Found { findings: findings.clone() };
        let calls = tokio::spawn(async move { peers.gather(&collectors, &request).await });
        self.told = Some(Told { findings, at: Instant::now(), _calls: AbortOnDropHandle::new(calls) });
    }
}

/// Returns the member if it answers a cheap call.
async fn call(peers: Peers, node: NodeId) -> Option<NodeId> {
    peers.ask(node, &request::Receivers).await.ok()?;
    Some(node)
}

/// Returns whether both name the same members, however long those have been silent.
fn are_same(left: &Findings, right: &Findings) -> bool {
    left.silent.keys().eq(right.silent.keys()) && left.is_complete == right.is_complete
}
