//! Remembers which links have ended lately, since their agents may only be restarting.

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_api::calls::permit::RESTART_WITHIN;
use groundswell_protocol::identity::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long after its own start this agent may still lack links to members that run.
pub(crate) const LINKING_TIME: Duration = Duration::from_secs(10);

/// When links have ended.
pub(crate) struct LinkEnds {
    started_at: Instant,
    latest: Mutex<BTreeMap<NodeId, Instant>>,
}

impl LinkEnds {
    pub(crate) fn new() -> Self {
        Self { started_at: Instant::now(), latest: Mutex::default() }
    }

    pub(crate) fn note(&self, node: NodeId) {
        let mut latest = self.latest.lock();
        latest.retain(|_, at| at.elapsed() < RESTART_WITHIN);
        latest.insert(node, Instant::now());
    }

    /// Whether the link has ended within `time`, or may have ended with this agent's own restart.
    pub(crate) fn is_recent(&self, node: &NodeId, time: Duration) -> bool {
        self.started_at.elapsed() < LINKING_TIME
            || self.latest.lock().get(node).is_some_and(|at| at.elapsed() < time)
    }
}
