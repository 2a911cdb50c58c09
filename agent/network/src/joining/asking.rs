//! Sends this machine's join request until it is admitted, and again whenever it has lost all links.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_ok;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use groundswell_api::network::JoinView;
use groundswell_config::addresses::peer_addresses;
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys;
use groundswell_storage::join_record::JoinRecord;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::answer::Answer;
use super::hearing::Hearing;
use crate::link::{Link, send_join_request};

/// Each round asks one place.
const ROUND: Duration = Duration::from_millis(400);
const IN_FLIGHT_MAX: usize = 8;
/// The pause before a place is asked again grows from one to the other.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const OTHER_FLEET_PAUSE: Duration = Duration::from_secs(120);
const RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// How long TCP has to itself.
const QUIC_DELAY: Duration = Duration::from_secs(1);

type Outcome = io::Result<(NodeId, Answer)>;

/// An address at which an agent may listen.
struct Place {
    due: Instant,
    outcome: Option<Outcome>,
}

pub struct Asking {
    hearing: Arc<Hearing>,
    record: JoinRecord,
    link: Link,
    view: watch::Sender<JoinView>,
    began: Instant,
    /// The addresses of the peers that were named.
    named: BTreeSet<SocketAddr>,
    unresolved: Vec<String>,
    resolve_at: Instant,
    places: BTreeMap<SocketAddr, Place>,
}

impl Asking {
    /// `None` for a machine that has no token.
    pub fn new(hearing: Arc<Hearing>, link: Link, view: watch::Sender<JoinView>) -> Option<Self> {
        let (record, now) = (hearing.record.clone()?, Instant::now());
        view.send_modify(|view| view.guest = record.token.invitation.guest);
        Some(Self {
            hearing,
            record,
            link,
            view,
            began: now,
            named: BTreeSet::new(),
            unresolved: Vec::new(),
            resolve_at: now,
            places: BTreeMap::new(),
        })
    }

