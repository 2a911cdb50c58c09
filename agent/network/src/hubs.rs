//! Where a device checks in: at the hub that answered last, else at any other, else at a neighbour.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_config::addresses::{Multiaddr, StreamAddress, peer_addresses};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_release::disk::{read_json, write_json};
use serde::{Deserialize, Serialize};

use crate::link::{Link, Reply, Visit, over_tcp};

/// How long each address has to itself.
const HEAD_START: Duration = Duration::from_millis(1_500);
const NEIGHBOURS_ASKED_MAX: usize = 8;
/// A member may have joined a moment ago, but each hub that is asked again costs a handshake.
const REFUSALS_MAX: usize = 3;

/// Clones share the state.
#[derive(Clone)]
pub struct Hubs {
    link: Link,
    identity: KeyPair,
    /// By the token or the configuration.
    named: Vec<Multiaddr>,
    path: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    known: Known,
    saved: Known,
    /// This device's share of the hubs was tried since the start.
    has_tried_own: bool,
    /// It has said that it has news.
    first_neighbour: Option<NodeId>,
}

/// Kept on disk, for when the named addresses have gone.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Known {
    working: Option<String>,
    hubs: BTreeMap<NodeId, Vec<String>>,
}

#[derive(Debug, Default)]
pub struct Outcome {
    /// Who answered, and its frame.
    pub answer: Option<(NodeId, Vec<u8>)>,
    /// Empty if a hub has answered.
    pub problems: Vec<String>,
    /// A hub does not know this device.
    pub is_unknown: bool,
}

struct Answered {
    address: Multiaddr,
    is_hub: bool,
}

impl Hubs {
    pub fn open(link: Link, identity: KeyPair, named: Vec<Multiaddr>, path: PathBuf) -> Self {
        // It is only a hint.
        let known: Known = read_json(&path).ok().flatten().unwrap_or_default();
        let state = State { saved: known.clone(), known, ..State::default() };
        Self { link, identity, named, path, state: Arc::new(Mutex::new(state)) }
    }

    pub fn learn(&self, hub: NodeId, addresses: &[String]) {
        if !addresses.is_empty() {
            let mut addresses = addresses.to_vec();
            // A check-in over a WebSocket costs twice as much.
            addresses.sort_by_key(|address| address.contains("/ws"));
            self.state().known.hubs.insert(hub, addresses);
        }
    }

    /// Forgets all other hubs. Writes only if something has changed.
    pub fn save(&self, hubs: &[NodeId]) {
        let mut state = self.state();
        state.known.hubs.retain(|hub, _| hubs.contains(hub));
        if state.known != state.saved {
            state.saved = state.known.clone();
            let path = self.path.clone();
            let known = state.known.clone();
            tokio::task::spawn_blocking(move || {
                if let Err(problem) = write_json(&path, &known, 0o600) {
                    tracing::warn!("The addresses of the hubs were not saved: {}.", problem.why);
                }
            });
        }
    }

    pub fn prefer_neighbour(&self, node: NodeId) {
        self.state().first_neighbour = Some(node);
    }

    /// `is_member` tells the neighbours from other fleets' machines.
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
                self.state().known.working = Some(address.to_string());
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

    fn addresses_of_hubs(&self) -> Vec<Multiaddr> {
        let mut state = self.state();
        let State { known, has_tried_own, .. } = &mut *state;
        let mut hubs: Vec<&Vec<String>> = known.hubs.values().collect();
        // Devices would otherwise all stay with the hub that the token names.
        let own = usize::from(self.identity.public().0[0]).checked_rem(hubs.len());
        hubs.rotate_left(own.unwrap_or(0));
        let is_direct = known.working.iter().all(|address| hubs.iter().any(|all| all.contains(address)));
        let first = hubs.first().filter(|_| is_direct && !std::mem::replace(has_tried_own, true));
        let parse = |text: &String| text.parse::<Multiaddr>().ok();
        let likely = first.into_iter().copied().flatten().chain(&known.working).filter_map(parse);
        let all =
            likely.chain(self.named.iter().cloned()).chain(hubs.iter().copied().flatten().filter_map(parse));
        let mut addresses = Vec::new();
        for address in all.filter_map(|address| over_tcp(&address)) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    fn addresses_of_neighbours(&self, is_member: impl Fn(&NodeId) -> bool) -> Vec<Multiaddr> {
        let mut nearby = self.link.discovered();
        let first = self.state().first_neighbour.take();
        nearby.retain(|(node, _)| is_member(node));
        nearby.sort_by_cached_key(|(node, _)| (Some(*node) != first, getrandom::u32().unwrap_or(0)));
        nearby
            .into_iter()
            .take(NEIGHBOURS_ASKED_MAX)
            .map(|(_, place)| peer_addresses(place)[1].clone())
            .collect()
    }

    /// Dials one after the other, and does not wait long for any. A device's answer counts only if no hub gives one.
    async fn ask_any(
        &self,
        addresses: Vec<Multiaddr>,
        frame: &[u8],
        outcome: &mut Outcome,
    ) -> Option<Answered> {
        let mut left = addresses
            .into_iter()
            .filter_map(|address| Some((StreamAddress::of(&address)?, address)))
            .peekable();
        let mut dials = FuturesUnordered::new();
        let mut refusals = 0;
        let mut answered = None;
        while refusals < REFUSALS_MAX {
            dials.extend(left.next().map(|(to, address)| async move {
                (Visit::begin(self.link.dialer(), &to).await, to, address)
            }));
            let (visit, to, address) = tokio::select! {
                dialled = dials.next() => match dialled { Some(dialled) => dialled, None => break },
                () = tokio::time::sleep(HEAD_START), if left.peek().is_some() => continue,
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
                Ok(Reply::OfHub(frame)) => {
                    outcome.answer = Some((peer, frame));
                    return Some(Answered { address, is_hub: true });
                }
                Ok(Reply::OfDevice(frame)) => {
                    outcome.answer.get_or_insert((peer, frame));
                    answered = Some(Answered { address, is_hub: false });
                    "it is a device itself"
                }
                Ok(Reply::Busy) => "it has too many check-ins at the moment",
                Ok(Reply::NotEnrolled) => {
                    outcome.is_unknown = true;
                    "it does not have this device in its census"
                }
                Err(_) => "the connection broke, or its agent is older than 0.3",
            };
            outcome.problems.push(format!("{to}: {why}"));
            refusals += 1;
        }
        answered
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
