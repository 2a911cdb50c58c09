//! Sends this machine's join request until it is admitted. A member sends it again whenever it has lost all links.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{self, Either};
use futures::stream::FuturesUnordered;
use groundswell_api::network::JoinView;
use groundswell_config::addresses::{Multiaddr, StreamAddress, address_of_peer, peer_addresses};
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
use crate::link::{Dialer, Link, other_transport, send_join_request};

/// Each round asks one place.
const ROUND: Duration = Duration::from_millis(400);
const IN_FLIGHT_MAX: usize = 8;
/// The pause before a place is asked again grows from one to the other.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Its line may be metered. A request is forgotten after twice this.
const DEVICE_PAUSE_MAX: Duration = Duration::from_secs(60);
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
    is_device: bool,
    view: watch::Sender<JoinView>,
    began: Instant,
    /// The addresses of the peers that were named.
    named: BTreeSet<Multiaddr>,
    unresolved: Vec<String>,
    resolve_at: Instant,
    places: BTreeMap<Multiaddr, Place>,
}

impl Asking {
    /// `None` for a machine that has no token.
    pub fn new(
        hearing: Arc<Hearing>,
        link: Link,
        is_device: bool,
        view: watch::Sender<JoinView>,
    ) -> Option<Self> {
        let record = hearing.record.clone()?;
        let now = Instant::now();
        view.send_modify(|view| view.guest = record.token.invitation.guest);
        Some(Self {
            hearing,
            record,
            link,
            is_device,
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
        let mut rounds = interval(ROUND);
        let mut asked = FuturesUnordered::new();
        let mut in_flight = BTreeSet::new();
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !(self.is_device && self.hearing.is_enrolled()) {
            tokio::select! {
                _ = rounds.tick() => {
                    if in_flight.len() < IN_FLIGHT_MAX && let Some(address) = self.next_place(&in_flight).await {
                        in_flight.insert(address.clone());
                        let hearing = Arc::clone(&self.hearing);
                        let dialer = self.link.dialer().clone();
                        asked.push(tokio::spawn(ask(hearing, dialer, self.record.clone(), address)));
                    }
                }
                Some(Ok((address, outcome))) = asked.next() => {
                    in_flight.remove(&address);
                    let outcome = self.take_documents(&address, outcome, &submit).await;
                    self.record_outcome(address, outcome);
                }
            }
        }
    }

    async fn next_place(&mut self, in_flight: &BTreeSet<Multiaddr>) -> Option<Multiaddr> {
        let takes_part = self.hearing.is_enrolled() || self.record.token.invitation.guest;
        // A peer that is about to turn this node away also has a link for a moment; the next round will tell.
        if takes_part && !self.link.connected().is_empty() {
            return None;
        }
        if Instant::now() >= self.resolve_at {
            self.resolve().await;
        }
        let known: BTreeSet<Multiaddr> = self
            .named
            .iter()
            .cloned()
            .chain(self.link.discovered().into_iter().map(|(_, place)| tcp_address(place)))
            .collect();
        let now = Instant::now();
        self.places.retain(|address, _| known.contains(address));
        for address in known {
            self.places.entry(address).or_insert(Place { due: self.began, outcome: None });
        }
        let due =
            self.places.iter().filter(|(address, place)| place.due <= now && !in_flight.contains(address));
        due.min_by_key(|(address, place)| (place.due, !self.named.contains(address)))
            .map(|(address, _)| address.clone())
    }

    async fn resolve(&mut self) {
        self.named = BTreeSet::new();
        self.unresolved = Vec::new();
        let names = self.record.peers.iter().chain(&self.record.token.invitation.peers);
        // Whatever is in between may need the name, and may be alone in knowing it.
        let (whole, names): (Vec<_>, Vec<_>) =
            names.partition(|name| name.contains("://") || self.link.dialer().has_proxy());
        self.named.extend(whole.into_iter().filter_map(|name| address_of_peer(name)));
        let lookups = names
            .into_iter()
            .map(|name| async move { (name, timeout(RESOLVE_EVERY, tokio::net::lookup_host(name)).await) });
        for (name, found) in future::join_all(lookups).await {
            match found {
                Ok(Ok(addresses)) => self.named.extend(addresses.map(tcp_address)),
                _ => self.unresolved.push(format!("{name}: the name cannot be resolved")),
            }
        }
        self.resolve_at = Instant::now() + RESOLVE_EVERY.max(self.pause());
        self.publish();
    }

    /// Anybody may have answered. The token's fleet id is what makes the documents trustworthy.
    async fn take_documents<F: Future>(
        &self,
        address: &Multiaddr,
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
        let both = other_transport(address).into_iter().chain([address.clone()]);
        self.link.learn_addresses(node, &both.map(|address| address.to_string()).collect::<Vec<_>>());
        if self.link.dialer().has_proxy() || other_transport(address).is_none() {
            self.link.prefer_address(node, address.clone());
        }
        Ok((node, Answer::Admitted(Vec::new())))
    }

    fn pause(&self) -> Duration {
        (self.began.elapsed() / 30)
            .clamp(PAUSE_MIN, if self.is_device { DEVICE_PAUSE_MAX } else { PAUSE_MAX })
    }

    fn record_outcome(&mut self, address: Multiaddr, outcome: Outcome) {
        let pause = match &outcome {
            Ok((_, Answer::OtherFleet)) => OTHER_FLEET_PAUSE,
            Ok((_, Answer::Busy | Answer::Refused(_) | Answer::Admitted(_))) => PAUSE_MAX.max(self.pause()),
            Ok((_, Answer::Waiting { .. })) | Err(_) => self.pause(),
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
            let address =
                StreamAddress::of(address).map_or_else(|| address.to_string(), |one| one.to_string());
            match &place.outcome {
                Some(Ok((node, Answer::Admitted(_) | Answer::Waiting { is_member: true }))) => {
                    view.heard_by = Some(*node);
                    view.heard_by_member = true;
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
async fn ask(
    hearing: Arc<Hearing>,
    dialer: Dialer,
    record: JoinRecord,
    address: Multiaddr,
) -> (Multiaddr, Outcome) {
    let asked = async {
        let sender = keys::generate().map_err(io::Error::other)?;
        let request = codec::encode(&hearing.request(&record, sender.public()));
        let tcp = std::pin::pin!(send_join_request(&dialer, address.clone(), sender.seed(), &request));
        let quic = std::pin::pin!(async {
            let address = other_transport(&address).ok_or(io::ErrorKind::Unsupported)?;
            sleep(QUIC_DELAY).await;
            send_join_request(&dialer, address, sender.seed(), &request).await
        });
        // TCP's error says more.
        let (node, answer) = match future::select(tcp, quic).await {
            Either::Left((Ok(answered), _)) | Either::Right((Ok(answered), _)) => answered,
            Either::Left((Err(error), quic)) => {
                timeout(QUIC_DELAY * 4, quic).await.ok().and_then(Result::ok).ok_or(error)?
            }
            Either::Right((Err(_), tcp)) => tcp.await?,
        };
        Ok((node, Answer::decode(&answer)))
    };
    let outcome = asked.await;
    (address, outcome)
}

fn tcp_address(place: std::net::SocketAddr) -> Multiaddr {
    let [_, tcp] = peer_addresses(place);
    tcp
}
