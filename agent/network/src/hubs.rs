//! Finds a device the member to check in with.
//!
//! A *device* is a member that stays out of the mesh. It checks in now and then with a *hub*, a member that is always
//! on. It tries the hub that answered last, then any other, then its *neighbours*: members in the local network.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_config::addresses::{Multiaddr, StreamAddress, peer_addresses};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_release::disk::{read_json, write_json};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::link::{Link, Reply, Visit, over_tcp};

/// How long a dial runs before the next address is dialled too.
const HEAD_START: Duration = Duration::from_millis(1_500);
const NEIGHBOURS_ASKED_MAX: usize = 8;
/// How many peers may turn a check-in down before it is given up. A member may have joined a moment ago, but each hub
/// that is asked again costs a handshake.
const REFUSALS_MAX: usize = 3;

/// The hubs that a device knows. Clones share the state.
#[derive(Clone)]
pub struct Hubs {
    link: Link,
    identity: KeyPair,
    /// The addresses that the token or the configuration names.
    named: Vec<Multiaddr>,
    path: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    cache: HubCache,
    /// The cache as it was last written.
    saved: HubCache,
    /// Whether the hub that this device's key assigns it was tried since the start.
    has_tried_assigned: bool,
    /// The neighbour to ask first, because it has said that it has news.
    first_neighbour: Option<NodeId>,
}

/// The hubs' addresses. They are kept on disk, for when the named addresses have gone.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct HubCache {
    /// The address at which a hub answered last.
    working: Option<String>,
    hubs: BTreeMap<NodeId, Vec<String>>,
}

/// The result of a check-in.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Who answered, and its frame.
    pub answer: Option<(NodeId, Vec<u8>)>,
    /// What went wrong at each address. It is empty if a hub has answered.
    pub problems: Vec<String>,
    /// A hub does not know this device.
    pub is_unknown: bool,
}

struct Answered {
    address: Multiaddr,
    is_hub: bool,
}

impl Hubs {
    /// Loads the cached addresses from `path`.
    pub fn open(link: Link, identity: KeyPair, named: Vec<Multiaddr>, path: PathBuf) -> Self {
        // The cache is only a hint, so an unreadable one counts as empty.
        let cache: HubCache = read_json(&path).ok().flatten().unwrap_or_default();
        let state = State { saved: cache.clone(), cache, ..State::default() };
        Self { link, identity, named, path, state: Arc::new(Mutex::new(state)) }
    }

    /// Records the addresses that a hub advertises.
    pub fn learn(&self, hub: NodeId, addresses: &[String]) {
        if !addresses.is_empty() {
            let mut addresses = addresses.to_vec();
            // A check-in over a WebSocket costs twice as much.
            addresses.sort_by_key(|address| address.contains("/ws"));
            self.state.lock().cache.hubs.insert(hub, addresses);
        }
    }

    /// Forgets all hubs but these, and writes the cache if it has changed.
    pub fn save(&self, hubs: &[NodeId]) {
        let mut state = self.state.lock();
        state.cache.hubs.retain(|hub, _| hubs.contains(hub));
        if state.cache != state.saved {
            state.saved = state.cache.clone();
            let path = self.path.clone();
            let cache = state.cache.clone();
            tokio::task::spawn_blocking(move || {
                if let Err(problem) = write_json(&path, &cache, 0o600) {
                    tracing::warn!("The addresses of the hubs were not saved: {}.", problem.why);
                }
            });
        }
    }

    /// Puts `node` first the next time that neighbours are asked.
    pub fn prefer_neighbour(&self, node: NodeId) {
        self.state.lock().first_neighbour = Some(node);
    }

    /// Sends `frame` to a hub, or else to a neighbour. `is_member` tells the neighbours from other fleets' machines.
    pub async fn check_in(&self, frame: &[u8], is_member: impl Fn(&NodeId) -> bool) -> Outcome {
        let mut outcome = Outcome::default();
        let mut answered = self.ask_any(self.addresses_of_hubs(), frame, &mut outcome).await;
        if answered.is_none() {
            let mut nearby = Outcome::default();
            answered = self.ask_any(self.addresses_of_neighbours(is_member), frame, &mut nearby).await;
            outcome.answer = nearby.answer;
        }
        match answered.zip(outcome.answer.as_ref()) {
            Some((Answered { address, is_hub: true }, (hub, _))) => {
                self.state.lock().cache.working = Some(address.to_string());
                self.link.prefer_address(*hub, address);
                outcome.problems = Vec::new();
                outcome.is_unknown = false;
            }
            _ if outcome.problems.is_empty() => {
                outcome.problems.push("it knows no address of a hub".to_owned());
            }
            _ => outcome.problems.sort_unstable(),
        }
        outcome
    }

