//! Watches what other members serve of the components that are looked up here, and answers the lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::{Caller as _, request};
use groundswell_api::discovery::{Distance, Instance, Instances, Served};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::UNNAMED;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::addresses::{link_address, own_address, reachable};
use super::announcer;
use super::choice::{Choice, distance};
use crate::mailbox::{Mailbox, Request};
use crate::peers::{Peers, SMALL_FLEET_MAX};

/// A component is watched for so long after its last lookup.
const WATCHED_FOR: Duration = Duration::from_secs(600);
/// How long the first lookup of a name waits for machines that do not answer.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_millis(800);
/// A machine whose message is this late counts as serving nothing.
const LATENESS_MAX: Duration = Duration::from_secs(3);
/// For so long after contact with a machine broke off, a name that leads nowhere else still leads there.
const UNHEARD_COUNTS_FOR: Duration = Duration::from_secs(20);
/// For so long after this agent's start, a name without addresses may only mean that it has yet to hear of them.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// How long a query waits for addresses in that time. Resolvers give up after five seconds.
const SETTLING_WAIT_MAX: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
const TUNNEL_PAUSE_MAX: Duration = Duration::from_secs(8);
/// How often the machines to watch are chosen again.
const REVIEW_EVERY: Duration = Duration::from_secs(2);
/// A watch counts as a lookup this often, which keeps its component watched.
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// When a component was looked up here.
#[derive(Clone)]
struct Lookup {
    first_at: Instant,
    last_at: Instant,
    /// The rings whose instances this machine should use.
    rings: Vec<String>,
    /// The version of the member list that `rings` follows from.
    census: u32,
}

/// A machine that is watched.
#[derive(Default)]
struct Peer {
    served: Served,
    /// The components that it has answered for, or failed to.
    heard_of: Arc<Vec<ComponentName>>,
    /// What was ready there when contact broke off and has not been listed since, and when that was.
    unheard: Option<(Served, Instant)>,
}

impl Peer {
    fn note_break(&mut self) {
        let mut ready = self.served.clone();
        ready.components.retain(|served| !served.is_leaving);
        if !ready.components.is_empty() {
            self.unheard = Some((ready, Instant::now()));
        }
    }

    fn set_served(&mut self, served: Served) {
        if let Some((unheard, _)) = &mut self.unheard {
            let is_listed =
                |name: &ComponentName| served.components.iter().any(|listed| listed.component == *name);
            unheard.components.retain(|before| !is_listed(&before.component));
        }
        self.served = served;
    }

    fn lately_unheard(&self) -> Option<&Served> {
        let (served, since) = self.unheard.as_ref()?;
        (since.elapsed() < UNHEARD_COUNTS_FOR).then_some(served)
    }
}

#[derive(Default)]
struct State {
    lookups: BTreeMap<ComponentName, Lookup>,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone)]
pub(super) struct Directory {
    state: watch::Sender<State>,
    /// Wakes [`Self::run`] when a component is looked up for the first time.
    new_lookup: Arc<Notify>,
    peers: Peers,
    mailbox: Mailbox,
    started_at: Instant,
}

impl Directory {
    pub(super) fn new(peers: Peers, mailbox: Mailbox) -> Self {
        Self {
            state: watch::Sender::default(),
            new_lookup: Arc::default(),
            peers,
            mailbox,
            started_at: Instant::now(),
        }
    }

    /// Returns a component's instances, the nearest first, or `None` if the fleet has no such component or ring.
    /// `ring` asks for one ring's instances instead of the usual.
    pub(super) async fn look_up(&self, component: &ComponentName, ring: Option<&str>) -> Option<Instances> {
        let first_at = self.note_lookup(component).await?;
        let have_all_answered = |state: &State| {
            !state.peers.is_empty() && state.peers.values().all(|peer| peer.heard_of.contains(component))
        };
        let _ =
            timeout_at(first_at + FIRST_ANSWER_WITHIN, self.state.subscribe().wait_for(have_all_answered))
                .await;
        self.find(component, ring, |peer| Some(&peer.served))
    }

    /// Like [`Self::look_up`], for DNS. Services outlive a restart of their agent or of this one, and a program that gets no
    /// address fails for certain. So silence alone does not empty a name at once.
    pub(super) async fn resolve(&self, component: &ComponentName, ring: Option<&str>) -> Option<Instances> {
        let found = self.look_up(component, ring).await?;
        if !found.instances.is_empty() {
            return Some(found);
        }
        let unheard = self.find(component, ring, Peer::lately_unheard)?;
        if !unheard.instances.is_empty() {
            return Some(unheard);
        }
        let deadline = (self.started_at + SETTLED_AFTER).min(Instant::now() + SETTLING_WAIT_MAX);
        timeout_at(deadline, self.next_change(component, ring, Some(&found))).await.unwrap_or(Some(found))
    }

