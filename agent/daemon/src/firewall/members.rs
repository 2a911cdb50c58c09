//! Exchanges addresses and ports with the members that a policy concerns.
//!
//! A machine with a policy calls the others. From then on, each side calls again when its own part has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::firewall::{AdmittingPort, Introduction};
use groundswell_api::calls::{CallError, CallErrorKind, Caller as _};
use groundswell_api::network::{Route, RouteKind};
use groundswell_application::origins::Origins;
use groundswell_application::{Clients, Fleet, may_be_process_of};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::firewall::{Events, find_nft, is_container_bridge, is_router};
use tokio::sync::watch;
use tokio::time::Instant;

use super::known::{Delivery, Known, Member, admits_environment, client_names, has_policy};
use super::{Firewall, sleep_if_any};
use crate::discovery::source_for;
use crate::mailbox::{Mailbox, Request};
use crate::node::LocalNode;
use crate::peers::Peers;

const CALLS_MAX: usize = 32;
/// So many members that are not admitted are asked too, only to name them when they are rejected.
const OTHERS_MAX: usize = 128;
const ADDRESSES_MAX: usize = 256;
const NAMES_READ_MAX: usize = 1_024;
const PORTS_MAX: usize = 256;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(15);
/// A client reports only changes, so it may never report a rule that it has dropped and written again.
const UNCONFIRMED_PAUSE: Duration = Duration::from_secs(3);
/// A client may have lost what it was told.
pub(super) const REPEAT_EVERY: Duration = Duration::from_secs(600);
/// Links change without notice.
const REVIEW_EVERY: Duration = Duration::from_secs(10);

/// How the calls to one member stand.
#[derive(Default)]
struct Contact {
    told: Option<Introduction>,
    under_way: Option<Introduction>,
    failures: u32,
    next_call_at: Option<Instant>,
}

/// The part of an [`Introduction`] that is the same for all members.
#[derive(Clone, Copy, Default)]
struct Abilities {
    can_filter: bool,
    is_router: bool,
}

struct EndedCall {
    node: NodeId,
    sent: Introduction,
    /// What the member had said when the call began.
    heard_before: Option<Introduction>,
    reply: Result<Introduction, CallError>,
    is_tunnelled: bool,
}

impl EndedCall {
    fn delivery(&self) -> Delivery {
        match &self.reply {
            Ok(_) => Delivery::Answered,
            // A tunnel cannot tell a lost request from a lost answer.
            Err(error) if error.kind() == CallErrorKind::Unreachable && !self.is_tunnelled => {
                Delivery::NotSent
            }
            Err(_) => Delivery::Unanswered,
        }
    }
}

/// Answers [`Request::Clients`].
pub(crate) fn clients_of(
    names: BTreeSet<ComponentName>,
    ring: &str,
    node: &LocalNode,
    peers: &Peers,
) -> Option<Clients> {
    let census = peers.census()?;
    let mut components: BTreeSet<_> =
        node.current_status().rollouts.into_iter().map(|found| found.component).collect();
    components.retain(|component| names.iter().any(|name| may_be_process_of(component, name)));
    let fleet = Fleet::of_node(node, &census, components.union(&names));
    Some(fleet.clients(names, &peers.own_node(), ring, |component| Origins::of_node(node, component, &[])))
}

