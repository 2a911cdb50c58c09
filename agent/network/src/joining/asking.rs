//! Sends this machine's join request until it is admitted. A member sends it again whenever it has lost all links.
//!
//! The *candidates* to ask are the peers that the token or the operator named, and the agents found in the local
//! network. Each is asked again after a pause, and the outcomes are published as a [`JoinView`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{self, Either};
use futures::stream::FuturesUnordered;
use groundswell_api::network::{JoinView, Notice};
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
use super::contacts::AddressedRequest;
use super::hearing::Hearing;
use super::isolation::{self, Isolation};
use crate::link::{Dialer, Link, other_transport, send_join_request};

/// How often the next candidate is asked.
const ROUND: Duration = Duration::from_millis(400);
/// The same for a machine that lacks nothing. Losing its last link ends this pause.
const RESTING_ROUND: Duration = Duration::from_secs(10);
const IN_FLIGHT_MAX: usize = 8;
/// The pause before a candidate is asked again is the time since the start divided by this, within the bounds below.
const PAUSE_DIVISOR: u32 = 30;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A device pauses longer, since its line may be metered. A request is forgotten after twice this.
const DEVICE_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The longest pause that a peer can ask for.
const ADVISED_PAUSE_MAX: Duration = Duration::from_secs(45);
/// With more candidates than this, those of the local network are asked only now and then while a named peer answers.
/// Each request costs a handshake, and the machines of one host would keep it busy by asking each other.
const CROWD: usize = 16;
const CROWD_PAUSE: Duration = Duration::from_secs(10);
const OTHER_FLEET_PAUSE: Duration = Duration::from_secs(120);
const RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// How many problems the view lists before it leaves out further candidates.
const PROBLEMS_MAX: usize = 8;
/// How long QUIC may still take once TCP has failed.
const QUIC_WAIT_AFTER_TCP: Duration = Duration::from_secs(4);
/// How long TCP is tried before QUIC is tried too.
const QUIC_DELAY: Duration = Duration::from_secs(1);

/// Who answered a request, and what.
type Outcome = io::Result<(NodeId, Answer)>;

/// An address at which an agent may listen.
struct Candidate {
    due: Instant,
    outcome: Option<Outcome>,
    /// The pause that it last asked for. It holds after a failure too, which may come from overload.
    advised_pause: Duration,
}

/// The task that sends this machine's join requests.
pub struct Asking {
    hearing: Arc<Hearing>,
    record: JoinRecord,
    link: Link,
    is_device: bool,
    view: watch::Sender<JoinView>,
    /// Why this machine has no link, although it was admitted.
    notice: watch::Sender<Option<Notice>>,
    isolation: Isolation,
    /// Named peers go first in every other round, so that a crowded local network does not delay them.
    is_turn_of_named: bool,
    began: Instant,
    /// When an agent of the local network was last asked.
    discovered_asked_at: Instant,
    /// The addresses of the peers that were named.
    named: BTreeSet<Multiaddr>,
    /// A message for each name that could not be resolved.
    unresolved: Vec<String>,
    resolve_at: Instant,
    candidates: BTreeMap<Multiaddr, Candidate>,
}

