//! What machines tell each other so that a release's migration runs once, and never beside another.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

/// One for each release and ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub component: ComponentName,
    pub rollout: RolloutId,
    pub ring: String,
}

/// With `Err`, why it failed.
pub type Outcome = Result<(), String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Only asks.
    Look,
    /// Takes the component's lease, or renews it.
    Acquire,
    Release,
    /// Also releases the lease.
    End(Outcome),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    Free,
    /// To the one who asks.
    Granted,
    Taken,
    Ended(Outcome),
}
