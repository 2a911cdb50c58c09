//! Both ends of the subscription by which a front and a backend learn each other's keys, and what is ready.
//!
//! A call proves which machine makes and answers it, so naming a key in it delegates to that key. Whatever is said here
//! counts only as far as the signed sites agree, which `routing` checks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use groundswell_api::calls::{Caller as _, Request as _, request};
use groundswell_api::hosts::BackendOffer;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_proxy::front::table::Service;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::discovery::{Choice, link_address};
use crate::mailbox::Mailbox;
use crate::peers::{Peers, SMALL_FLEET_MAX, write_message};

/// A backend whose message is this late counts as silent.
const LATENESS_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);
/// How often the backends to follow are chosen again, where there are too many for all.
const CHOOSE_EVERY: Duration = Duration::from_secs(1);
/// How much of one backend's offer is kept.
const ADDRESSES_MAX: usize = 6;
const SERVICES_MAX: usize = 1_024;
const SERVICE_BYTES_MAX: usize = 1_024;

static SUBSCRIBERS: Semaphore = Semaphore::const_new(8_192);

/// What other machines have said last.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Heard {
    /// The key of each member that has subscribed. It stays valid while that member's agent is off.
    pub(super) callers: BTreeMap<NodeId, PublicKey>,
    pub(super) backends: BTreeMap<NodeId, Backend>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backend {
    pub(super) key: PublicKey,
    pub(super) addresses: Vec<SocketAddr>,
    /// See [`BackendOffer::services`].
    pub(super) services: BTreeMap<String, bool>,
    /// Its agent still confirms this. Otherwise the machine may be gone, or only the agent.
    #[serde(skip)]
    pub(super) is_current: bool,
}

impl Backend {
    pub(super) fn has_ready(&self, service: &str) -> bool {
        self.is_current && self.services.get(service) == Some(&true)
    }
}

/// What this machine's front takes from others.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Published {
    /// The part of the offer that is the same for all subscribers.
    pub(super) common: BackendOffer,
    pub(super) services: BTreeMap<String, Service>,
}

impl Published {
    /// A subscriber hears of a service only once its key is let in, so its first request is not turned away.
    fn offer_for(&self, key: PublicKey) -> BackendOffer {
        let mut offer = self.common.clone();
        for (name, service) in &self.services {
            if service.local.is_some() && service.callers.contains(&key.0) {
                offer.services.insert(name.clone(), !service.is_starting);
            }
        }
        offer
    }
}

/// What this machine needs to know as a front.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Interest {
    pub(super) key: PublicKey,
    pub(super) services: BTreeMap<String, ComponentName>,
    pub(super) backends: BTreeSet<NodeId>,
}

/// Clones share it.
#[derive(Clone)]
pub(crate) struct Exchange {
    pub(super) peers: Peers,
    pub(super) heard: watch::Sender<Heard>,
    /// This is `None` until the agent knows what an earlier one has left running.
    published: watch::Sender<Option<Published>>,
    interest: watch::Sender<Option<Interest>>,
}

impl Exchange {
    pub(super) fn new(peers: Peers) -> Self {
        Self {
            peers,
            heard: watch::Sender::default(),
            published: watch::Sender::default(),
            interest: watch::Sender::default(),
        }
    }

    pub(super) fn publish(&self, published: Published) {
        send_if_changed(&self.published, Some(published));
    }

    pub(super) fn set_interest(&self, interest: Option<Interest>) {
        send_if_changed(&self.interest, interest);
    }

    /// Takes a member's key, and tells it what it may ask for here, until it hangs up.
    pub(crate) async fn serve(self, caller: NodeId, key: PublicKey, mut stream: PieceStream) {
        let Ok(_place) = SUBSCRIBERS.try_acquire() else { return };
        self.heard.send_if_modified(|heard| heard.callers.insert(caller, key) != Some(key));
        // An error only means that the subscriber has gone.
        let _ = self.announce(key, &mut stream).await;
    }

    async fn announce(&self, key: PublicKey, stream: &mut PieceStream) -> io::Result<()> {
        let mut changes = self.published.subscribe();
        let mut announced = None;
        let mut due = Instant::now() + period(None);
        loop {
            let offer = changes.borrow_and_update().as_ref().map(|published| published.offer_for(key));
            if offer != announced || Instant::now() >= due {
                let news = if offer == announced { None } else { offer.clone() };
                let pause = period(offer.as_ref());
                timeout(pause * 2, write_message(stream, &request::Backend::answer(&news)?)).await??;
                announced = offer;
                due = Instant::now() + pause;
            }
            tokio::select! {
                _ = stream.read_u8() => return Ok(()),
                _ = timeout_at(due, changes.changed()) => {}
            }
        }
    }