impl Asking {
    /// Returns `None` for a machine that has no token.
    pub fn new(
        hearing: Arc<Hearing>,
        link: Link,
        is_device: bool,
        view: watch::Sender<JoinView>,
        notice: watch::Sender<Option<Notice>>,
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
            notice,
            isolation: Isolation::default(),
            is_turn_of_named: false,
            began: now,
            discovered_asked_at: now,
            named: BTreeSet::new(),
            unresolved: Vec::new(),
            resolve_at: now,
            candidates: BTreeMap::new(),
        })
    }

    /// Asks candidates whenever this machine needs to. Returns only on a device, once it is enrolled. `submit` hands a
    /// document to the core.
    pub async fn run<F: Future>(mut self, submit: impl Fn(SignedFact) -> F) {
        let mut rounds = interval(ROUND);
        let mut asked = FuturesUnordered::new();
        let mut in_flight = BTreeSet::new();
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut rests_with_links = false;
        while !(self.is_device && self.hearing.is_enrolled()) {
            tokio::select! {
                _ = rounds.tick() => {
                    self.publish_isolation();
                    if in_flight.len() < IN_FLIGHT_MAX && let Some(address) = self.next_candidate(&in_flight).await {
                        in_flight.insert(address.clone());
                        let hearing = Arc::clone(&self.hearing);
                        let dialer = self.link.dialer().clone();
                        let own_addresses = self.addresses_to_tell();
                        asked.push(tokio::spawn(ask(hearing, dialer, self.record.clone(), address, own_addresses)));
                    }
                    let has_links = !self.link.connected().is_empty();
                    let may_rest = self.may_rest(has_links);
                    if may_rest {
                        rounds.reset_after(RESTING_ROUND);
                    }
                    rests_with_links = may_rest && has_links;
                }
                () = self.link.until_unlinked(), if rests_with_links => {
                    rests_with_links = false;
                    rounds.reset();
                }
                Some(Ok((address, outcome))) = asked.next() => {
                    in_flight.remove(&address);
                    let outcome = self.take_documents(&address, outcome, &submit).await;
                    self.record_outcome(address, outcome);
                }
            }
        }
    }

    fn takes_part(&self) -> bool {
        self.hearing.is_enrolled() || self.record.token.invitation.guest
    }

    /// Returns whether this machine has what it would ask for, or is the fleet's only member.
    fn may_rest(&self, has_links: bool) -> bool {
        if self.is_device || self.isolation.has_begun() {
            return false;
        }
        if has_links {
            return self.takes_part();
        }
        self.hearing.is_enrolled() && !self.hearing.expects_links()
    }

    /// Refreshes the candidates, and returns the one that has been due longest. Named ones win a tie.
    async fn next_candidate(&mut self, in_flight: &BTreeSet<Multiaddr>) -> Option<Multiaddr> {
        // A peer that is about to turn this node away also has a link for a moment; the next round will tell.
        if self.takes_part() && !self.link.connected().is_empty() {
            return None;
        }
        if Instant::now() >= self.resolve_at {
            self.resolve().await;
        }
        let mut known = self.named.clone();
        known.extend(self.link.discovered().into_iter().map(|(_, socket)| tcp_address(socket)));
        let now = Instant::now();
        self.candidates.retain(|address, _| known.contains(address));
        for address in known {
            self.candidates.entry(address).or_insert(Candidate {
                due: self.began,
                outcome: None,
                advised_pause: Duration::ZERO,
            });
        }
        self.is_turn_of_named = !self.is_turn_of_named;
        let only_named =
            now < self.discovered_asked_at + pause_between_discovered(&self.candidates, &self.named);
        let due = self
            .candidates
            .iter()
            .filter(|(address, _)| !only_named || self.named.contains(address))
            .filter(|(address, candidate)| candidate.due <= now && !in_flight.contains(address));
        let (address, _) = due.min_by_key(|(address, candidate)| {
            let is_discovered = !self.named.contains(address);
            (self.is_turn_of_named && is_discovered, candidate.due, is_discovered)
        })?;
        if !self.named.contains(address) {
            self.discovered_asked_at = now;
        }
        Some(address.clone())
    }

    /// Returns this machine's addresses, unless nobody is to dial it.
    fn addresses_to_tell(&self) -> Option<Vec<String>> {
        if self.is_device || self.record.token.invitation.guest {
            return None;
        }
        Some(self.link.own_addresses())
    }

    fn publish_isolation(&mut self) {
        let is_alone = !self.is_device && self.link.connected().is_empty() && self.hearing.expects_links();
        if !self.isolation.observe(is_alone, Instant::now()) {
            self.notice.send_replace(None);
            return;
        }
        let notice = isolation::explain(&self.view.borrow());
        if self.notice.borrow().is_none() {
            tracing::warn!("{}; {}", notice.what, notice.todo);
        }
        self.notice.send_replace(Some(notice));
    }

    /// Looks up the addresses of the named peers.
    async fn resolve(&mut self) {
        self.named = BTreeSet::new();
        self.unresolved = Vec::new();
        let names = self.record.peers.iter().chain(&self.record.token.invitation.peers);
        // These are not resolved here: whatever is in between may need the name, and may be alone in knowing it.
        let (verbatim, names): (Vec<_>, Vec<_>) =
            names.partition(|name| name.contains("://") || self.link.dialer().has_proxy());
        self.named.extend(verbatim.into_iter().filter_map(|name| address_of_peer(name)));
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
        self.publish_view();
    }

    /// On admission, gives the fleet's documents to the core and members' addresses to the link. Anybody may have
    /// answered. The token's fleet id is what makes the documents trustworthy.
    async fn take_documents<F: Future>(
        &self,
        address: &Multiaddr,
        outcome: Outcome,
        submit: &impl Fn(SignedFact) -> F,
    ) -> Outcome {
        let Ok((node, Answer::Admitted { bundle, contacts })) = outcome else { return outcome };
        let bundle = FleetBundle::decode(&bundle)
            .map_err(|why| io::Error::other(format!("its fleet documents cannot be used: {why}")))?;
        if bundle.fleet() != self.record.token.invitation.fleet {
            return Ok((node, Answer::OtherFleet));
        }
        for fact in bundle.facts() {
            submit(fact).await;
        }
        for contact in contacts {
            self.link.hint_addresses(contact.node, &contact.addresses);
        }
        let both = other_transport(address).into_iter().chain([address.clone()]);
        self.link.learn_addresses(node, &both.map(|address| address.to_string()).collect::<Vec<_>>());
        if self.link.dialer().has_proxy() || other_transport(address).is_none() {
            self.link.prefer_address(node, address.clone());
        }
        Ok((node, Answer::admitted(Vec::new())))
    }

    fn pause(&self) -> Duration {
        let longest = if self.is_device { DEVICE_PAUSE_MAX } else { PAUSE_MAX };
        (self.began.elapsed() / PAUSE_DIVISOR).clamp(PAUSE_MIN, longest)
    }

    /// Stores what a candidate answered, and when to ask it again.
    fn record_outcome(&mut self, address: Multiaddr, outcome: Outcome) {
        let pause = match &outcome {
            Ok((_, Answer::OtherFleet)) => OTHER_FLEET_PAUSE,
            Ok((_, Answer::Busy | Answer::Refused(_) | Answer::Admitted { .. })) => {
                PAUSE_MAX.max(self.pause())
            }
            Ok((_, Answer::Waiting { .. })) | Err(_) => self.pause(),
        };
        let advised_pause = match &outcome {
            Ok((_, Answer::Waiting { pause, .. })) => (*pause).min(ADVISED_PAUSE_MAX),
            Ok((_, Answer::Busy)) | Err(_) => {
                self.candidates.get(&address).map_or(Duration::ZERO, |before| before.advised_pause)
            }
            Ok(_) => Duration::ZERO,
        };
        let due = Instant::now() + with_jitter(pause.max(advised_pause));
        self.candidates.insert(address, Candidate { due, outcome: Some(outcome), advised_pause });
        self.publish_view();
    }

    /// Publishes the state of joining, and logs the problems that are new.
    fn publish_view(&self) {
        let mut view = JoinView {
            guest: self.record.token.invitation.guest,
            problems: self.unresolved.clone(),
            ..JoinView::default()
        };
        for (address, candidate) in &self.candidates {
            let is_reported = self.named.contains(address) && view.problems.len() < PROBLEMS_MAX;
            let address =
                StreamAddress::of(address).map_or_else(|| address.to_string(), |stream| stream.to_string());
            match &candidate.outcome {
                Some(Ok((node, Answer::Admitted { .. } | Answer::Waiting { is_member: true, .. }))) => {
                    view.heard_by = Some(*node);
                    view.heard_by_member = true;
                }
                Some(Ok((node, Answer::Waiting { .. }))) => view.heard_by = view.heard_by.or(Some(*node)),
                Some(Ok((_, Answer::Refused(why)))) => view.refused = Some(why.clone()),
                Some(Ok((_, Answer::OtherFleet))) if is_reported => {
                    view.problems.push(format!("{address}: its agent is of another fleet"));
                }
                Some(Err(error)) if is_reported => view.problems.push(format!("{address}: {error}")),
                _ => {}
            }
        }
        if view.heard_by_member {
            view.refused = None;
        }

        let before = self.view.send_replace(view.clone());
        for why in view.refused.iter().chain(&view.problems) {
            let is_new = before.refused.as_ref() != Some(why) && !before.problems.contains(why);
            if is_new {
                tracing::warn!("The join request was not taken: {why}.");
            }
        }
    }
}

