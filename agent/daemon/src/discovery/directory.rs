//! Watches what other members serve of the components that are looked up here, and answers the lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::{Call, Caller, message};
use groundswell_api::discovery::{Distance, Instance, Instances, NamedPort, Served};
use groundswell_api::network::Route;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::telling;

/// A component is watched for so long after its last lookup.
const WATCHED_FOR: Duration = Duration::from_secs(600);
/// How long the first lookup of a name waits for machines that do not answer.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_millis(800);
/// A machine whose message is this late counts as serving nothing.
const LATENESS_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often the machines to watch are chosen again.
const REVIEW_EVERY: Duration = Duration::from_secs(2);
/// In a fleet beyond [`JURY_MAX`]: so many of a component's nearest replicas are watched, and as many linked members.
const SAMPLE: usize = 16;

/// What the directory needs of the agent.
pub(crate) trait Fleet: Caller + Clone + Send + 'static {
    fn own_node(&self) -> NodeId;
    fn documents(&self) -> Option<Arc<FleetBundle>>;
    fn routes(&self) -> Vec<Route>;
    /// The rings whose instances this machine is meant to use; empty for all. `None` if there is no such component.
    fn rings_for(&self, component: ComponentName) -> impl Future<Output = Option<Vec<String>>> + Send;
    /// The machines that have a replica of each component.
    fn holders(&self) -> impl Future<Output = Vec<(ComponentName, Vec<NodeId>)>> + Send;
}

struct Lookup {
    first_at: Instant,
    last_at: Instant,
    rings: Vec<String>,
}

#[derive(Default)]
struct Peer {
    served: Served,
    /// The components that it has answered for, or failed to.
    heard_of: Arc<Vec<ComponentName>>,
}

#[derive(Default)]
pub(crate) struct State {
    lookups: BTreeMap<ComponentName, Lookup>,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone, Default)]
pub(crate) struct Directory {
    state: watch::Sender<State>,
    news: Arc<Notify>,
}