    fn find(
        &self,
        component: &ComponentName,
        ring: Option<&str>,
        served_by: fn(&Peer) -> Option<&Served>,
    ) -> Option<Instances> {
        let census = self.peers.census()?;
        let rings = match ring {
            Some(ring) if has_ring(&census.rings, ring) => vec![ring.to_owned()],
            Some(_) => return None,
            None => self.state.borrow().lookups.get(component)?.rings.clone(),
        };
        let mut instances = self.instances(&census, component, &rings, served_by);
        instances.sort_by_key(|instance| instance.distance);
        Some(Instances { instances })
    }

    /// Looks the component up until the answer differs from `last`.
    pub(super) async fn next_change(
        &self,
        component: &ComponentName,
        ring: Option<&str>,
        last: Option<&Instances>,
    ) -> Option<Instances> {
        loop {
            let mut changes = self.state.subscribe();
            let found = self.look_up(component, ring).await?;
            if last != Some(&found) {
                return Some(found);
            }
            let _ = timeout(RENEW_EVERY, changes.changed()).await;
        }
    }

    /// Returns the ready instances in `rings`, or if there are none, those that are leaving.
    fn instances(
        &self,
        census: &Census,
        component: &ComponentName,
        rings: &[String],
        served_by: fn(&Peer) -> Option<&Served>,
    ) -> Vec<Instance> {
        let routes = self.peers.routes();
        let mut ready = Vec::new();
        let mut leaving = Vec::new();
        for (node, peer) in &self.state.borrow().peers {
            let Some(all) = served_by(peer) else { continue };
            let Some(served) = all.components.iter().find(|served| served.component == *component) else {
                continue;
            };
            let Some(member) = census.member(node).and_then(|member| census.enrolment(member)) else {
                continue;
            };

            let distance = distance(census, self.peers.own_node(), *node);
            let link_ip = match distance {
                Distance::Machine => own_address(&routes),
                _ => link_address(&routes, node),
            };
            let ports = reachable(&served.ports, &all.addresses, link_ip, distance);
            let is_in_ring =
                has_ring(rings, &member.ring) && has_ring(rings, serving_ring(all, &member.ring, census));
            if !is_in_ring || ports.is_empty() {
                continue;
            }

            let list = if served.is_leaving { &mut leaving } else { &mut ready };
            list.push(Instance {
                node: *node,
                machine: member.description.name.unwrap_or_else(|| node.short()),
                zone: member.zone,
                ring: member.ring,
                distance,
                version: served.version.clone(),
                ports,
            });
        }
        if ready.is_empty() { leaving } else { ready }
    }

    /// Keeps the component watched, and returns since when it has been. Returns `None` if there is no such component.
    async fn note_lookup(&self, component: &ComponentName) -> Option<Instant> {
        let now = Instant::now();
        let census = self.peers.census()?.version;
        let known = self.state.borrow().lookups.get(component).cloned();
        if let Some(lookup) = &known
            && now < lookup.last_at + REVIEW_EVERY
            && lookup.census == census
        {
            return Some(lookup.first_at);
        }

        let rings = self.mailbox.ask(|answer| Request::RingsFor(component.clone(), answer)).await.ok()??;
        let first_at = known.as_ref().map_or(now, |lookup| lookup.first_at);
        let lookup = Lookup { first_at, last_at: now, rings, census };
        self.state.send_if_modified(|state| state.lookups.insert(component.clone(), lookup).is_none());
        if known.is_none() {
            self.new_lookup.notify_one();
        }
        Some(first_at)
    }

    /// Keeps a task for each machine that is watched.
    pub(super) async fn run(self) {
        let mut watched = Arc::new(Vec::new());
        let mut tasks = BTreeMap::new();
        let mut choice = Choice::new();
        let mut linked_before = BTreeSet::new();
        loop {
            if watched.is_empty() {
                self.new_lookup.notified().await;
            } else {
                let _ = timeout(REVIEW_EVERY, self.new_lookup.notified()).await;
            }

            let components = self.expire_lookups();
            if components != *watched {
                watched = Arc::new(components);
                tasks.clear();
                choice = Choice::new();
            }

            let linked: BTreeSet<NodeId> = self.peers.routes().iter().map(|route| route.node).collect();
            let machines = self.choose_machines(&watched, &mut choice).await;
            tasks.retain(|node, _| machines.contains(node));
            // A machine that is back gets a new task, which need not wait for the next try.
            for node in linked.difference(&linked_before) {
                tasks.remove(node);
            }
            linked_before = linked;

            self.set_machines(&machines);
            for node in machines {
                let spawn = || tokio::spawn(self.clone().watch(node, Arc::clone(&watched)));
                tasks.entry(node).or_insert_with(|| AbortOnDropHandle::new(spawn()));
            }
        }
    }

