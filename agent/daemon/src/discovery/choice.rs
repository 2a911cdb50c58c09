//! Chooses whom to watch in a fleet that is too large to watch everybody.
//!
//! A component's *candidates* are the holders of its replicas, or the members that its releases are for. The nearest of
//! each ring are watched. While too few of those serve it, the others are tried in turns, and those that serve it stay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use groundswell_api::discovery::Distance;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use tokio::time::Instant;

use crate::mailbox::{Mailbox, Request};
use crate::peers::Peers;
use crate::replicas::complete_placement;

/// How many instances of each ring are enough.
const ENOUGH: usize = 16;
/// How many further candidates one turn tries, and for how long.
const TRIED_AT_ONCE: usize = 48;
const TURN_SECONDS: u64 = 10;
/// Every member may ask the same few grantors for the candidates, so each asks less often in a larger fleet.
const RENEW_PER_MEMBER: Duration = Duration::from_millis(30);
/// The same while instances are missing, as when a replica moves.
const HURRY_PER_MEMBER: Duration = Duration::from_millis(5);

/// The candidates for one component in one ring, the nearest first.
struct Candidates {
    component: ComponentName,
    nodes: Vec<NodeId>,
}

/// Returns each component with its candidates of all rings.
pub(crate) async fn candidates_of(
    components: &[ComponentName],
    census: &Census,
    peers: &Peers,
    mailbox: &Mailbox,
) -> Vec<(ComponentName, BTreeSet<NodeId>)> {
    let mut placement = mailbox.ask(Request::Placement).await.unwrap_or_default();
    placement.groups.retain(|group| components.contains(&group.component));
    complete_placement(peers, &mut placement).await;

    let mut candidates = Vec::new();
    for component in components {
        let groups = placement.groups.iter().filter(|group| group.component == *component);
        let mut nodes = BTreeSet::new();
        for group in groups {
            nodes.extend(group.replicas.iter().map(|replica| replica.node));
            // These are known even if no grantor answers.
            nodes.extend(group.fixed.iter().flatten().copied());
        }
        let audiences = mailbox.ask(|answer| Request::Audiences(component.clone(), answer)).await;
        for audience in audiences.unwrap_or_default() {
            let selected = census.always_on().filter(|member| audience.includes(census, member));
            nodes.extend(selected.map(|member| member.node));
        }
        candidates.push((component.clone(), nodes));
    }
    candidates
}

/// The choice for one list of components.
pub(crate) struct Choice {
    candidates: Vec<Candidates>,
    began: Instant,
    renewed_at: Option<Instant>,
    lacks_instances: bool,
}

impl Choice {
    pub(crate) fn new() -> Self {
        Self { candidates: Vec::new(), began: Instant::now(), renewed_at: None, lacks_instances: false }
    }

    pub(crate) async fn renew_if_due(
        &mut self,
        components: &[ComponentName],
        peers: &Peers,
        mailbox: &Mailbox,
    ) {
        let Some(census) = peers.census() else { return };
        let per_member = if self.lacks_instances { HURRY_PER_MEMBER } else { RENEW_PER_MEMBER };
        let pause = per_member * u32::try_from(census.members.len()).unwrap_or(u32::MAX);
        if self.renewed_at.is_some_and(|at| at.elapsed() < pause) {
            return;
        }
        self.renewed_at = Some(Instant::now());

        let found = candidates_of(components, &census, peers, mailbox).await;
        self.candidates.clear();
        for (component, nodes) in found {
            for nodes in by_ring(&census, peers.own_node(), nodes) {
                self.candidates.push(Candidates { component: component.clone(), nodes });
            }
        }
    }

    /// Returns whom to watch, given who is known to serve which component.
    pub(crate) fn choose(&mut self, serving: &BTreeSet<(ComponentName, NodeId)>) -> BTreeSet<NodeId> {
        let turn = usize::try_from(self.began.elapsed().as_secs() / TURN_SECONDS).unwrap_or(0);
        let mut chosen = BTreeSet::new();
        self.lacks_instances = false;
        for Candidates { component, nodes } in &self.candidates {
            let serves = |node: &NodeId| serving.contains(&(component.clone(), *node));
            let found: Vec<NodeId> = nodes.iter().copied().filter(serves).take(ENOUGH).collect();
            let (nearest, others) = nodes.split_at(nodes.len().min(ENOUGH));
            if found.len() < nearest.len().max(1) {
                self.lacks_instances = true;
                let turns = others.len().div_ceil(TRIED_AT_ONCE).max(1);
                chosen.extend(others.chunks(TRIED_AT_ONCE).nth(turn % turns).unwrap_or_default());
            }
            chosen.extend(nearest);
            chosen.extend(found);
        }

        // A replica that is no candidate any more serves until the next is ready, and grantors may be out of reach.
        for (component, node) in serving {
            let mut lists = self.candidates.iter().filter(|list| list.component == *component);
            if !lists.any(|list| list.nodes.contains(node)) {
                chosen.insert(*node);
            }
        }
        chosen
    }
}

/// Returns a list for each ring, the nearest members first. Without members it returns one that is empty.
fn by_ring(census: &Census, own: NodeId, nodes: BTreeSet<NodeId>) -> Vec<Vec<NodeId>> {
    if nodes.is_empty() {
        return vec![Vec::new()];
    }
    // Each machine has an order of its own, so that they do not all choose the same.
    let own_order = |node: &NodeId| std::array::from_fn::<u8, 8, _>(|index| node.0[index] ^ own.0[index]);
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_by_cached_key(|node| (distance(census, own, *node), own_order(node)));

    let mut rings = BTreeMap::<_, Vec<NodeId>>::new();
    for member in nodes.iter().filter_map(|node| census.member(node)) {
        rings.entry(member.ring).or_default().push(member.node);
    }
    rings.into_values().collect()
}

pub(super) fn distance(census: &Census, own: NodeId, other: NodeId) -> Distance {
    let zone = |node| census.member(&node).map(|member| member.zone);
    if own == other {
        Distance::Machine
    } else if zone(own) == zone(other) {
        Distance::Zone
    } else {
        Distance::Fleet
    }
}
