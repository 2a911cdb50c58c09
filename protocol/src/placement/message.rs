//! What holders and grantors send each other. Nothing is relayed or stored, so the link's word on the sender suffices.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::fit::{Obstacles, Offer};
use crate::bounds::{COMPONENTS_MAX, GROUPS_MAX};
use crate::identity::NodeId;
use crate::time::Time;
use crate::trust::directive::GroupId;

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Message {
    Heartbeat(Heartbeat),
    Answer {
        round: Round,
        verdicts: Vec<Verdict>,
    },
    AskOffer,
    /// Also declines an invitation.
    Offer(Offer),
    Invite {
        group: GroupId,
        seat: u16,
    },
    /// The holder is to make way: it fails, or it is exclusive and waits to leave.
    Vacate {
        group: GroupId,
    },
}

/// Orders a machine's heartbeats. An answer repeats it, and a lease counts from `sent`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct Round {
    pub boot: u32,
    pub sent: Time,
}

/// All of a machine's replicas. A seat that it does not mention is given back.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Heartbeat {
    pub round: Round,
    /// Whom the sender takes for the grantors.
    pub grantors: u64,
    pub reports: Vec<Report>,
    /// The agent ends in order, and will probably be back.
    pub is_last: bool,
    /// From a grantor that could plan.
    pub plans: Option<Vec<Plan>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Report {
    pub group: GroupId,
    /// The seat that it holds or claims.
    pub seat: Option<u16>,
    /// A majority has granted it. An exclusive replica says so only while that lease lasts.
    pub is_held: bool,
    pub is_exclusive: bool,
    pub is_leaving: bool,
    pub state: ReplicaState,
    pub usage: Option<Usage>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// No process of it exists.
    #[default]
    Waiting,
    Starting,
    Ready,
    Failing,
    Stopping,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Usage {
    pub cpu_milli: u32,
    pub memory_mib: u32,
    /// Its highest load, in thousandths of the target. `None` while one has no value.
    pub load: Option<u32>,
    /// The same for a queue, which all replicas share.
    pub shared_load: u32,
}

impl Usage {
    /// Of those that have a value, in thousandths of one replica's target.
    pub(super) fn total_load(all: &[Self]) -> u64 {
        let own = all.iter().filter_map(|one| one.load).map(u64::from).sum();
        all.iter().map(|one| u64::from(one.shared_load)).fold(own, u64::max)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Verdict {
    pub group: GroupId,
    pub answer: SeatAnswer,
    pub wanted: u16,
    /// The group does not need this replica unless it has a seat.
    pub is_enough: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum SeatAnswer {
    Granted,
    /// The grantor has not listened for long enough to know.
    Wait,
    Try(u16),
    Full,
}

/// What only the planner knows of a group.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Plan {
    pub group: GroupId,
    pub by_load: u16,
    pub obstacles: Obstacles,
}

/// Messages to send.
pub(crate) type Outgoing = Vec<(NodeId, Message)>;

impl Message {
    pub(crate) fn is_bounded(&self) -> bool {
        match self {
            Self::Heartbeat(Heartbeat { reports, plans, .. }) => {
                let plans = plans.as_deref().unwrap_or_default();
                reports.len() <= COMPONENTS_MAX
                    && reports.is_sorted_by(|one, next| one.group < next.group)
                    && plans.len() <= GROUPS_MAX
                    && plans.iter().all(|plan| plan.obstacles.is_sorted_by(|one, next| one.0 < next.0))
            }
            Self::Answer { verdicts, .. } => verdicts.len() <= COMPONENTS_MAX,
            Self::Offer(offer) => offer.is_bounded(),
            Self::AskOffer | Self::Invite { .. } | Self::Vacate { .. } => true,
        }
    }
}
