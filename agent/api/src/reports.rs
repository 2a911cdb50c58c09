//! What a machine says of its own health to other members. No program's output is in it, and nothing is decided by it.
//!
//! A machine tells its [`Trouble`] at once. The rest is asked for while somebody looks, so a fleet that is well sends nothing.

use std::fmt;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::Value;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, OpenedBy, SwitchMode};
use serde::{Deserialize, Serialize};

use crate::components::{ComponentState, HistoryEntry};
use crate::maintenance::DiskView;
use crate::network::Route;

/// What one agent knows of the fleet's health.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetHealth {
    pub troubles: Vec<Trouble>,
    /// Only with `?fleet`, as is `unanswered`. Sorted by node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reports: Vec<MachineReport>,
    /// Members that were asked for a report in vain, other than those whose agent is too old for one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<Unanswered>,
}

impl FleetHealth {
    pub fn report_of(&self, node: &NodeId) -> Option<&MachineReport> {
        self.reports.binary_search_by_key(node, |report| report.node).ok().map(|index| &self.reports[index])
    }

    pub fn is_unanswered(&self, node: &NodeId) -> bool {
        self.unanswered.iter().any(|one| one.node == *node)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unanswered {
    pub node: NodeId,
    pub since_unix_ms: u64,
    pub why: String,
}

/// Something that is wrong on one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    pub node: NodeId,
    pub kind: TroubleKind,
    /// `None` for a disk.
    pub component: Option<ComponentName>,
    pub since_unix_ms: u64,
    pub why: String,
    /// The last one before it began.
    pub change: Option<Change>,
    /// The last switch since, or else the last other change, such as a try to mend it.
    #[serde(default)]
    pub later_change: Option<Change>,
}

/// The most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TroubleKind {
    /// A probe fails, it keeps ending, it cannot start, or it breaks a rule that would stop a rollout.
    Unhealthy,
    /// Seen from other machines, like a missing replica and a held rollout.
    Unanswered,
    /// Its notifications do not arrive.
    Unsent,
    ReplicaMissing,
    RolloutHeld,
    Disk,
    /// It lacks a done release, and does not get it by itself.
    Behind,
    /// By an operator.
    Stopped,
    /// It breaks a rule that only warns, or has not broken another for long yet.
    Warning,
    /// From a later agent.
    #[serde(other)]
    Other,
}

impl TroubleKind {
    /// Whether its machine tells the others unasked.
    pub fn is_urgent(self) -> bool {
        matches!(self, Self::Unhealthy | Self::Disk | Self::Behind)
    }
}

/// A switch, a change of settings or an operator's command, on one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The component itself, its settings, or one that it needs.
    pub component: ComponentName,
    pub unix_ms: u64,
    pub what: String,
    /// It brought another version.
    pub is_switch: bool,
    /// That was a new one, in the place of one that a rollback can return to.
    pub is_update: bool,
}

/// A machine's troubles, with the time on its clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Troubles {
    pub unix_ms: u64,
    pub all: Vec<Trouble>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineReport {
    pub node: NodeId,
    pub agent: String,
    pub started_unix_ms: u64,
    /// Against the clock of the agent that asked, which fills it in.
    #[serde(default)]
    pub clock_ahead_ms: i64,
    /// Those that have a version there.
    pub components: Vec<ComponentReport>,
    pub resources: MachineResources,
    pub routes: Vec<Route>,
    /// What else `swell status` warns of there, a sentence each with its remedy.
    pub warnings: Vec<String>,
    /// The names of its receivers of notifications.
    pub receivers: Vec<String>,
}

