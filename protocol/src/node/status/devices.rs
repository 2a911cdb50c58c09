//! The status of devices: of this one's check-ins, and of others as they were last seen.

use serde::{Deserialize, Serialize};

use crate::device::message::Line;
use crate::facts::BeaconBehind;
use crate::identity::NodeId;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckInStatus {
    pub line: Line,
    /// The one that answered last comes first.
    pub hubs: Vec<NodeId>,
    /// It may keep a link with that one.
    pub may_stay: bool,
    /// `None` if no hub has answered since the agent started.
    pub answered_ms_ago: Option<u64>,
    /// 0 while one is under way.
    pub next_in_ms: u64,
    /// In a row.
    pub failures: u32,
}

/// What a device said at its last check-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceStatus {
    /// Its next check-in is not overdue.
    pub is_on: bool,
    /// It was shutting down, or going to sleep.
    pub has_left: bool,
    pub line: Line,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<BeaconBehind>,
}