    /// Returns the TCP and WebSocket addresses of hubs, in the order in which to try them.
    fn addresses_of_hubs(&self) -> Vec<Multiaddr> {
        let mut state = self.state.lock();
        let State { cache, has_tried_assigned, .. } = &mut *state;

        // The device's key assigns it a hub. Devices would otherwise all stay with the hub that the token names.
        let mut hubs: Vec<&Vec<String>> = cache.hubs.values().collect();
        let assigned = usize::from(self.identity.public().0[0]).checked_rem(hubs.len());
        hubs.rotate_left(assigned.unwrap_or(0));
        let is_advertised = |address| hubs.iter().any(|addresses| addresses.contains(address));
        let reaches_hubs_directly = cache.working.as_ref().is_none_or(is_advertised);

        let parse = |text: &String| text.parse::<Multiaddr>().ok();
        let mut candidates = Vec::new();
        if reaches_hubs_directly
            && !*has_tried_assigned
            && let Some(assigned) = hubs.first()
        {
            *has_tried_assigned = true;
            candidates.extend(assigned.iter().filter_map(parse));
        }
        candidates.extend(cache.working.iter().filter_map(parse));
        candidates.extend(self.named.iter().cloned());
        candidates.extend(hubs.iter().copied().flatten().filter_map(parse));

        let mut addresses = Vec::new();
        for address in candidates.iter().filter_map(over_tcp) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Returns the addresses of a few neighbours: the preferred one, then others at random.
    fn addresses_of_neighbours(&self, is_member: impl Fn(&NodeId) -> bool) -> Vec<Multiaddr> {
        let mut nearby = self.link.discovered();
        let first = self.state.lock().first_neighbour.take();
        nearby.retain(|(node, _)| is_member(node));
        nearby.sort_by_cached_key(|(node, _)| (Some(*node) != first, getrandom::u32().unwrap_or(0)));
        nearby
            .into_iter()
            .take(NEIGHBOURS_ASKED_MAX)
            .map(|(_, socket)| {
                let [_quic, tcp] = peer_addresses(socket);
                tcp
            })
            .collect()
    }

    /// Checks in at the first hub that answers, and fills in `outcome`. Dials one after the other, and does not wait
    /// long for any. A device's answer counts only if no hub gives one.
    async fn ask_any(
        &self,
        addresses: Vec<Multiaddr>,
        frame: &[u8],
        outcome: &mut Outcome,
    ) -> Option<Answered> {
        let mut remaining = addresses
            .into_iter()
            .filter_map(|address| Some((StreamAddress::of(&address)?, address)))
            .peekable();
        let mut dials = FuturesUnordered::new();
        let mut refusals = 0;
        let mut answered = None;
        while refusals < REFUSALS_MAX {
            if let Some((to, address)) = remaining.next() {
                dials.push(async move { (Visit::begin(self.link.dialer(), &to).await, to, address) });
            }
            let (visit, to, address) = tokio::select! {
                dialled = dials.next() => match dialled { Some(dialled) => dialled, None => break },
                () = tokio::time::sleep(HEAD_START), if remaining.peek().is_some() => continue,
            };
            let visit = match visit {
                Ok(visit) if visit.peer == self.identity.public() => continue,
                Ok(visit) => visit,
                Err(error) => {
                    outcome.problems.push(format!("{to}: {error}"));
                    continue;
                }
            };
            let peer = visit.peer;
            let why = match visit.check_in(&self.identity, frame).await {
                Ok(Reply::FromHub(frame)) => {
                    outcome.answer = Some((peer, frame));
                    return Some(Answered { address, is_hub: true });
                }
                Ok(Reply::FromDevice(frame)) => {
                    outcome.answer.get_or_insert((peer, frame));
                    answered = Some(Answered { address, is_hub: false });
                    "it is a device itself"
                }
                Ok(Reply::Busy) => "it has too many check-ins at the moment",
                Ok(Reply::NotEnrolled) => {
                    outcome.is_unknown = true;
                    "it does not have this device among its members"
                }
                Err(_) => "the connection broke, or its agent is older than 0.3",
            };
            outcome.problems.push(format!("{to}: {why}"));
            refusals += 1;
        }
        answered
    }
}