impl Directory {
    pub(crate) fn changes(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// `None` if the fleet has no such component or ring. `ring` asks for one ring's instances instead of the usual.
    pub(crate) async fn look_up(
        &self,
        fleet: &impl Fleet,
        component: &ComponentName,
        ring: Option<&str>,
    ) -> Option<Instances> {
        let first_at = self.note_lookup(fleet, component).await?;
        let is_complete = |state: &State| {
            !state.peers.is_empty() && state.peers.values().all(|one| one.heard_of.contains(component))
        };
        drop(timeout_at(first_at + FIRST_ANSWER_WITHIN, self.changes().wait_for(is_complete)).await);

        let documents = fleet.documents()?;
        let routes = fleet.routes();
        let me = fleet.own_node();
        let census = documents.census()?;
        let state = self.state.borrow();
        if ring.is_some_and(|ring| !census.rings.iter().any(|own| own.eq_ignore_ascii_case(ring))) {
            return None;
        }
        let rings = ring.map_or_else(
            || state.lookups.get(component).map(|one| one.rings.clone()),
            |ring| Some(vec![ring.to_owned()]),
        )?;
        let found = state.peers.iter().filter_map(|(node, peer)| {
            let own = peer.served.components.iter().find(|one| one.component == *component)?;
            let member = census.enrolment(census.member(node)?)?;
            let way = if *node == me {
                own_address(&routes)
            } else {
                routes.iter().find(|one| one.node == *node).and_then(|one| one.ip)
            };
            let instance = Instance {
                node: *node,
                machine: member.description.name.unwrap_or_else(|| node.short()),
                zone: member.zone,
                ring: member.ring,
                distance: distance(census, me, *node),
                version: own.version.clone(),
                ports: reachable(&own.ports, &peer.served.addresses, way, *node == me),
            };
            let is_in_ring =
                rings.is_empty() || rings.iter().any(|ring| ring.eq_ignore_ascii_case(&instance.ring));
            (is_in_ring && !instance.ports.is_empty()).then_some((own.is_leaving, instance))
        });
        let (leaving, ready): (Vec<_>, Vec<_>) = found.partition(|(is_leaving, _)| *is_leaving);
        let chosen = if ready.is_empty() { leaving } else { ready };
        let mut instances: Vec<Instance> = chosen.into_iter().map(|(_, instance)| instance).collect();
        instances.sort_by_key(|instance| instance.distance);
        Some(Instances { instances })
    }

    /// Returns since when the component has been watched.
    async fn note_lookup(&self, fleet: &impl Fleet, component: &ComponentName) -> Option<Instant> {
        let now = Instant::now();
        let known = self.state.borrow().lookups.get(component).map(|one| (one.first_at, one.last_at));
        let first_at = known.map_or(now, |(first_at, _)| first_at);
        if known.is_none_or(|(_, last_at)| now >= last_at + REVIEW_EVERY) {
            let lookup = Lookup { first_at, last_at: now, rings: fleet.rings_for(component.clone()).await? };
            self.state.send_if_modified(|state| state.lookups.insert(component.clone(), lookup).is_none());
        }
        if known.is_none() {
            self.news.notify_one();
        }
        Some(first_at)
    }

    /// Keeps a task for each machine that is watched.
    pub(crate) async fn run(self, fleet: impl Fleet) {
        let mut watched = Arc::new(Vec::new());
        let mut tasks = BTreeMap::new();
        let mut linked = BTreeSet::new();
        loop {
            if watched.is_empty() {
                self.news.notified().await;
            } else {
                let _ = timeout(REVIEW_EVERY, self.news.notified()).await;
            }
            self.state.send_if_modified(|state| {
                state.lookups.retain(|_, lookup| lookup.last_at.elapsed() < WATCHED_FOR);
                false
            });
            let components: Vec<ComponentName> = self.state.borrow().lookups.keys().cloned().collect();
            if components != *watched {
                watched = Arc::new(components);
                tasks = BTreeMap::new();
            }
            let before =
                std::mem::replace(&mut linked, fleet.routes().iter().map(|route| route.node).collect());
            let machines = choose(&fleet, &watched, &linked).await;
            // One that is back need not wait for the next try.
            tasks.retain(|node, _| {
                machines.contains(node) && (before.contains(node) || !linked.contains(node))
            });
            self.state.send_if_modified(|state| {
                let is_same = state.peers.keys().eq(&machines);
                state.peers.retain(|node, _| machines.contains(node));
                machines.iter().for_each(|node| _ = state.peers.entry(*node).or_default());
                !is_same
            });
            for node in machines {
                let watch = || self.clone().watch(fleet.clone(), node, Arc::clone(&watched));
                tasks.entry(node).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(watch())));
            }
        }
    }

    /// What it served stays listed for a moment after a failure, so that a restart of its agent goes unnoticed.
    async fn watch(self, fleet: impl Fleet, node: NodeId, components: Arc<Vec<ComponentName>>) {
        let mut valid_until = Instant::now() + LATENESS_MAX;
        let mut pause = RETRY_PAUSE;
        loop {
            let following = async {
                let call = message::encode(&Call::Served { components: components.to_vec() }, &[])?;
                let mut due = valid_until.max(Instant::now() + LATENESS_MAX);
                let mut stream = timeout_at(due, fleet.send(node, call)).await??;
                loop {
                    let (served, _) = timeout_at(due, message::read_answer::<Served>(&mut stream)).await??;
                    due = Instant::now() + telling::period(&served) + LATENESS_MAX;
                    valid_until = due;
                    pause = RETRY_PAUSE;
                    self.record(node, &components, Some(served));
                }
            };
            let ended: io::Result<()> = following.await;
            tracing::debug!(node = node.short(), ?ended, "It no longer tells what it serves.");
            let is_lost = Instant::now() + RETRY_PAUSE >= valid_until;
            self.record(node, &components, is_lost.then(Served::default));
            sleep(pause).await;
            pause = if is_lost { (pause * 2).min(RETRY_PAUSE_MAX) } else { RETRY_PAUSE };
        }
    }

    fn record(&self, node: NodeId, components: &Arc<Vec<ComponentName>>, served: Option<Served>) {
        self.state.send_if_modified(|state| {
            let Some(peer) = state.peers.get_mut(&node) else { return false };
            let is_first = std::mem::replace(&mut peer.heard_of, Arc::clone(components)) != *components;
            served.is_some_and(|served| std::mem::replace(&mut peer.served, served) != peer.served)
                || is_first
        });
    }
}