fn pause_between_discovered(
    candidates: &BTreeMap<Multiaddr, Candidate>,
    named: &BTreeSet<Multiaddr>,
) -> Duration {
    let mut peers = named.iter().filter_map(|address| candidates.get(address));
    let may_be_heard =
        peers.any(|peer| matches!(peer.outcome, None | Some(Ok((_, Answer::Waiting { .. } | Answer::Busy)))));
    if candidates.len() > CROWD && may_be_heard { CROWD_PAUSE } else { Duration::ZERO }
}

/// Sends one request, over TCP and a little later over QUIC. It uses a temporary key, so that the exchange is the same
/// whether or not the peer knows this node by now.
async fn ask(
    hearing: Arc<Hearing>,
    dialer: Dialer,
    record: JoinRecord,
    address: Multiaddr,
    own_addresses: Option<Vec<String>>,
) -> (Multiaddr, Outcome) {
    let asked = async {
        let sender = keys::generate().map_err(io::Error::other)?;
        let request = hearing.request(&record, sender.public());
        let bytes = match own_addresses {
            Some(addresses) => codec::encode(&AddressedRequest { request, addresses }),
            None => codec::encode(&request),
        };
        let send = |to| send_join_request(&dialer, to, sender.seed(), &bytes);
        let tcp = std::pin::pin!(send(address.clone()));
        let quic = std::pin::pin!(async {
            let address = other_transport(&address).ok_or(io::ErrorKind::Unsupported)?;
            sleep(QUIC_DELAY).await;
            send(address).await
        });
        // TCP's error says more.
        let (node, answer) = match future::select(tcp, quic).await {
            Either::Left((Ok(answered), _)) | Either::Right((Ok(answered), _)) => answered,
            Either::Left((Err(error), quic)) => {
                timeout(QUIC_WAIT_AFTER_TCP, quic).await.ok().and_then(Result::ok).ok_or(error)?
            }
            Either::Right((Err(_), tcp)) => tcp.await?,
        };
        Ok((node, Answer::decode(&answer)))
    };
    let outcome = asked.await;
    (address, outcome)
}

