//! Reports a peer's agent version to the core on first contact, as a real link does.

use std::collections::BTreeSet;

use groundswell_protocol::node::Input;
use groundswell_protocol::version::AgentVersion;

use super::World;

/// Pairs of (node, peer) identified since the node started. `None` if the scenario needs only the first agent version,
/// in which case identification changes nothing.
#[derive(Default)]
pub(super) struct IdentifiedPeers(Option<BTreeSet<(u32, u32)>>);

impl IdentifiedPeers {
    pub(super) fn new(enabled: bool) -> Self {
        Self(enabled.then(BTreeSet::new))
    }

    /// Called when a machine starts.
    pub(super) fn forget(&mut self, node: u32) {
        if let Some(met) = &mut self.0 {
            met.retain(|(of, _)| *of != node);
        }
    }

    fn insert(&mut self, node: u32, peer: u32) -> bool {
        self.0.as_mut().is_some_and(|met| met.insert((node, peer)))
    }
}

impl World {
    /// Called when a link comes up or a direct frame arrives.
    pub(super) fn identify_peer(&mut self, node: u32, peer: u32) {
        if self.identified.insert(node, peer) {
            let peer = self.fleet.nodes[peer as usize];
            self.deliver(node, Input::PeerRuns { peer, version: AgentVersion::OWN });
        }
    }
}
