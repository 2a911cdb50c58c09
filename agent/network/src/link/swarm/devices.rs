//! Links with devices: a device keeps few and ends them soon, and a hub limits how many it takes.
//!
//! A *device* is a member that stays out of the mesh. A *hub* is a member that is always on, and that devices turn to.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::bounds::DEVICE_LINKS_KEPT_MAX;
use groundswell_protocol::identity::NodeId;

use super::super::behaviour;
use super::super::gate::Direction;
use super::{STABLE_AFTER, SwarmTask};

/// How many links with devices a hub takes on top of `links_max`: those that stay, and twice as many that fetch.
const DEVICE_LINKS_MAX: usize = 3 * DEVICE_LINKS_KEPT_MAX;
/// How long a device keeps a link after its last frame, so that the answer can arrive.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the driver last set with `Link::set_devices` and `Link::keep_links`.
#[derive(Clone, Debug, Default)]
pub(in crate::link) struct DeviceLinks {
    pub(in crate::link) devices: Arc<BTreeSet<NodeId>>,
    /// The hub that this device stays linked with.
    pub(in crate::link) hub: Option<NodeId>,
    pub(in crate::link) is_fetching: bool,
}

// What every member does.
impl SwarmTask {
    /// Applies a new list of devices to the gate, the connection limit and the overlay.
    pub(super) fn on_device_links(&mut self) {
        let devices = Arc::clone(&self.channels.device_links.borrow_and_update().devices);
        let extra_links = u32::try_from(devices.len().min(DEVICE_LINKS_MAX)).unwrap_or(0);
        let behaviour = self.swarm.behaviour_mut();
        *behaviour.limits.limits_mut() = behaviour::limits(self.links_max.saturating_add(extra_links));
        behaviour.gate.devices = devices;
        self.update_overlay_members();
        self.upkeep_soon();
    }

    /// Returns whether gossip, addresses and relayed links may go over a link with `node`: neither end is a device.
    pub(super) fn is_meshed(&self, node: &NodeId) -> bool {
        !self.is_device && !self.swarm.behaviour().gate.devices.contains(node)
    }
}

// What a hub does.
impl SwarmTask {
    /// Returns whether devices exceed their share of the links. They must leave the rest to other members.
    pub(super) fn has_too_many_devices(&self) -> bool {
        self.connections.iter().filter(|(node, _)| !self.is_meshed(node)).count() > DEVICE_LINKS_MAX
    }
}

// What a device does.
impl SwarmTask {
    /// Closes this device's idle links and keeps up the one with its hub.
    /// Returns the time of the next attempt to dial the hub, if one is pending.
    pub(super) fn maintain_device_links(&mut self, now: Instant) -> Option<Instant> {
        let DeviceLinks { hub, is_fetching, .. } = self.channels.device_links.borrow().clone();
        if !is_fetching {
            self.close_idle_except(hub, now);
        }

        let hub = hub?;
        if self.connections.is_linked(&hub) || self.dialling.contains(&hub) {
            return None;
        }
        // The hub is the only candidate, so the search needs no random start.
        let dials_max = 1;
        let search_start = 0;
        let (due, next) = self.book.due(now, dials_max, search_start, |node| *node == hub);
        if due.contains(&hub) {
            self.dial(hub, now);
        }
        next
    }

    /// Closes the idle links that this device opened, except the one with `hub`.
    fn close_idle_except(&mut self, hub: Option<NodeId>, now: Instant) {
        let mut idle = Vec::new();
        for (node, connections) in self.connections.iter() {
            let is_ours = connections.iter().all(|connection| connection.direction == Direction::Outbound);
            let is_stable = self.connections.all_older_than(node, STABLE_AFTER, now);
            let is_idle = self.outgoing.idle_for(node, now).is_none_or(|idle| idle >= IDLE_TIMEOUT);
            if hub != Some(*node) && is_ours && is_stable && is_idle {
                idle.push(*node);
            }
        }
        for node in idle {
            self.disconnect(node);
        }
    }
}