fn distance(census: &Census, me: NodeId, other: NodeId) -> Distance {
    let zone = |node| census.member(&node).map(|member| member.zone);
    match () {
        () if me == other => Distance::Machine,
        () if zone(me) == zone(other) => Distance::Zone,
        () => Distance::Fleet,
    }
}

async fn choose(
    fleet: &impl Fleet,
    components: &[ComponentName],
    linked: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let documents = fleet.documents().filter(|_| !components.is_empty());
    let me = fleet.own_node();
    let Some(census) = documents.as_ref().and_then(|documents| documents.census()) else {
        return BTreeSet::new();
    };
    if census.members.len() <= JURY_MAX {
        return census.members.iter().map(|member| member.node).collect();
    }
    let nearest = |mut nodes: Vec<NodeId>| {
        // Each machine has an order of its own, so that they do not all choose the same.
        let own_order = |node: &NodeId| std::array::from_fn::<u8, 8, _>(|index| node.0[index] ^ me.0[index]);
        nodes.retain(|node| census.member(node).is_some());
        nodes.sort_by_cached_key(|node| (distance(census, me, *node), own_order(node)));
        nodes.into_iter().take(SAMPLE)
    };
    let holders = fleet.holders().await.into_iter().filter(|(component, _)| components.contains(component));
    holders
        .flat_map(|(_, nodes)| nearest(nodes))
        .chain(nearest(linked.iter().copied().collect()))
        .chain([me])
        .collect()
}

/// The address from which this machine reaches its peers. No packet is sent.
fn own_address(routes: &[Route]) -> Option<IpAddr> {
    let peer = routes.iter().find_map(|route| route.ip)?;
    let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect((peer, 9)).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
}

/// Gives ports the addresses at which they are reached from here. Of a machine's several addresses, the one of its link
/// (`way`) is known to work, unless it is that of a NAT.
fn reachable(ports: &[NamedPort], addresses: &[IpAddr], way: Option<IpAddr>, is_own: bool) -> Vec<NamedPort> {
    let is_local = is_own || way.is_some_and(|ip| ip.is_loopback());
    let way = way.filter(|ip| addresses.is_empty() || addresses.contains(ip));
    let all = || way.iter().chain(addresses).copied().filter(|ip| is_local || !ip.is_loopback());
    let of_port = |port: &NamedPort| {
        let v4 = all().find(IpAddr::is_ipv4);
        let v6 = all().find(IpAddr::is_ipv6);
        let ips = match port.address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => [v4, None],
            IpAddr::V6(ip) if ip.is_unspecified() => [v4, v6],
            ip => [Some(ip).filter(|ip| is_local || !ip.is_loopback()), None],
        };
        let name = port.name.clone();
        let number = port.address.port();
        ips.into_iter()
            .flatten()
            .map(move |ip| NamedPort { name: name.clone(), address: SocketAddr::new(ip, number) })
    };
    ports.iter().flat_map(of_port).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_gets_the_addresses_at_which_it_can_be_reached() {
        let addresses = ["172.17.0.1", "10.0.0.5", "fd00::5"].map(|ip| ip.parse().unwrap());
        let found = |bound: &str, way: &str, is_own| {
            let port = NamedPort { name: "http".to_owned(), address: bound.parse().unwrap() };
            let all = reachable(&[port], &addresses, way.parse().ok(), is_own);
            all.iter().map(|port| port.address.to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(found("0.0.0.0:80", "10.0.0.5", false), "10.0.0.5:80");
        assert_eq!(found("[::]:80", "10.0.0.5", false), "10.0.0.5:80 [fd00::5]:80");
        assert_eq!(
            found("0.0.0.0:80", "192.0.2.1", false),
            "172.17.0.1:80",
            "a NAT's address is not the machine's"
        );
        assert_eq!(found("10.1.1.1:80", "10.0.0.5", false), "10.1.1.1:80");
        assert_eq!(found("127.0.0.1:80", "10.0.0.5", false), "", "another machine's loopback");
        assert_eq!(found("127.0.0.1:80", "10.0.0.5", true), "127.0.0.1:80");
    }
}