/// Shortens a pause by up to a quarter, so that machines that started together do not keep asking together.
fn with_jitter(pause: Duration) -> Duration {
    let thousandths = getrandom::u32().unwrap_or(0) % 250;
    pause - pause * thousandths / 1_000
}

fn tcp_address(socket: std::net::SocketAddr) -> Multiaddr {
    let [_, tcp] = peer_addresses(socket);
    tcp
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    fn pause_among(count: u8, of_named: Outcome) -> Duration {
        let address = |number| tcp_address(([127, 0, 0, number], 7946).into());
        let candidate = |outcome| Candidate { due: Instant::now(), outcome, advised_pause: Duration::ZERO };
        let mut candidates: BTreeMap<_, _> =
            (2..=count).map(|number| (address(number), candidate(None))).collect();
        candidates.insert(address(1), candidate(Some(of_named)));
        pause_between_discovered(&candidates, &BTreeSet::from([address(1)]))
    }

    #[test]
    fn a_crowded_local_network_is_seldom_asked_unless_the_named_peer_fails() {
        let busy = || Ok((PublicKey([1; 32]), Answer::Busy));
        assert_eq!(pause_among(70, busy()), CROWD_PAUSE);
        assert_eq!(pause_among(5, busy()), Duration::ZERO);
        assert_eq!(pause_among(70, Err(io::ErrorKind::ConnectionRefused.into())), Duration::ZERO);
    }
}
