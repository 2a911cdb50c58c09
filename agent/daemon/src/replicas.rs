//! What the agent does for replicas: it measures this machine's room, writes leases down, and finds out where all are.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::{Caller as _, request};
use groundswell_components::memory::total_memory_bytes;
use groundswell_components::status::Statuses;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::{Input, Node};
use groundswell_protocol::placement::fit::Capacity;
use groundswell_protocol::placement::status::{GroupStatus, PlacementStatus};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Resources;
use groundswell_running::gpu;
use groundswell_running::service::lease::LeaseFile;
use groundswell_running::service::watcher::Deadline;
use tokio::time::{Instant, sleep, timeout_at};

use crate::node::LocalNode;
use crate::peers::Peers;

/// The pause before the next grantor is asked too.
const GRANTOR_STAGGER: Duration = Duration::from_millis(100);
/// How long asking all grantors may take.
const GRANTORS_TIMEOUT: Duration = Duration::from_millis(1_500);

/// What this machine has, and how much of it is reserved by components that are no replicas.
pub(crate) struct MachineCapacity {
    capacity: Capacity,
    is_reported: bool,
}

impl MachineCapacity {
    /// Measures what does not change while the agent runs.
    pub(crate) async fn measure() -> Self {
        let gpus = if gpu::may_exist() { gpu::all().await.unwrap_or_default() } else { Vec::new() };
        let memory_bytes = total_memory_bytes().unwrap_or(0);
        let total = Resources {
            cpu_milli: std::thread::available_parallelism().map_or(1, usize::from) as u64 * 1000,
            memory_bytes,
            gpus: gpus.len() as u64,
            // One without memory of its own uses the machine's.
            gpu_memory_bytes: gpus
                .iter()
                .map(|gpu| gpu.memory.map_or(memory_bytes, |(_, total)| total))
                .sum(),
            ports: Vec::new(),
        };
        let capacity = Capacity {
            total,
            taken: Resources::default(),
            network_mbit: fastest_interface_mbit().unwrap_or(0),
        };
        Self { capacity, is_reported: false }
    }

    pub(crate) fn total(&self) -> &Resources {
        &self.capacity.total
    }

    /// Adds up the reservations. Returns the input for the core the first time, and whenever they have changed.
    pub(crate) fn update(&mut self, node: &Node, statuses: &Statuses) -> Option<Input<'static>> {
        let mut taken = Resources::default();
        for (name, status) in statuses.all() {
            // The core counts its replicas itself, but one that is only bound to this machine asks it for nothing.
            if !node.has_replica(&name) || asks_for_nothing(node, &name) {
                taken.add(&status.borrow().reservation);
            }
        }
        if self.is_reported && taken == self.capacity.taken {
            return None;
        }
        self.capacity.taken = taken;
        self.is_reported = true;
        Some(Input::Capacity(self.capacity.clone()))
    }
}

fn asks_for_nothing(node: &Node, component: &ComponentName) -> bool {
    let mut placements = node.manifests_of(component).filter_map(|(_, manifest)| manifest.placement.as_ref());
    placements.all(|placement| placement.replicas.needs == Resources::default())
}

fn fastest_interface_mbit() -> Option<u32> {
    let interfaces = fs::read_dir("/sys/class/net").ok()?.filter_map(Result::ok).map(|entry| entry.path());
    let physical = interfaces.filter(|interface| interface.join("device").exists());
    physical
        .filter_map(|interface| fs::read_to_string(interface.join("speed")).ok()?.trim().parse().ok())
        .max()
}

/// Lets an exclusive replica run `until` then. The loop calls this itself, since the component's task may be busy for
/// longer than a lease lasts.
pub(crate) fn extend_lease(node: &LocalNode, data: &Path, component: &ComponentName, until: Time) {
    // In this order, a delay between reading the two clocks shortens the lease.
    let now = Deadline::after(Duration::ZERO);
    let left = until.since(node.now());
    let deadline = Deadline::at(now.milliseconds().saturating_add(left.0));
    if let Err(error) = LeaseFile::of_seat(data, component.as_str()).write(deadline) {
        tracing::error!(%component, "Its lease cannot be written, so it will be stopped: {error}.");
    }
}

/// How much a view of a group is worth.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Quality {
    NotFromGrantor,
    Partial,
    Complete,
}

fn quality(placement: &PlacementStatus, group: &GroupStatus) -> Quality {
    if !placement.knows(group) {
        Quality::NotFromGrantor
    } else if group.is_complete && group.has_majority {
        Quality::Complete
    } else {
        Quality::Partial
    }
}

/// Returns the other grantors of the groups that are not completely known, each with its turn among the group's own.
fn grantors_to_ask(peers: &Peers, own: &PlacementStatus) -> BTreeMap<NodeId, u32> {
    let linked = peers.linked();
    let mut turns = BTreeMap::new();
    for group in own.groups.iter().filter(|group| quality(own, group) < Quality::Complete) {
        let mut grantors = own.grantors_of(group).to_vec();
        grantors.retain(|node| *node != peers.own_node());
        grantors.sort_by_key(|node| !linked.contains(node));
        for (turn, node) in (0..).zip(grantors) {
            let earliest = turns.entry(node).or_insert(turn);
            *earliest = turn.min(*earliest);
        }
    }
    turns
}

/// Takes the groups of which another grantor knows more.
fn improve(own: &mut PlacementStatus, theirs: &PlacementStatus) {
    let mut better = Vec::new();
    for (index, group) in own.groups.iter().enumerate() {
        let Some(told) = theirs.groups.iter().find(|told| told.id == group.id) else { continue };
        if quality(theirs, told) > quality(own, group) {
            better.push((index, told.clone()));
        }
    }
    for (index, told) in better {
        own.told_by = theirs.told_by;
        own.groups[index] = told;
    }
}

/// Improves this machine's `own` view by asking grantors, until it has the whole picture of every group.
pub(crate) async fn complete_placement(peers: &Peers, own: &mut PlacementStatus) {
    let mut replies = FuturesUnordered::new();
    for (node, turn) in grantors_to_ask(peers, own) {
        replies.push(async move {
            sleep(GRANTOR_STAGGER * turn).await;
            peers.ask(node, &request::Placement).await
        });
    }

    let deadline = Instant::now() + GRANTORS_TIMEOUT;
    while own.groups.iter().any(|group| quality(own, group) < Quality::Complete)
        && let Ok(Some(reply)) = timeout_at(deadline, replies.next()).await
    {
        if let Ok(theirs) = reply {
            improve(own, &theirs);
        }
    }
}