impl MachineReport {
    pub fn component(&self, name: &ComponentName) -> Option<&ComponentReport> {
        self.components.iter().find(|one| one.component == *name)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineResources {
    pub cores: u64,
    /// The load average of the last minute, in thousandths.
    pub load_milli: Option<u64>,
    pub memory_bytes: u64,
    pub available_memory_bytes: Option<u64>,
    pub disks: Vec<DiskView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentReport {
    pub component: ComponentName,
    pub version: String,
    pub rollout: RolloutId,
    pub is_on_trial: bool,
    pub state: ComponentState,
    pub health: Option<Health>,
    pub note: String,
    /// Those that run.
    pub instances: u16,
    pub restarts: u32,
    #[serde(default)]
    pub traits: Traits,
    #[serde(default)]
    pub figures: Figures,
    /// Over [`Period::QuarterHour`], the oldest first. Empty if it serves no requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent: Vec<Figures>,
    /// The rules that have no data, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unwatched: Option<String>,
}

impl ComponentReport {
    pub fn is_ready(&self) -> bool {
        match self.state {
            ComponentState::Installed => self.health != Some(Health::Unhealthy),
            ComponentState::Running | ComponentState::Switching => self.health == Some(Health::Healthy),
            _ => false,
        }
    }
}

/// What an operator must know of a definition, with the machine's overrides, before acting on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traits {
    /// `None` if it has no process.
    pub downtime: Option<Downtime>,
    /// The least and the most.
    pub instances: (u16, u16),
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<String>,
    /// The components whose files it reads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<ComponentName>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub runs_as_root: bool,
}

/// What clients notice of a restart or a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Downtime {
    None,
    /// The agent holds its ports open.
    ConnectionsWait,
    Down,
}

impl Downtime {
    pub fn of(definition: &Definition) -> Option<Self> {
        let ports = &definition.ports;
        definition.has_process().then(|| match definition.switch_mode() {
            SwitchMode::Overlap => Self::None,
            _ if !ports.is_empty() && ports.iter().all(|port| port.opened_by == OpenedBy::Agent) => {
                Self::ConnectionsWait
            }
            SwitchMode::InTurn => Self::Down,
        })
    }
}

/// In millionths, like all measured values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// Per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<Value>,
    /// As a share of the requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub errors: Option<Value>,
    /// The 95th percentile, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency: Option<Value>,
    /// As a share of its limit, or of the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Value>,
    /// In bytes, of the largest instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Value>,
}

impl Figures {
    /// Of several machines. Percentiles cannot be added up, so latency is that of the slowest, and likewise CPU and memory.
    pub fn total(all: impl IntoIterator<Item = Self, IntoIter: Clone>) -> Self {
        let all = all.into_iter();
        let weighted =
            all.clone().filter_map(|one| Some((one.errors?, i128::from(one.requests.unwrap_or(0).max(1)))));
        let (failed, served) = weighted.fold((0_i128, 0), |(failed, served), (share, weight)| {
            (failed.saturating_add(i128::from(share) * weight), served + weight)
        });
        let highest = |of: fn(Self) -> Option<Value>| all.clone().filter_map(of).max();
        Self {
            requests: all.clone().filter_map(|one| one.requests).reduce(Value::saturating_add),
            errors: failed.checked_div(served).and_then(|share| share.try_into().ok()),
            latency: highest(|one| one.latency),
            cpu: highest(|one| one.cpu),
            memory: highest(|one| one.memory),
        }
    }

    /// Point by point, for series that all end now.
    pub fn total_series(all: &[&[Self]]) -> Vec<Self> {
        let length = all.iter().map(|series| series.len()).max().unwrap_or(0);
        let at_age = |age: usize| {
            Self::total(all.iter().filter_map(move |series| Some(series[series.len().checked_sub(age + 1)?])))
        };
        (0..length).rev().map(at_age).collect()
    }
}

/// How far back a chart goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Period {
    #[default]
    #[serde(rename = "15m")]
    QuarterHour,
    #[serde(rename = "3h")]
    ThreeHours,
    #[serde(rename = "24h")]
    Day,
}

impl Period {
    pub const ALL: [Self; 3] = [Self::QuarterHour, Self::ThreeHours, Self::Day];

    pub fn seconds(self) -> u64 {
        match self {
            Self::QuarterHour => 900,
            Self::ThreeHours => 3 * 3_600,
            Self::Day => 24 * 3_600,
        }
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::QuarterHour => "15m",
            Self::ThreeHours => "3h",
            Self::Day => "24h",
        })
    }
}

/// One component's past on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComponentPast {
    /// Evenly over the period, the oldest first.
    pub points: Vec<Figures>,
    /// The latest last.
    pub history: Vec<HistoryEntry>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_weighted_by_requests_and_series_are_aligned_at_their_end() {
        let one = |requests, errors, latency| Figures {
            requests: Some(requests),
            errors: Some(errors),
            latency: Some(latency),
            ..Figures::default()
        };
        let busy = one(900, 0, 5);
        let idle = one(100, 500_000, 70);
        assert_eq!(Figures::total([busy, idle, Figures::default()]), one(1_000, 50_000, 70));
        assert_eq!(Figures::total([Figures::default()]), Figures::default());
        assert_eq!(Figures::total_series(&[&[busy, busy], &[idle], &[]]), [busy, one(1_000, 50_000, 70)]);
        assert_eq!(Figures::total([one(Value::MAX, Value::MAX, 0); 9]).requests, Some(Value::MAX));
    }
}
