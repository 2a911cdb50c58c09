//! Links with devices: a device keeps few and ends them soon, and a hub limits how many it takes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::bounds::DEVICE_LINKS_KEPT_MAX;
use groundswell_protocol::identity::NodeId;

use super::super::behaviour;
use super::super::gate::Direction;
use super::{STABLE_AFTER, SwarmTask};

/// Beside `links_max`: those that stay, and twice as many that fetch.
const DEVICE_LINKS_MAX: usize = 3 * DEVICE_LINKS_KEPT_MAX;
/// For the answer to a last frame.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the driver has last said.
#[derive(Clone, Debug, Default)]
pub(in crate::link) struct DeviceLinks {
    pub(in crate::link) devices: Arc<BTreeSet<NodeId>>,
    pub(in crate::link) kept: Option<NodeId>,
    pub(in crate::link) is_fetching: bool,
}

impl SwarmTask {
    pub(super) fn on_device_links(&mut self) {
        let devices = Arc::clone(&self.channels.device_links.borrow_and_update().devices);
        let more = u32::try_from(devices.len().min(DEVICE_LINKS_MAX)).unwrap_or(0);
        let behaviour = self.swarm.behaviour_mut();
        *behaviour.limits.limits_mut() = behaviour::limits(self.links_max.saturating_add(more));
        behaviour.gate.devices = devices;
        self.upkeep_soon();
    }

    /// Whether gossip, addresses and relayed links may go over a link with it.
    pub(super) fn is_meshed(&self, node: &NodeId) -> bool {
        !self.is_device && !self.swarm.behaviour().gate.devices.contains(node)
    }

    /// Devices must leave the other links to members.
    pub(super) fn has_too_many_devices(&self) -> bool {
        self.connections.iter().filter(|(node, _)| !self.is_meshed(node)).count() > DEVICE_LINKS_MAX
    }

    /// Returns when the hub is dialled again.
    pub(super) fn maintain_device_links(&mut self, now: Instant) -> Option<Instant> {
        let DeviceLinks { kept, is_fetching, .. } = self.channels.device_links.borrow().clone();
        let idle = self.connections.iter().filter(|(node, connections)| {
            !is_fetching
                && kept != Some(**node)
                && connections
                    .iter()
                    .all(|one| one.direction == Direction::Outbound && now >= one.since + STABLE_AFTER)
                && self.outgoing.idle_for(node, now).is_none_or(|idle| idle >= IDLE_TIMEOUT)
        });
        for node in idle.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.disconnect(node);
        }
        let hub = kept.filter(|hub| !self.connections.is_linked(hub) && !self.dialling.contains(hub))?;
        let (due, next) = self.book.due(now, 1, 0, |node| *node == hub);
        due.into_iter().for_each(|hub| self.dial(hub, now));
        next
    }
}