pub(super) async fn follow(
    firewall: &Firewall,
    mut environment: watch::Receiver<Option<String>>,
    peers: &Peers,
    mailbox: &Mailbox,
) {
    let mut wanted = firewall.tenants.wanted.subscribe();
    let mut known = firewall.known.subscribe();
    let address_events = Events::of_addresses();
    let mut contacts: BTreeMap<NodeId, Contact> = BTreeMap::new();
    let mut calls = FuturesUnordered::new();
    let mut relinked = firewall.relinked.subscribe();
    let mut clients = Clients::default();
    let mut are_audiences_stale = true;
    loop {
        let names = client_names(&wanted.borrow_and_update().tenants);
        let is_server = has_policy(&wanted.borrow().tenants);
        let is_for_environment = admits_environment(&wanted.borrow().tenants);
        let is_concerned = is_server || !known.borrow().members.is_empty();
        let ring = environment.borrow_and_update().clone().unwrap_or_default();
        if is_concerned && let Some(census) = peers.census() {
            let all_names = &names | &names_in_ports(&known.borrow());
            if are_audiences_stale || clients.machines.keys().ne(&all_names) {
                are_audiences_stale = false;
                let Ok(found) = mailbox.ask(|answer| Request::Clients(all_names, ring, answer)).await else {
                    return;
                };
                clients = found.unwrap_or_default();
            }
            firewall.learn(|known| {
                known.clients.clone_from(&clients.machines);
                known.clients.retain(|name, _| names.contains(name));
                known.environment =
                    is_for_environment.then(|| without_devices(&clients.environment, &census));
                choose_members(known, &census, peers.own_node(), is_server, &contacts);
                describe_members(known, &census, &clients.environment, &peers.routes());
            });
        }

        let nodes = call_order(&known.borrow_and_update());
        contacts.retain(|node, _| known.borrow().members.contains_key(node));
        let abilities = if is_concerned { firewall.abilities() } else { Abilities::default() };
        for node in nodes {
            let latest = firewall.introduction_for(&node, abilities);
            let contact = contacts.entry(node).or_default();
            if calls.len() < CALLS_MAX && contact.is_due(&latest) {
                let sent = latest.clone();
                contact.under_way = Some(latest.clone());
                let heard_before =
                    known.borrow().members.get(&node).and_then(|member| member.introduction.clone());
                calls.push(async move {
                    let is_tunnelled = peers.has_tunnel_to(&node);
                    let reply = peers.ask(node, &sent).await;
                    EndedCall { node, sent, heard_before, reply, is_tunnelled }
                });
            }
            if let Some(sent) = &contact.under_way {
                firewall.note_withdrawal(&node, sent, &latest);
            }
        }

        tokio::select! {
            Some(call) = calls.next() => {
                contacts.entry(call.node).or_default().note(&call);
                firewall.take_reply(call);
            }
            () = firewall.audiences_changed.notified() => are_audiences_stale = true,
            Ok(()) = environment.changed() => are_audiences_stale = true,
            _ = relinked.changed() => {
                firewall.relinked.send_if_modified(|nodes| {
                    for node in std::mem::take(nodes) {
                        contacts.entry(node).or_default().next_call_at = Some(Instant::now());
                    }
                    false
                });
            }
            _ = wanted.changed() => {}
            _ = known.changed() => {}
            () = address_events.next(), if is_concerned => {}
            () = sleep_if_any(contacts.values().map(Contact::pause).min()) => {}
        }
    }
}

impl Contact {
    fn is_due(&self, introduction: &Introduction) -> bool {
        let has_news = self.failures == 0 && self.told.as_ref() != Some(introduction);
        self.under_way.is_none() && (has_news || self.next_call_at.is_some_and(|at| at <= Instant::now()))
    }

    fn pause(&self) -> Duration {
        let left = self.next_call_at.map(|at| at.saturating_duration_since(Instant::now()));
        left.unwrap_or(REVIEW_EVERY).clamp(RETRY_PAUSE, REVIEW_EVERY)
    }

    fn note(&mut self, call: &EndedCall) {
        let pause = match &call.reply {
            Ok(heard) if !confirms(heard, &call.sent) => UNCONFIRMED_PAUSE,
            Ok(_) => REPEAT_EVERY,
            Err(_) => {
                let failures = self.failures.saturating_add(1);
                let pause = RETRY_PAUSE.saturating_mul(failures).min(RETRY_PAUSE_MAX);
                *self = Self { failures, next_call_at: Some(Instant::now() + pause), ..Self::default() };
                return;
            }
        };
        *self = Self { told: Some(call.sent.clone()), ..Self::default() };
        if !call.sent.ports.is_empty() {
            self.next_call_at = Some(Instant::now() + pause);
        }
    }
}

impl Firewall {
    /// Answers a member's call.
    pub(crate) fn answer(&self, caller: NodeId, heard: Introduction) -> Introduction {
        self.learn(|known| {
            known.addresses = own_addresses();
            if !heard.ports.is_empty() || known.members.contains_key(&caller) {
                // Its ports count once the member list has shown its environment.
                let unplaced = Member { other_environment: Some(String::new()), ..Member::default() };
                hear(known.members.entry(caller).or_insert(unplaced), heard);
            }
        });
        self.introduction_for(&caller, self.abilities())
    }

    /// A call may wait for its link while a port closes and opens again, as when a service restarts.
    fn note_withdrawal(&self, node: &NodeId, sent: &Introduction, latest: &Introduction) {
        self.known.send_if_modified(|known| {
            let Some(member) = known.members.get_mut(node) else { return false };
            let withdrawn = member.withdrawn_by(sent, latest);
            let has_changed = withdrawn != member.withdrawn;
            member.withdrawn = withdrawn;
            has_changed
        });
    }

    fn take_reply(&self, call: EndedCall) {
        self.learn(|known| {
            let Some(member) = known.members.get_mut(&call.node) else { return };
            // The member's own call may have overtaken its answer.
            let is_overtaken = member.introduction != call.heard_before;
            member.end_call(call.delivery());
            if is_overtaken {
                return;
            }
            if let Ok(heard) = call.reply {
                hear(member, heard);
            }
        });
    }

    fn abilities(&self) -> Abilities {
        Abilities { can_filter: find_nft().is_ok() && !self.tenants.has_failed(), is_router: is_router() }
    }

