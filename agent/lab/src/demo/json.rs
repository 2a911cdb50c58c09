//! The demo's report, in the form that `--json` prints.

use serde::Serialize;

use super::promises::Promise;
use super::timeline::Wave;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ReleaseOutcome {
    /// It runs on every node.
    Completed,
    /// It was stopped, and runs on none.
    RolledBack,
    Unfinished,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct ReleaseReport {
    pub(super) version: String,
    pub(super) outcome: ReleaseOutcome,
    pub(super) waves: Vec<Wave>,
    /// From publishing to the last node's confirmation.
    pub(super) seconds: Option<f64>,
    /// Size of all its files.
    pub(super) full_bytes: u64,
    /// Size of the delta from the running version; `None` for the first version.
    pub(super) delta_bytes: Option<u64>,
    /// Payload sent by the agent that the release was published to.
    pub(super) publisher_bytes: u64,
    /// Payload that all other agents sent.
    pub(super) peer_bytes: u64,
    /// Nodes that ever ran it.
    pub(super) nodes_exposed: usize,
    /// From the first failed probe until that node has reverted.
    pub(super) revert_seconds: Option<f64>,
    /// From the first failed probe until all nodes have reverted and know of the stop.
    pub(super) rollback_seconds: Option<f64>,
    /// Successful requests during the rollout.
    pub(super) requests_served: u64,
    /// Failed requests during the rollout.
    pub(super) requests_failed: u64,
    /// Failed requests to nodes that never ran this release.
    pub(super) requests_failed_elsewhere: u64,
    /// The client's error for the last failed request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) request_failure: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct DemoReport {
    pub(super) nodes: usize,
    /// The installation of the first version.
    pub(super) installed: Option<ReleaseReport>,
    /// The later releases, in order.
    pub(super) releases: Vec<ReleaseReport>,
    /// From killing the leader to the next leader's first proposal; `None` if no node could take over.
    pub(super) leader_failover_seconds: Option<f64>,
    pub(super) requests_total: u64,
    /// Failures are expected only on nodes that ran the bad release.
    pub(super) requests_failed: u64,
    /// Peak resident memory of any agent.
    pub(super) agent_rss_bytes_max: u64,
    /// Peak resident memory of any agent before the first release.
    pub(super) agent_idle_rss_bytes_max: u64,
    /// The same moment, without the program's code.
    pub(super) agent_idle_private_bytes_max: u64,
    /// Total duration.
    pub(super) seconds: f64,
    pub(super) promises: Vec<Promise>,
    /// The error that ended the demo early.
    pub(super) trouble: Option<String>,
    /// Whether the demo finished and kept every promise.
    pub(super) ok: bool,
}
