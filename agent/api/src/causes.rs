//! What a machine knows of a trouble's cause, as data from which readers choose their advice.

use groundswell_protocol::facts::BehindReason;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use serde::{Deserialize, Serialize};

/// How many components a trouble names as used.
pub const USES_MAX: usize = 16;

/// Why neither a start nor a restart would mend a trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The program keeps ending or cannot be started, and the agent keeps trying.
    CannotRun,
    /// The machine refuses the release, or cannot fetch or build it.
    CannotInstall,
    AgentTooOld,
    /// The service may not start on the data that its machine has.
    DataHeld,
    /// One that a later agent has added.
    #[serde(other)]
    Other,
}

impl Obstacle {
    pub fn of_lag(reason: BehindReason) -> Option<Self> {
        match reason {
            BehindReason::Blocked => Some(Self::CannotInstall),
            BehindReason::AgentTooOld => Some(Self::AgentTooOld),
            _ => None,
        }
    }
}

/// Returns the components that a trouble names as used. Its settings are left out, since their health follows that of
/// their reader.
pub fn used_components(definition: &Definition) -> Vec<ComponentName> {
    definition.used_components().into_iter().take(USES_MAX).collect()
}
