//! The simulated network: node ids, sites, initial links and latencies.

use groundswell_protocol::identity::{NodeId, PublicKey};

use super::Plan;
use crate::generator::{Generator, mix};

/// Links per machine, as in the agent. Smaller fleets are fully meshed.
const LINKS: usize = 24;

/// The publisher's machine index.
pub(super) const PUBLISHER: u32 = 0;

pub(super) struct Topology {
    node_ids: Vec<NodeId>,
    links: Vec<Vec<u32>>,
    sites: u32,
    latency: u64,
    site_latency: u64,
    salt: u64,
}

impl Topology {
    pub(super) fn new(plan: &Plan) -> Self {
        let root = Generator::new(plan.seed);
        let all = plan.nodes as usize + 1;
        let mut rng = root.split("links", 0);
        let mut links: Vec<Vec<u32>> = vec![Vec::new(); all];
        if all <= LINKS + 1 {
            for (index, links) in (0..).zip(&mut links) {
                links.extend((0..=plan.nodes).filter(|other| *other != index));
            }
        } else {
            for index in 0..=plan.nodes {
                // Incoming links count towards the target, and no machine gets far more than that.
                let mut tries = 8 * LINKS;
                while links[index as usize].len() < LINKS && tries > 0 {
                    tries -= 1;
                    let other = u32::try_from(rng.below(all as u64)).unwrap_or(0);
                    let full = links[other as usize].len() >= LINKS + LINKS / 2;
                    if other != index && !full && !links[index as usize].contains(&other) {
                        links[index as usize].push(other);
                        links[other as usize].push(index);
                    }
                }
            }
        }
        let mut keys = root.split("names", 0);
        let names = (0..=plan.nodes).map(|index| make_node_id(index, keys.draw())).collect();
        let latency = plan.latency_micros;
        let inside = plan.inside_micros;
        let salt = root.split("latency", 0).draw();
        Self { node_ids: names, links, sites: plan.sites, latency, site_latency: inside, salt }
    }

    pub(super) fn node_id(&self, index: u32) -> NodeId {
        self.node_ids[index as usize]
    }

    pub(super) fn links(&self, index: u32) -> &[u32] {
        &self.links[index as usize]
    }

    pub(super) fn are_linked(&self, one: u32, other: u32) -> bool {
        self.links(one).contains(&other)
    }

    /// `None` for the publisher, and if there are no sites.
    pub(super) fn site(&self, index: u32) -> Option<u32> {
        index.checked_sub(1).and_then(|position| position.checked_rem(self.sites))
    }

    pub(super) fn site_members(&self, index: u32) -> Vec<NodeId> {
        let Some(site) = self.site(index) else { return Vec::new() };
        let members = self.node_ids.iter().skip(1 + site as usize).step_by(self.sites.max(1) as usize);
        members.copied().collect()
    }

    pub(super) fn same_site(&self, one: u32, other: u32) -> bool {
        self.site(one).is_some() && self.site(one) == self.site(other)
    }

    /// One way, in microseconds: half to one and a half times the mean, always the same for a pair.
    pub(super) fn latency(&self, one: u32, other: u32) -> u64 {
        let pair = u64::from(one.min(other)) << 32 | u64::from(one.max(other));
        let mean = if self.same_site(one, other) { self.site_latency } else { self.latency };
        mean / 2 + mix(self.salt ^ pair) % (mean + 1)
    }
}

/// A key that sorts randomly and encodes the machine index.
fn make_node_id(index: u32, draw: u64) -> NodeId {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&draw.to_be_bytes());
    key[8..12].copy_from_slice(&index.to_be_bytes());
    PublicKey(key)
}

pub(super) fn index_of(name: &NodeId) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| name.0[8 + at]))
}
