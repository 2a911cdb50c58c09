//! The status of what a plan and operators put before a rollout: windows, rings, budgets, bundles and pins.

use serde::{Deserialize, Serialize};

use crate::device::waves::DeviceTally;
use crate::facts::RolloutId;
use crate::identity::NodeId;
use crate::node::signers::SignedBy;
use crate::time::UnixSeconds;
use crate::trust::command::Waiver;
use crate::trust::lane::Lane;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::trust::pin::Pin;
use crate::trust::rings::{CanaryGate, CheckResult, Ring};
use crate::trust::unavailable::Unavailable;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gates {
    pub lane: Lane,
    /// After this jurors open nothing.
    pub expires: UnixSeconds,
    /// The plan's start, while it lies ahead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<UnixSeconds>,
    /// One for each local time among the members. Empty if no schedule applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<WindowStatus>,
    /// The plan has windows, and the policy lets this critical release ignore them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignores_windows: bool,
    /// All of the plan's, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rings: Vec<RingStatus>,
    /// If the plan has a check or an approval after the canary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<CanaryStatus>,
    #[serde(skip_serializing_if = "Unavailable::is_empty")]
    pub unavailable: Unavailable,
    /// The plan's budgets that are used up, as far as this node sees. Known only where it grants leases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub full: Vec<FullBudget>,
    /// All parts, this one among them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bundle: Vec<PartStatus>,
    /// Registers of the pins in force that keep it from any of its members; see [`super::Status::pins`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<u16>,
    /// The note of the pause that is in force, and who signed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<(String, Vec<SignedBy>)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiver: Option<Waiver>,
    /// This machine's rank is open, and too few jurors give it fresh news. Not a [`Wait`], which earlier programs must read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_news: bool,
    /// Why this machine does not begin although it has the release and its rank is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub my_wait: Option<Wait>,
    /// For each ring that has devices. Known only where votes are counted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceTally>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowStatus {
    /// The zones of the census with this local time. Empty for all others.
    pub zones: Vec<String>,
    pub time_zone: String,
    pub open: bool,
    /// When it opens or closes next; `None` if not within 400 days.
    pub changes_at: Option<UnixSeconds>,
    /// Seconds that local time is ahead of UTC then.
    pub offset_s: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingStatus {
    pub plan: Ring,
    /// Its ranks are `first..end`.
    pub first: u32,
    pub end: u32,
    pub state: RingState,
    pub approved: bool,
    /// While it soaks, on this juror's clock.
    pub soak_left_ms: Option<u64>,
    /// The machine that was asked to run the check, or has run it.
    pub checked_by: Option<NodeId>,
    pub check: Option<CheckResult>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryStatus {
    pub plan: CanaryGate,
    /// The canary is good, so a hold for a check or an approval is this gate's. Known only where votes are counted.
    pub is_reached: bool,
    /// The number to approve it by.
    pub approval: u32,
    pub approved: bool,
    /// The machine that was asked to run the check, or has run it.
    pub checked_by: Option<NodeId>,
    pub check: Option<CheckResult>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RingState {
    /// None of its ranks is open.
    Waiting,
    Open,
    /// All its machines are through; the next ring is not open.
    Complete,
    /// A later ring is open, or the rollout is done.
    Passed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullBudget {
    /// `None` for the fleet's.
    pub zone: Option<String>,
    pub machines: u32,
    /// The first 16 of each.
    pub on_trial: Vec<NodeId>,
    pub silent: Vec<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartStatus {
    pub component: ComponentName,
    pub order: ReleaseOrder,
    /// `None` if this node does not have it.
    pub rollout: Option<RolloutId>,
    /// This rollout is held until that part gets further.
    pub awaited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "for", rename_all = "snake_case")]
pub enum Wait {
    /// `opens_at` is `None` if not within 400 days, or the time is not known.
    Window {
        opens_at: Option<UnixSeconds>,
    },
    Pin {
        register: u16,
    },
    /// An earlier part of its bundle does not run here yet.
    Part {
        component: ComponentName,
    },
    /// A release of a higher lane goes first.
    Lane {
        rollout: RolloutId,
    },
    /// `refused`: a budget is used up. Otherwise too few electors have answered.
    Lease {
        refused: bool,
        needed: u32,
    },
    /// This device's hub has not said that there is room for it.
    Turn,
    /// A program on this machine has asked for no switch now, and may do so for this much longer.
    Busy {
        by: String,
        left_ms: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinStatus {
    #[serde(flatten)]
    pub pin: Pin,
    pub in_force: bool,
    pub signed_by: Vec<SignedBy>,
}

/// Clocks are compared only while a rollout with a schedule is live.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStatus {
    /// The time that this node goes by.
    pub now: Option<UnixSeconds>,
    /// Members, this node perhaps among them, and how many seconds their clocks are ahead of that.
    pub wrong: Vec<(NodeId, i64)>,
}