    /// Keeps a task for each backend that is followed.
    pub(crate) async fn run(self, mailbox: Mailbox) {
        let mut changes = self.interest.subscribe();
        let mut tasks = BTreeMap::new();
        let mut choice = Choice::new();
        loop {
            let interest = changes.borrow_and_update().clone();
            let Some(interest) = interest else {
                tasks.clear();
                let _ = changes.changed().await;
                continue;
            };

            let is_large = interest.backends.len() > SMALL_FLEET_MAX;
            let followed = if is_large {
                self.choose(&interest, &mut choice, &mailbox).await
            } else {
                interest.backends.clone()
            };
            tasks.retain(|node, _| followed.contains(node));
            self.heard.send_modify(|heard| {
                heard.backends.retain(|node, _| interest.backends.contains(node));
                for (node, backend) in &mut heard.backends {
                    backend.is_current &= followed.contains(node);
                }
            });
            for node in followed {
                let spawn = || tokio::spawn(self.clone().follow(node, interest.key));
                tasks.entry(node).or_insert_with(|| AbortOnDropHandle::new(spawn()));
            }

            tokio::select! {
                _ = changes.changed() => choice = Choice::new(),
                () = sleep(CHOOSE_EVERY), if is_large => {}
            }
        }
    }

    /// Chooses among many backends as discovery does: the nearest that serve each component.
    async fn choose(&self, interest: &Interest, choice: &mut Choice, mailbox: &Mailbox) -> BTreeSet<NodeId> {
        let components = Vec::from_iter(BTreeSet::from_iter(interest.services.values().cloned()));
        choice.renew_if_due(&components, &self.peers, mailbox).await;

        let mut serving = BTreeSet::new();
        for (service, component) in &interest.services {
            // The choice counts this machine among the nearest, and would go on searching without it.
            serving.insert((component.clone(), self.peers.own_node()));
            for (node, backend) in &self.heard.borrow().backends {
                if backend.has_ready(service) {
                    serving.insert((component.clone(), *node));
                }
            }
        }
        &choice.choose(&serving) & &interest.backends
    }

    async fn follow(self, node: NodeId, key: PublicKey) {
        let mut pause = RETRY_PAUSE;
        loop {
            let next_link = self.peers.next_link(node);
            let ended = self.listen(node, key, &mut pause).await;
            tracing::debug!(node = node.short(), ?ended, "It no longer tells the ingress what it has ready.");
            self.heard.send_if_modified(|heard| {
                let Some(backend) = heard.backends.get_mut(&node) else { return false };
                std::mem::take(&mut backend.is_current)
            });
            // A new link ends the pause, which can be longer than an instance waits between withdrawing and stopping.
            let is_back = timeout(pause, next_link).await.is_ok();
            pause = if is_back { RETRY_PAUSE } else { (pause * 2).min(RETRY_PAUSE_MAX) };
        }
    }

    /// Records a backend's offers until one is late. Each resets the `pause` before the next attempt.
    async fn listen(&self, node: NodeId, key: PublicKey, pause: &mut Duration) -> io::Result<()> {
        let request = request::Backend { key };
        let mut patience = period(None) + LATENESS_MAX;
        let mut answers = timeout(patience, self.peers.subscribe(node, &request)).await??;
        loop {
            let Some(offer) = timeout(patience, answers.next()).await?? else { continue };
            patience = period(Some(&offer)) + LATENESS_MAX;
            *pause = RETRY_PAUSE;
            self.record(node, offer);
        }
    }

    fn record(&self, node: NodeId, offer: BackendOffer) {
        let Some(key) = offer.key else {
            self.heard.send_if_modified(|heard| heard.backends.remove(&node).is_some());
            return;
        };
        let addresses = reachable(&offer, link_address(&self.peers.routes(), &node));
        let services = offer.services.into_iter().filter(|(name, _)| name.len() <= SERVICE_BYTES_MAX);
        let backend =
            Backend { key, addresses, services: services.take(SERVICES_MAX).collect(), is_current: true };
        self.heard.send_modify(|heard| {
            heard.backends.insert(node, backend);
        });
    }
}

/// The longest pause between two messages. Only the loss of a machine that offers something must be noticed soon.
fn period(offer: Option<&BackendOffer>) -> Duration {
    let is_idle = offer.is_none_or(|offer| offer.services.is_empty());
    Duration::from_secs(if is_idle { 20 } else { 2 })
}

/// Returns where a backend's front may be reached, beginning with the address of the link. Unlike a name's clients, the
/// front checks whom it has reached, so it can try them all.
pub(super) fn reachable(offer: &BackendOffer, link_ip: Option<IpAddr>) -> Vec<SocketAddr> {
    let is_same_host = link_ip.is_some_and(|ip| ip.is_loopback());
    let ports = &offer.ports[..offer.ports.len().min(ADDRESSES_MAX)];
    let mut found: Vec<SocketAddr> =
        ports.iter().filter(|port| !port.ip().is_unspecified()).copied().collect();
    for ip in link_ip.iter().chain(&offer.addresses).take(2 * ADDRESSES_MAX) {
        for port in ports.iter().filter(|port| port.ip().is_unspecified() && port.is_ipv4() == ip.is_ipv4()) {
            let address = SocketAddr::new(*ip, port.port());
            if !found.contains(&address) {
                found.push(address);
            }
        }
    }
    found.retain(|address| is_same_host || !address.ip().is_loopback());
    found.truncate(ADDRESSES_MAX);
    found
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    if *sender.borrow() != value {
        sender.send_replace(value);
    }
}