    /// Forgets the components that nobody has looked up lately, and returns the others.
    fn expire_lookups(&self) -> Vec<ComponentName> {
        self.state.send_if_modified(|state| {
            state.lookups.retain(|_, lookup| lookup.last_at.elapsed() < WATCHED_FOR);
            false
        });
        self.state.borrow().lookups.keys().cloned().collect()
    }

    /// Chooses whom to watch: all members, or in a large fleet the nearest that serve the components.
    async fn choose_machines(&self, components: &[ComponentName], choice: &mut Choice) -> BTreeSet<NodeId> {
        if components.is_empty() {
            return BTreeSet::new();
        }
        let Some(census) = self.peers.census() else { return BTreeSet::new() };
        if census.members.len() <= SMALL_FLEET_MAX {
            return census.members.iter().map(|member| member.node).collect();
        }

        // Members take no calls from a guest, which would dial each of them in vain.
        if census.member(&self.peers.own_node()).is_none() {
            return BTreeSet::from([self.peers.own_node()]);
        }

        choice.renew_if_due(components, &self.peers, &self.mailbox).await;
        let mut serving = BTreeSet::new();
        for (node, peer) in &self.state.borrow().peers {
            let ready = peer.served.components.iter().filter(|served| !served.is_leaving);
            serving.extend(ready.map(|served| (served.component.clone(), *node)));
        }
        let mut machines = choice.choose(&serving);
        machines.insert(self.peers.own_node());
        machines
    }

    fn set_machines(&self, machines: &BTreeSet<NodeId>) {
        self.state.send_if_modified(|state| {
            let has_changed = state.peers.keys().ne(machines);
            state.peers.retain(|node, _| machines.contains(node));
            for node in machines {
                state.peers.entry(*node).or_default();
            }
            has_changed
        });
    }

    /// Follows one machine for ever. What it served stays listed for a moment after a failure, so that a restart of its
    /// agent goes unnoticed.
    async fn watch(self, node: NodeId, components: Arc<Vec<ComponentName>>) {
        let request = request::Served { components: components.to_vec() };
        let mut valid_until = Instant::now() + LATENESS_MAX;
        let mut pause = RETRY_PAUSE;
        loop {
            let mut has_answered = false;
            let subscription = async {
                let mut due = valid_until.max(Instant::now() + LATENESS_MAX);
                let mut answers = timeout_at(due, self.peers.subscribe(node, &request)).await??;
                loop {
                    let served = timeout_at(due, answers.next()).await??;
                    due = Instant::now() + announcer::period(&served) + LATENESS_MAX;
                    valid_until = due;
                    pause = RETRY_PAUSE;
                    has_answered = true;
                    self.record(node, &components, Some(served));
                }
            };
            let ended: io::Result<()> = subscription.await;
            tracing::debug!(node = node.short(), ?ended, "It no longer tells what it serves.");
            if has_answered {
                self.note_break(node);
            }

            let is_lost = Instant::now() + RETRY_PAUSE >= valid_until;
            self.record(node, &components, is_lost.then(Served::default));
            sleep(pause).await;
            // No new link would show that a member behind a tunnel is back.
            let pause_max = if self.peers.has_tunnel_to(&node) { TUNNEL_PAUSE_MAX } else { RETRY_PAUSE_MAX };
            pause = if is_lost { (pause * 2).min(pause_max) } else { RETRY_PAUSE };
        }
    }

    fn note_break(&self, node: NodeId) {
        self.state.send_if_modified(|state| {
            if let Some(peer) = state.peers.get_mut(&node) {
                peer.note_break();
            }
            false
        });
    }

    /// Notes that a machine has answered for `components`, or failed to. Without `served`, its last answer stays.
    fn record(&self, node: NodeId, components: &Arc<Vec<ComponentName>>, served: Option<Served>) {
        self.state.send_if_modified(|state| {
            let Some(peer) = state.peers.get_mut(&node) else { return false };
            let mut has_changed = peer.heard_of != *components;
            peer.heard_of = Arc::clone(components);
            if let Some(served) = served {
                has_changed |= peer.served != served;
                peer.set_served(served);
            }
            has_changed
        });
    }
}

/// Returns the ring whose programs a member runs. While it moves, that differs from the one that it is `labelled` with.
fn serving_ring<'a>(served: &'a Served, labelled: &'a str, census: &Census) -> &'a str {
    let Some(announced) = served.environment.as_deref() else { return labelled };
    // One of the two machines has yet to learn that the unnamed environment has got a name.
    let is_naming = (announced == UNNAMED || labelled == UNNAMED) && !has_ring(&census.rings, announced);
    if is_naming { labelled } else { announced }
}

fn has_ring(rings: &[String], wanted: &str) -> bool {
    rings.iter().any(|ring| ring.eq_ignore_ascii_case(wanted))
}