    fn introduction_for(&self, node: &NodeId, abilities: Abilities) -> Introduction {
        let known = self.known.borrow();
        let mut ports = Vec::new();
        for (component, tenant) in &self.tenants.wanted.borrow().tenants {
            for port in tenant.all_ports().filter(|port| !port.address.ip().is_loopback()) {
                let Some(policy) = port.policy.clone().filter(|policy| known.admits(policy, node)) else {
                    continue;
                };
                let address = Some(port.address.ip()).filter(|address| !address.is_unspecified());
                ports.push(AdmittingPort {
                    component: component.clone(),
                    number: port.address.port(),
                    address,
                    policy,
                });
            }
        }
        let mut filtered = BTreeSet::new();
        if let Some(member) = known.members.get(node) {
            // A port that was just given up is about to lose its rule.
            filtered.extend(
                member.ports().iter().map(|port| port.number).filter(|port| member.filtered.contains(port)),
            );
        }
        let Abilities { can_filter, is_router } = abilities;
        Introduction { addresses: known.addresses.clone(), ports, can_filter, is_router, filtered }
    }
}

fn confirms(heard: &Introduction, sent: &Introduction) -> bool {
    !heard.can_filter || sent.ports.iter().all(|port| heard.filtered.contains(&port.number))
}

/// A device comes from any network, whose address would let in whoever else is there.
fn without_devices(machines: &BTreeSet<NodeId>, census: &Census) -> BTreeSet<NodeId> {
    census.always_on().map(|member| member.node).filter(|node| machines.contains(node)).collect()
}

/// Returns the names in other members' policies.
fn names_in_ports(known: &Known) -> BTreeSet<ComponentName> {
    let ports = known.members.values().flat_map(|member| &member.introduction).flat_map(|said| &said.ports);
    ports.flat_map(|port| &port.policy.applications).take(NAMES_READ_MAX).cloned().collect()
}

fn hear(member: &mut Member, mut heard: Introduction) {
    heard.addresses =
        heard.addresses.iter().map(IpAddr::to_canonical).filter(is_routed).take(ADDRESSES_MAX).collect();
    heard.ports.truncate(PORTS_MAX);
    let former: BTreeSet<IpAddr> = member.own_addresses().collect();
    if member.link.is_some_and(|link| former.contains(&link) && !heard.addresses.contains(&link)) {
        member.link = None;
    }
    member.is_silent = false;
    member.introduction = Some(heard);
}

/// Adds the members that this machine must call, and forgets those with which it has nothing more to do.
fn choose_members(
    known: &mut Known,
    census: &Census,
    own: NodeId,
    is_server: bool,
    contacts: &BTreeMap<NodeId, Contact>,
) {
    let mut chosen = known.all_clients();
    if is_server {
        let others = census.always_on().map(|member| member.node).filter(|node| !chosen.contains(node));
        let others: Vec<NodeId> = others.take(OTHERS_MAX).collect();
        chosen.extend(others);
    }
    for node in &chosen {
        known.members.entry(*node).or_default();
    }
    known.members.retain(|node, member| {
        let told = contacts.get(node).and_then(|contact| contact.told.as_ref());
        let may_have_rules = told.is_none_or(|told| !told.ports.is_empty());
        let is_needed = chosen.contains(node) || member.is_server() || may_have_rules;
        is_needed && *node != own && census.member(node).is_some()
    });
}

fn describe_members(known: &mut Known, census: &Census, environment: &BTreeSet<NodeId>, routes: &[Route]) {
    known.addresses = own_addresses();
    for (node, member) in &mut known.members {
        let Some(enrolment) = census.member(node).and_then(|found| census.enrolment(found)) else { continue };
        member.name = enrolment.description.name.unwrap_or_else(|| node.short());
        member.other_environment = if environment.contains(node) { None } else { Some(enrolment.ring) };

        // A WebSocket may come from a proxy.
        let mut direct = routes.iter().filter(|route| matches!(route.kind, RouteKind::Quic | RouteKind::Tcp));
        let route = direct.find(|route| route.node == *node);
        member.is_linked = route.is_some();
        if let Some(route) = route {
            member.link = route.ip.map(|ip| ip.to_canonical()).filter(is_routed);
        }
        if member.ports().iter().any(|port| !port.policy.networks.is_empty()) {
            member.sources =
                member.addresses().into_iter().filter_map(|to| Some((to, source_for(to)?))).collect();
        }
    }
}

/// Clients go first, and among them those that answer.
fn call_order(known: &Known) -> Vec<NodeId> {
    let clients = known.all_clients();
    let mut nodes: Vec<NodeId> = known.members.keys().copied().collect();
    nodes.sort_by_cached_key(|node| (!clients.contains(node), known.members[node].is_silent));
    nodes
}

fn own_addresses() -> BTreeSet<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let outward = interfaces.iter().filter(|interface| !is_container_bridge(&interface.name));
    outward.map(if_addrs::Interface::ip).filter(is_routed).take(ADDRESSES_MAX).collect()
}

fn is_routed(address: &IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !is_link_local && !address.is_loopback() && !address.is_unspecified()
}
