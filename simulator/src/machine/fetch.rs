//! The state of a download in progress on one machine. Lost in a crash.

use std::collections::BTreeMap;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Work;
use groundswell_protocol::transfer::locality::Locality;

use crate::time::Moment;

/// A transfer in the world's table of flows: the slot index in the low 32 bits,
/// the slot's generation in the high 32.
pub type FlowId = u64;

pub struct Fetch {
    pub work: Box<Work>,
    /// Members that advertise the release.
    pub holders: Vec<NodeId>,
    /// Decides which member of the site downloads each part from outside.
    pub locality: Locality,
    /// Incoming flows and the part each carries.
    pub flows: BTreeMap<FlowId, u32>,
    pub retry_at: Option<Moment>,
    /// Consecutive attempts that found no holder.
    pub tries: u32,
    /// When progress was last reported to the core.
    pub reported_at: Moment,
    /// Consecutive attempts that found all holders busy.
    pub busy_tries: u32,
}

impl Fetch {
    pub fn new(work: Box<Work>, holders: Vec<NodeId>, locality: Locality) -> Self {
        Self {
            work,
            holders,
            locality,
            flows: BTreeMap::new(),
            retry_at: None,
            tries: 0,
            reported_at: Moment::default(),
            busy_tries: 0,
        }
    }
}