    /// `submit` hands a document to the core.
    pub async fn run<F: Future>(mut self, submit: impl Fn(SignedFact) -> F) {
        let (mut rounds, mut asked, mut in_flight) =
            (interval(ROUND), FuturesUnordered::new(), BTreeSet::new());
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = rounds.tick() => {
                    if in_flight.len() < IN_FLIGHT_MAX && let Some(address) = self.next_place(&in_flight).await {
                        in_flight.insert(address);
                        asked.push(tokio::spawn(ask(Arc::clone(&self.hearing), self.record.clone(), address)));
                    }
                }
                Some(Ok((address, outcome))) = asked.next() => {
                    in_flight.remove(&address);
                    let outcome = self.take_documents(address, outcome, &submit).await;
                    self.record_outcome(address, outcome);
                }
            }
        }
    }

    async fn next_place(&mut self, in_flight: &BTreeSet<SocketAddr>) -> Option<SocketAddr> {
        let takes_part = self.hearing.is_enrolled() || self.record.token.invitation.guest;
        // A peer that is about to turn this node away also has a link for a moment; the next round will tell.
        if takes_part && !self.link.connected().is_empty() {
            return None;
        }
        if Instant::now() >= self.resolve_at {
            self.resolve().await;
        }
        let (known, now): (BTreeSet<SocketAddr>, _) =
            (self.named.iter().copied().chain(self.link.discovered()).collect(), Instant::now());
        self.places.retain(|address, _| known.contains(address));
        for address in known {
            self.places.entry(address).or_insert(Place { due: self.began, outcome: None });
        }
        let due =
            self.places.iter().filter(|(address, place)| place.due <= now && !in_flight.contains(address));
        due.min_by_key(|(address, place)| (place.due, !self.named.contains(address)))
            .map(|(address, _)| *address)
    }

    async fn resolve(&mut self) {
        (self.named, self.unresolved) = (BTreeSet::new(), Vec::new());
        let names = self.record.peers.iter().chain(&self.record.token.invitation.peers);
        let lookups = names
            .map(|name| async move { (name, timeout(RESOLVE_EVERY, tokio::net::lookup_host(name)).await) });
        for (name, found) in futures::future::join_all(lookups).await {
            match found {
                Ok(Ok(addresses)) => self.named.extend(addresses),
                _ => self.unresolved.push(format!("{name}: the name cannot be resolved")),
            }
        }
        self.resolve_at = Instant::now() + RESOLVE_EVERY;
        self.publish();
    }

    /// Anybody may have answered. The token's fleet id is what makes the documents trustworthy.
    async fn take_documents<F: Future>(
        &self,
        address: SocketAddr,
        outcome: Outcome,
        submit: &impl Fn(SignedFact) -> F,
    ) -> Outcome {
        let Ok((node, Answer::Admitted(bytes))) = outcome else { return outcome };
        let bundle = FleetBundle::decode(&bytes)
            .map_err(|why| io::Error::other(format!("its fleet documents cannot be used: {why}")))?;
        if bundle.fleet() != self.record.token.invitation.fleet {
            return Ok((node, Answer::OtherFleet));
        }
        for fact in bundle.facts() {
            submit(fact).await;
        }
        self.link.learn_addresses(node, &peer_addresses(address).map(|address| address.to_string()));
        Ok((node, Answer::Admitted(Vec::new())))
    }

    fn record_outcome(&mut self, address: SocketAddr, outcome: Outcome) {
        let pause = match &outcome {
            Ok((_, Answer::OtherFleet)) => OTHER_FLEET_PAUSE,
            Ok((_, Answer::Busy | Answer::Refused(_) | Answer::Admitted(_))) => PAUSE_MAX,
            Ok((_, Answer::Waiting { .. })) | Err(_) => {
                (self.began.elapsed() / 30).clamp(PAUSE_MIN, PAUSE_MAX)
            }
        };
        self.places.insert(address, Place { due: Instant::now() + pause, outcome: Some(outcome) });
        self.publish();
    }

    fn publish(&self) {
        let mut view = JoinView {
            guest: self.record.token.invitation.guest,
            problems: self.unresolved.clone(),
            ..JoinView::default()
        };
        for (address, place) in &self.places {
            let is_named = self.named.contains(address) && view.problems.len() < IN_FLIGHT_MAX;
            match &place.outcome {
                Some(Ok((node, Answer::Admitted(_) | Answer::Waiting { is_member: true }))) => {
                    (view.heard_by, view.heard_by_member) = (Some(*node), true);
                }
                Some(Ok((node, Answer::Waiting { .. }))) => view.heard_by = view.heard_by.or(Some(*node)),
                Some(Ok((_, Answer::Refused(why)))) => view.refused = Some(why.clone()),
                Some(Ok((_, Answer::OtherFleet))) if is_named => {
                    view.problems.push(format!("{address}: its agent is of another fleet"));
                }
                Some(Err(error)) if is_named => view.problems.push(format!("{address}: {error}")),
                _ => {}
            }
        }
        view.refused.take_if(|_| view.heard_by_member);
        let before = self.view.send_replace(view.clone());
        for why in view
            .refused
            .iter()
            .chain(&view.problems)
            .filter(|why| before.refused.as_ref() != Some(why) && !before.problems.contains(why))
        {
            tracing::warn!("The join request was not taken: {why}.");
        }
    }
}

/// Uses a key of its own, so that the exchange is the same whether or not the peer knows this node by now.
async fn ask(hearing: Arc<Hearing>, record: JoinRecord, address: SocketAddr) -> (SocketAddr, Outcome) {
    let asked = async {
        let sender = keys::generate().map_err(io::Error::other)?;
        let request = codec::encode(&hearing.request(&record, sender.public()));
        let [quic, tcp] =
            peer_addresses(address).map(|address| send_join_request(address, sender.seed(), &request));
        let quic = async {
            sleep(QUIC_DELAY).await;
            quic.await
        };
        let ((node, answer), _) = select_ok([tcp.boxed(), quic.boxed()]).await?;
        Ok((node, Answer::decode(&answer)))
    };
    (address, asked.await)
}
